//! Nodes whose heartbeats do not reach the registry.

use std::time::Duration;

use kenger_gateway::Gateway;
use kenger_testkit::with;
use kenger_types::{Node, NodeStatus};

use crate::support::{
    Load, Service, TestGateway, cache_file, config, dead_address, eventually, get, node, run,
};

fn offline(node: &Node) -> Node {
    with!(node.clone(), status = NodeStatus::Offline)
}

#[test]
fn an_offline_node_gets_no_requests_while_the_others_are_online() {
    run(async {
        let (v1, v2) = (Service::named("v1").await, Service::named("v2").await);
        let rig = TestGateway::start(vec![node(v1.address, 100), offline(&node(v2.address, 100))]).await;
        for _ in 0..50 {
            assert_eq!(rig.get("/").await.text(), "v1");
        }
    });
}

#[test]
fn no_request_fails_when_the_nodes_cannot_reach_the_registry() {
    run(async {
        let (v1, v2, v3) =
            (Service::named("v1").await, Service::named("v2").await, Service::named("v3").await);
        let nodes = [&v1, &v2, &v3].map(|service| node(service.address, 100));
        let canary = Service::named("canary").await;
        let mut all = nodes.to_vec();
        all.push(node(canary.address, 1));
        let (_directory, path) = cache_file();
        let rig = TestGateway::with(all, |config| {
            config.health.is_on = true;
            config.health.interval = Duration::from_millis(100);
            config.cache_file = Some(path.clone());
        })
        .await;
        let load = Load::start(rig.address, 4);
        load.more(200).await;
        nodes.iter().for_each(|node| rig.registry.put(offline(node)));
        load.more(200).await;
        nodes.iter().for_each(|node| rig.registry.expire(node));
        rig.caught_up().await;
        let dead = v3.kill().await;
        load.more(1_000).await;
        let answers = load.end().await;
        assert!(answers.failed().is_empty(), "{answers:?}");
        assert!(
            answers.of("canary") < answers.of("v1") / 4,
            "the canary must not get all traffic: {answers:?}"
        );
        let health = rig.admin_json("/health?ns=demo").await;
        assert_eq!(health["healthy"], 3);
        let reasons: Vec<_> =
            health["nodes"].as_array().unwrap().iter().filter_map(|node| node["reason"].as_str()).collect();
        assert!(
            reasons.len() == 2 && reasons.iter().all(|why| why.contains("no heartbeats since")),
            "{health}"
        );
        // Another process at the address of the dead node gets no requests before it has registered.
        let stranger = Service::named_at("stranger", dead).await;
        for _ in 0..50 {
            assert!(["v1", "v2", "canary"].contains(&rig.get("/").await.text().as_str()));
        }
        assert_eq!(stranger.requests(), 0);
    });
}

#[test]
fn a_gateway_that_starts_while_nodes_are_silent_knows_them() {
    run(async {
        let service = Service::named("alive").await;
        let (silent, canary) = (node(service.address, 100), node(dead_address(), 1));
        let (_directory, path) = cache_file();
        let TestGateway { registry, gateway, .. } =
            TestGateway::with(vec![silent.clone(), canary], |config| {
                config.cache_file = Some(path.clone());
            })
            .await;
        registry.expire(&offline(&silent));
        let mut config = config(registry.address());
        let without_cache = Gateway::start(config.clone()).await.unwrap();
        let address = without_cache.listeners()[0];
        eventually("the snapshot contains the node", async || get(address, "/").await.text() == "alive")
            .await;
        without_cache.shutdown().await;

        gateway.shutdown().await;
        registry.kill().await;
        config.cache_file = Some(path.clone());
        let with_cache = Gateway::start(config).await.unwrap();
        assert_eq!(get(with_cache.listeners()[0], "/").await.text(), "alive");
        with_cache.shutdown().await;
    });
}
