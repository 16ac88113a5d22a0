//! Starts of rollouts, with their plans, options and limits, and conditional promotions.

use reqwest::Method;
use serde_json::{Value, json};

use crate::gateways::report;
use crate::support::events::Events;
use crate::support::{Answer, Options, Server, answer, cluster, one, until};

async fn register(server: &Server, ns: &str, port: u16, version: &str, weight: u16) {
    let node = json!({"ns": ns, "host": "127.0.0.1", "port": port, "weight": weight, "metadata": {"version": version}});
    server.post("/api/upstream/node/register", node).await.data();
}

/// Starts a rollout of `web` to v2 in place of any other.
async fn restart(server: &Server, mut body: Value) -> Answer {
    let common = json!({"ns": "web", "to": "v2", "replace": true, "again": true});
    body.as_object_mut().unwrap().extend(common.as_object().unwrap().clone());
    server.post("/api/upstream/rollout/start", body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_replaces_only_a_version_that_gets_requests() {
    let server = one(Options::default()).await;
    let longest = "v".repeat(512);
    for (port, version) in [(1, "v1"), (2, "v2"), (3, &longest)] {
        let node = json!({"ns": "web", "host": "h", "port": port, "metadata": {"version": version}});
        server.post("/api/upstream/node/register", node).await.data();
    }
    let shares = json!({"ns": "web", "shares": {"*": 100, "v2": 0}});
    let split = server.post("/api/upstream/split/set", shares).await.data()["split"].clone();
    let start = async |from: &str, to: &str| {
        let steps: Vec<_> = (1..20).chain([100]).collect();
        let body = json!({"ns": "web", "from": from, "to": to, "steps": steps, "manual": true,
            "step_seconds": u32::MAX, "bake_seconds": u32::MAX, "warm_up_seconds": u32::MAX});
        server.post("/api/upstream/rollout/start", body).await
    };
    // The old version has no nodes, is held, stands for all others, or is also the new version.
    for (from, to) in [("v0", "v3"), ("v2", "v3"), ("*", "v3"), ("v1", "v1")] {
        let refused = start(from, to).await;
        assert_eq!((refused.status, refused.error()), (409, "conflict"), "{from} {to}: {}", refused.text);
    }
    assert_eq!(server.get("/api/upstream/namespace/list").await.data()[0]["split"], split);

    assert_eq!(start("v1", &longest).await.data()["to"], longest);
    until("the first step has begun", || async {
        server.get("/api/upstream/rollout/list").await.data()[0]["rollouts"][0]["step"] == 1
    })
    .await;
    let history = server.get("/api/audit/list?ns=web").await;
    let decision = history.data()["entries"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["action"] == "rollout/promote")
        .unwrap();
    assert_eq!(decision["actor"]["kind"], "leader");
    assert_eq!(decision["changes"][0]["after"]["step"], 1);

    let promoted = server.post("/api/upstream/rollout/promote", json!({"ns": "web", "full": true})).await;
    assert_eq!((&promoted.data()["step"], &promoted.data()["share"]), (&json!(20), &json!(95)));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn default_steps_follow_the_traffic_of_the_namespace_and_the_capacity_of_the_canary() {
    let server = one(Options::default()).await;
    register(&server, "web", 1, "v1", 1_000).await;
    let first_step = async |body| restart(&server, body).await.data()["steps"][0].clone();

    for (seq, per_minute, expected) in [(1, 60_000, 1), (2, 6_000, 5), (3, 60, 25)] {
        let traffic = json!({
            "namespaces": {"web": {"versions": {}}, "busy": {"versions": {}}},
            "requests_per_minute": {"web": per_minute, "busy": 600_000}
        });
        report(&server, seq, &json!(0), traffic).await;
        assert_eq!(first_step(json!({})).await, expected, "{per_minute} requests per minute");
    }

    assert_eq!(first_step(json!({"steps": [1, 100]})).await, 1);
    assert_eq!(first_step(json!({"manual": true})).await, 1);

    register(&server, "web", 2, "v2", 100).await;
    assert_eq!(first_step(json!({})).await, 5, "a tenth of the weight cannot take 25%");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn options_reach_subscribers_together_with_their_rollout() {
    let server = one(Options::default()).await;
    register(&server, "web", 1, "v1", 100).await;
    register(&server, "orders", 2, "v6", 100).await;
    let watch = async || Events::open(server.request(Method::GET, "/api/upstream/watch?ns=web")).await;
    let mut events = watch().await;
    events.snapshot().await;
    let mut next_change = async || loop {
        let event = events.next().await.unwrap();
        if event.name == "change" {
            return event.data;
        }
    };

    let body = json!({"with": [{"ns": "orders", "to": "v7"}], "manual": true, "checks": ["/b", "/a", "/b"]});
    let rejected = restart(&server, body.clone()).await;
    assert_eq!(
        (rejected.status, &rejected.json["coded_message"]["code"]),
        (409, &json!("no_gateway_for_checks"))
    );

    let gateway = json!({"namespaces": {"web": {"versions": {}}, "orders": {"versions": {}}}});
    report(&server, 1, &json!(0), gateway).await;
    let options = restart(&server, body).await.data()["options"].clone();
    assert_eq!(options["checks"], json!(["/b", "/a"]));
    let only_web = json!({"web": {"rollout_options": options}});
    assert_eq!(next_change().await["namespace_extensions"], only_web);
    assert_eq!(watch().await.snapshot().await.data["namespace_extensions"], only_web);

    restart(&server, json!({"manual": true})).await.data();
    assert_eq!(next_change().await.get("namespace_extensions"), None);

    restart(&server, json!({"require_text": ["/cart Total"]})).await.data();
    let options = next_change().await["namespace_extensions"]["web"]["rollout_options"].take();
    assert_eq!(options["texts"], json!([{"path": "/cart", "text": "Total", "is_forbidden": false}]));
    assert_eq!(options["checks"], json!(["/cart"]));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conditional_promotion_ends_its_step_once() {
    let servers = cluster(3, Options::default()).await;
    let server = &servers[0];
    let promote = async |server: &Server, id: &Value, step: u8| {
        let body = json!({"ns": "web", "rollout": id, "from_step": step});
        server.post("/api/upstream/rollout/promote", body).await
    };
    let manual = json!({"manual": true, "steps": [10, 100]});
    register(server, "web", 1, "v1", 100).await;

    let aborted = restart(server, manual.clone()).await.data()["id"].clone();
    assert!(promote(server, &aborted, 0).await.text.contains("no node of v2 is online"));
    register(server, "web", 2, "v2", 100).await;
    promote(server, &aborted, 0).await.data();
    server.post("/api/upstream/rollout/abort", json!({"ns": "web"})).await.data();
    assert_eq!(promote(server, &aborted, 0).await.status, 409, "an abort is no success");

    let id = restart(server, manual).await.data()["id"].clone();
    assert_eq!(promote(server, &aborted, 0).await.status, 409, "another rollout");
    assert_eq!(promote(server, &id, 2).await.status, 409, "a future step");
    for (step, share) in [(0, 10), (1, 95), (2, 100)] {
        let concurrent = servers.iter().map(|server| promote(server, &id, step));
        for response in futures_util::future::join_all(concurrent).await {
            assert_eq!(response.data()["share"], share);
        }
        assert_eq!(promote(server, &id, step).await.data()["share"], share);
    }
    futures_util::future::join_all(servers.into_iter().map(Server::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_is_stored_until_the_next_rollout() {
    let server = one(Options::default()).await;
    register(&server, "web", 1, "v3", 100).await;
    let listed = async || server.get("/api/upstream/rollout/list").await.data()[0]["rollback"].clone();

    let body = json!({"ns": "web", "to": "v1", "manual": true});
    let request = server.request(Method::POST, "/api/upstream/rollout/start").json(&body);
    answer(request.header("x-kenger-reason", kenger_types::inventory::ROLLBACK)).await.data();
    assert_eq!(listed().await, true);

    restart(&server, json!({"manual": true})).await.data();
    assert_eq!(listed().await, Value::Null);
}
