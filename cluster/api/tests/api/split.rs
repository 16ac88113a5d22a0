//! Splits, also for clients that know only weights.

use serde_json::{Value, json};

use crate::support::{Options, Server, one};

async fn register(server: &Server, port: u16, version: &str) -> Value {
    let body = json!({"ns": "web", "host": "h", "port": port, "metadata": {"version": version}});
    server.post("/api/upstream/node/register", body).await.data().clone()
}

async fn set(server: &Server, shares: Value) -> Value {
    let body = json!({"ns": "web", "shares": shares});
    server.post("/api/upstream/split/set", body).await.data().clone()
}

/// Returns the weights by port.
fn weights(nodes: &Value) -> Vec<(u64, u64)> {
    let nodes = nodes.as_array().unwrap().iter();
    nodes.map(|node| (node["port"].as_u64().unwrap(), node["weight"].as_u64().unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_poll_get_weights_with_the_same_shares() {
    let server = one(Options::default()).await;
    for port in [1, 2, 3] {
        register(&server, port, "v1").await;
    }
    register(&server, 10, "v2").await;
    set(&server, json!({"v1": 99, "v2": 1})).await;
    let nodes = async || weights(&server.get("/api/upstream/sync").await.json["data"]["web"]["nodes"]);
    assert_eq!(nodes().await, [(1, 9_900), (2, 9_900), (3, 9_900), (10, 300)]);
    set(&server, json!({"v3": 100})).await;
    assert_eq!(nodes().await, [(1, 0), (2, 0), (3, 0), (10, 0)], "v1 and v2 are no fallback");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_a_share_are_shown_as_held() {
    let server = one(Options::default()).await;
    register(&server, 1, "v1").await;
    set(&server, json!({"v1": 100})).await;
    assert_eq!(register(&server, 2, "v2").await["held"], true);
    assert_eq!(register(&server, 3, "v1").await.get("held"), None);
    let nodes = server.get("/api/upstream/node/list").await;
    let held: Vec<_> =
        nodes.data().as_array().unwrap().iter().map(|node| node.get("held").is_some()).collect();
    assert_eq!(held, [false, true, false]);

    // No other node can take over from the last one with a share.
    server.post("/api/upstream/node/deregister", json!({"ns": "web", "host": "h", "port": 3})).await.data();
    let drained = server.post("/api/upstream/node/drain", json!({"ns": "web", "host": "h", "port": 1})).await;
    assert_eq!(drained.data()["last_node"], true);
    server.stop().await;
}
