//! The policy of a namespace in the data plane and in synthetic checks.

use kenger_types::outcome::Outcome;
use serde_json::json;

use crate::rollout_options::wait_for_check;
use crate::rollouts::{misbehaving, nodes, roll_out};
use crate::support::{RawClient, Service, TestGateway, eventually, node, run};
use crate::tunnels::{echo, opened};

#[test]
fn a_response_timeout_applies_to_the_next_request_of_an_open_connection() {
    run(async {
        let service = misbehaving().await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("GET /complete/200 HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.answer().await.status, 200);

        rig.registry.put_policy(json!({"timeouts": {"response": "20ms"}}));
        rig.caught_up().await;
        client.send("GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.answer().await.error_code(), Some("response_timeout"));
    });
}

#[test]
fn an_idle_timeout_applies_to_new_tunnels() {
    run(async {
        let service = echo().await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut earlier = opened(&rig).await;

        rig.registry.put_policy(json!({"timeouts": {"tunnel_idle": "200ms"}}));
        rig.caught_up().await;
        assert!(opened(&rig).await.is_closed().await);
        earlier.send("ping").await;
        assert_eq!(earlier.take(4).await, b"ping");
    });
}

#[test]
fn synthetic_checks_send_the_host_of_the_policy() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = Service::named("v2").await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        rig.registry.put_policy(json!({"health": {"host": "shop.example"}}));
        roll_out(&rig, 0, json!({"options": {"checks": ["/"]}})).await;

        wait_for_check(&rig, "/", Outcome::Success, Outcome::Success).await;
        assert!(canary.last_head().contains(&"host: shop.example".to_owned()));
    });
}

#[test]
fn the_digest_reveals_a_lost_policy() {
    run(async {
        let rig = TestGateway::start(Vec::new()).await;
        rig.registry.put_policy(json!({"timeouts": {"connect": "1s"}}));
        rig.registry.report().await;
        rig.registry.disconnect();
        eventually("the feed is resumed", async || rig.registry.watches() == 2).await;
        rig.registry.report().await;
        assert_eq!(rig.registry.watches(), 2, "the digest matches");

        rig.registry.put_policy_silently(json!({"timeouts": {"connect": "2s"}}));
        rig.registry.report().await;
        eventually("a snapshot brings the policy", async || {
            rig.admin_json("/config").await["namespaces"]["demo"]["connect_timeout_ms"] == 2_000
        })
        .await;
    });
}
