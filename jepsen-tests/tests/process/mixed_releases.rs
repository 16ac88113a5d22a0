//! Rollouts work while gateways or members still run an earlier release.
//!
//! The rollouts work with any release since 0.3. The upgrade to TLS needs release 0.3, the last one whose members talk in plaintext.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jepsen_tests::harness::{
    Api, Capture, Cluster, Process, Settings, command_of, eventually, free_ip, http_client, kenger,
    old_kenger, skip, within_namespaces,
};
use jepsen_tests::releases::rollbacks::{self, Release, Setup};
use kenger_types::api::path;
use kenger_types::rollout::RolloutState;
use kenger_types::{ErrorCode, Metadata};
use serde_json::Value;

use crate::encryption::{NODE_HOST, Traffic, members_token, reveals};
use crate::node_address;

const NO_OLD_BIN: &str = "KENGER_OLD_BIN is not set; `cargo xtask test --all` builds the earlier releases";
/// Latency says nothing on a busy machine, so the warm-up never ends.
const FLAGS: [&str; 4] = ["--steps=40,100", "--step-time=2s", "--bake-time=2s", "--warm-up=1h"];
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the major and minor number. As text, 0.10 would precede 0.7.
fn release_of(program: &Path) -> (u32, u32) {
    let version = String::from_utf8(command_of(program).arg("--version").output().unwrap().stdout).unwrap();
    let mut numbers = version.trim_start_matches("kenger ").split('.').map(|number| number.parse().unwrap());
    (numbers.next().unwrap(), numbers.next().unwrap())
}

/// `programs` gets the old `kenger`, and returns those of the members and of the gateways.
async fn assert_verdicts(programs: impl FnOnce(PathBuf) -> (PathBuf, Vec<PathBuf>)) {
    let Some(old) = old_kenger() else {
        return skip("rollouts with an earlier release", NO_OLD_BIN);
    };
    let (members, gateways) = programs(old);
    let setup = Setup { members, gateways, ..Setup::new(&FLAGS, TIMEOUT) };
    let releases = [Release { rate: 150, failing: 0 }, Release { rate: 50, failing: 100 }];

    let outcomes = rollbacks::measure(&setup, &releases, |_, _| ()).await.unwrap();

    let [good, broken] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert_eq!((good.rollout.state, good.failed_requests), (RolloutState::Done, 0), "{good:?}");
    assert_eq!((broken.rollout.state, broken.rollout.step), (RolloutState::RolledBack, 1), "{broken:?}");
}

#[tokio::test]
async fn an_old_gateway_works_with_current_members() {
    assert_verdicts(|old| (kenger(), vec![old])).await;
}

#[tokio::test]
async fn an_old_gateway_works_beside_a_current_one() {
    assert_verdicts(|old| (kenger(), vec![old, kenger()])).await;
}

#[tokio::test]
async fn a_current_gateway_works_with_old_members() {
    assert_verdicts(|old| (old, vec![kenger()])).await;
}

#[tokio::test]
async fn an_old_gateway_does_not_serve_a_restricted_route() {
    let Some(old) = old_kenger() else { return skip("routes with an earlier release", NO_OLD_BIN) };
    let release = release_of(&old);
    if release == (0, 3) {
        // It has no routes.
        return;
    }
    let rejection = if release == (0, 4) { "no_route" } else { "address_not_allowed" };

    let cluster = Cluster::start(Settings { members: 1, ..Settings::default() }).await;
    let ip = free_ip();
    let mut command = command_of(&old);
    command.args(["gateway", "--cache-file=off", "--registry", &cluster.api(1).url]);
    command.args([format!("--http={ip}:8080"), format!("--admin={ip}:8081")]);
    command.env("KENGER_GATEWAY_TOKEN", cluster.pinned_token());
    let _gateway = Process::start("gateway", &mut command, &cluster.directory().join("gateway.log"), None);
    let http = http_client().build().unwrap();

    for (route, error) in [
        ("* web", "no_nodes"),
        ("*/admin web --allow-from 192.0.2.1", rejection),
        ("*/admin --allow-from off", "no_nodes"),
    ] {
        assert!(cluster.ctl_command(&format!("route set {route}")).status().unwrap().success());
        eventually(route, TIMEOUT, async || {
            let response = http.get(format!("http://{ip}:8080/admin")).send().await;
            response.is_ok_and(|response| response.headers()["x-kenger-gateway-error"] == error)
        })
        .await;
    }
}

#[tokio::test]
async fn an_old_gateway_with_a_read_token_does_not_serve_a_route_with_secrets() {
    let Some(old) = old_kenger() else { return skip("secrets with an earlier release", NO_OLD_BIN) };
    if release_of(&old) == (0, 3) {
        // It has no routes.
        return;
    }

    let cluster = Cluster::start(Settings { members: 1, ..Settings::default() }).await;
    let users = cluster.directory().join("users");
    std::fs::write(&users, format!("ann:$apr1$salt${}", "a".repeat(22))).unwrap();
    let password = format!("*/admin web --password-file={}", users.display());
    for route in ["* web", &password, "*/api web --request-header X-Key:secret"] {
        assert!(cluster.ctl_command(&format!("route set {route}")).status().unwrap().success());
    }
    let token = cluster.ctl_command("token create monitor --role read").output().unwrap().stdout;

    let ip = free_ip();
    let mut command = command_of(&old);
    command.args(["gateway", "--cache-file=off", "--registry", &cluster.api(1).url]);
    command.args([format!("--http={ip}:8080"), format!("--admin={ip}:8081")]);
    command.env("KENGER_GATEWAY_TOKEN", String::from_utf8(token).unwrap().trim());
    let _gateway = Process::start("gateway", &mut command, &cluster.directory().join("gateway.log"), None);

    let http = http_client().build().unwrap();
    for (path, error) in
        [("/", "no_nodes"), ("/admin", "maintenance"), ("/Admin", "maintenance"), ("/api", "maintenance")]
    {
        eventually(path, TIMEOUT, async || {
            let response = http.get(format!("http://{ip}:8080{path}")).send().await;
            response.is_ok_and(|response| response.headers()["x-kenger-gateway-error"] == error)
        })
        .await;
    }
}

#[tokio::test]
async fn new_options_of_routes_wait_for_the_last_member() {
    let Some(old) = old_kenger() else { return skip("routes with earlier members", NO_OLD_BIN) };
    let release = release_of(&old);
    if release >= (0, 7) {
        // It has these options. The test also runs with release 0.3.
        return;
    }
    let is_0_6 = release == (0, 6);

    let mut cluster = Cluster::start(Settings { program: Some(old), ..Settings::default() }).await;
    let password_of = |user: &str| {
        let file = cluster.directory().join(user);
        std::fs::write(&file, format!("{user}:$apr1$salt${}", "a".repeat(22))).unwrap();
        format!("--password-file={}", file.display())
    };
    let mut options = vec![
        ("--keep-proxy-header=x-forwarded-prefix".to_owned(), "before 0.7"),
        (password_of("o'neil"), "before 0.7"),
    ];
    if !is_0_6 {
        options.push(("--maintenance-allow-from=::1".to_owned(), "before 0.6"));
        options.push((password_of("ann"), "before 0.6"));
    }
    let set = |cluster: &Cluster, option: &str| {
        let line = format!("route set * web {option} --endpoints={}", cluster.api_address(1));
        cluster.ctl_command(&line).output().unwrap()
    };

    cluster.restart_with(1, &kenger()).await;
    for (option, cause) in &options {
        let is_rejected = async || String::from_utf8_lossy(&set(&cluster, option).stderr).contains(cause);
        eventually("the option is rejected", TIMEOUT, is_rejected).await;
    }

    for id in [2, 3] {
        cluster.restart_with(id, &kenger()).await;
    }
    for (option, _) in &options {
        eventually("the option is accepted", TIMEOUT, async || set(&cluster, option).status.success()).await;
    }
}

/// Registers a node through each member.
async fn register_everywhere(cluster: &Cluster) {
    let node = node_address(NODE_HOST);
    for api in cluster.apis() {
        let register = async || api.register(&node, Metadata::default()).await.is_acknowledged();
        eventually("a registration is acknowledged", TIMEOUT, register).await;
    }
}

/// `cargo xtask upgrade --from` with the commit of release 0.3 makes the same upgrade under load.
#[test]
fn the_upgrade_of_plaintext_members_ends_encrypted() {
    let Some(old) = old_kenger() else { return skip("upgrading 0.3", NO_OLD_BIN) };
    within_namespaces("upgrading 0.3", 0, async move |namespaces| {
        let settings = Settings { program: Some(old), ..Settings::default() };
        let mut cluster = Cluster::start(settings.clone()).await;

        let capture = Capture::start(&namespaces);
        register_everywhere(&cluster).await;
        let before = Traffic::of(&cluster, capture);
        assert!(reveals(&before.peer, NODE_HOST));

        for id in 1..=settings.members {
            cluster.restart_with(id, &kenger()).await;
            register_everywhere(&cluster).await;
        }
        cluster.enable_tls().await;

        let capture = Capture::start(&namespaces);
        register_everywhere(&cluster).await;
        Traffic::of(&cluster, capture).assert_encrypted(&settings);

        for id in cluster.ids() {
            let api = Api::new(id, &cluster.api_address(id), Some(&members_token(&settings)));
            eventually("the join token of release 0.3 is rejected", TIMEOUT, async || {
                api.get::<Value>(path::NODE_LIST).await.code() == Some(ErrorCode::Unauthenticated)
            })
            .await;
        }
    });
}
