//! Draining nodes, and the reports about them.

use kenger_testkit::with;
use kenger_types::{Node, NodeId, Weight};
use serde_json::json;
use tokio::sync::watch;

use crate::dead_nodes::unresponsive_address;
use crate::support::service::full;
use crate::support::{RawClient, Service, TestGateway, eventually, node, with_both_relays};

pub(crate) fn draining(node: &Node) -> Node {
    with!(node.clone(), weight = Weight::ZERO, draining_weight = Some(node.weight))
}

/// Returns what the gateway reports about a draining node: its requests in flight, and whether it is needed.
pub(crate) async fn reported(rig: &TestGateway, node: &Node) -> Option<(u64, bool)> {
    let report = rig.registry.report().await;
    report.draining.iter().find(|known| known.id == node.id).map(|known| (known.in_flight, known.needed))
}

#[test]
fn a_draining_node_finishes_its_requests_and_gets_no_new_ones() {
    with_both_relays(async || {
        let (release, released) = watch::channel(false);
        let slow = Service::answering(move |_| {
            let mut released = released.clone();
            async move {
                released.wait_for(|released| *released).await.unwrap();
                http::Response::new(full("slow"))
            }
        })
        .await;
        let first = node(slow.address, 100);
        let rig = TestGateway::start(vec![first.clone()]).await;
        let pending = tokio::spawn(crate::support::get(rig.address, "/"));
        while slow.requests() == 0 {
            tokio::task::yield_now().await;
        }
        let other = Service::named("other").await;
        rig.registry.put(node(other.address, 1));
        rig.registry.put(draining(&first));
        assert_eq!(reported(&rig, &first).await, Some((1, false)));
        for _ in 0..20 {
            assert_eq!(rig.get("/").await.text(), "other");
        }
        release.send_replace(true);
        assert_eq!(pending.await.unwrap().text(), "slow");
        assert_eq!(reported(&rig, &first).await, None);
        assert_eq!(slow.requests(), 1);
    });
}

#[test]
fn a_draining_node_serves_while_there_is_no_other() {
    with_both_relays(async || {
        let only = Service::named("only").await;
        let first = node(only.address, 100);
        let rig = TestGateway::start(vec![first.clone()]).await;
        rig.registry.put(draining(&first));
        assert_eq!(reported(&rig, &first).await, Some((0, true)));
        assert_eq!(rig.get("/").await.text(), "only");
        let other = Service::named("other").await;
        rig.registry.put(node(other.address, 1));
        assert_eq!(reported(&rig, &first).await, None);
        assert_eq!(rig.get("/").await.text(), "other");
    });
}

#[test]
fn a_request_is_in_flight_while_the_gateway_still_connects() {
    with_both_relays(async || {
        let (address, _kept) = unresponsive_address();
        let silent = node(address, 100);
        let rig = TestGateway::start(vec![draining(&silent)]).await;
        rig.registry.put_policy(json!({"timeouts": {"connect": "30s"}}));
        assert_eq!(reported(&rig, &silent).await, Some((0, true)));

        let pending = tokio::spawn(crate::support::get(rig.address, "/"));
        eventually("it is reported", async || reported(&rig, &silent).await == Some((1, true))).await;
        pending.abort();
    });
}

#[test]
fn a_websocket_keeps_a_draining_node_in_use() {
    with_both_relays(async || {
        let (service, other) = (crate::tunnels::echo().await, Service::named("other").await);
        let first = node(service.address, 1);
        let rig = TestGateway::start(vec![first.clone()]).await;
        let client: RawClient = crate::tunnels::opened(&rig).await;
        rig.registry.put(node(other.address, 1));
        rig.registry.put(draining(&first));
        assert_eq!(reported(&rig, &first).await, Some((1, false)));
        drop(client);
        // The gateway reports by itself when the last use has ended.
        while reported(&rig, &first).await.is_some() {}
    });
}

#[test]
fn reports_count_requests_by_version_and_end_with_the_gateway() {
    with_both_relays(async || {
        let (v1, v2) = (Service::named("v1").await, Service::named("v2").await);
        let version = |node: Node, version: &str| {
            let pairs = [("version".to_owned(), version.to_owned())];
            with!(node, metadata = std::collections::BTreeMap::from(pairs).try_into().unwrap())
        };
        let old = version(node(v1.address, 1), "v1");
        let rig = TestGateway::with(vec![old.clone()], |config| {
            config.name = Some("edge".parse().unwrap());
        })
        .await;
        for _ in 0..3 {
            rig.get("/").await;
        }
        rig.registry.delete(&old);
        rig.registry.put(version(with!(node(v2.address, 1), id = NodeId(2)), "v2"));
        rig.caught_up().await;
        rig.get("/").await;
        let report = rig.registry.report().await;
        assert_eq!(report.gateway.as_str(), "edge");
        let traffic = &report.namespaces["demo"].versions;
        let requests: Vec<_> =
            traffic.iter().map(|(name, traffic)| (name.as_str(), traffic.requests)).collect();
        assert_eq!(requests, [("v1", 3), ("v2", 1)], "also of nodes that have left");
        let TestGateway { registry, gateway, .. } = rig;
        gateway.shutdown().await;
        assert_eq!(registry.last_report().await.process, report.process);
    });
}
