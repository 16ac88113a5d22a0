//! The schema of a cluster that a member is missing from.

use kenger_cluster::state::Schema;
use serde_json::json;

use crate::support::{Options, SOON, launch, until};

/// On a single thread, the third member stops between the founding of the cluster and the first election.
#[tokio::test]
async fn writes_wait_for_the_floor_but_not_for_a_silent_member() {
    let mut servers = launch(3, 3, Options::default()).await;
    let founding = async {
        while servers[0].member.cluster_id().is_none() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(SOON, founding).await.unwrap();
    servers.remove(2).member.shutdown().await;

    for (server, name) in servers.iter().zip(["web", "shop"]) {
        until("there is a leader", async || server.member.read_barrier().await.is_ok()).await;

        // The rules of older schemas have no static nodes.
        let node = json!({"ns": name, "host": "127.0.0.1", "port": 1});
        server.post("/api/upstream/node/register-static", node).await.data();
        server.member.read_barrier().await.unwrap();

        let state = server.member.state();
        assert_eq!(state.schema(), Schema::FLOOR);
        assert!(state.nodes().any(|node| node.ns.as_str() == name && node.is_static));
    }

    // The missing member may run a release that could not apply it.
    let batch = servers[0].post("/api/config/batch", json!({"delete": [{"key": "a"}]})).await;
    assert_eq!(batch.error(), "not_ready");
}
