//! Requests that wait while their namespace has no ready node.

use http_body_util::BodyExt;
use kenger_gateway::config::ListenerKind;
use serde_json::json;

use crate::draining::{draining, reported};
use crate::rollouts::{nodes, roll_out};
use crate::support::service::full;
use crate::support::{
    RawClient, Service, TestGateway, dead_address, eventually, node, run, with_both_relays,
};

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\norder";

async fn hold_for(rig: &TestGateway, timeout: &str) {
    rig.registry.put_policy(json!({"timeouts": {"hold": timeout}}));
    rig.caught_up().await;
}

async fn send(rig: &TestGateway, request: &str) -> RawClient {
    let mut client = RawClient::connect(rig.address).await;
    client.send(request).await;
    client
}

async fn wait_for_held(rig: &TestGateway, count: usize) {
    eventually("the requests are held", async || {
        rig.admin_json("/config").await["namespaces"]["demo"]["held_requests"] == count
    })
    .await;
}

#[test]
fn requests_wait_from_the_drain_of_the_last_node_until_the_next_one_is_healthy() {
    with_both_relays(async || {
        let old = Service::named("old").await;
        let first = node(old.address, 1);
        let rig = TestGateway::with(vec![first.clone()], |config| config.health.is_on = true).await;
        hold_for(&rig, "1h").await;
        assert_eq!(rig.get("/").await.text(), "old");

        rig.registry.put(draining(&first));
        assert_eq!(reported(&rig, &first).await, None);
        let mut small = send(&rig, POST).await;
        rig.registry.delete(&first);
        let body = "x".repeat(30_000);
        let mut large = send(&rig, &POST.replace('5', "30000").replace("order", &body)).await;

        let new = Service::answering(async |request| {
            http::Response::new(full(request.into_body().collect().await.unwrap().to_bytes()))
        })
        .await;
        new.set_health_status(503);
        rig.registry.put(node(new.address, 1));
        eventually("checks have failed", async || new.checks() > 1).await;
        wait_for_held(&rig, 2).await;

        new.set_health_status(200);
        assert_eq!(small.answer().await.text(), "order");
        assert_eq!(large.answer().await.text(), body);
        assert_eq!((old.requests(), new.requests()), (1, 2));
    });
}

#[test]
fn a_request_or_connection_that_finds_the_node_dead_waits() {
    run(async {
        for kind in [ListenerKind::Namespace, ListenerKind::Tcp] {
            let nodes = vec![node(dead_address(), 1)];
            let rig =
                TestGateway::with(nodes, |config| config.listeners[0].kind = kind("demo".parse().unwrap()))
                    .await;
            hold_for(&rig, "1h").await;
            let mut client = send(&rig, POST).await;
            wait_for_held(&rig, 1).await;

            let new = Service::named("new").await;
            rig.registry.put(node(new.address, 1));
            assert_eq!(client.answer().await.text(), "new");
        }
    });
}

#[test]
fn long_polls_leave_gradually_and_no_timeout_applies_once_a_node_is_ready() {
    const POLLS: usize = 60;
    run(async {
        for (kind, timeouts) in
            [(ListenerKind::Namespace as fn(_) -> _, json!({"hold": "1ms"})), (ListenerKind::Tcp, json!({}))]
        {
            let kind = kind("demo".parse().unwrap());
            let rig = TestGateway::with(Vec::new(), |config| config.listeners[0].kind = kind).await;
            hold_for(&rig, "1h").await;
            let mut polls = Vec::new();
            for _ in 0..POLLS {
                polls.push(send(&rig, GET).await);
            }
            wait_for_held(&rig, POLLS).await;
            let mut last = send(&rig, POST).await;
            wait_for_held(&rig, POLLS + 1).await;

            let new = Service::answering(async |request| {
                if request.method() == "GET" {
                    std::future::pending::<()>().await;
                }
                http::Response::new(full("new"))
            })
            .await;
            let ready_at = tokio::time::Instant::now();
            rig.registry.put(node(new.address, 1));
            eventually("the first polls arrive", async || new.requests() > 0).await;
            rig.registry.put_policy(json!({"timeouts": timeouts}));

            assert_eq!(last.answer().await.text(), "new");
            eventually("all polls arrive", async || new.requests() == POLLS as u64 + 1).await;
            // A lower bound, which a slow machine cannot break.
            assert!(ready_at.elapsed().as_secs() >= 2, "{:?}", ready_at.elapsed());
        }
    });
}

#[test]
fn after_the_timeout_a_draining_node_serves_and_a_missing_one_is_an_error() {
    run(async {
        let old = Service::named("old").await;
        let first = node(old.address, 1);
        let rig = TestGateway::start(vec![draining(&first)]).await;
        hold_for(&rig, "300ms").await;
        assert_eq!(rig.get("/").await.text(), "old");

        rig.registry.delete(&first);
        rig.caught_up().await;
        assert_eq!(rig.get("/").await.error_code(), Some("no_nodes"));
    });
}

#[test]
fn a_held_request_ends_with_its_client_and_follows_its_route() {
    run(async {
        let rig = TestGateway::with_route(Vec::new(), json!({}), |_| ()).await;
        hold_for(&rig, "1h").await;
        let leaving = [send(&rig, GET).await, send(&rig, POST).await];
        let mut staying = send(&rig, GET).await;
        wait_for_held(&rig, 3).await;
        drop(leaving);
        wait_for_held(&rig, 1).await;

        rig.set_route("*", json!({"redirect": "https://b.test"})).await;
        assert_eq!(staying.answer().await.status, 308);
    });
}

#[test]
fn requests_wait_for_the_stable_version_although_a_rejected_one_runs() {
    with_both_relays(async || {
        let [stable, rejected] = [Service::named("v1").await, Service::named("v2").await];
        let rig = TestGateway::start(nodes(&stable, &rejected)).await;
        roll_out(&rig, 0, json!({"state": "rolled_back"})).await;
        hold_for(&rig, "1h").await;

        let address = stable.kill().await;
        let waiting = [send(&rig, POST).await, send(&rig, GET).await];
        wait_for_held(&rig, 2).await;

        let _restarted = Service::named_at("v1", address).await;
        for mut client in waiting {
            assert_eq!(client.answer().await.text(), "v1");
        }
        assert_eq!(rejected.requests(), 0);
    });
}

#[test]
fn without_a_hold_a_rejected_version_gets_reads_and_the_writes_that_ask_for_it() {
    run(async {
        let [stable, rejected] = [Service::named("v1").await, Service::named("v2").await];
        let rig = TestGateway::start(nodes(&stable, &rejected)).await;
        let rules = json!([{"key": {"header": "x-version"}, "value": "new", "version": "v2"}]);
        roll_out(&rig, 0, json!({"state": "aborted", "rules": rules})).await;
        stable.kill().await;

        let with = |request: &str, header: &str| request.replace("Host", &format!("{header}\r\nHost"));
        let websocket = with(GET, "Connection: upgrade\r\nUpgrade: websocket");
        for write in [POST, &GET.replace("GET", "DELETE"), &websocket].repeat(10) {
            assert!(matches!(send(&rig, write).await.answer().await.status, 502 | 503), "{write}");
        }
        assert_eq!(rejected.requests(), 0);

        for request in [GET, &with(POST, "X-Version: new")] {
            assert_eq!(send(&rig, request).await.answer().await.text(), "v2");
        }
        roll_out(&rig, 50, json!({"state": "aborted"})).await;
        assert_eq!(send(&rig, POST).await.answer().await.text(), "v2", "an operator has given it a share");
    });
}
