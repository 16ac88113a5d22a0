//! A cluster that has not raised its schema yet.

use kenger_cluster::ProposeError;
use kenger_cluster::state::{Actor, Command, Schema};
use kenger_types::Revision;
use kenger_types::api::path;
use serde_json::json;

use crate::support::{Options, SOON, launch, until};

/// The leader keeps the oldest schema while it cannot ask a member for its release. On a single thread, that member
/// stops between the founding of the cluster and the first election.
#[tokio::test]
async fn a_command_of_a_newer_schema_is_not_proposed() {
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
        server.post("/api/upstream/namespace/add", json!({"name": name})).await.data();
        assert_eq!(server.member.state().schema(), Schema::V1);

        let result = server.member.propose(Command::Undo { revision: Revision(1) }, Actor::Leader).await;
        assert_eq!(result.err(), Some(ProposeError::Unsupported));

        let policy = json!({"kind": "policy", "name": name, "spec": {"rollout": {"forbid_text": []}}});
        for (path, body) in [
            (path::ROLLOUT_START, json!({"ns": name, "to": "v2", "queries": ["a < 1"]})),
            (path::RESOURCE_BATCH, json!({"put": [policy]})),
        ] {
            let rejected = server.post(path, body).await;
            assert!(rejected.status == 409 && rejected.text.contains("before 0.5"), "{}", rejected.text);
        }

        let policy = json!({"kind": "policy", "name": name, "spec": {"rollout": {"replay": ["all"]}}});
        let rejected = server.post(path::RESOURCE_BATCH, json!({"put": [policy]})).await;
        assert!(rejected.status == 409 && rejected.text.contains("before 0.7"), "{}", rejected.text);

        let node = json!({"ns": name, "host": "127.0.0.1", "port": 1});
        let rejected = server.post("/api/upstream/node/register-static", node).await;
        assert!(rejected.status == 503 && rejected.text.contains("upgrade all members"), "{}", rejected.text);
    }
}
