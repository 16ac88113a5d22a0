//! The commands of applications, and the machines of tokens.

use kenger_types::inventory::DeployCommands;
use serde_json::json;

use crate::support::{Options, one};
use crate::tokens::{assert_error, create, post, revoke};

const CLAIM: &str = "/api/inventory/claim";
const COMMAND: &str = "/api/inventory/command";
const PAUSE: &str = "/api/inventory/pause";

#[tokio::test]
async fn failed_versions_do_not_displace_the_command_of_the_running_one() {
    let server = one(Options::default()).await;
    let node = json!({"ns": "shop", "host": "127.0.0.1", "port": 1, "metadata": {"version": "v1"}});
    server.post("/api/upstream/node/register", node).await.data();
    for version in ["v1", "v2", "v3"] {
        let versions = json!({version: "kenger deploy shop -- server --password hunter2"});
        server.post(COMMAND, json!({"ns": "shop", "commands": versions})).await.data();
    }

    let stored = || server.member.state().resource::<DeployCommands>("shop");
    assert!(stored().unwrap().value.versions.keys().map(ToString::to_string).eq(["v1", "v3"]));
    for path in ["/api/audit/list", "/api/resource/list"] {
        assert!(!server.get(path).await.data().to_string().contains("hunter2"));
    }

    server.post(COMMAND, json!({"ns": "shop", "commands": {}})).await.data();
    assert!(stored().is_none());
}

#[tokio::test]
async fn a_claim_ends_with_its_token() {
    let server = one(Options::default()).await;
    let claims = async || server.get("/api/inventory/claims").await.data().clone();
    let claim = json!({"machine": "127.0.0.2", "gateway": "edge"});

    let reader = create(&server, "reader", json!({"role": "read"})).await;
    assert_error(&post(&server, &reader, CLAIM, claim.clone()).await, 403, "only an issued token");
    let first = create(&server, "edge", json!({"role": "gateway"})).await;
    post(&server, &first, CLAIM, claim.clone()).await.data();
    assert_eq!(claims().await, json!({"edge": claim}));

    revoke(&server, "edge").await.data();
    let second = create(&server, "edge", json!({"role": "gateway"})).await;
    assert_eq!(claims().await, json!({}));

    post(&server, &second, CLAIM, json!({"machine": "127.0.0.2", "revoke": true})).await.data();
    assert_error(&post(&server, &second, CLAIM, claim).await, 401, "was revoked");
}

#[tokio::test]
async fn the_settings_of_a_running_version_are_sealed_and_never_lost() {
    let server = one(Options::default()).await;
    let node = json!({"ns": "shop", "host": "127.0.0.1", "port": 1, "metadata": {"version": "v1"}});
    server.post("/api/upstream/node/register", node).await.data();
    let stored = || json!(server.member.app_settings(&server.member.state(), &"shop".parse().unwrap()));
    let record = async |version: &str, settings, overrides: &[&str]| {
        let command = "kenger deploy shop";
        let body = json!({
            "ns": "shop", "version": version, "command": command, "settings": settings, "overrides": overrides,
        });
        server.post("/api/inventory/deployment", body).await.data().clone()
    };

    record("v1", json!({"KEY": "hunter2"}), &[]).await;
    let full = json!({"KEY": "hunter2", "--before": "migrate"});
    assert_eq!(record("v1", full.clone(), &[]).await["added"], json!(["--before"]));
    let difference = record("v1", json!({"KEY": "other"}), &[]).await;
    assert_eq!(difference, json!({"removed": ["--before"], "changed": ["KEY"], "added": []}));
    assert_eq!(stored(), json!({"v1": full}));
    let records = json!(Vec::from_iter(server.member.state().resource_records("sealed-settings")));
    assert!(records[0].is_object() && !records.to_string().contains("hunter2"));

    // A version that has never run may be corrected.
    record("v1", json!({"KEY": "hunter2"}), &["--before"]).await;
    record("v2", json!({"KEY": "typo"}), &[]).await;
    record("v2", json!({}), &[]).await;
    assert_eq!(stored(), json!({"v1": {"KEY": "hunter2"}, "v2": {}}));

    server.post(COMMAND, json!({"ns": "shop", "commands": {}})).await.data();
    assert_eq!(stored(), json!({}));
}

#[tokio::test]
async fn no_endpoint_returns_the_variables_of_an_application() {
    let server = one(Options::default()).await;
    let node = json!({"ns": "shop", "host": "127.0.0.1", "port": 1, "metadata": {"version": "v1"}});
    server.post("/api/upstream/node/register", node).await.data();
    for value in ["hunter2", "other"] {
        let body = json!({"ns": "shop", "version": "v1", "command": "kenger deploy shop", "settings": {"KEY": value}});
        assert!(!server.post("/api/inventory/deployment", body).await.data().to_string().contains("hunter2"));
    }

    // The access matrix has every endpoint. A watch would not end, and sends what the lists have.
    let reads = include_str!("access.txt")
        .lines()
        .filter_map(|line| line.strip_prefix("GET ")?.split_whitespace().next());
    for path in
        reads.filter(|path| !path.contains("watch")).chain(["/api/resource/list?kind=sealed-settings"])
    {
        assert!(!server.get(&path.replace("{name}", "shop")).await.text.contains("hunter2"), "{path}");
    }
}

#[tokio::test]
async fn only_the_crash_of_a_canarys_worker_rolls_it_back() {
    let server = one(Options::default()).await;
    let node = json!({"ns": "shop", "host": "127.0.0.1", "port": 1, "metadata": {"version": "v1"}});
    server.post("/api/upstream/node/register", node).await.data();
    server
        .post("/api/upstream/rollout/start", json!({"ns": "shop", "to": "v2", "manual": true}))
        .await
        .data();

    for (version, worker, state, is_problem) in [
        ("v1", Some("jobs"), "waiting", false),
        ("v2", None, "waiting", false),
        ("v2", Some("jobs"), "rolled_back", false),
        ("v2", Some("jobs"), "rolled_back", false),
        ("v2", Some("jobs"), "rolled_back", false),
        ("v1", Some("jobs"), "rolled_back", false),
        ("v1", Some("jobs"), "rolled_back", true),
    ] {
        let crash = json!({"ns": "shop", "version": version, "worker": worker});
        server.post("/api/inventory/crash", crash).await.data();
        assert_eq!(server.get("/api/upstream/rollout/list").await.data()[0]["rollouts"][0]["state"], state);
        assert_eq!(server.get("/api/cluster/problems").await.text.contains("crash_loop"), is_problem);
    }
}

#[tokio::test]
async fn an_agent_replaces_only_its_own_problems_and_only_those_of_containers() {
    let server = one(Options::default()).await;
    for (agent, subject, status, listed) in [
        ("a", Some("container"), 200, 1),
        ("b", Some("container"), 200, 2),
        ("b", Some("cluster"), 400, 2),
        ("a", None, 200, 1),
    ] {
        let remedy = json!({"code": "fix", "text": ""});
        let problem = |subject| json!({"subject": subject, "name": agent, "code": "wrong", "text": "", "remedy": remedy});
        let report = json!({"agent": agent, "problems": Vec::from_iter(subject.map(problem))});
        assert_eq!(server.post("/api/inventory/containers", report).await.status, status);
        assert_eq!(server.get("/api/cluster/problems").await.text.matches("\"wrong\"").count(), listed);
    }
}

#[tokio::test]
async fn concurrent_deployments_and_crashes_are_all_recorded() {
    let server = one(Options::default()).await;
    for port in 1..=12 {
        let node = json!({"ns": "shop", "host": "127.0.0.1", "port": port, "metadata": {"version": format!("v{port}")}});
        server.post("/api/upstream/node/register", node).await.data();
    }

    let record = async |number: u16| {
        let version = format!("v{number}");
        let command = "kenger deploy shop";
        let (path, body) = match number % 3 {
            0 => (COMMAND, json!({"ns": "shop", "commands": {version: command}})),
            1 => ("/api/inventory/crash", json!({"ns": "shop", "version": version})),
            _ => (
                "/api/inventory/deployment",
                json!({"ns": "shop", "version": version, "command": command, "settings": {"A": "1"}, "overrides": []}),
            ),
        };
        server.post(path, body).await.data();
    };
    futures_util::future::join_all((1..=12).map(&record)).await;

    let state = server.member.state();
    assert_eq!(state.resource::<DeployCommands>("shop").unwrap().value.versions.len(), 8);
    assert_eq!(server.member.app_settings(&state, &"shop".parse().unwrap()).len(), 4);
    let crashes = json!(Vec::from_iter(state.resource_records("recent-crashes"))).to_string();
    assert_eq!(crashes.matches("worker").count(), 4, "{crashes}");
}

#[tokio::test]
async fn a_pause_is_a_problem_until_its_machine_ends_it_or_is_retired() {
    let server = one(Options::default()).await;
    server.post("/api/upstream/namespace/add", json!({"name": "shop"})).await.data();
    let problems = async || server.get("/api/cluster/problems").await.data()["problems"].clone();
    let report = async |token: &str, cause| {
        let pause =
            json!({"version": "v2", "cause": cause, "rollback_command": "kenger deploy shop --rollback"});
        post(&server, token, PAUSE, json!({"ns": "shop", "pause": pause})).await.data();
    };
    let first = create(&server, "web1", json!({"role": "admin"})).await;
    let second = create(&server, "web2", json!({"role": "admin"})).await;
    post(&server, &second, CLAIM, json!({"machine": "127.0.0.2"})).await.data();

    report(&first, json!({"unfinished_after_seconds": 600})).await;
    assert_eq!(problems().await, json!([]));

    report(&first, json!({"failure": "it exited"})).await;
    report(&second, json!({"unfinished_after_seconds": 0})).await;
    let listed = problems().await;
    assert_eq!(listed.as_array().unwrap().len(), 1, "{listed}");
    for text in ["the deployment of shop v2 is paused: it exited", "`kenger deploy shop --rollback`"] {
        assert!(listed.to_string().contains(text), "{listed}");
    }

    // The next attempt does not hide the problem, and the other machine's success does not end it.
    report(&second, json!({"unfinished_after_seconds": 600})).await;
    post(&server, &first, PAUSE, json!({"ns": "shop"})).await.data();
    assert!(problems().await.to_string().contains("longer than expected (on 127.0.0.2)"));

    revoke(&server, "web2").await.data();
    assert_eq!(problems().await, json!([]));
}

#[tokio::test]
async fn a_pause_has_one_line_and_one_command() {
    let server = one(Options::default()).await;
    server.post("/api/upstream/namespace/add", json!({"name": "shop"})).await.data();
    let report = async |error: &str, command: &str| {
        let pause = json!({"version": "v2", "cause": {"failure": error}, "rollback_command": command});
        server.post(PAUSE, json!({"ns": "shop", "pause": pause})).await
    };

    report("it exited", "kenger-release web --rollback --file 'my shop.yml'").await.data();
    assert_error(&report("it\nexited", "kenger-release web").await, 400, "one line");
    for command in ["kenger-release web; true", "true"] {
        assert_error(&report("it exited", command).await, 400, "one command");
    }
}
