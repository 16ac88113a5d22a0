//! Load balancing methods.

use std::future::pending;

use serde_json::json;

use crate::rollouts::begin;
use crate::support::{Service, TestGateway, eventually, node, run};

#[test]
fn least_requests_avoids_a_slow_node_that_weights_would_flood() {
    run(async {
        for (method, expected) in [("least_requests", 0..=1), ("weighted", 5..=45)] {
            let slow = Service::answering(|_| pending()).await;
            let fast = Service::named("fast").await;
            let rig = TestGateway::start(vec![node(slow.address, 1), node(fast.address, 1)]).await;
            rig.registry.put_policy(json!({"balance": {"method": method}}));
            rig.caught_up().await;

            let mut waiting = Vec::new();
            for _ in 0..50 {
                let before = slow.requests();
                let mut client = begin(&rig, "GET /", "").await;
                tokio::select! {
                    response = client.answer() => assert_eq!(response.text(), "fast"),
                    () = eventually("the slow node has it", async || slow.requests() > before) => waiting.push(client),
                }
            }
            assert!(expected.contains(&waiting.len()), "{method}: {}", waiting.len());
        }
    });
}
