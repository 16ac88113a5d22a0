//! Compares the client's requests with the golden bodies of `sdk/contract`, and parses the answers there.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "this is test code: a panic is a failed test")]

mod common;

use std::path::Path;

use common::{Member, Reply, client, json_reply};
use kenger_sdk::types::{Revision, Wait};
use kenger_sdk::{
    Client, ConfigQuery, Consistency, Error, NodeQuery, SyncAnswer, SyncQuery, WatchEvent, WatchOptions,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn golden(name: &str) -> Value {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../contract").join(name).with_extension("json");
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

/// Sends each valid request of an API path, and compares request and answer with the golden bodies.
async fn check<B, T, F>(name: &str, send: F)
where
    B: DeserializeOwned,
    T: Serialize,
    F: AsyncFn(Client, B) -> Result<T, Error>,
{
    let contract = golden(name);
    for example in contract["valid"].as_array().unwrap() {
        let what = format!("{name}: {}", example["name"]);
        let answer =
            example.get("response").cloned().unwrap_or(json!({"code": 0, "message": "ok", "data": null}));
        let member = Member::answering(json_reply(200, &answer)).await;
        let body: B = serde_json::from_value(example["request"].clone()).unwrap();
        let received = send(client(&[&member]), body).await.unwrap_or_else(|error| panic!("{what}: {error}"));
        let sent = &member.seen()[0];
        assert_eq!(
            (sent.method.as_str(), sent.target.as_str()),
            ("POST", contract["path"].as_str().unwrap())
        );
        let canonical = example.get("canonical").unwrap_or(&example["request"]);
        assert_eq!(&sent.json(), canonical, "{what}");
        if example.get("response").is_some() {
            assert_eq!(serde_json::to_value(received).unwrap(), answer["data"], "{what}");
        }
    }
}

#[tokio::test]
async fn writes_follow_the_contract() {
    check("namespace_add", async |client, body| client.add_namespace(&body).await).await;
    check("namespace_update", async |client, body| client.update_namespace(&body).await).await;
    check("namespace_delete", async |client, body| client.delete_namespace(&body).await).await;
    check("split_set", async |client, body| client.set_split(&body).await).await;
    check("split_clear", async |client, body| client.clear_split(&body).await).await;
    check("rollout_start", async |client, body| client.start_rollout(&body).await).await;
    check("rollout_pause", async |client, body| client.pause_rollout(&body).await).await;
    check("rollout_resume", async |client, body| client.resume_rollout(&body).await).await;
    check("rollout_promote", async |client, body| client.promote_rollout(&body).await).await;
    check("rollout_abort", async |client, body| client.abort_rollout(&body).await).await;
    check("node_register", async |client, body| client.register(&body).await).await;
    check("node_deregister", async |client, body| client.deregister(&body).await).await;
    check("node_weight", async |client, body| client.set_weight(&body).await).await;
    check("node_drain", async |client, body| client.drain(&body).await).await;
    check("gateway_report", async |client, body| client.report_gateway(&body).await).await;
    check("gateway_forget", async |client, body| client.forget_gateway(&body).await).await;
    check("node_update", async |client, body| client.update_node(&body).await).await;
    check("node_delete", async |client, body| client.delete_node(&body).await).await;
    check("config_add", async |client, body| client.add_config(&body).await).await;
    check("config_update", async |client, body| client.update_config(&body).await).await;
    check("config_delete", async |client, body| client.delete_config(&body).await).await;
}

#[tokio::test]
async fn heartbeats_follow_the_contract() {
    for example in golden("heartbeat")["valid"].as_array().unwrap() {
        let member = Member::answering(json_reply(200, &example["response"])).await;
        let (client, body) = (client(&[&member]), example["request"].clone());
        let received = if body.get("nodes").is_some() {
            let batch = serde_json::from_value(body.clone()).unwrap();
            serde_json::to_value(client.heartbeat_batch(&batch).await.unwrap()).unwrap()
        } else {
            let node = serde_json::from_value(body.clone()).unwrap();
            serde_json::to_value(client.heartbeat(&node).await.unwrap()).unwrap()
        };
        assert_eq!(member.seen()[0].json(), body);
        assert_eq!(received, example["response"]["data"]);
    }
}

#[tokio::test]
async fn reads_follow_the_contract() {
    for name in ["namespace_list", "node_list", "cluster_status", "sync"] {
        let contract = golden(name);
        for example in contract["valid"].as_array().unwrap() {
            let member = Member::answering(json_reply(200, &example["response"])).await;
            let client = client(&[&member]);
            let received = match name {
                "namespace_list" => {
                    serde_json::to_value(client.namespaces(Consistency::Linearizable).await.unwrap().data)
                }
                "node_list" => serde_json::to_value(client.nodes(&NodeQuery::default()).await.unwrap().data),
                "cluster_status" => {
                    serde_json::to_value(client.cluster_status_of(&client.endpoints()[0]).await.unwrap().data)
                }
                _ => match client.sync(&SyncQuery::default()).await.unwrap() {
                    SyncAnswer::Nodes { nodes, .. } => serde_json::to_value(nodes.data),
                    SyncAnswer::NotModified => panic!("not asked for"),
                },
            };
            assert_eq!(received.unwrap(), example["response"]["data"], "{name}: {}", example["name"]);
            assert_eq!(member.seen()[0].target, contract["path"].as_str().unwrap());
        }
    }
}

#[tokio::test]
async fn the_list_of_rollouts_follows_the_contract() {
    let contract = golden("rollout_list");
    let example = &contract["valid"][0];
    let member = Member::answering(json_reply(200, &example["response"])).await;
    let rollouts =
        client(&[&member]).rollouts(Some(&"web".parse().unwrap()), Consistency::Linearizable).await.unwrap();
    assert_eq!(serde_json::to_value(rollouts.data).unwrap(), example["response"]["data"]);
    let target = format!("{}?{}", contract["path"].as_str().unwrap(), example["query"].as_str().unwrap());
    assert_eq!(member.seen()[0].target, target);
}

#[tokio::test]
async fn calls_about_gateways_follow_the_contract() {
    let list = golden("gateway_list");
    let response = &list["valid"][0]["response"];
    let member = Member::answering(json_reply(200, response)).await;
    let gateways = client(&[&member]).gateways().await.unwrap();
    assert_eq!(serde_json::to_value(gateways).unwrap(), response["data"]);
    assert_eq!(member.seen()[0].target, list["path"].as_str().unwrap());

    let response = &list["valid"][1]["response"];
    let member = Member::answering(json_reply(200, response)).await;
    let gateways = client(&[&member]).gateways().await.unwrap();
    assert_eq!(serde_json::to_value(gateways).unwrap(), response["data"]);

    let wait = golden("gateway_wait");
    let (web, second) = ("web".parse().unwrap(), std::time::Duration::from_secs(1));
    for (example, revision, ns, seconds) in
        [(&wait["valid"][0], Some(Revision(12)), Some(&web), 10), (&wait["valid"][1], None, None, 1)]
    {
        let member = Member::answering(json_reply(200, &example["response"])).await;
        let limit = Wait::at_most(seconds * second);
        let answer = client(&[&member]).wait_for_gateways(revision, ns, limit).await.unwrap();
        assert_eq!(serde_json::to_value(answer).unwrap(), example["response"]["data"]);
        let expected = format!("{}?{}", wait["path"].as_str().unwrap(), example["query"].as_str().unwrap());
        assert_eq!(member.seen()[0].target, expected);
    }
}

#[tokio::test]
async fn a_search_of_the_configuration_follows_the_contract() {
    let contract = golden("config_search");
    let example = &contract["valid"][0];
    let member = Member::answering(json_reply(200, &example["response"])).await;
    let (client, key) = (client(&[&member]), "b".to_owned());
    let query = ConfigQuery { key: Some(key), page: Some(1), page_size: Some(2), ..ConfigQuery::default() };
    let received = client.config(&query).await.unwrap().data;
    assert_eq!(serde_json::to_value(received).unwrap(), example["response"]["data"]);
    let target = format!("{}?{}", contract["path"].as_str().unwrap(), example["query"].as_str().unwrap());
    assert_eq!(member.seen()[0].target, target);
    let entry = client.config_entry(&"b".parse().unwrap()).await.unwrap();
    assert_eq!(serde_json::to_value(entry).unwrap(), example["response"]["data"]["items"][0]);
    assert_eq!(client.config_entry(&"a".parse().unwrap()).await.unwrap(), None);
}

#[tokio::test]
async fn every_error_code_is_parsed() {
    let errors = golden("errors");
    let all = errors["errors"].as_array().unwrap();
    assert!(all.len() > 10);
    for example in all {
        let body = example.get("body").or(example.get("response")).unwrap_or(example);
        let status = u16::try_from(body["code"].as_u64().unwrap()).unwrap();
        let member = Member::answering(json_reply(status, body)).await;
        let failed =
            client(&[&member]).add_namespace(&serde_json::from_value(json!({"name": "a"})).unwrap()).await;
        let error = failed.unwrap_err();
        let code = error.code().unwrap_or_else(|| panic!("{example}: {error}"));
        // A fault of a member leaves the outcome of a mutation unknown.
        let expected = if status == 500 { json!("outcome_unknown") } else { body["error"].clone() };
        assert_eq!(serde_json::to_value(code).unwrap(), expected);
    }
}

#[tokio::test]
async fn every_event_of_both_feeds_is_passed_on() {
    for (name, config) in [("watch", false), ("config_watch", true)] {
        check_events(&golden(name), WatchOptions { config, ..WatchOptions::default() }).await;
    }
}

async fn check_events(contract: &Value, options: WatchOptions) {
    let events = contract["events"].as_array().unwrap();
    let mut stream = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n".to_owned();
    for event in events {
        stream += &format!(
            "event: {}\nid: {}\ndata: {}\n\n",
            event["event"].as_str().unwrap(),
            event["id"],
            event["data"]
        );
    }
    let member = Member::answering(Reply::Bytes(stream.into_bytes())).await;
    let mut watch = client(&[&member]).watch(options).unwrap();
    assert!(matches!(watch.next().await, WatchEvent::Connected(_)));
    assert_eq!(member.seen()[0].target, contract["path"].as_str().unwrap());
    for event in events {
        let received = match watch.next().await {
            WatchEvent::Snapshot(event) => serde_json::to_value(event),
            WatchEvent::Change(event) => serde_json::to_value(event),
            WatchEvent::Bookmark(event) => serde_json::to_value(event),
            WatchEvent::Disconnected(event) => match event.reason {
                kenger_sdk::DisconnectReason::LeaderLost(event) => serde_json::to_value(event),
                other => panic!("{other}"),
            },
            WatchEvent::Connected(_) | WatchEvent::ClusterReplaced { .. } => panic!("connected once"),
        };
        assert_eq!(received.unwrap(), event["data"]);
    }
}
