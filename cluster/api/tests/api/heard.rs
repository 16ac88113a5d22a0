//! When the leader last heard from a node.

use std::time::Duration;

use kenger_api::token::Role;
use kenger_types::api::{NodeHeard, path};
use reqwest::Method;
use serde_json::json;

use crate::support::{ADMIN, Options, answer, token, upgraded};

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_and_registrations_have_separate_ages_for_the_nodes_that_a_token_may_read() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("shop", Role::Read, &["shop"])];
    let server = upgraded(Options { tokens, ..Options::default() }).await;
    let node = |ns: &str| json!({"ns": ns, "host": "127.0.0.1", "port": 1});
    server.post(path::NODE_REGISTER, node("shop")).await.data();
    server.post(path::NODE_REGISTER_STATIC, node("web")).await.data();
    let heard = async |token: &str| -> Vec<NodeHeard> {
        let request = server.bare(Method::POST, path::NODE_HEARD).bearer_auth(token);
        serde_json::from_value(answer(request.json(&json!({"ids": [1, 2, 3]}))).await.data().clone()).unwrap()
    };
    assert_eq!(Vec::from_iter(heard(ADMIN).await.iter().map(|node| node.is_static)), [false, true]);

    tokio::time::sleep(Duration::from_millis(20)).await;
    server.post(path::HEARTBEAT, node("shop")).await.data();
    let [own] = heard("shop").await[..] else { panic!("the token has one namespace") };
    assert!(own.heard_ms_ago.unwrap() + 20 <= own.registered_ms_ago.unwrap(), "{own:?}");

    server.post(path::NODE_REGISTER, node("shop")).await.data();
    let own = heard("shop").await[0];
    assert_eq!(own.heard_ms_ago, own.registered_ms_ago);
    assert_eq!(server.post(path::NODE_HEARD, json!({"ids": vec![1; 1_001]})).await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_registration_of_the_same_host_and_port_in_another_namespace_is_a_claim() {
    let server = upgraded(Options::default()).await;
    let node = |ns: &str, port: u16| json!({"ns": ns, "host": "127.0.0.1", "port": port});
    let heard = async || -> NodeHeard {
        let response = server.post(path::NODE_HEARD, json!({"ids": [1]})).await;
        serde_json::from_value(response.data()[0].clone()).unwrap()
    };
    server.post(path::NODE_REGISTER, node("shop", 1)).await.data();
    server.post(path::NODE_REGISTER, node("web", 2)).await.data();
    assert_eq!(heard().await.claimed_ms_ago, None);

    // The second registration is no change, so the feed would not show it.
    for (path, is_claim) in
        [(path::NODE_REGISTER, true), (path::HEARTBEAT, false), (path::NODE_REGISTER, true)]
    {
        tokio::time::sleep(Duration::from_millis(5)).await;
        server.post(path::HEARTBEAT, node("shop", 1)).await.data();
        server.post(path, node("web", 1)).await.data();
        let shop = heard().await;
        assert_eq!(shop.claimed_ms_ago.unwrap() <= shop.heard_ms_ago.unwrap(), is_claim, "{shop:?}");
    }
}
