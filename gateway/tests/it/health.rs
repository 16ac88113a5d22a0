//! Active health checks against real services.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kenger_testkit::with;
use kenger_types::Node;

use crate::support::service::full;
use crate::support::{Load, Service, TestGateway, dead_address, eventually, node, run};

async fn rig(nodes: Vec<Node>) -> TestGateway {
    TestGateway::with(nodes, |config| {
        config.health.is_on = true;
        config.health.interval = Duration::from_millis(60);
        config.health.timeout = Duration::from_millis(1_500);
    })
    .await
}

async fn healthy(rig: &TestGateway) -> u64 {
    rig.admin_json("/health?ns=demo").await["healthy"].as_u64().unwrap()
}

#[test]
fn an_unhealthy_node_gets_no_requests_until_it_recovers() {
    run(async {
        let (v1, v2) = (Service::named("v1").await, Service::named("v2").await);
        let rig = rig(vec![node(v1.address, 50), node(v2.address, 50)]).await;
        v1.set_health_status(500);
        eventually("v1 is unhealthy", async || healthy(&rig).await == 1).await;
        let before = v1.requests();
        for _ in 0..30 {
            assert_eq!(rig.get("/").await.text(), "v2");
        }
        assert_eq!(v1.requests(), before);
        v1.set_health_status(200);
        eventually("v1 is healthy again", async || healthy(&rig).await == 2).await;
        eventually("v1 serves again", async || rig.get("/").await.text() == "v1").await;
    });
}

#[test]
fn if_all_nodes_are_unhealthy_they_still_get_requests() {
    run(async {
        let v1 = Service::named("v1").await;
        let rig = rig(vec![node(v1.address, 1)]).await;
        v1.set_health_status(500);
        eventually("v1 is unhealthy", async || healthy(&rig).await == 0).await;
        assert_eq!(rig.get("/").await.text(), "v1");
        assert_eq!(rig.metric("panic_picks_total", "").await, 1.0);
        assert_eq!(rig.metric("panic", "demo").await, 1.0);
    });
}

#[test]
fn a_node_that_does_not_respond_is_unhealthy() {
    run(async {
        let (v1, silent) = (
            Service::named("v1").await,
            Service::raw(|stream| async move {
                let _kept_open = stream;
                std::future::pending::<()>().await;
            })
            .await,
        );
        let rig = rig(vec![node(v1.address, 1), node(silent.address, 1)]).await;
        eventually("the silent node is unhealthy", async || healthy(&rig).await == 1).await;
        for _ in 0..10 {
            assert_eq!(rig.get("/").await.text(), "v1");
        }
    });
}

#[test]
fn a_service_without_the_health_path_is_healthy() {
    run(async {
        let (v1, v2) = (Service::named("v1").await, Service::named("v2").await);
        v1.set_health_status(404);
        v2.set_health_status(404);
        let rig = rig(vec![node(v1.address, 1), node(v2.address, 1), node(dead_address(), 100)]).await;
        eventually("all were checked", async || healthy(&rig).await == 2).await;
        eventually("both are still checked", async || v1.checks() > 5 && v2.checks() > 5).await;
        assert_eq!((healthy(&rig).await, rig.metric("panic", "demo").await), (2, 0.0));
        let reasons: Vec<_> = rig.admin_json("/nodes?ns=demo").await.as_array().unwrap().clone();
        let reasons: Vec<_> = reasons.iter().filter_map(|node| node["reason"].as_str()).collect();
        assert_eq!(reasons, ["connection refused"]);
    });
}

#[test]
fn a_canary_does_not_get_all_traffic_when_the_checks_of_the_others_are_slow() {
    run(async {
        let (main, canary) = (Service::named("main").await, Service::named("canary").await);
        let rig = rig(vec![node(main.address, 200), node(canary.address, 1)]).await;
        eventually("both are checked", async || main.checks() > 2 && canary.checks() > 2).await;
        let load = Load::start(rig.address, 4);
        main.hold_checks(true);
        eventually("the checks take too long", async || healthy(&rig).await == 1).await;
        load.more(1_000).await;
        main.hold_checks(false);
        let answers = load.end().await;
        assert!(answers.failed().is_empty(), "{answers:?}");
        // Its share is one of 201, about 5 of these requests.
        assert!(answers.of("canary") < answers.of("main") / 20, "{answers:?}");
    });
}

#[test]
fn a_node_may_leave_the_connection_of_a_check_open() {
    run(async {
        let lingering = Service::raw(|mut stream| async move {
            use tokio::io::{AsyncReadExt, AsyncWriteExt};
            let mut buffer = [0; 4096];
            while matches!(stream.read(&mut buffer).await, Ok(count) if count > 0) {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
            }
            std::future::pending::<()>().await;
        })
        .await;
        let rig = rig(vec![node(lingering.address, 1)]).await;
        eventually("it was checked several times", async || lingering.connections() > 4).await;
        assert_eq!(healthy(&rig).await, 1);
    });
}

#[test]
fn a_new_node_gets_its_first_request_after_a_good_check() {
    run(async {
        let old = Service::named("old").await;
        let rig = rig(vec![node(old.address, 1)]).await;
        let load = Load::start(rig.address, 4);
        let is_ready = Arc::new(AtomicBool::new(false));
        let ready = Arc::clone(&is_ready);
        let new = Service::answering(move |_| {
            let status = if ready.load(Ordering::SeqCst) { 200 } else { 500 };
            async move { http::Response::builder().status(status).body(full("new")).unwrap() }
        })
        .await;
        new.set_health_status(503);
        rig.registry.put(node(new.address, 10_000));
        eventually("it was checked", async || new.checks() > 2).await;
        load.more(100).await;
        assert_eq!(new.requests(), 0);
        is_ready.store(true, Ordering::SeqCst);
        new.set_health_status(200);
        eventually("it serves", async || new.requests() > 0).await;
        let answers = load.end().await;
        assert!(answers.failed().is_empty(), "{answers:?}");
    });
}

#[test]
fn a_removed_node_is_no_longer_checked() {
    run(async {
        let (v1, v2) = (Service::named("v1").await, Service::named("v2").await);
        let rig = rig(vec![node(v1.address, 1), node(v2.address, 1)]).await;
        eventually("both are checked", async || v1.checks() > 1 && v2.checks() > 1).await;
        rig.registry.delete(&node(v2.address, 1));
        rig.caught_up().await;
        // A check that had already begun may still arrive.
        let before = v1.checks();
        eventually("earlier checks have arrived", async || v1.checks() > before + 5).await;
        let (checked, others) = (v2.checks(), v1.checks());
        eventually("the other one is still checked", async || v1.checks() > others + 5).await;
        assert_eq!(v2.checks(), checked);
    });
}

#[test]
fn the_health_path_of_a_node_overrides_that_of_its_namespace() {
    run(async {
        let v1 = Service::answering(|request| async move {
            let mut response = http::Response::new(crate::support::service::full(""));
            if request.uri().path() != "/own" {
                *response.status_mut() = http::StatusCode::NOT_FOUND;
            }
            response
        })
        .await;
        v1.set_health_status(500);
        let mut own = node(v1.address, 1);
        own.health_path = Some("/own".parse().unwrap());
        let rig = rig(vec![own]).await;
        eventually("its own path was requested", async || v1.requests() > 3).await;
        assert_eq!((v1.checks(), healthy(&rig).await), (0, 1));
        let health = rig.admin_json("/health?ns=demo").await;
        assert_eq!(health["nodes"][0]["health_path"], "/own");
    });
}

#[test]
fn nodes_are_checked_at_the_configured_interval() {
    run(async {
        let v1 = Service::named("v1").await;
        let _rig = rig(vec![node(v1.address, 1)]).await;
        eventually("it is checked", async || v1.checks() > 0).await;
        let began = tokio::time::Instant::now();
        let before = v1.checks();
        eventually("it was checked 20 times more", async || v1.checks() >= before + 20).await;
        let took = began.elapsed();
        assert!((900..4_800).contains(&took.as_millis()), "20 checks took {took:?}");
    });
}

#[test]
fn a_check_follows_no_redirect() {
    run(async {
        let other = Service::named("other").await;
        let location = format!("http://{}/api/status", other.address);
        let redirecting = Service::answering(move |_| {
            let response = http::Response::builder().status(302).header("location", &location);
            std::future::ready(response.body(full("")).unwrap())
        })
        .await;
        let health_path = Some("/moved".parse().unwrap());
        let rig = rig(vec![with!(node(redirecting.address, 1), health_path = health_path)]).await;

        let status = async || rig.admin_json("/nodes?ns=demo").await[0]["check_status"].clone();
        eventually("the redirect is the result", async || status().await == 302).await;
        assert_eq!(other.connections(), 0);
    });
}
