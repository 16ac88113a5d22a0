//! Nodes that have left: silent nodes still receive traffic, and weights set by an operator survive.

use std::time::Duration;

use kenger_cluster::config::LeaseTimes;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::events::Events;
use crate::support::{Options, Server, until, upgraded};

const SYNC: &str = "/api/upstream/sync";
const LIST: &str = "/api/upstream/node/list";
const REGISTER: &str = "/api/upstream/node/register";
const WEIGHT: &str = "/api/upstream/node/weight";
const DEREGISTER: &str = "/api/upstream/node/deregister";
const DELETE: &str = "/api/upstream/node/delete";

fn node(port: u16) -> Value {
    json!({"ns": "shop", "host": "10.0.0.1", "port": port})
}

fn with(mut body: Value, name: &str, value: Value) -> Value {
    body[name] = value;
    body
}

/// Registers a node again and returns its weight.
async fn registered_weight(server: &Server, port: u16) -> u64 {
    let lasting = with(node(port), "ttl_seconds", json!(600));
    server.post(REGISTER, lasting).await.data()["weight"].as_u64().unwrap()
}

/// Returns port and weight of the nodes of `shop` in `sync`.
async fn synced(server: &Server) -> Vec<(u64, u64)> {
    let answer = server.get(SYNC).await;
    let nodes = answer.data()["shop"]["nodes"].as_array().unwrap().iter();
    nodes.map(|node| (node["port"].as_u64().unwrap(), node["weight"].as_u64().unwrap())).collect()
}

async fn snapshot(server: &Server) -> Value {
    let mut events = Events::open(server.request(Method::GET, "/api/upstream/watch")).await;
    events.snapshot().await.data
}

#[tokio::test(flavor = "multi_thread")]
async fn a_network_partition_between_services_and_registry_changes_no_routes() {
    let lease = LeaseTimes {
        ttl: Duration::from_millis(500),
        delete_after: Duration::from_millis(1_000),
        tick: Duration::from_millis(20),
    };
    let server = upgraded(Options { lease, ..Options::default() }).await;
    for port in [3, 1, 2] {
        server.post(REGISTER, with(node(port), "ttl_seconds", json!(600))).await.data();
    }
    server.post(WEIGHT, with(node(1), "weight", json!(1))).await.data();
    server.post(WEIGHT, with(node(2), "weight", json!(0))).await.data();
    let before = [(1, 1), (2, 0), (3, 100)];

    // Now the nodes get the short time to live. The heaviest expires first: while it is online, the silent ones
    // are the minority and get no traffic.
    for port in [3, 1, 2] {
        server.post(REGISTER, node(port)).await.data();
    }

    // Without heartbeats, all nodes go offline and are deleted.
    until("all nodes are deleted", || async {
        assert_eq!(synced(&server).await, before, "sync is unchanged");
        server.get(LIST).await.data() == &json!([])
    })
    .await;
    assert_eq!(synced(&server).await, before);
    let silent = snapshot(&server).await["silent"].clone();
    let silent: Vec<_> = silent.as_array().unwrap().iter().map(|node| &node["port"]).collect();
    assert_eq!(silent, [1, 2, 3]);

    // An operator changes the weight of a silent node.
    let drained = server.post(WEIGHT, with(node(3), "weight", json!(50))).await;
    assert_eq!((&drained.data()["weight"], &drained.data()["status"]), (&json!(50), &json!("offline")));
    assert_eq!(synced(&server).await, [(1, 1), (2, 0), (3, 50)]);

    for (port, weight) in [(1, 1), (2, 0), (3, 50)] {
        assert_eq!(registered_weight(&server, port).await, weight);
    }
    assert_eq!(snapshot(&server).await.get("silent"), None);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_weight_set_by_an_operator_survives_an_orderly_restart() {
    let server = upgraded(Options::default()).await;
    server.post(REGISTER, node(1)).await.data();
    server.post(WEIGHT, with(node(1), "weight", json!(3))).await.data();
    server.post(DEREGISTER, node(1)).await.data();
    assert_eq!(synced(&server).await, []);
    assert_eq!(registered_weight(&server, 1).await, 3);

    // The override is removed while the service is stopped.
    server.post(DEREGISTER, node(1)).await.data();
    server.post(WEIGHT, with(node(1), "weight", Value::Null)).await.data();
    assert_eq!(registered_weight(&server, 1).await, 100);

    // The node is deleted by address while the service is stopped.
    server.post(WEIGHT, with(node(1), "weight", json!(3))).await.data();
    server.post(DEREGISTER, node(1)).await.data();
    server.post(DELETE, node(1)).await.data();
    assert_eq!(server.post(DELETE, node(1)).await.error(), "node_not_found");
    assert_eq!(registered_weight(&server, 1).await, 100);

    server.post(DELETE, node(1)).await.data();
    assert_eq!(server.get(LIST).await.data(), &json!([]));
    let both = with(node(1), "id", json!(1));
    assert_eq!(server.post(DELETE, both).await.field(), "id");
    assert_eq!(server.post(DELETE, json!({"ns": "shop"})).await.field(), "id");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_lists_deleted_namespaces_without_nodes() {
    let server = upgraded(Options::default()).await;
    server.post(REGISTER, node(1)).await.data();
    let first = server.get(SYNC).await;
    let since = &first.json["version"];
    server.post("/api/upstream/namespace/delete", json!({"name": "shop"})).await.data();
    let empty = json!({"shop": {"health_path": "/api/status", "nodes": []}});
    for path in [SYNC.to_owned(), format!("{SYNC}?ns=shop"), format!("{SYNC}?ns=shop&since={since}&wait=60s")]
    {
        assert_eq!(server.get(&path).await.data(), &empty, "{path}");
    }
    assert_eq!(server.get(&format!("{SYNC}?ns=other")).await.data(), &json!({}));
    assert_eq!(server.get("/api/upstream/namespace/list").await.data(), &json!([]));

    server.post(REGISTER, node(2)).await.data();
    assert_eq!(synced(&server).await, [(2, 100)]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_higher_revisions_than_earlier_ones() {
    let server = upgraded(Options::default()).await;
    let version = server.get(SYNC).await.json["version"].as_u64().unwrap();
    assert!((1_700_000_000_000..1 << 53).contains(&version), "{version} is not a time in milliseconds");
    server.post(REGISTER, node(1)).await.data();
    assert_eq!(server.get(SYNC).await.json["version"], version + 1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn setting_the_declared_weight_ends_the_override() {
    let server = upgraded(Options::default()).await;
    let post = async |path, port, weight: u64| {
        server.post(path, with(node(port), "weight", json!(weight))).await.data().clone()
    };
    for port in 1..=5 {
        post(REGISTER, port, 100).await;
        post(WEIGHT, port, 10).await;
    }

    assert_eq!(post(WEIGHT, 1, 100).await["weight"], 100);
    let id = post(WEIGHT, 2, 20).await["id"].clone();
    server.post("/api/upstream/node/update", json!({"id": id, "weight": 100})).await.data();
    server.post(DEREGISTER, node(3)).await.data();
    post(WEIGHT, 3, 100).await;
    post(WEIGHT, 4, 99).await;
    let outdated = with(with(node(5), "weight", json!(100)), "if_revision", json!(1));
    assert_eq!(server.post(WEIGHT, outdated).await.status, 409);

    for (port, weight) in [(1, 7), (2, 7), (3, 7), (4, 99), (5, 10)] {
        assert_eq!(post(REGISTER, port, 7).await["weight"], weight, "port {port}");
    }

    post(REGISTER, 6, 0).await;
    post(WEIGHT, 6, 0).await;
    assert_eq!(post(REGISTER, 6, 100).await["weight"], 0, "an operator's 0 holds");
}
