//! Reports of gateways, waiting for them, and draining nodes. Each request goes to another member.

use kenger_api::token::Role;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::events::Events;
use crate::support::{ADMIN, Options, Server, answer, cluster, one, token, until};

const PROCESS: &str = "0123456789abcdef0123456789abcdef";

pub(crate) async fn report(server: &Server, seq: u64, revision: &Value, more: Value) {
    report_as(ADMIN, server, seq, revision, more).await;
}

async fn report_as(token: &str, server: &Server, seq: u64, revision: &Value, more: Value) {
    let cluster = server.get("/api/cluster/status").await.data()["cluster_id"].clone();
    let mut body = json!({
        "gateway": "edge", "process": PROCESS, "seq": seq, "cluster_id": cluster, "revision": revision,
        "version": "0.2.0", "uptime_ms": 1, "namespaces": {"web": {"versions": {}}}
    });
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let request = server.bare(Method::POST, "/api/upstream/gateway/report");
    answer(request.bearer_auth(token).json(&body)).await.data();
}

async fn wait(server: &Server, query: &str) -> Value {
    server.get(&format!("/api/upstream/gateway/wait?{query}")).await.data().clone()
}

/// Starts three members with two nodes, and waits until the leader does not expect earlier gateways any more.
async fn started() -> Vec<Server> {
    let servers = cluster(3, Options::default()).await;
    for port in [1, 2] {
        let node = json!({"ns": "web", "host": "h", "port": port});
        servers[0].post("/api/upstream/node/register", node).await.data();
    }
    until("no gateway is expected", || async { wait(&servers[1], "").await["complete"] == true }).await;
    servers
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_complete_when_each_gateway_has_reported_it() {
    let servers = started().await;
    let [one, two, three] = &servers[..] else { panic!() };
    let weight = json!({"ns": "web", "host": "h", "port": 1, "weight": 7});
    let before = two.get("/api/upstream/node/list").await.data()[0]["mod_revision"].clone();
    report(one, 1, &before, json!({})).await;
    let changed = two.post("/api/upstream/node/weight", weight).await.data()["mod_revision"].clone();
    let late = wait(three, &format!("revision={changed}&ns=web")).await;
    assert_eq!(late["complete"], false);
    assert_eq!(late["waiting_for"][0]["gateway"], "edge");
    assert_eq!(wait(three, "ns=shop").await["complete"], true, "it does not serve this namespace");
    let waiting = wait(three, "wait=10s");
    let (done, ()) = tokio::join!(waiting, report(two, 2, &changed, json!({})));
    assert_eq!(done, json!({"revision": changed, "complete": true, "gateways": 1, "waiting_for": []}));
    let listed = three.get("/api/upstream/gateway/list").await;
    assert_eq!(listed.data()[0]["status"], "reporting");
    let future = three.get("/api/upstream/gateway/wait?revision=9999999999999").await;
    assert_eq!(future.field(), "revision");
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_ends_when_no_gateway_uses_the_node() {
    let servers = started().await;
    let [one, two, three] = &servers[..] else { panic!() };
    let drain = |wait: &str| json!({"ns": "web", "host": "h", "port": 1, "wait": wait});
    let first = one.post("/api/upstream/node/drain", drain("0s")).await;
    assert_eq!((&first.data()["drained"], &first.data()["last_node"]), (&json!(true), &json!(false)));
    let node = &first.data()["node"];
    assert_eq!((&node["weight"], &node["draining_weight"]), (&json!(0), &json!(100)));

    let in_use = json!({"draining": [{"id": node["id"], "in_flight": 1, "needed": false}]});
    report(two, 1, &node["mod_revision"], in_use).await;
    let busy = three.post("/api/upstream/node/drain", drain("10ms")).await;
    assert_eq!(
        (&busy.data()["drained"], &busy.data()["node"]["mod_revision"]),
        (&json!(false), &node["mod_revision"])
    );
    assert_eq!(busy.data()["waiting_for"], json!([{"gateway": "edge", "reason": "1 request in flight"}]));
    let waiting = three.post("/api/upstream/node/drain", drain("10s"));
    let (done, ()) = tokio::join!(waiting, report(one, 2, &node["mod_revision"], json!({})));
    assert_eq!(done.data()["drained"], true);
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_asks_for_reports_while_a_client_waits() {
    let servers = started().await;
    let leader = servers.iter().position(|server| server.member.leadership().is_leader).unwrap();
    let gateway = format!("{PROCESS} edge");
    let request = servers[leader].request(Method::GET, "/api/upstream/watch?ns=web&from=leader");
    let mut events = Events::open(request.header("x-kenger-gateway", &gateway)).await;
    events.snapshot().await;
    let follower = &servers[(leader + 1) % 3];
    until("the leader knows the gateway", || async {
        follower.get("/api/upstream/gateway/list").await.data() != &json!([])
    })
    .await;
    let added = follower.post("/api/upstream/namespace/add", json!({"name": "shop"})).await;
    let waiting = wait(follower, "wait=10s");
    let reporting = async {
        loop {
            let event = events.next().await.unwrap();
            // The list has asked for a report, too.
            if event.data["wants_report"] == true && event.id >= added.data()["mod_revision"].as_u64() {
                report(follower, 1, &event.data["revision"], json!({})).await;
                return;
            }
        }
    };
    let (done, ()) = tokio::join!(waiting, reporting);
    assert_eq!(done["complete"], true, "{done}");
    drop(events);
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_polls_counts_from_its_second_request() {
    let servers = started().await;
    let poll = async || {
        let request = servers[0].request(Method::GET, "/api/upstream/sync").header("user-agent", "lua/1");
        answer(request).await.data().clone()
    };
    poll().await;
    poll().await;
    let is_listed = async || servers[1].get("/api/upstream/gateway/list").await.data() != &json!([]);
    until("the program is listed", || async {
        poll().await;
        is_listed().await
    })
    .await;
    servers[2].post("/api/upstream/namespace/add", json!({"name": "shop"})).await.data();
    let late = wait(&servers[1], "").await;
    let expected = json!([{"gateway": "127.0.0.1 lua/1", "reason": "has not polled since the change"}]);
    assert_eq!(late["waiting_for"], expected);
    let (done, _) = tokio::join!(wait(&servers[1], "wait=10s"), poll());
    assert_eq!(done["complete"], true, "{done}");
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_waits_for_gateways_that_it_may_not_know() {
    let mut servers = started().await;
    let leader = servers.iter().position(|server| server.member.leadership().is_leader).unwrap();
    servers.remove(leader).stop().await;
    let answer = wait(&servers[0], "").await;
    let reason = answer["waiting_for"][0]["reason"].as_str().unwrap_or_default();
    assert!(reason.contains("has just become the leader"), "{answer}");
    assert_eq!(wait(&servers[0], "wait=10s").await["complete"], true);
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_without_namespaces_serves_at_most_those_of_its_token() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("edge-token", Role::Gateway, &["shop"])];
    let server = one(Options { tokens, ..Options::default() }).await;
    until("no gateway is expected", || async { wait(&server, "").await["complete"] == true }).await;
    report_as("edge-token", &server, 1, &json!(1), json!({"namespaces": {}})).await;
    let listed = server.get("/api/upstream/gateway/list").await;
    assert_eq!(listed.data()[0]["namespaces"].as_object().unwrap().keys().collect::<Vec<_>>(), ["shop"]);
    server.post("/api/upstream/namespace/add", json!({"name": "bank"})).await.data();
    assert_eq!(wait(&server, "ns=shop").await["complete"], false);
    assert_eq!(wait(&server, "ns=bank").await["complete"], true, "it cannot hold up other namespaces");
    server.stop().await;
}

const OTHER_CLUSTER: &str = "000000000000000000000000000000aa";

async fn listed(server: &Server) -> Value {
    server.get("/api/upstream/gateway/list").await.data().clone()
}

/// Waits until the dashboard in this language contains the text.
async fn until_shown(server: &Server, language: &str, text: &str) {
    let page = || answer(server.request(Method::GET, "/ui/cluster").header("accept-language", language));
    until(text, || async { page().await.text.contains(text) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_of_another_history_has_applied_nothing() {
    let servers = started().await;
    let [one, two, three] = &servers[..] else { panic!() };
    let watch = || one.request(Method::GET, "/api/upstream/watch?ns=web");
    let foreign = watch().header("x-kenger-gateway", format!("{PROCESS} edge"));
    Events::open(foreign.header("x-kenger-cluster", OTHER_CLUSTER)).await.expect("bookmark").await;
    until("it is listed", || async { listed(two).await[0]["foreign_cluster"] == OTHER_CLUSTER }).await;

    let remedy = format!("kengerctl cluster replaces {OTHER_CLUSTER}");
    let drain = three.post("/api/upstream/node/drain", json!({"ns": "web", "host": "h", "port": 1})).await;
    let rollout = three.post("/api/upstream/rollout/start", json!({"ns": "web", "to": "v2"})).await;
    for response in [wait(three, "ns=web").await.to_string(), drain.text, rollout.text] {
        assert!(response.contains(&remedy), "{response}");
    }
    until_shown(two, "en", &remedy).await;
    until_shown(two, "zh-CN", "拒绝本集群").await;

    let last = json!({
        "gateway": "edge", "process": PROCESS, "seq": 9, "cluster_id": OTHER_CLUSTER, "revision": 1,
        "version": "0.3.0", "uptime_ms": 1, "namespaces": {}, "stopped": true
    });
    assert_eq!(two.post("/api/upstream/gateway/report", last).await.field(), "cluster_id");
    assert_eq!(listed(two).await, json!([]), "it has stopped");

    // This gateway is ahead of the cluster.
    report(two, 1, &json!(9_999_999_999_999_u64), json!({"process": "1".repeat(32)})).await;
    until("it is listed", || async { listed(two).await[0].is_object() }).await;
    assert_eq!(wait(three, "ns=web").await["gateways"], 0);
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_gateway_stays_forgotten_after_a_failover() {
    let mut servers = started().await;
    let leader = servers.iter().position(|server| server.member.leadership().is_leader).unwrap();
    let leader = servers.remove(leader);
    for name in ["a", "b", "c"] {
        report(&leader, 1, &json!(1), json!({"gateway": name, "process": name.repeat(32)})).await;
    }

    // The first removal also tells the followers about the other two.
    for (name, forgotten) in [("a", 1), ("b", 1), ("b", 0)] {
        let response = servers[0].post("/api/upstream/gateway/forget", json!({"gateway": name})).await;
        assert_eq!(response.data(), &json!({"forgotten": forgotten, "running": 0}));
    }
    let audit = servers[0].get("/api/audit/list").await;
    let entries = audit.data()["entries"].as_array().unwrap();
    assert_eq!(entries.iter().map(|entry| &entry["changes"][0]["name"]).collect::<Vec<_>>(), ["b", "a"]);
    leader.stop().await;

    let left = listed(&servers[0]).await;
    assert_eq!((&left[0]["name"], &left[1]), (&json!("c"), &Value::Null));
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_gateway_does_not_return_after_a_failover() {
    let mut servers = started().await;
    let leader = servers.iter().position(|server| server.member.leadership().is_leader).unwrap();
    let leader = servers.remove(leader);
    let send = async |name: &str, stopped: bool| {
        let fields = json!({"gateway": name, "process": name.repeat(32), "stopped": stopped});
        report(&leader, 1 + u64::from(stopped), &json!(1), fields).await;
    };
    for name in ["a", "b", "c", "d"] {
        send(name, false).await;
    }
    // This tells the followers about the other three.
    leader.post("/api/upstream/gateway/forget", json!({"gateway": "a"})).await.data();

    tokio::join!(send("b", true), send("c", true));
    leader.stop().await;

    let left = listed(&servers[0]).await;
    assert_eq!((&left[0]["name"], &left[1]), (&json!("d"), &Value::Null));
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ineffective_checks_are_shown_to_those_who_may_see_their_namespace() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("shop-token", Role::Admin, &["shop"])];
    let server = one(Options { tokens, ..Options::default() }).await;
    server.post("/api/upstream/namespace/add", json!({"name": "web"})).await.data();
    let checks = json!([{"ns": "web", "path": "/up", "status": 401, "expected_status": 200}]);
    report(&server, 1, &json!(1), json!({"namespaces": {}, "ineffective_checks": checks})).await;

    assert_eq!(listed(&server).await[0]["ineffective_checks"], checks);
    until_shown(&server, "en", "/up returns 401 instead of 200").await;
    until_shown(&server, "zh-CN", "/up 返回 401 而不是 200").await;

    let scoped =
        answer(server.bare(Method::GET, "/api/upstream/gateway/list").bearer_auth("shop-token")).await;
    assert_eq!(scoped.data()[0]["ineffective_checks"], Value::Null);
    let forget = server.bare(Method::POST, "/api/upstream/gateway/forget").json(&json!({"gateway": "edge"}));
    assert_eq!(answer(forget.bearer_auth("shop-token")).await.error(), "permission_denied");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_problems_of_nodes_keep_their_codes_for_those_who_may_see_them() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("shop-token", Role::Admin, &["shop"])];
    let server = one(Options { tokens, ..Options::default() }).await;
    let register = async |port: u16| {
        let node = json!({"ns": "web", "host": "127.0.0.1", "port": port});
        server.post("/api/upstream/node/register", node).await.data()["id"].clone()
    };
    let coded = register(1).await;
    let uncoded = register(2).await;

    let nodes = json!([
        {"id": coded, "in_flight": 0, "problem": "another wording"},
        {"id": uncoded, "in_flight": 0, "problem": "503 from /up"},
    ]);
    let problems = json!({coded.to_string(): {"code": "tls_timeout", "text": "another wording", "args": {}}});
    report(&server, 1, &json!(1), json!({"namespaces": {}, "nodes": nodes, "coded_problems": problems}))
        .await;
    assert_eq!(listed(&server).await[0]["coded_problems"], problems);

    let page = || answer(server.request(Method::GET, "/ui/ns/web").header("accept-language", "zh-CN"));
    for text in ["TLS 握手超时", "503 from /up"] {
        until(text, || async { page().await.text.contains(text) }).await;
    }

    let scoped =
        answer(server.bare(Method::GET, "/api/upstream/gateway/list").bearer_auth("shop-token")).await;
    assert_eq!(
        (&scoped.data()[0]["name"], &scoped.data()[0]["coded_problems"]),
        (&json!("edge"), &Value::Null)
    );
    server.stop().await;
}
