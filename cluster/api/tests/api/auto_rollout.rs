//! The policy `rollout.auto`: new versions are held from their first revision on, and the leader starts their rollouts.

use futures_util::future::join_all;
use kenger_api::token::Role;
use kenger_cluster::state::{Actor, Command, NamespaceKey};
use reqwest::Method;
use serde_json::{Value, json};

use crate::gateways::report;
use crate::support::events::Events;
use crate::support::{ADMIN, Answer, Options, Server, answer, cluster, one, token, until};

const APP: &str = "app-token";

fn options() -> Options {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token(APP, Role::Register, &["web"])];
    Options { tokens, ..Options::default() }
}

async fn set_policy(server: &Server, rollout: Value) {
    let put = json!([{"kind": "policy", "name": "web", "spec": {"rollout": rollout}}]);
    server.post("/api/resource/batch", json!({"put": put, "create_namespaces": true})).await.data();
}

/// Rollouts need no gateway, and wait for `promote`.
fn manual_policy() -> Value {
    json!({"auto": true, "manual": true, "checks": [], "steps": [100]})
}

/// Registers a node of version `vN` on port N, as an application does.
async fn register(server: &Server, number: u16) {
    let metadata = json!({"version": format!("v{number}")});
    let node =
        json!({"ns": "web", "host": "127.0.0.1", "port": number, "ttl_seconds": 600, "metadata": metadata});
    answer(server.bare(Method::POST, "/api/upstream/node/register").bearer_auth(APP).json(&node))
        .await
        .data();
}

async fn restart(server: &Server, number: u16) {
    let node = json!({"ns": "web", "host": "127.0.0.1", "port": number});
    server.post("/api/upstream/node/deregister", node).await.data();
    register(server, number).await;
}

async fn namespace(server: &Server) -> Value {
    server.get("/api/upstream/namespace/list").await.data()[0].clone()
}

async fn shares(server: &Server) -> Value {
    namespace(server).await["split"]["shares"].clone()
}

async fn rollout_to(server: &Server, version: &str) -> Value {
    until(version, || async {
        let namespaces = server.get("/api/upstream/namespace/list").await;
        namespaces.json["data"][0]["rollout"]["to"] == version
    })
    .await;
    namespace(server).await["rollout"].clone()
}

async fn post(server: &Server, operation: &str, mut body: Value) -> Answer {
    body["ns"] = json!("web");
    server.post(&format!("/api/upstream/{operation}"), body).await
}

async fn finish(server: &Server) {
    post(server, "rollout/promote", json!({"full": true})).await.data();
    assert_eq!(post(server, "rollout/promote", json!({})).await.data()["state"], "done");
}

/// Returns the versions that have had a rollout, the oldest first.
async fn history(server: &Server) -> Vec<Value> {
    let list = server.get("/api/upstream/rollout/list").await;
    list.data()[0]["rollouts"].as_array().unwrap().iter().rev().map(|rollout| rollout["to"].clone()).collect()
}

async fn report_traffic(server: &Server, seq: u64, per_minute: u64) {
    report(server, seq, &json!(0), json!({"version": "0.4.0", "requests_per_minute": {"web": per_minute}}))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_split_precedes_the_first_node_and_survives_the_leader() {
    let mut servers = cluster(3, options()).await;
    set_policy(&servers[0], manual_policy()).await;
    join_all(servers.iter().map(namespace)).await;
    let mut events = Events::open(servers[0].request(Method::GET, "/api/upstream/watch?ns=web")).await;
    events.snapshot().await;

    register(&servers[1], 1).await;
    register(&servers[2], 2).await;
    let first = loop {
        let event = events.next().await.unwrap();
        if event.name == "change" {
            break event.data;
        }
    };
    assert_eq!(first["changes"][0]["namespace"]["split"]["shares"], json!({"v1": 100}), "{first}");
    drop(events);

    assert_eq!(rollout_to(&servers[0], "v2").await["from"], "v1");
    register(&servers[0], 3).await;
    let leader = servers.iter().position(|server| server.member.leadership().is_leader).unwrap();
    servers.remove(leader).stop().await;

    until("the abort succeeds", || async {
        post(&servers[0], "rollout/abort", json!({})).await.status == 200
    })
    .await;
    rollout_to(&servers[0], "v3").await;
    let audit = servers[0].get("/api/audit/list?ns=web").await;
    let starts =
        audit.data()["entries"].as_array().unwrap().iter().filter(|it| it["action"] == "rollout/start");
    assert_eq!(starts.map(|it| &it["actor"]["kind"]).collect::<Vec<_>>(), ["leader", "leader"]);

    let state = servers[0].member.state();
    assert_eq!(state.outbox().events().next().unwrap().by, "the auto-rollout policy");
    join_all(servers.into_iter().map(Server::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_removes_the_hold_while_the_policy_is_on() {
    let server = one(options()).await;
    server
        .post("/api/upstream/node/register", json!({"ns": "web", "host": "127.0.0.1", "port": 1}))
        .await
        .data();
    set_policy(&server, json!({"auto": true})).await;
    let held = namespace(&server).await;
    assert_eq!(held["split"]["shares"], json!({"": 100}), "nodes without a version are a version");

    let undo = server.post("/api/audit/undo", json!({"revision": held["mod_revision"]})).await;
    let open = post(&server, "split/set", json!({"shares": {"*": 100}})).await;
    for rejected in [undo, open] {
        assert!(
            rejected.status == 409 && rejected.text.contains("--auto-rollout=false"),
            "{}",
            rejected.text
        );
    }

    register(&server, 2).await;
    post(&server, "split/set", json!({"shares": {"": 90, "v2": 10}, "sticky": "address"})).await.data();
    let cleared = post(&server, "split/clear", json!({})).await.data()["split"].clone();
    assert_eq!((&cleared["shares"], &cleared["sticky"]), (&json!({"": 100}), &Value::Null));

    set_policy(&server, json!({"auto": false})).await;
    assert_eq!(post(&server, "split/clear", json!({})).await.data()["split"], Value::Null);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_that_began_before_the_policy_keeps_the_hold_too() {
    let server = one(options()).await;
    register(&server, 1).await;
    post(&server, "rollout/start", json!({"to": "v2", "manual": true})).await.data();
    set_policy(&server, manual_policy()).await;
    post(&server, "rollout/abort", json!({})).await.data();
    assert_eq!(shares(&server).await, json!({"v1": 100, "v2": 0}));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_restores_a_missing_hold() {
    let server = one(options()).await;
    set_policy(&server, manual_policy()).await;
    register(&server, 1).await;

    let key = NamespaceKey::Name("web".parse().unwrap());
    let clear = Command::ClearSplit { key, if_revision: None };
    server.member.propose(clear, Actor::Leader).await.unwrap();
    until("the split is back", || async { shares(&server).await == json!({"v1": 100}) }).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_version_goes_next_and_no_loser_returns() {
    let server = one(options()).await;
    set_policy(&server, manual_policy()).await;
    register(&server, 1).await;
    register(&server, 2).await;
    rollout_to(&server, "v2").await;

    register(&server, 3).await;
    register(&server, 4).await;
    post(&server, "rollout/abort", json!({})).await.data();
    rollout_to(&server, "v4").await;
    finish(&server).await;

    // v5 registers first, so that any of the others would overtake it if it counted as new.
    post(&server, "split/set", json!({"shares": {"v4": 50, "v1": 50}})).await.data();
    register(&server, 5).await;
    for number in 1..=3 {
        restart(&server, number).await;
    }
    post(&server, "split/set", json!({"shares": {"v4": 100}})).await.data();
    assert_eq!(rollout_to(&server, "v5").await["from"], "v4");
    assert_eq!(history(&server).await, ["v2", "v4", "v5"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_start_joins_or_replaces_the_automatic_one() {
    let server = one(options()).await;
    set_policy(&server, manual_policy()).await;
    register(&server, 1).await;
    register(&server, 2).await;
    let automatic = rollout_to(&server, "v2").await;
    let start = async |body| post(&server, "rollout/start", body).await;

    assert_eq!(start(json!({"to": "v2"})).await.data()["id"], automatic["id"]);
    assert_eq!(start(json!({"to": "v3"})).await.status, 409);

    let explicit = start(json!({"to": "v2", "steps": [7, 100]})).await.data().clone();
    assert_eq!((&explicit["steps"], &explicit["by"]), (&json!([7, 100]), &json!(ADMIN)));
    assert_eq!(start(json!({"to": "v2", "steps": [8, 100]})).await.status, 409, "it is an operator's now");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pace_follows_the_traffic_unless_one_is_given() {
    let server = one(options()).await;
    set_policy(&server, json!({"auto": true})).await;
    register(&server, 1).await;
    register(&server, 2).await;
    let pace = |rollout: &Value| {
        json!([rollout["steps"], rollout["settings"]["step_seconds"], rollout["settings"]["bake_seconds"]])
    };
    let start = async |mut body: Value| {
        (body["to"], body["replace"], body["again"]) = (json!("v2"), json!(true), json!(true));
        post(&server, "rollout/start", body).await
    };

    assert!(start(json!({})).await.text.contains("none reports for web"));
    report_traffic(&server, 1, 30).await;
    assert_eq!(pace(&rollout_to(&server, "v2").await), json!([[25, 100], 10, 31]));

    for (seq, (per_minute, body, expected, checks)) in (2..).zip([
        (0, json!({}), json!([[25, 100], 10, 30]), json!(["/"])),
        (0, json!({"checks": ["/up"]}), json!([[25, 100], 10, 30]), json!(["/up"])),
        (0, json!({"bake_seconds": 5}), json!([[25, 50, 100], 60, 5]), json!(["/"])),
        (0, json!({"checks": []}), json!([[25, 50, 100], 60, 600]), json!([])),
        (600, json!({}), json!([[5, 25, 50, 100], 12, 58]), json!(["/"])),
    ]) {
        report_traffic(&server, seq, per_minute).await;
        let rollout = start(body.clone()).await.data().clone();
        assert_eq!((pace(&rollout), &rollout["options"]["checks"]), (expected, &checks), "{body}");
    }

    set_policy(&server, json!({"checks": ["/"]})).await;
    report_traffic(&server, 9, 0).await;
    assert_eq!(pace(start(json!({})).await.data()), json!([[25, 50, 100], 60, 600]));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registration_whose_condition_fails_does_not_choose_the_stable_version() {
    let server = one(options()).await;
    set_policy(&server, manual_policy()).await;

    // The Python SDK checks its token this way while it waits for its port.
    let node =
        json!({"host": "127.0.0.1", "port": 9, "metadata": {"version": "v9"}, "if_revision": i64::MAX});
    assert_eq!(post(&server, "node/register", node).await.json["error"], "revision_mismatch");

    register(&server, 1).await;
    assert_eq!(shares(&server).await, json!({"v1": 100}));
}
