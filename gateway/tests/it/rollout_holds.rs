//! A rollout on hold moves whole visitors to the stable version, and makes none of their requests fail.

use http::Response;
use serde_json::{Value, json};

use crate::rollouts::{begin, nodes, roll_out};
use crate::support::service::full;
use crate::support::{Service, TestGateway, run};

const NAVIGATION: &str = "Sec-Fetch-Dest: document\r\nSec-Fetch-Site: same-origin\r\n";
const FETCH: &str = "Sec-Fetch-Dest: empty\r\nSec-Fetch-Site: same-origin\r\n";

/// Accepts only its version's form fields. v2 redirects after an order, to pages that v1 fails with the status in their path.
async fn shop(version: &'static str) -> Service {
    Service::answering(move |request| async move {
        let status = match (request.uri().path(), version) {
            ("/order", _) if request.uri().query() != Some(version) => "400",
            ("/order" | "/404/onward", "v2") => "303",
            ("/" | "/order" | "/data", _) | (_, "v2") => "200",
            (path, _) => &path[1..4],
        };
        let content_type = if request.uri() == "/data" { "application/json" } else { "text/html" };
        let response = Response::builder()
            .status(status)
            .header("version", version)
            .header("location", "/200/thanks#top");
        response.header("content-type", content_type).body(full("")).unwrap()
    })
    .await
}

async fn start() -> (TestGateway, [Service; 2]) {
    let shops = [shop("v1").await, shop("v2").await];
    (TestGateway::start(nodes(&shops[0], &shops[1])).await, shops)
}

async fn hold(rig: &TestGateway, mut changes: Value) {
    changes["options"]["diverted"] = json!(["POST /order"]);
    roll_out(rig, 100, changes).await;
}

#[derive(Default)]
struct Visitor {
    cookie: String,
}

impl Visitor {
    /// Returns the status and the version.
    async fn send(&mut self, rig: &TestGateway, request: &str, headers: &str) -> String {
        let headers = format!("{headers}{}Content-Length: 0\r\n", self.cookie);
        let response = begin(rig, request, &headers).await.answer().await;
        if let Some(cookie) = response.header("set-cookie") {
            self.cookie = format!("Cookie: {}\r\n", cookie.split(';').next().unwrap());
        }
        format!("{} {}", response.status, response.header("version").unwrap())
    }
}

#[test]
fn a_renamed_field_reaches_its_version_when_a_hold_begins_and_ends() {
    run(async {
        for split in [json!({}), json!({"sticky": "address"})] {
            for (page, write) in [(NAVIGATION, NAVIGATION), (NAVIGATION, FETCH), ("", "")] {
                let (rig, _shops) = start().await;
                let mut visitor = Visitor::default();
                roll_out(&rig, 100, split.clone()).await;
                assert_eq!(visitor.send(&rig, "GET /", page).await, "200 v2");

                hold(&rig, split.clone()).await;
                assert_eq!(visitor.send(&rig, "GET /data", FETCH).await, "200 v2");
                assert_eq!(visitor.send(&rig, "POST /order?v2", write).await, "303 v2");
                assert_eq!(visitor.send(&rig, "GET /", page).await, "200 v1");
                assert_eq!(visitor.send(&rig, "POST /order?v1", write).await, "200 v1");

                roll_out(&rig, 100, split.clone()).await;
                assert_eq!(visitor.send(&rig, "POST /order?v1", write).await, "200 v1");
                assert_eq!(visitor.send(&rig, "GET /", page).await, "200 v2");
            }
        }
    });
}

#[test]
fn a_page_that_only_the_canary_serves_stays_available_to_its_visitors() {
    run(async {
        let (rig, _shops) = start().await;
        let mut visitor = Visitor::default();
        roll_out(&rig, 100, json!({})).await;
        visitor.send(&rig, "GET /", NAVIGATION).await;

        hold(&rig, json!({})).await;
        for request in ["GET /404", "GET /401", "GET /500"] {
            assert_eq!(visitor.send(&rig, request, NAVIGATION).await, "200 v2", "{request}");
        }
        assert_eq!(visitor.send(&rig, "GET /404/onward", NAVIGATION).await, "303 v2");
        assert_eq!(Visitor::default().send(&rig, "GET /404", "").await, "200 v2");
        assert_eq!(Visitor::default().send(&rig, "GET /401", "").await, "401 v1");
    });
}

#[test]
fn the_result_of_a_form_comes_from_its_version_unless_it_is_the_form_again() {
    run(async {
        for (form, expected) in [("GET /", "200 v2"), ("GET /200/thanks", "200 v1")] {
            let (rig, _shops) = start().await;
            let mut visitor = Visitor::default();
            let no_retry = json!({"options": {"no_retry": true}});
            roll_out(&rig, 100, no_retry.clone()).await;
            visitor.send(&rig, form, NAVIGATION).await;

            hold(&rig, no_retry).await;
            assert_eq!(visitor.send(&rig, "POST /order?v2", NAVIGATION).await, "303 v2");
            assert_eq!(visitor.send(&rig, "GET /200/thanks", NAVIGATION).await, expected);
            assert_eq!(visitor.send(&rig, "GET /200/thanks", NAVIGATION).await, "200 v1");
            assert_eq!(visitor.send(&rig, "GET /404", NAVIGATION).await, "200 v2");
        }
    });
}

#[test]
fn a_form_reaches_its_version_after_another_tab_has_moved() {
    run(async {
        let (rig, _shops) = start().await;
        let mut visitor = Visitor::default();
        let submit = format!("{NAVIGATION}Referer: http://shop.test/200/form\r\n");
        roll_out(&rig, 100, json!({})).await;
        visitor.send(&rig, "GET /200/form", NAVIGATION).await;

        hold(&rig, json!({})).await;
        assert_eq!(visitor.send(&rig, "GET /", NAVIGATION).await, "200 v1");
        assert_eq!(visitor.send(&rig, "POST /order?v2", &submit).await, "303 v2");
        for page in ["GET /200/form", "GET /"] {
            assert_eq!(visitor.send(&rig, page, NAVIGATION).await, "200 v1");
        }
        assert_eq!(visitor.send(&rig, "POST /order?v1", &submit).await, "200 v1");

        roll_out(&rig, 100, json!({})).await;
        assert_eq!(visitor.send(&rig, "GET /", NAVIGATION).await, "200 v2");
        assert_eq!(visitor.send(&rig, "POST /order?v1", &submit).await, "200 v1");
    });
}

#[test]
fn a_program_moves_with_its_next_read() {
    run(async {
        let (rig, _shops) = start().await;
        let mut program = Visitor::default();
        roll_out(&rig, 100, json!({})).await;
        program.send(&rig, "GET /data", "").await;

        hold(&rig, json!({})).await;
        assert_eq!(program.send(&rig, "POST /order?v2", "").await, "303 v2");
        assert_eq!(program.send(&rig, "GET /data", "").await, "200 v1");
        assert_eq!(program.send(&rig, "POST /order?v1", "").await, "200 v1");
    });
}

#[test]
fn without_the_cookie_only_a_sticky_key_keeps_a_client_on_the_canary() {
    run(async {
        let (rig, _shops) = start().await;
        for no_cookie in [false, true] {
            for (sticky, expected) in [(None, "200 v1"), (Some("address"), "200 v2")] {
                hold(&rig, json!({"sticky": sticky, "options": {"no_cookie": no_cookie}})).await;
                for request in ["GET /", "POST /data"] {
                    assert_eq!(Visitor::default().send(&rig, request, "").await, expected);
                }
            }
        }
    });
}
