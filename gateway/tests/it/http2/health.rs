//! Health checks and synthetic checks of HTTP/2 nodes and of real gRPC servers.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Response;
use kenger_gateway::Config;
use kenger_testkit::with;
use kenger_types::outcome::{Counter, Outcome};
use serde_json::json;

use super::peers::{Node, h2c_gateway};
use super::programs::{grpcio, serve};
use crate::rollout_options::wait_for_check;
use crate::rollouts::{roll_out, step_report};
use crate::support::{TestGateway, eventually, node, own_address, run};

pub(super) fn check_often(config: &mut Config) {
    config.health.is_on = true;
    config.health.interval = Duration::from_millis(50);
}

/// Waits until this many nodes are healthy, and the reason of another one contains `reason`.
pub(super) async fn wait_for_health(rig: &TestGateway, healthy: u64, reason: &str) {
    eventually(&format!("{healthy} nodes are healthy, and the reason is {reason:?}"), async || {
        let health = rig.admin_json("/health?ns=demo").await;
        health["healthy"] == healthy && health.to_string().contains(reason)
    })
    .await;
}

#[test]
fn a_node_without_grpc_is_checked_by_its_health_path() {
    run(async {
        let mut node = Node::start(100).await;
        let rig = h2c_gateway(&[node.service.address], check_often).await;

        for (status, healthy, reason) in [(503, 0, "503 from /api/status"), (200, 1, "")] {
            let respond = async {
                loop {
                    let mut stream = node.accept().await;
                    assert_eq!(stream.request.method(), "GET");
                    let _ = stream
                        .responder
                        .send_response(Response::builder().status(status).body(()).unwrap(), true);
                }
            };
            tokio::select! {
                () = wait_for_health(&rig, healthy, reason) => {}
                () = respond => {}
            }
        }
    });
}

#[test]
fn grpcio_servers_are_checked_by_their_health_service() {
    run(async {
        let Some(grpcio) = grpcio().await else { return };
        let start = async |behavior| serve(&grpcio, own_address(), &[behavior]).await;
        let (up, down, without) = tokio::join!(start("up"), start("down"), start("healthy"));
        let rig = h2c_gateway(&[up.1, down.1], check_often).await;
        let ask_about = |service: &str| {
            rig.registry.put_policy(json!({"upstream": {"protocol": "h2c"}, "health": {"grpc": service}}));
        };

        wait_for_health(&rig, 1, "gRPC health check: NOT_SERVING").await;
        ask_about("Test");
        wait_for_health(&rig, 2, "").await;
        ask_about("Other");
        wait_for_health(&rig, 0, "NOT_FOUND; check the service name").await;

        let rig = h2c_gateway(&[without.1], check_often).await;
        rig.registry.put_policy(json!({"upstream": {"protocol": "h2c"}, "health": {"grpc": ""}}));
        wait_for_health(&rig, 0, "UNIMPLEMENTED; add grpc.health.v1.Health").await;
        rig.registry.put_policy(json!({"upstream": {"protocol": "h2c"}}));
        wait_for_health(&rig, 1, "").await;
    });
}

#[test]
fn a_synthetic_check_calls_a_grpc_method_and_a_failed_call_is_no_success() {
    run(async {
        let Some(grpcio) = grpcio().await else { return };
        let start = async |behavior| serve(&grpcio, own_address(), &[behavior]).await;
        let (stable, canary) = tokio::join!(start("healthy"), start("broken"));
        let rig = h2c_gateway(&[], |_| ()).await;
        for (address, version) in [(stable.1, "v1"), (canary.1, "v2")] {
            let metadata = BTreeMap::from([("version".to_owned(), version.to_owned())]).try_into().unwrap();
            rig.registry.put(with!(node(address, 1), metadata = metadata));
        }

        roll_out(&rig, 0, json!({"options": {"checks": ["/Test/Echo"]}})).await;
        wait_for_check(&rig, "/Test/Echo", Outcome::ServerError, Outcome::Success).await;
        let check = step_report(&rig).await.checks.remove(0);
        assert_eq!(check.canary.get(Counter::Accepted), 0);
        assert!(check.stable.get(Counter::Accepted) > 0);
    });
}
