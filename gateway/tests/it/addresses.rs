//! Addresses that the gateway does not connect to, and requests that run in a loop.

use std::net::SocketAddr;
use std::time::Duration;

use kenger_testkit::with;
use kenger_types::Node;

use crate::support::{RawClient, Service, TestGateway, eventually, node, run};

fn at(host: &str, address: SocketAddr) -> Node {
    with!(node(address, 1), host = host.parse().unwrap())
}

#[test]
fn requests_are_not_sent_to_forbidden_addresses() {
    run(async {
        let rig = TestGateway::start(Vec::new()).await;
        let (own, admin) = (rig.address, rig.admin);
        // Only loopback, in case the filter fails. Its unit tests cover the other addresses.
        for barred in [
            node(own, 1),
            at("localhost", own),
            at("::ffff:127.0.0.1", own),
            node(admin, 1),
            at("0x7f000001", admin),
        ] {
            rig.registry.put(barred.clone());
            rig.caught_up().await;
            let answer = rig.get("/healthz").await;
            assert_eq!((answer.status, answer.error_code()), (502, Some("address_barred")), "{barred:?}");
            rig.registry.delete(&barred);
        }
    });
}

#[test]
fn a_node_with_the_gateways_own_address_gets_no_requests_and_no_checks() {
    run(async {
        let service = Service::named("ok").await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            (config.health.is_on, config.health.interval) = (true, Duration::from_secs(2));
        })
        .await;
        let own = with!(node(rig.address, 1), weight = 10_000.try_into().unwrap());
        rig.registry.put(own);
        let reason = async || {
            let nodes = rig.admin_json("/nodes?ns=demo").await;
            let own =
                nodes.as_array().unwrap().iter().find(|node| node["port"] == rig.address.port()).cloned();
            own.map(|own| own["reason"].to_string()).unwrap_or_default()
        };
        eventually("the reason is shown", async || reason().await.contains("this gateway itself")).await;
        for _ in 0..20 {
            assert_eq!(rig.get("/").await.text(), "ok");
        }
        assert_eq!(rig.metric("requests_total", "").await, 20.0, "no health check has arrived either");
    });
}

#[test]
fn nodes_outside_the_configured_networks_get_no_requests() {
    run(async {
        let service = Service::named("ok").await;
        for (networks, status) in [("10.0.0.0/8", 502), ("10.0.0.0/8,127.0.0.0/8", 200)] {
            let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
                config.node_networks = networks.split(',').map(|network| network.parse().unwrap()).collect();
            })
            .await;
            assert_eq!(rig.get("/").await.status, status, "{networks}");
        }
    });
}

#[test]
fn a_request_that_runs_in_a_loop_is_refused() {
    run(async {
        let (one, two) = (TestGateway::start(Vec::new()).await, TestGateway::start(Vec::new()).await);
        one.registry.put(node(two.address, 1));
        two.registry.put(node(one.address, 1));
        one.caught_up().await;
        two.caught_up().await;
        let mut client = RawClient::connect(one.address).await;
        client.send("GET / HTTP/1.1\r\nHost: a\r\nConnection: cdn-loop\r\n\r\n").await;
        let answer = client.answer().await;
        assert_eq!((answer.status, answer.error_code()), (508, Some("loop_detected")));
        let count = async || one.metric("requests_total", "").await + two.metric("requests_total", "").await;
        eventually("all responses are counted", async || count().await >= 11.0).await;
        assert_eq!(count().await, 11.0);
    });
}

#[test]
fn a_service_may_copy_its_request_headers_when_it_calls_another_service() {
    run(async {
        let service = Service::named("ok").await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut marks = String::new();
        for _ in 0..8 {
            let mut client = RawClient::connect(rig.address).await;
            client.send(format!("GET / HTTP/1.1\r\nHost: a\r\n{marks}\r\n")).await;
            assert_eq!(client.answer().await.status, 200);
            marks = service
                .last_head()
                .iter()
                .filter(|line| line.starts_with("cdn-loop: "))
                .map(|line| format!("{line}\r\n"))
                .collect();
        }
        assert_eq!(marks.lines().count(), 8);
    });
}
