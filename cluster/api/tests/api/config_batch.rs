//! Batches of the configuration: conditions, grants, quotas, and what subscribers get.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::events::Events;
use crate::support::{Answer, Options, Server, answer, one};

const BATCH: &str = "/api/config/batch";

fn put(key: &str, value: i64) -> Value {
    json!({"key": key, "value": value, "value_type": "int"})
}

async fn revision(server: &Server) -> u64 {
    server.member.read_barrier().await.unwrap();
    server.member.state().revision().0
}

async fn token_for_shop(server: &Server) -> String {
    let rights = json!({"role": "read", "write_config": ["shop."]});
    let created = server.post("/api/token/create", json!({"name": "shop", "rights": rights})).await;
    created.data()["token"].as_str().unwrap().to_owned()
}

async fn post_as(server: &Server, token: &str, path: &str, body: Value) -> Answer {
    answer(server.bare(Method::POST, path).bearer_auth(token).json(&body)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_batch_changes_nothing() {
    let server = one(Options::default()).await;
    let shop = token_for_shop(&server).await;
    let before = server.post(BATCH, json!({"put": [put("shop.a", 1)]})).await.data()["revision"].clone();

    let good = put("shop.a", 2);
    let large =
        |number| json!({"key": format!("shop.{number}"), "value": "x".repeat(250_000), "value_type": "str"});
    for (batch, code) in [
        (json!({"put": [good], "delete": [{"key": "shop.b", "if_revision": before}]}), "revision_mismatch"),
        (json!({"put": [good], "delete": [{"key": "shop.a"}]}), "invalid_argument"),
        (json!({"put": [good, {"key": "shop.b", "value": "x", "value_type": "int"}]}), "invalid_argument"),
        (json!({}), "invalid_argument"),
        (json!({"put": [good, put("bank.a", 1)]}), "permission_denied"),
        (json!({"put": [good], "delete": [{"key": "bank.missing"}]}), "permission_denied"),
        (json!({"put": Vec::from_iter((0..17).map(large))}), "payload_too_large"),
        // The token would leave too little to others.
        (
            json!({"put": Vec::from_iter((0..9_990).map(|number| put(&format!("shop.{number}"), 1)))}),
            "conflict",
        ),
    ] {
        assert_eq!(post_as(&server, &shop, BATCH, batch).await.error(), code);
    }
    let tokens = json!({"key": "api_tokens", "value": ["plain"], "value_type": "json"});
    assert_eq!(server.post(BATCH, json!({"put": [good, tokens]})).await.error(), "invalid_argument");
    assert_eq!(json!(revision(&server).await), before);

    let batch = json!({"put": [good], "delete": [{"key": "shop.b", "if_revision": 0}]});
    assert_eq!(post_as(&server, &shop, BATCH, batch).await.data()["changed"], json!(["shop.a"]));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_subscriber_gets_its_part_of_a_batch_in_one_event() {
    let server = one(Options::default()).await;
    let shop = token_for_shop(&server).await;
    let watch =
        |prefix: &str| server.request(Method::GET, "/api/config/watch").header("x-kenger-prefix", prefix);
    let keys = ["bank.a", "shop.a", "shop.é", "shop.è"];

    let mut subscribers = Vec::new();
    for (request, wanted) in [
        (watch(""), &keys[..]),
        (server.bare(Method::GET, "/api/config/watch").bearer_auth(&shop), &keys[1..]),
        (watch("s"), &keys[1..]),
        (watch("shop.%C3%A8"), &keys[3..]),
        (watch("bank.a"), &keys[..1]),
    ] {
        let mut events = Events::open(request).await;
        events.snapshot().await;
        subscribers.push((events, wanted));
    }

    let written = server.post(BATCH, json!({"put": keys.map(|key| put(key, 1))})).await;
    let revision = &written.data()["revision"];
    for (events, wanted) in &mut subscribers {
        let event = events.expect("change").await.data;
        let got = event["config"].as_array().unwrap().iter().map(|change| &change["entry"]["key"]);
        assert_eq!((&event["revision"], json!(Vec::from_iter(got))), (revision, json!(wanted)));
    }

    // An undo needs the rights for all keys.
    let undo = json!({"revision": revision});
    assert_eq!(post_as(&server, &shop, "/api/audit/undo", undo.clone()).await.error(), "permission_denied");
    assert_eq!(server.post("/api/audit/undo", undo).await.data()["changes"].as_array().unwrap().len(), 4);
    assert_eq!(server.get("/api/config/list").await.data()["total"], 0);
    server.stop().await;
}
