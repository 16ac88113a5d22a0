//! Heartbeats: single, in batches, and on an overloaded member.

use std::time::Duration;

use kenger_cluster::config::LeaseTimes;
use kenger_cluster::state::{Actor, Command, NodeSpec};
use kenger_cluster::{Member, ProposeError};
use kenger_types::api::NodeAddress;
use serde_json::json;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::support::{Options, one, until};

const HEARTBEAT: &str = "/api/upstream/heartbeat";

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_returns_the_time_to_live_or_an_error_for_an_unknown_node() {
    let server = one(Options::default()).await;
    for (port, ttl) in [(1, json!(null)), (2, json!(60))] {
        let body = json!({"ns": "shop", "host": "h", "port": port, "ttl_seconds": ttl});
        server.post("/api/upstream/node/register", body).await.data();
    }
    let beat = |port| json!({"ns": "shop", "host": "h", "port": port});
    assert_eq!(server.post(HEARTBEAT, beat(1)).await.data(), &json!({"status": "online", "ttl_seconds": 30}));
    assert_eq!(server.post(HEARTBEAT, beat(2)).await.data(), &json!({"status": "online", "ttl_seconds": 60}));
    let unknown = server.post(HEARTBEAT, beat(3)).await;
    assert_eq!((unknown.status, unknown.error()), (404, "node_not_found"));
    let nowhere = server.post(HEARTBEAT, json!({"ns": "nope", "host": "h", "port": 1})).await;
    assert_eq!((nowhere.status, nowhere.error()), (404, "node_not_found"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_has_a_result_for_each_node_in_the_same_order() {
    let server = one(Options::default()).await;
    server.post("/api/upstream/node/register", json!({"ns": "a", "host": "h", "port": 2})).await.data();
    let nodes: Vec<_> = [1, 2, 3].map(|port| json!({"ns": "a", "host": "h", "port": port})).into();
    let batch = server.post(HEARTBEAT, json!({"nodes": nodes})).await;
    assert_eq!(
        batch.data(),
        &json!({"nodes": [
            {"result": "node_not_found"},
            {"result": "ok", "status": "online", "ttl_seconds": 30},
            {"result": "node_not_found"},
        ]})
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_brings_an_offline_node_back() {
    let lease = LeaseTimes {
        ttl: Duration::from_secs(2),
        delete_after: Duration::from_secs(600),
        tick: Duration::from_millis(20),
    };
    let server = one(Options { lease, ..Options::default() }).await;
    let node = json!({"ns": "a", "host": "h", "port": 1});
    server.post("/api/upstream/node/register", node.clone()).await.data();
    until("the silent node is offline", || async {
        server.get("/api/upstream/node/list?status=offline").await.data().as_array().unwrap().len() == 1
    })
    .await;
    assert_eq!(server.post(HEARTBEAT, node).await.data()["status"], "online");
    let listed = server.get("/api/upstream/node/list").await;
    assert_eq!(listed.data()[0]["status"], "online");
    server.stop().await;
}

/// More than the limit of concurrent writes.
const WRITERS: u16 = 9_000;
/// The test ends after this number of refused writes.
const REFUSALS: usize = 30;

/// Changes one node in a loop until `stop`, also while the member refuses writes.
async fn write(member: Member, port: u16, stop: CancellationToken) {
    let key = NodeAddress {
        ns: "crowd".parse().unwrap(),
        host: "h".parse().unwrap(),
        port: i64::from(port).try_into().unwrap(),
    };
    let mut weight = 0;
    while !stop.is_cancelled() {
        weight = 1 - weight;
        let node = NodeSpec {
            weight: weight.try_into().unwrap(),
            ttl_seconds: Some(600.try_into().unwrap()),
            ..NodeSpec::default()
        };
        let command = Command::Register { key: key.clone(), node, create_namespace: true, if_revision: None };
        match member.propose(command, Actor::Leader).await {
            Ok(_) | Err(ProposeError::Unknown(_)) => {}
            Err(ProposeError::TooMany(_)) => tokio::time::sleep(Duration::from_millis(20)).await,
            Err(error) => panic!("{error}"),
        }
    }
}

/// The writes do not use HTTP, because a test may not open so many connections.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_overloaded_with_writes_still_serves_heartbeats() {
    let server = one(Options::default()).await;
    let node = json!({"ns": "shop", "host": "h", "port": 1});
    server.post("/api/upstream/node/register", node.clone()).await.data();

    let (stop, mut writers) = (CancellationToken::new(), JoinSet::new());
    for port in 1..=WRITERS {
        writers.spawn(write(server.member.clone(), port, stop.clone()));
    }
    let (mut refused, before) = (0, server.member.state().revision());
    while refused < REFUSALS {
        // A refused write has a `Retry-After`.
        let other = json!({"ns": "shop", "host": "h", "port": 2});
        let answered = server.post("/api/upstream/node/register", other).await;
        if answered.status == 429 {
            assert_eq!((answered.error(), answered.header("retry-after")), ("too_many_requests", Some("1")));
            refused += 1;
        }
        assert_eq!(server.post(HEARTBEAT, node.clone()).await.data()["status"], "online");
    }
    stop.cancel();
    while writers.join_next().await.is_some_and(|ended| ended.is_ok()) {}
    assert!(server.member.state().revision() > before, "no write was applied");
    server.stop().await;
}
