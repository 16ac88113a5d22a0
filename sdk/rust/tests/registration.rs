//! Registrations over TCP.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "this is test code: a panic is a failed test")]

mod common;

use std::time::Duration;

use common::{Member, builder, error, nobody, node_json, ok};
use kenger_sdk::KeepOptions;
use kenger_types::ErrorCode;
use kenger_types::api::{NodeRegister, path};
use serde_json::json;

/// A request that takes longer than a sixth of it is sent again.
const TTL_SECONDS: u32 = 7;

fn node() -> NodeRegister {
    serde_json::from_value(
        json!({"ns": "demo", "host": "127.0.0.1", "port": 8080, "ttl_seconds": TTL_SECONDS}),
    )
    .unwrap()
}

/// Returns a member that forgets the node at the second heartbeat.
async fn forgetful() -> Member {
    let heartbeats = std::sync::atomic::AtomicUsize::new(0);
    Member::start(move |_, request| match request.target.as_str() {
        path::NODE_REGISTER | path::NODE_DEREGISTER => ok(&node_json(8080)),
        path::NODE_DRAIN => {
            ok(&json!({"node": node_json(8080), "drained": true, "last_node": false, "waiting_for": []}))
        }
        path::HEARTBEAT if heartbeats.fetch_add(1, std::sync::atomic::Ordering::SeqCst) == 1 => {
            error(ErrorCode::NodeNotFound, "there is no such node")
        }
        _ => ok(&json!({"status": "online", "ttl_seconds": TTL_SECONDS})),
    })
    .await
}

#[tokio::test]
async fn a_forgotten_node_is_registered_again_and_deregistered_at_the_end() {
    let member = forgetful().await;
    let dead = nobody();
    let client = builder().endpoints([dead, member.url()]).build().unwrap();
    let registration = client.register_and_keep(node(), KeepOptions::default());
    registration.registered().await.unwrap();
    let mut status = registration.status();
    let again = status.wait_for(|status| status.registrations == 2);
    tokio::time::timeout(Duration::from_secs(20), again).await.expect("registered again").unwrap();
    registration.stop().await.unwrap();
    let paths: Vec<String> = member.seen().into_iter().map(|request| request.target).collect();
    let expected = [
        path::NODE_REGISTER,
        path::HEARTBEAT,
        path::HEARTBEAT,
        path::NODE_REGISTER,
        path::NODE_DRAIN,
        path::NODE_DEREGISTER,
    ];
    assert_eq!(paths, expected);
}
