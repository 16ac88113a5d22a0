//! The version cookie on the wire. `routing::skew` tests its rules.

use std::time::{SystemTime, UNIX_EPOCH};

use kenger_types::Timestamp;
use serde_json::{Value, json};

use crate::rollouts::{begin, nodes, response, roll_out, step_report};
use crate::support::{Answer, Service, TestGateway, eventually, run};

/// Responds with its version. `v2` fails `/broken`, and both confirm any cached page.
async fn site(version: &'static str) -> Service {
    Service::answering(move |request| async move {
        match request.uri().path() {
            "/broken" if version == "v2" => response(500, version),
            _ if request.headers().contains_key("if-none-match") => response(304, ""),
            _ => response(200, version),
        }
    })
    .await
}

async fn start() -> (TestGateway, [Service; 2]) {
    let sites = [site("v1").await, site("v2").await];
    (TestGateway::start(nodes(&sites[0], &sites[1])).await, sites)
}

pub(crate) async fn open(rig: &TestGateway, path: &str, headers: &str) -> Answer {
    begin(rig, &format!("GET {path}"), &format!("Accept: text/html\r\n{headers}")).await.answer().await
}

pub(crate) fn cookie(page: &Answer) -> String {
    format!("Cookie: {}\r\n", page.header("set-cookie").unwrap().split(';').next().unwrap())
}

async fn script_of(rig: &TestGateway, page: &Answer) -> String {
    begin(rig, "GET /app.js", &cookie(page)).await.answer().await.text()
}

/// Returns the changes for a rollout that has ended in this state.
#[expect(clippy::disallowed_methods, reason = "the grace period is measured by the wall clock")]
pub(crate) fn ended(state: &str, seconds_ago: u64) -> Value {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let changed_at = Timestamp::from_unix_ms((now - seconds_ago) * 1_000);
    let loser = if state == "done" { "v1" } else { "v2" };
    json!({"state": state, "changed_at": changed_at, "shares": {"*": 100, loser: 0}})
}

#[test]
fn a_page_that_was_retried_on_the_stable_version_gets_its_assets_there() {
    run(async {
        let (rig, _sites) = start().await;
        roll_out(&rig, 100, json!({})).await;

        let first = open(&rig, "/", "").await;
        assert_eq!([first.text(), script_of(&rig, &first).await], ["v2"; 2]);
        let retried = open(&rig, "/broken", &cookie(&first)).await;
        assert_eq!([retried.text(), script_of(&rig, &retried).await], ["v1"; 2]);

        let cohorts = step_report(&rig).await.cohorts;
        assert_eq!(cohorts.iter().map(|counts| counts.cohort > 0).collect::<Vec<_>>(), [false, true]);
    });
}

#[test]
fn a_version_does_not_validate_the_page_of_the_other() {
    run(async {
        let (rig, _sites) = start().await;
        roll_out(&rig, 100, json!({})).await;

        let condition = "If-None-Match: \"1\"\r\n";
        let moved = open(&rig, "/", condition).await;
        assert_eq!(moved.text(), "v2");
        assert_eq!(open(&rig, "/", &(cookie(&moved) + condition)).await.status, 304);
    });
}

#[test]
fn the_cookie_yields_to_rules_the_option_and_a_rollback() {
    run(async {
        let (rig, _sites) = start().await;
        assert_eq!(open(&rig, "/", "").await.header("set-cookie"), None);
        roll_out(&rig, 0, json!({})).await;
        let old = open(&rig, "/", "").await;
        roll_out(&rig, 100, json!({})).await;
        let new = open(&rig, "/", "").await;

        let rule = json!({"key": {"header": "host"}, "value": "a", "version": "v2"});
        for (percent, changes, page, version) in [
            (50, json!({"rules": [rule]}), &old, "v2"),
            (0, json!({"state": "rolled_back"}), &new, "v1"),
            (100, json!({"options": {"no_cookie": true}}), &old, "v2"),
        ] {
            roll_out(&rig, percent, changes).await;
            assert_eq!(script_of(&rig, page).await, version);
            assert_eq!(open(&rig, "/", "").await.header("set-cookie"), None);
        }
    });
}

#[test]
fn the_replaced_version_serves_assets_for_five_minutes() {
    run(async {
        let (rig, _sites) = start().await;
        roll_out(&rig, 0, json!({})).await;
        let page = open(&rig, "/", "").await;

        roll_out(&rig, 100, ended("done", 0)).await;
        assert_eq!(script_of(&rig, &page).await, "v1");
        let next = open(&rig, "/", &cookie(&page)).await;
        assert_eq!([next.text(), script_of(&rig, &next).await], ["v2"; 2]);

        roll_out(&rig, 100, ended("done", 299)).await;
        eventually("the grace period ends", async || script_of(&rig, &page).await == "v2").await;
    });
}

#[test]
fn the_cookie_is_removed_after_any_end() {
    run(async {
        let (rig, _sites) = start().await;
        roll_out(&rig, 50, json!({})).await;
        let page = open(&rig, "/", "").await;
        let name = page.header("set-cookie").unwrap().split('=').next().unwrap();

        for (state, seconds_ago) in [("done", 0), ("done", 80_000), ("rolled_back", 0), ("aborted", 0)] {
            roll_out(&rig, 0, ended(state, seconds_ago)).await;
            let next = open(&rig, "/", &cookie(&page)).await;
            assert_eq!(next.header("set-cookie").unwrap(), format!("{name}=; Path=/; Max-Age=0"));
            assert_eq!(next.header("cache-control"), Some("private, no-cache"));

            let other = open(&rig, "/", "Cookie: a=1\r\n").await;
            assert_eq!([other.header("set-cookie"), other.header("cache-control")], [None; 2]);
        }
    });
}

#[test]
fn the_stable_version_stands_by_when_the_last_step_grows_to_all_traffic() {
    run(async {
        let (rig, _sites) = start().await;
        roll_out(&rig, 0, json!({})).await;
        let old = open(&rig, "/", "").await;
        roll_out(&rig, 84, json!({"step": 2})).await;
        roll_out(&rig, 100, json!({"step": 2})).await;

        for _ in 0..50 {
            for request in 0..20 {
                let (path, version) = if request < 3 { ("/broken", "v1") } else { ("/", "v2") };
                assert_eq!(rig.get(path).await.text(), version);
            }
            // A gateway that is not asked for reports stops the canary.
            step_report(&rig).await;
        }

        assert_eq!(rig.metric("retries_total", "canary_failed").await, 150.0);
        assert_eq!(script_of(&rig, &old).await, "v1");
        assert_eq!(begin(&rig, "POST /", &cookie(&old)).await.answer().await.text(), "v1");
    });
}
