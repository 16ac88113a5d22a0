//! The options of a route that concern bodies and waiting.

use std::time::Duration;

use kenger_testkit::with;
use kenger_types::outcome::{Counter, Counts};
use serde_json::json;

use crate::buffering::{echo, pattern, post, wait_for_buffer};
use crate::rollouts::{begin, canary_counts, misbehaving, nodes, roll_out, wait_for_count};
use crate::support::{Service, TestGateway, eventually, node, run};

#[test]
fn route_and_node_are_chosen_after_buffering() {
    run(async {
        let old = Service::named("old").await;
        let new = Service::named("new").await;
        let other = with!(node(new.address, 1), ns = "other".parse().unwrap());
        let rig = TestGateway::with_route(vec![node(old.address, 1)], json!({}), |_| ()).await;
        rig.registry.add_namespace("other");
        rig.registry.put(other);

        let mut client = begin(&rig, "POST /", "Content-Length: 2\r\n").await;
        client.send("a").await;
        wait_for_buffer(&rig, "memory", |held| held > 0).await;
        rig.set_route("*", json!({"namespace": "other"})).await;

        client.send("b").await;
        assert_eq!(client.answer().await.text(), "new");
    });
}

#[test]
fn a_body_above_the_limit_is_rejected_and_counts_against_no_version() {
    run(async {
        let service = echo().await;
        for (buffer, forwarded) in [(true, 2.0), (false, 3.0)] {
            let rig = TestGateway::with_route(
                vec![node(service.address, 1)],
                json!({"buffer": buffer, "body_max": "512K"}),
                |_| (),
            )
            .await;
            let mut client =
                begin(&rig, "POST /", "Content-Length: 524289\r\nExpect: 100-continue\r\n").await;
            assert_eq!(client.answer().await.status, 413, "without 100 Continue");

            for (bytes, status) in [(524_288, 200), (524_289, 413)] {
                for is_chunked in [false, true] {
                    assert_eq!(post(&rig, &pattern(bytes), is_chunked).await.answer().await.status, status);
                }
            }

            assert_eq!(
                rig.metric("version_requests_total", "").await,
                forwarded,
                "only a streamed body reaches a node"
            );
            for kind in ["failures", "late", "errors", "refusals"] {
                assert_eq!(rig.metric(&format!("version_{kind}_total"), "").await, 0.0, "{kind}");
            }
        }
    });
}

#[test]
fn a_streamed_body_above_the_limit_does_not_stay_in_flight_for_a_rollout() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = echo().await;
        let options = json!({"buffer": false, "body_max": "512K"});
        let rig = TestGateway::with_route(nodes(&stable, &canary), options, |_| ()).await;
        roll_out(&rig, 100, json!({})).await;

        assert_eq!(post(&rig, &pattern(524_289), true).await.answer().await.status, 413);
        wait_for_count(&rig, Counter::Dismissed, 1).await;
        assert_eq!(canary_counts(&rig).await.get(Counter::Requests), 1);
    });
}

#[test]
fn a_request_without_a_timeout_is_never_late() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = misbehaving().await;
        let rig = TestGateway::with_route(nodes(&stable, &canary), json!({"timeout": "off"}), |config| {
            config.proxy.upstream.response_timeout = Duration::from_millis(50);
        })
        .await;
        roll_out(&rig, 100, json!({})).await;

        let mut client = begin(&rig, "POST /hang", "").await;
        wait_for_count(&rig, Counter::Requests, 1).await;
        assert!(tokio::time::timeout(Duration::from_millis(500), client.head()).await.is_err());
        drop(client);
        eventually("the request has ended", async || rig.metric("abandoned_requests_total", "").await == 1.0)
            .await;

        let mut expected = Counts::ZERO;
        expected.increase(Counter::Requests, 1);
        expected.increase(Counter::Dismissed, 1);
        assert_eq!(canary_counts(&rig).await, expected);
        assert_eq!(rig.metric("version_late_total", "").await, 0.0);
    });
}
