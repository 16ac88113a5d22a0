//! The list of current problems: what is in it, and who sees it.

use kenger_api::token::Role;
use kenger_cluster::backup::Schedule;
use kenger_cluster::problems::ProblemRecord;
use kenger_cluster::state::{Actor, Command, NodeEpoch, ResourceWrite};
use kenger_types::problem::{Problem, Subject};
use kenger_types::reason;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::{ADMIN, Options, SOON, Server, answer, cluster, token, until, upgraded};
use crate::{gateways, tokens};

/// Returns the code and name of each problem, without those that depend on the machine's disk.
async fn listed(server: &Server, token: &str) -> Vec<String> {
    let response = tokens::get(server, token, "/api/cluster/problems").await;
    let problems: Vec<Problem> = serde_json::from_value(response.data()["problems"].clone()).unwrap();
    let problems = problems.iter().filter(|problem| !problem.reason.code().starts_with("disk_"));
    problems.map(|problem| format!("{} {}", problem.reason.code(), problem.name)).collect()
}

async fn until_listed(server: &Server, expected: &[&str]) {
    until(&format!("{expected:?}"), async || listed(server, ADMIN).await == expected).await;
}

async fn page(server: &Server, token: &str, language: &str) -> String {
    let request = server.bare(Method::GET, "/ui/cluster").bearer_auth(token);
    answer(request.header("accept-language", language)).await.text
}

#[tokio::test(flavor = "multi_thread")]
async fn any_member_lists_what_only_another_one_can_see() {
    let mut servers = cluster(3, Options::for_lost_quorum()).await;
    let token = tokens::create(&servers[0], "ci", json!({"role": "read"})).await;
    tokens::revoke(&servers[1], "ci").await.data();
    until_listed(&servers[0], &[]).await;

    for token in [&token, "guessed"] {
        assert_eq!(tokens::get(&servers[1], token, "/api/upstream/node/list").await.status, 401);
    }
    let schedule = Schedule { directory: "/dev/null/backups".into(), interval: SOON, keep: 1 };
    let member = servers[1].member.clone();
    let backing_up = tokio::spawn(async move { member.write_backups(&schedule).await });
    servers.remove(2).stop().await;

    until_listed(&servers[0], &["backup_failing 2", "member_down 3", "token_rejected ci"]).await;
    backing_up.abort();

    servers.remove(1).stop().await;
    until_listed(&servers[0], &["no_quorum ", "member_down 2", "member_down 3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_listed_before_it_expires_and_only_to_admins() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("reader", Role::Read, &[])];
    let server = upgraded(Options { tokens, ..Options::default() }).await;
    for (name, ttl) in [("year", "365d"), ("revoked", "365d"), ("week", "7d")] {
        let request = json!({"name": name, "rights": {"role": "read"}, "ttl_seconds": ttl});
        server.post("/api/token/create", request).await.data();
    }
    tokens::revoke(&server, "revoked").await.data();

    for (days, expected) in [(5, None), (6, Some("week")), (350, None), (352, Some("year"))] {
        server.clock.set_offset_ms(days * 86_400_000);
        assert_eq!(
            listed(&server, ADMIN).await,
            Vec::from_iter(expected.map(|it| format!("token_expiring {it}")))
        );
    }
    until("it is shown", async || page(&server, ADMIN, "zh-CN").await.contains("令牌“year”将于")).await;
    until("so is its remedy", async || page(&server, ADMIN, "en").await.contains("token revoke year</code>"))
        .await;

    assert_eq!(listed(&server, "reader").await, [""; 0]);
    assert!(!page(&server, "reader", "en").await.contains("revoke year"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_token_is_listed_until_it_is_revoked_or_has_long_been_unused() {
    let server = upgraded(Options::default()).await;
    for (name, ttl) in [("days", "2d"), ("month", "28d"), ("revoked", "2d")] {
        let request = json!({"name": name, "rights": {"role": "read"}, "ttl_seconds": ttl});
        server.post("/api/token/create", request).await.data();
    }

    server.clock.set_offset_ms(71 * 3_600_000);
    until_listed(&server, &["token_expired days", "token_expired revoked"]).await;
    tokens::revoke(&server, "revoked").await.data();
    until_listed(&server, &["token_expired days"]).await;

    server.clock.set_offset_ms(34 * 86_400_000);
    until_listed(&server, &["token_expired month"]).await;
    server.clock.set_offset_ms(36 * 86_400_000);
    until_listed(&server, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_lived_token_is_listed_only_while_it_is_sent() {
    let server = upgraded(Options::default()).await;
    let create = async |name, hours: u32| {
        tokens::create_with_ttl(&server, name, json!({"role": "read"}), hours * 3_600).await
    };
    let send = async |token: &str| tokens::get(&server, token, "/api/upstream/node/list").await.status;
    let job = create("job", 1).await;
    let service = create("service", 24).await;
    assert_eq!([send(&job).await, send(&service).await], [200, 200]);

    for minutes in [0, 50, 70, 23 * 60] {
        server.clock.set_offset_ms(minutes * 60_000);
        assert_eq!(listed(&server, ADMIN).await, [""; 0], "{minutes}");
    }

    assert_eq!([send(&job).await, send(&service).await], [401, 200]);
    until_listed(&server, &["token_rejected job", "token_expiring service"]).await;

    let _stream = tokens::watch(&server, &create("view", 1).await, "/api/upstream/watch").await;
    server.clock.set_offset_ms((23 * 60 + 50) * 60_000);
    let expiring = "token_expiring view".to_owned();
    until("an open stream counts as a use", async || listed(&server, ADMIN).await.contains(&expiring)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routed_namespace_needs_a_node_that_one_gateway_can_use() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("shop", Role::Admin, &["shop"])];
    let server = upgraded(Options { tokens, ..Options::default() }).await;
    for name in ["web", "unrouted"] {
        server.post("/api/upstream/namespace/add", json!({"name": name})).await.data();
    }
    let route = json!({"kind": "route", "name": "web.test", "spec": {"namespace": "web"}});
    server.post("/api/resource/batch", json!({"put": [route]})).await.data();
    let unserved = ["namespace_unserved web"];
    until_listed(&server, &unserved).await;
    assert_eq!(listed(&server, "shop").await, [""; 0]);

    let mut node = json!({"ns": "web", "host": "127.0.0.1", "port": 1});
    let id = server.post("/api/upstream/node/register", node.clone()).await.data()["id"].clone();
    until_listed(&server, &[]).await;

    let failing = json!({"nodes": [{"id": id, "in_flight": 0, "problem": "503 from /up"}]});
    gateways::report(&server, 1, &json!(1), failing).await;
    until_listed(&server, &unserved).await;
    assert!(server.get("/api/cluster/problems").await.text.contains("127.0.0.1:1: 503 from /up"));
    gateways::report(&server, 1, &json!(1), json!({"gateway": "other", "process": "1".repeat(32)})).await;
    until_listed(&server, &[]).await;

    node["weight"] = Value::from(0);
    server.post("/api/upstream/node/weight", node).await.data();
    until_listed(&server, &unserved).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_regression_names_the_tool_that_has_made_the_release() {
    for (key, tool) in [("container-id", "kenger-release SERVICE"), ("team", "kenger deploy web")] {
        let server = upgraded(Options::default()).await;
        let node =
            json!({"ns": "web", "host": "127.0.0.1", "port": 1, "metadata": {"version": "v1", key: "a"}});
        server.post("/api/upstream/node/register", node).await.data();
        server
            .post("/api/upstream/rollout/start", json!({"ns": "web", "to": "v2", "manual": true}))
            .await
            .data();

        let regressions = json!({"regressions": {"web": reason::not_checked_yet()}});
        gateways::report(&server, 1, &json!(1), regressions).await;
        let advice = format!("`{tool} --rollback`");
        until(&advice, async || server.get("/api/cluster/problems").await.text.contains(&advice)).await;
    }
}

/// Registers a node of `web`.
async fn register(server: &Server, port: u16, version: &str) -> NodeEpoch {
    let node = json!({
        "ns": "web", "host": "127.0.0.1", "port": port, "ttl_seconds": 600, "metadata": {"version": version},
    });
    let id = server.post("/api/upstream/node/register", node).await.data()["id"].clone();
    let id = serde_json::from_value(id).unwrap();
    NodeEpoch { id, epoch: server.member.state().node_by_id(id).unwrap().epoch }
}

async fn expire(server: &Server, offline: &[NodeEpoch], delete: &[NodeEpoch]) {
    let command = Command::Expire { offline: offline.to_vec(), delete: delete.to_vec() };
    server.member.propose(command, Actor::Leader).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_is_listed_while_half_of_its_nodes_are_silent() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("shop", Role::Admin, &["shop"])];
    let server = upgraded(Options { tokens, ..Options::default() }).await;
    let mut nodes = Vec::new();
    for port in 1..=4 {
        nodes.push(register(&server, port, "v1").await);
    }

    expire(&server, &nodes[..1], &[]).await;
    assert_eq!(listed(&server, ADMIN).await, [""; 0]);

    expire(&server, &nodes[1..2], &nodes[..1]).await;
    until_listed(&server, &["heartbeats_stopped web"]).await;
    until("it is shown", async || page(&server, ADMIN, "en").await.contains("2 of 4 nodes of web")).await;
    assert_eq!(listed(&server, "shop").await, [""; 0]);

    register(&server, 2, "v1").await;
    until_listed(&server, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_without_heartbeats_is_listed_until_ten_minutes_after_its_removal() {
    let server = upgraded(Options::default()).await;
    register(&server, 1, "v1").await;
    let last = register(&server, 2, "v2").await;

    expire(&server, &[last], &[]).await;
    until_listed(&server, &["version_lost web"]).await;
    until("it is shown", async || page(&server, ADMIN, "zh-CN").await.contains("web 的版本 v2")).await;

    expire(&server, &[], &[last]).await;
    assert_eq!(listed(&server, ADMIN).await, ["version_lost web"]);

    server.clock.set_offset_ms(11 * 60_000);
    until_listed(&server, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_gateway_stays_listed_until_it_returns_or_an_operator_forgets_it() {
    let server = upgraded(Options::default()).await;
    for name in ["edge", "gone"] {
        let problem =
            Problem::new(Subject::Gateway, name, reason::gateway_down(name), reason::check_member());
        let write = ResourceWrite::put(name, &ProblemRecord::new(problem)).unwrap();
        server.member.propose(Command::write_resources([write]), Actor::Leader).await.unwrap();
    }
    until_listed(&server, &["gateway_down edge", "gateway_down gone"]).await;

    gateways::report(&server, 1, &json!(1), json!({})).await;
    let forgotten = server.post("/api/upstream/gateway/forget", json!({"gateway": "gone"})).await;
    assert_eq!(forgotten.data()["forgotten"], 1);
    until_listed(&server, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_url_of_the_webhook_crosses_no_network_in_plaintext() {
    let server = upgraded(Options::default()).await;
    let webhook = json!({"url": "http://127.0.0.1:1/secret", "events": ["problems"]});
    server.post("/api/webhook/set", webhook.clone()).await.data();

    let rights = json!({"role": "gateway", "namespaces": ["shop"], "keys": true});
    let scoped = tokens::create(&server, "edge", rights).await;
    assert_eq!(tokens::get(&server, &scoped, "/api/webhook/settings").await.data(), &webhook);

    let set = server.request(Method::POST, "/api/webhook/set").json(&webhook);
    for request in [set, server.request(Method::GET, "/api/webhook/settings")] {
        let relayed = request.header("x-kenger-plaintext-client", "192.0.2.7");
        assert_eq!(answer(relayed).await.error(), "permission_denied");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_clock_is_listed_once_until_it_is_corrected() {
    let servers = cluster(3, Options::default()).await;
    servers[1].clock.set_offset_ms(-3_600_000);
    until_listed(&servers[0], &["clock_skew 2"]).await;

    servers[1].clock.set_offset_ms(0);
    until_listed(&servers[0], &[]).await;
}
