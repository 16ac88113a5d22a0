//! Checks replay the URLs of visitors that an operator has allowed, and nothing else.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use kenger_gateway::Gateway;
use kenger_testkit::Poller;
use kenger_types::outcome::{Counter, Outcome};
use kenger_types::step_report::PageReport;
use kenger_types::step_report::PageState::{self, Changed, Failed, Rejected, Served, Untested};
use serde_json::{Value, json};
use tokio::net::TcpSocket;
use tokio_util::sync::CancellationToken;

use crate::rollout_checks::{browse, served, site};
use crate::rollout_options::wait_for_check;
use crate::rollouts::{nodes, response, roll_out, step_report};
use crate::support::{RawClient, Service, TestGateway, cache_file, config, eventually, run};

/// Allows replay for the whole service, and requests each path from v1 as this many clients.
pub(crate) async fn visit(rig: &TestGateway, clients: u8, paths: &[&str]) {
    rig.registry.put_policy(json!({"rollout": {"replay": ["all"]}}));
    read(rig, clients, paths).await;
}

pub(crate) async fn read(rig: &TestGateway, clients: u8, paths: &[&str]) {
    roll_out(rig, 0, json!({"id": 1, "state": "aborted"})).await;
    for client in 1..=clients {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, client], 0).into()).unwrap();
        let mut client = RawClient::over(socket.connect(rig.address).await.unwrap());
        for path in paths {
            client.send(format!("GET {path} HTTP/1.1\r\nHost: shop.test\r\nOrigin: o\r\n\r\n")).await;
            assert_eq!(client.answer().await.status, 200, "{path}");
        }
    }
}

/// Returns a service whose pages link to an action, and the URLs that the gateway itself has requested.
async fn recording() -> (Service, Arc<Mutex<Vec<String>>>) {
    let log = Arc::<Mutex<Vec<String>>>::default();
    let shared = Arc::clone(&log);
    let service = Service::answering(move |request| {
        let headers = request.headers();
        if request.uri() != "/" && headers.contains_key("user-agent") {
            shared.lock().unwrap().push(format!("{}{}", headers["host"].to_str().unwrap(), request.uri()));
        }
        let mut page = response(200, "<a href=/complete/1>");
        page.headers_mut().insert("content-type", "text/html".try_into().unwrap());
        std::future::ready(page)
    });
    (service.await, log)
}

#[test]
fn only_an_allowed_url_is_requested_once_and_reported_by_its_pattern() {
    run(async {
        let items = json!({"replay": ["/items/*?*"]});
        let replayed = &["shop.test/items/4711?sort=price"][..];
        for (before, after, expected) in [
            (&json!({}), &json!({}), &[][..]),
            (&items, &items, replayed),
            (&json!({"replay": ["all"]}), &items, replayed),
            (&json!({}), &items, &[]),
            (&items, &json!({"replay": ["all"], "no_replay": true}), &[]),
        ] {
            let (stable, stable_log) = recording().await;
            let (canary, canary_log) = recording().await;
            let rig = TestGateway::start(nodes(&stable, &canary)).await;
            rig.registry.put_policy(json!({"rollout": before}));
            read(&rig, 3, &["/items/4711?sort=price", "/items/1/vote", "/items/2?token=a", "/run/backup"])
                .await;
            rig.registry.put_policy(json!({"rollout": after}));

            let report = browse(&rig, json!([])).await;
            eventually("further rounds have passed", async || canary.requests() > 8).await;
            assert_eq!(*stable_log.lock().unwrap(), expected);
            assert_eq!(*canary_log.lock().unwrap(), expected);
            assert_eq!(served(&report).contains(&"GET /items/*"), !expected.is_empty());
            assert!(!format!("{:?}", (&report.pages, &report.checks, &report.paths)).contains("4711"));
        }
    });
}

#[test]
fn nodes_allow_and_forbid_replay_by_registering_again() {
    run(async {
        for (lists, expected) in [(["all", "all"], &["shop.test/items"][..]), (["all", "none"], &[])] {
            let (stable, _) = recording().await;
            let (canary, log) = recording().await;
            let rig = TestGateway::start(nodes(&stable, &canary)).await;
            read(&rig, 1, &[]).await;
            for list in lists {
                for mut node in nodes(&stable, &canary) {
                    let metadata = json!({"version": node.metadata.version(), "kenger.replay": list});
                    node.metadata = serde_json::from_value(metadata).unwrap();
                    rig.registry.put(node);
                }
                rig.caught_up().await;
                rig.fetch("shop.test/items", "").await;
            }

            browse(&rig, json!([])).await;
            assert_eq!(*log.lock().unwrap(), expected);
        }
    });
}

#[test]
fn the_delay_of_a_check_counts_while_it_lasts() {
    run(async {
        let service = || {
            Service::answering(|request| async move {
                if request.uri() == "/hangs" {
                    std::future::pending::<()>().await;
                }
                response(200, "ok")
            })
        };
        let stable = service().await;
        let canary = service().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;

        roll_out(&rig, 0, json!({"options": {"checks": ["/hangs"]}})).await;
        eventually("a check without an outcome is slow", async || {
            let checks = step_report(&rig).await.checks;
            checks.iter().any(|check| {
                check.stable.get(Counter::SlowerThan(12))
                    > check.stable.get(Counter::Ended(Outcome::NoResponse))
            })
        })
        .await;
    });
}

#[test]
fn a_route_that_is_restricted_on_any_gateway_is_not_entered() {
    run(async {
        let stable =
            site("/ 302 location=/admin/\n/shop 200 <script src=/admin/b.js></script>\n* 200 {}").await;
        let canary = site("/ 302 location=/admin/\n/shop 200 <script src=/admin/b.js></script>\n* 500").await;
        for (is_routed, restricted, expected) in [
            (true, "shop.test/admin", &["GET /shop"][..]),
            (true, "office@other.test/admin", &["GET /shop"]),
            (false, "shop.test/admin", &["GET /shop"]),
            (true, "shop.test", &[]),
        ] {
            let nodes = nodes(&stable, &canary);
            let rig = if is_routed {
                TestGateway::routed(nodes, |_| {}).await
            } else {
                TestGateway::start(nodes).await
            };
            rig.set_route("shop.test", json!({})).await;
            rig.set_route("office@other.test", json!({})).await;
            rig.set_route("blog.test", json!({"namespace": "blog", "maintenance": true})).await;
            visit(&rig, 3, &["/shop", "/admin/7", "/Admin/8"]).await;
            rig.set_route(restricted, json!({"allow_from": ["127.0.0.0/8"]})).await;

            let report = browse(&rig, json!([])).await;
            assert_eq!(served(&report), expected, "{restricted}");
            assert_eq!(report.unvisited, 0);
        }
    });
}

async fn settled_pages(rig: &TestGateway) -> Vec<PageReport> {
    let is_settled = async || {
        let pages = step_report(rig).await.pages;
        !pages.is_empty() && pages.iter().all(|page| page.state != PageState::Pending)
    };
    Poller::new(Duration::from_mins(1)).every_ms(500).until("all pages are compared", is_settled).await;
    step_report(rig).await.pages
}

#[test]
fn a_lasting_difference_is_reported_with_both_responses() {
    let page = "/a 200 <title>A</title><script src=/s.js></script>\n/s.js 200\n/b 200 <title>B</title>";
    let api = "/a 200 content-type=application/json {a}\n/b 200 {b}";
    let image = "/a 200 content-type=image/png {}\n/b 200 <img src=/a>";
    let cases = [
        (page, page, Served, ""),
        (api, "/a 200 {A}\n/b 200 {B}", Served, ""),
        ("* 200 <p>Old shell", "* 200 <p>New shell", Served, ""),
        (image, "/b 200 <p>", Served, ""),
        (image, "/b 200 <img src=/a>", Rejected, "GET /a returned 404"),
        (api, "/a 500\n/b 200 {b}", Failed, "checks of GET /a returned 500; those on v1 returned 200"),
        (api, "/b 200 {b}", Rejected, "GET /a returned 404"),
        (api, "/a 302 location=/b\n/b 200 {b}", Changed, "GET /a returned 302"),
        (api, "/a 200 <p>Oops\n/b 200 {b}", Changed, "HTML instead of JSON"),
        ("* 200 content-type=application/json {many items}", "* 200 {}", Changed, "a fraction of the data"),
        ("* 200 access-control-allow-origin=* {}", "* 200 access-control-allow-origin=o {}", Served, ""),
        ("* 200 access-control-allow-origin=o {}", "* 200 access-control-allow-origin=p {}", Changed, "CORS"),
        (api, "* 200 {no database}", Changed, "the same page"),
        (page, &page.replace("/s.js 200", ""), Failed, "could not load /s.js"),
        (page, "* 200 <p>Setup error", Changed, "without any of the page's scripts"),
        (
            page,
            "/s.js 200\n* 200 <title>Setup</title>TOKEN<script src=/s.js></script>",
            Changed,
            "the same page",
        ),
    ];
    let test = async |(old, new, state, text): (&str, &str, PageState, &str)| {
        let stable = site(old).await;
        let canary = site(new).await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        visit(&rig, 3, &["/a", "/b"]).await;
        roll_out(&rig, 0, json!({"options": {"checks": ["/"]}})).await;

        let worst = settled_pages(&rig).await.into_iter().find(|page| page.state != Untested).unwrap();
        assert_eq!(worst.state, state, "{new}: {worst:?}");
        assert!(format!("{:?}", worst.difference).contains(text), "{new}: {worst:?}");
    };
    run(async {
        join_all(cases.map(test)).await;
    });
}

#[test]
fn a_lost_redirect_to_the_login_is_a_change_wherever_checks_meet_it() {
    let guarded = "/users/sign_in 200\n* 302 location=/users/sign_in";
    let moved = "/home 200\n* 302 location=/home";
    let cases = [
        (
            guarded,
            "/ 302 location=/admin\n* 200",
            json!([]),
            Some("GET /admin succeeded without credentials"),
        ),
        (guarded, "* 200", json!(["redirects"]), Some("GET / succeeded without credentials")),
        (moved, "* 200", json!([]), Some("those on v1 returned 302")),
        (moved, "* 200", json!(["redirects"]), None),
        (guarded, guarded, json!([]), None),
    ];
    let test = async |(old, new, allow, expected): (&str, &str, Value, Option<&str>)| {
        let (stable, canary) = (site(old).await, site(new).await);
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 0, json!({"options": {"checks": ["/"], "allow": allow}})).await;

        let changed = settled_pages(&rig).await.into_iter().find(|page| page.state == Changed);
        assert!(format!("{changed:?}").contains(expected.unwrap_or_default()), "{new}: {changed:?}");
        assert_eq!(changed.is_some(), expected.is_some(), "{new}: {changed:?}");
    };
    run(async {
        join_all(cases.map(test)).await;
    });
}

#[test]
fn a_canary_that_has_lost_its_hosts_cannot_choose_another() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = Service::answering(|request| async move {
            response(if request.headers()["host"] == "shop.test" { 400 } else { 200 }, "v2")
        })
        .await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        read(&rig, 1, &["/"]).await;

        let report = browse(&rig, json!([])).await;
        wait_for_check(&rig, "/", Outcome::ClientError, Outcome::Success).await;
        assert_eq!(report.checks[0].canary_statuses, [400]);
    });
}

#[test]
fn what_is_known_survives_a_reload_and_a_restart() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = Service::named("v2").await;
        let (_directory, file) = cache_file();
        let mut rig =
            TestGateway::with(nodes(&stable, &canary), |it| it.cache_file = Some(file.clone())).await;
        let mut config = config(rig.registry.address());
        config.cache_file = Some(file);
        let mut same_ports = config.clone();
        same_ports.listeners[0].address = rig.address;
        same_ports.admin = rig.admin;
        visit(&rig, 3, &["/items"]).await;

        let replaced = tokio::spawn(rig.gateway.run(std::future::pending(), CancellationToken::new()));
        let second = Gateway::start(same_ports).await.unwrap();
        replaced.await.unwrap().unwrap();
        second.shutdown().await;
        rig.gateway = Gateway::start(config).await.unwrap();
        rig.admin = rig.gateway.admin();

        browse(&rig, json!([])).await;
        eventually("the path and the URL are known", async || {
            let report = step_report(&rig).await;
            served(&report).contains(&"GET /items") && report.paths.iter().any(|path| !path.history.is_zero())
        })
        .await;
    });
}
