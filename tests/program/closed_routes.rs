//! Tests that what a route closes stays closed, with real members and gateways: changes that would open a path, a gateway that
//! starts from an outdated cache, and tokens that may not see a route's secrets.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use kenger_harness::{self as harness, Process, http_client};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::gateway::add_service;
use crate::support::{Cluster, PATIENCE, TOKEN, eventually, free_address};

/// Of the password `sesame`.
const HASH: &str = "$apr1$1RoL/es2$ICk78Oymn9HGbpOvTiPuG1";
const API_KEY: &str = "key-of-the-node";

/// Runs a line in which `USERS` stands for a password file, and `FILE` for one with this content. Returns the exit code and
/// standard error.
async fn run_with(cluster: &Cluster, line: &str, content: &str) -> (i32, String) {
    let [users, file] = ["users", "file"].map(|name| cluster.directory().join(name));
    std::fs::write(&users, format!("ann:{HASH}")).unwrap();
    std::fs::write(&file, content).unwrap();
    let line = line.replace("USERS", users.to_str().unwrap()).replace("FILE", file.to_str().unwrap());
    let (code, _, errors) = cluster.ctl(&line).await;
    (code, errors)
}

async fn run_all(cluster: &Cluster, lines: &[&str]) {
    for line in lines {
        let (code, errors) = run_with(cluster, line, "").await;
        assert_eq!(code, 0, "{line}: {errors}");
    }
}

/// Asserts that the line changes nothing without `--yes`, and succeeds with it.
async fn assert_needs_yes(cluster: &Cluster, line: &str, content: &str, loss: &str) {
    let before = cluster.json("export").await;
    let (code, errors) = run_with(cluster, line, content).await;
    assert!(code == 73 && errors.contains(loss) && errors.contains("--yes"), "{line}: {code}: {errors}");
    assert_eq!(cluster.json("export").await, before, "{line}");

    let (code, errors) = run_with(cluster, &format!("{line} --yes"), content).await;
    assert!(code == 0 && errors.contains(loss), "{line} --yes: {code}: {errors}");
    assert_ne!(cluster.json("export").await, before, "{line} --yes");
}

#[tokio::test]
async fn a_gap_below_a_restriction_needs_yes_in_either_order() {
    let cluster = Cluster::start(1).await;
    run_all(&cluster, &["route set a.test web", "route set a.test/api api"]).await;
    run_all(&cluster, &["route set *.d.test/admin d --password-file USERS"]).await;
    run_all(&cluster, &["route set x.e.test e1", "route set inner@f.test f1"]).await;
    run_all(&cluster, &["route set b.test b --password-file USERS", "route set *.c.test c --allow-from ::1"])
        .await;

    for (line, loss) in [
        ("route set a.test --password-file USERS", "a.test/api would be served without a password"),
        ("route set b.test/api b-api", "b.test/api would be served without a password"),
        ("route set b.test/hook b-api --allow-from ::1", "b.test/hook would be served without a password"),
        ("route set y.d.test d --password-file off", "y.d.test/admin would be served without a password"),
        ("route set x.c.test c", "x.c.test would be served without an allow list"),
        (
            "route set *.e.test/admin e2 --password-file USERS",
            "x.e.test/admin would be served without a password",
        ),
        ("route set inner@* f2 --allow-from ::1", "inner@f.test would be served without an allow list"),
    ] {
        assert_needs_yes(&cluster, line, "", loss).await;
    }
}

#[tokio::test]
async fn other_changes_of_routes_need_no_confirmation() {
    let cluster = Cluster::start(1).await;
    let lines = [
        // The longest path first.
        "route set a.test web",
        "route set a.test/api api",
        "route set a.test/api --password-file USERS",
        "route set a.test --password-file USERS",
        "route set a.test/old --redirect /new",
        // An explicit `off`, which leaves a gap.
        "route set a.test/api --password-file off",
        "route set a.test/health web --exact --password-file off",
        // Beside that gap.
        "route set a.test --compress --password-file USERS",
        "route set a.test/api --rate 5/s",
        "route set a.test/api/v2 api",
        "route delete a.test/api",
        // Maintenance.
        "route set b.test/api b-api",
        "route set b.test b --maintenance",
        "route set b.test b --replace",
        // The path keeps a restriction of that kind, or is not served any more.
        "route set c.test c --allow-from ::1",
        "route set c.test/admin c --allow-from 192.0.2.1",
        "route delete c.test/admin",
        "route delete c.test",
    ];
    run_all(&cluster, &lines).await;
}

#[tokio::test]
async fn a_restriction_that_no_flag_turns_off_is_lost_only_with_yes() {
    const LOSS: &str = "a.test/admin would be served without a password";
    let cluster = Cluster::start(1).await;
    run_all(&cluster, &["route set a.test web"]).await;
    let (_, only_root, _) = cluster.ctl("export").await;
    run_all(&cluster, &["route set a.test/admin web"]).await;
    let (_, outdated, _) = cluster.ctl("export").await;

    let protect = ["route set a.test/admin web --password-file USERS"];
    for (line, file) in [
        ("apply FILE --force-conflicts", outdated.as_str()),
        ("route apply FILE --prune --force-conflicts", &only_root),
        ("route set a.test/admin web --replace", ""),
        ("route set a.test/admin web --replace --allow-from off", ""),
        ("route delete a.test/admin", ""),
    ] {
        run_all(&cluster, &protect).await;
        assert_needs_yes(&cluster, line, file, LOSS).await;
    }

    run_all(&cluster, &protect).await;
    for (line, expected) in [("apply FILE --dry-run", 73), ("apply FILE --dry-run --yes", 0)] {
        let (code, errors) = run_with(&cluster, &format!("{line} --force-conflicts"), &outdated).await;
        assert!(code == expected && errors.contains(LOSS), "{line}: {code}: {errors}");
    }
    let revision = cluster.json("route list").await[1]["mod_revision"].take();
    assert_needs_yes(&cluster, &format!("undo {revision}"), "", LOSS).await;
}

struct Gateway {
    process: Process,
    http: SocketAddr,
}

impl Gateway {
    fn start(cluster: &Cluster, program: &Path, token: &str) -> Self {
        let http = free_address();
        let mut command = harness::command_of(program);
        command.args([
            "gateway",
            "--workers=1",
            "--token",
            token,
            "--registry",
            &cluster.endpoints().join(","),
        ]);
        command.args([format!("--http={http}"), format!("--admin={}:8081", http.ip())]);
        command.arg("--cache-file").arg(cluster.directory().join("gateway.cache"));
        Self {
            process: Process::start("gateway", &mut command, &cluster.directory().join("gateway.log"), None),
            http,
        }
    }

    /// Returns the status of the first response, which may come from the cache.
    async fn status(&self, path: &str, password: Option<&str>) -> u16 {
        let client = http_client().timeout(PATIENCE).build().unwrap();
        let deadline = tokio::time::Instant::now() + PATIENCE;
        loop {
            let mut request = client.get(format!("http://{}{path}", self.http));
            if password.is_some() {
                request = request.basic_auth("ann", password);
            }
            match request.send().await {
                Ok(response) => return response.status().as_u16(),
                Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn await_open_root(&self) {
        eventually("the gateway serves", async || self.status("/", None).await == 200).await;
    }

    /// A gateway writes its cache when it stops.
    async fn stop(mut self) {
        self.process.signal(Signal::SIGTERM);
        assert!(self.process.wait(PATIENCE).await.success());
    }
}

/// Returns three members, and a cache whose open route has got a password since.
async fn outdated_cache() -> Cluster {
    let cluster = Cluster::start(3).await;
    add_service(&cluster, "ok").await;
    run_all(&cluster, &["route set * demo"]).await;
    let gateway = Gateway::start(&cluster, &harness::kenger(), TOKEN);
    gateway.await_open_root().await;
    gateway.stop().await;

    run_all(&cluster, &["route set * --password-file USERS"]).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_cache_is_not_served_while_the_first_member_is_off() {
    let mut cluster = outdated_cache().await;
    if cluster.wait_for_leader().await == 1 {
        run_all(&cluster, &["cluster transfer-leader 2"]).await;
    }
    cluster.pause(1);

    let gateway = Gateway::start(&cluster, &harness::kenger(), TOKEN);
    assert_eq!(gateway.status("/", None).await, 401);
    assert_eq!(gateway.status("/", Some("sesame")).await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_cache_is_not_served_while_a_member_without_a_quorum_knows_better() {
    let mut cluster = outdated_cache().await;
    // A linearizable read waits until this member has the password.
    cluster.json(&format!("route list --endpoints {}", cluster.api_address(3))).await;
    cluster.kill(1);
    cluster.kill(2);
    eventually("there is no leader", async || cluster.leader().await.is_none()).await;

    let gateway = Gateway::start(&cluster, &harness::kenger(), TOKEN);
    assert_eq!(gateway.status("/", None).await, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cache_is_served_while_all_members_hang() {
    let mut cluster = outdated_cache().await;
    for id in cluster.ids() {
        cluster.pause(id);
    }

    let gateway = Gateway::start(&cluster, &harness::kenger(), TOKEN);
    assert_eq!(gateway.status("/", None).await, 200);
}

/// Returns a member whose open site has a path with a password, and one that adds an API key.
async fn routes_with_secrets() -> Cluster {
    let cluster = Cluster::start(1).await;
    add_service(&cluster, "ok").await;
    let lines = [
        "route set * demo --request-header Host:shop.internal",
        "route set */admin demo --password-file USERS --request-header Host:shop.internal",
        &format!("route set */api demo --request-header X-Api-Key:{API_KEY}"),
    ];
    run_all(&cluster, &lines).await;
    cluster
}

async fn create_token(cluster: &Cluster, name_and_flags: &str) -> String {
    let created = cluster.json(&format!("token create {name_and_flags}")).await;
    created["token"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_admins_and_gateways_read_the_secrets_of_routes() {
    let cluster = routes_with_secrets().await;
    for (flags, gets_secrets) in [
        ("monitor --role read", false),
        ("service --role register", false),
        ("neighbor --role admin --ns other --read-all-ns", false),
        ("owner --role admin --ns demo", true),
        ("edge --role gateway", true),
    ] {
        let token = create_token(&cluster, flags).await;
        for line in ["export", "route list -o json", "history -o json", "history -o wide"] {
            let (code, out, errors) = cluster.ctl(&format!("{line} --show-secrets --token {token}")).await;
            if !gets_secrets && !line.starts_with("history") {
                assert!(code == 77 && out.is_empty(), "{flags}: {line}: {errors}{out}");
                continue;
            }
            assert!(
                code == 0 && out.contains("x-api-key") && out.contains("shop.internal"),
                "{line}: {errors}{out}"
            );
            assert_eq!(
                [out.contains(API_KEY), out.contains(HASH)],
                [gets_secrets; 2],
                "{flags}: {line}: {out}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_placeholder_of_a_reader_replaces_a_secret() {
    let cluster = routes_with_secrets().await;
    let token = create_token(&cluster, "monitor --role read").await;
    let before = cluster.json("export").await;

    for format in ["table", "json"] {
        let (_, exported, _) = cluster.ctl(&format!("export -o {format} --token {token}")).await;
        assert!(
            exported.contains("x-api-key") && !exported.contains(API_KEY) && !exported.contains(HASH),
            "{exported}"
        );
        let (code, errors) = run_with(&cluster, "apply FILE", &exported).await;
        assert_eq!(code, 0, "{errors}");
    }

    let url = format!("http://{}/api/resource/list", cluster.api_address(1));
    let response = http_client().build().unwrap().get(url).bearer_auth(&token).send().await.unwrap();
    let listed = response.json::<serde_json::Value>().await.unwrap()["data"].take();
    let put = json!({"put": [{"kind": "route", "name": listed[2]["name"], "spec": listed[2]["spec"]}]});
    let request =
        http_client().build().unwrap().post(format!("http://{}/api/resource/batch", cluster.api_address(1)));
    assert_eq!(request.bearer_auth(TOKEN).json(&put).send().await.unwrap().status(), 400);
    assert_eq!(cluster.json("export").await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_with_a_read_token_closes_routes_with_secrets_until_it_gets_another() {
    let cluster = routes_with_secrets().await;
    let gateway =
        Gateway::start(&cluster, &harness::kenger(), &create_token(&cluster, "monitor --role read").await);
    gateway.await_open_root().await;
    for path in ["/admin", "/Admin", "/api"] {
        assert_eq!(gateway.status(path, Some("sesame")).await, 503, "{path}");
    }
    assert!(gateway.process.log_tail().contains("--role gateway"), "{}", gateway.process.log_tail());

    run_all(&cluster, &[&format!("route set */later demo --request-header X-Api-Key:{API_KEY}")]).await;
    eventually("the new route is closed", async || gateway.status("/later", None).await == 503).await;
    gateway.stop().await;
    let cache = std::fs::read_to_string(cluster.directory().join("gateway.cache")).unwrap();
    assert!(cache.contains("x-api-key") && !cache.contains(API_KEY) && !cache.contains(HASH), "{cache}");

    let gateway =
        Gateway::start(&cluster, &harness::kenger(), &create_token(&cluster, "edge --role gateway").await);
    eventually("the route is served", async || gateway.status("/api", None).await == 200).await;
    assert_eq!(gateway.status("/admin", None).await, 401);
    assert_eq!(gateway.status("/admin", Some("sesame")).await, 200);
}
