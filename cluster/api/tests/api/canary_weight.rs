//! A weight that an operator has raised for one version does not pass to the next version at that address.

use std::time::Duration;

use kenger_api::token::Role;
use kenger_cluster::config::LeaseTimes;
use kenger_types::api::path::{NODE_DEREGISTER, NODE_LIST, NODE_REGISTER, NODE_REGISTER_STATIC, NODE_WEIGHT};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::{ADMIN, Options, Server, answer, cluster, token, until, upgraded};

fn address(port: u16) -> Value {
    json!({"ns": "shop", "host": "127.0.0.1", "port": port})
}

/// An empty version is left out.
fn service(port: u16, version: &str, weight: u16) -> Value {
    let metadata = if version.is_empty() { json!({}) } else { json!({"version": version}) };
    json!({"ns": "shop", "host": "127.0.0.1", "port": port, "weight": weight, "metadata": metadata})
}

fn with(mut body: Value, name: &str, value: Value) -> Value {
    body[name] = value;
    body
}

async fn register(server: &Server, body: Value) -> Value {
    server.post(NODE_REGISTER, body).await.data()["weight"].clone()
}

/// Returns the node's revision.
async fn set_weight(server: &Server, port: u16, weight: u16) -> Value {
    server.post(NODE_WEIGHT, with(address(port), "weight", json!(weight))).await.data()["mod_revision"]
        .clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn another_version_or_a_deregistration_without_one_ends_a_weight_that_was_raised_to_at_most_100() {
    let server = upgraded(Options::default()).await;
    let mut port = 0;
    for deregisters in [false, true] {
        for (old, declared, set, new, expected) in [
            ("v2", 10, 100, "v3", 7),
            ("v2", 10, 50, "v3", 7),
            ("v2", 0, 100, "v1", 7),
            ("v2", 10, 100, "v2", 100),
            ("v2", 10, 100, "v2 ", 100),
            ("v2", 10, 101, "v3", 101),
            ("v2", 100, 300, "v3", 300),
            ("v2", 100, 50, "v3", 7),
            ("v2", 100, 5, "v3", 5),
            ("v2", 100, 50, "v2", 50),
            ("v2", 10, 0, "v3", if deregisters { 7 } else { 0 }),
            ("", 10, 100, "", if deregisters { 7 } else { 100 }),
            ("", 10, 50, "", if deregisters { 7 } else { 50 }),
            ("", 10, 100, "v3", if deregisters { 7 } else { 100 }),
            ("", 10, 101, "", 101),
            ("", 100, 300, "", 300),
            ("", 100, 50, "", 50),
            ("", 50, 20, "", 20),
            ("v2", 10, 100, "", 100),
        ] {
            port += 1;
            register(&server, service(port, old, declared)).await;
            set_weight(&server, port, set).await;
            if deregisters {
                server.post(NODE_DEREGISTER, address(port)).await.data();
            }

            let weight = register(&server, service(port, new, 7)).await;
            assert_eq!(
                weight, expected,
                "{old:?} from {declared} to {set}, then {new:?}; deregisters: {deregisters}"
            );
        }
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_weight_that_lowers_both_versions_stays() {
    let server = upgraded(Options::default()).await;
    register(&server, service(1, "v2", 100)).await;
    set_weight(&server, 1, 50).await;
    assert_eq!(register(&server, service(1, "v3", 100)).await, 50);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_weight_of_an_expired_canary_ends_only_with_another_version() {
    let lease = LeaseTimes {
        ttl: Duration::from_secs(1),
        delete_after: Duration::from_secs(2),
        ..LeaseTimes::default()
    };
    let server = upgraded(Options { lease, ..Options::default() }).await;
    register(&server, service(1, "v2", 10)).await;
    set_weight(&server, 1, 100).await;
    register(&server, service(2, "", 10)).await;
    set_weight(&server, 2, 100).await;
    until("the nodes are deleted", || async { server.get(NODE_LIST).await.data() == &json!([]) }).await;

    assert_eq!(register(&server, with(service(1, "v3", 10), "if_revision", json!(0))).await, 10);
    assert_eq!(register(&server, service(2, "", 10)).await, 100);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_not_applied_the_raise_yet_ends_it() {
    let servers = cluster(3, Options::default()).await;
    for round in 0..30 {
        let server = &servers[round % servers.len()];
        assert_eq!(register(server, service(1, &format!("v{round}"), 10)).await, 10);
        set_weight(server, 1, 100).await;

        assert_eq!(register(server, service(2, "", 10)).await, 10);
        set_weight(server, 2, 100).await;
        server.post(NODE_DEREGISTER, address(2)).await.data();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_registration_ends_no_weight() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("service", Role::Register, &[])];
    let server = upgraded(Options { tokens, ..Options::default() }).await;
    let as_service = async |body: Value| {
        answer(server.bare(Method::POST, NODE_REGISTER).bearer_auth("service").json(&body)).await
    };
    register(&server, service(1, "v2", 10)).await;
    let revision = set_weight(&server, 1, 100).await;
    server.post(NODE_REGISTER_STATIC, service(2, "v2", 10)).await.data();
    set_weight(&server, 2, 100).await;

    let conditional = |revision| with(service(1, "v3", 10), "if_revision", revision);
    assert_eq!(server.post(NODE_REGISTER, conditional(json!(0))).await.status, 409);
    assert_eq!(as_service(service(2, "v3", 10)).await.status, 403);
    let nodes = server.get(NODE_LIST).await;
    assert_eq!([&nodes.data()[0]["weight"], &nodes.data()[1]["weight"]], [100, 100]);

    assert_eq!(as_service(conditional(revision)).await.data()["weight"], 10);
    assert_eq!(server.post(NODE_REGISTER_STATIC, service(2, "v3", 10)).await.data()["weight"], 10);
    server.stop().await;
}
