//! Rollouts and routes work while gateways or members still run the latest release.

use std::path::PathBuf;
use std::time::Duration;

use jepsen_tests::harness::{
    Cluster, Process, Settings, command_of, eventually, free_ip, http_client, kenger, old_kenger, skip,
};
use jepsen_tests::releases::rollbacks::{self, Release, Setup};
use kenger_types::rollout::RolloutState;

const NO_OLD_BIN: &str = "KENGER_OLD_BIN is not set; `cargo xtask test --all` builds the earlier releases";
/// Latency says nothing on a busy machine, so the warm-up never ends.
const FLAGS: [&str; 4] = ["--steps=40,100", "--step-time=2s", "--bake-time=2s", "--warm-up=1h"];
const TIMEOUT: Duration = Duration::from_secs(120);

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
        ("*/admin web --allow-from 192.0.2.1", "address_not_allowed"),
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
    for (path, error) in [
        ("/", "no_nodes"),
        ("/admin", "secrets_withheld"),
        ("/Admin", "secrets_withheld"),
        ("/api", "secrets_withheld"),
    ] {
        eventually(path, TIMEOUT, async || {
            let response = http.get(format!("http://{ip}:8080{path}")).send().await;
            response.is_ok_and(|response| response.headers()["x-kenger-gateway-error"] == error)
        })
        .await;
    }
}

#[tokio::test]
async fn files_work_beside_an_old_member_and_secrets_wait_for_it() {
    let Some(old) = old_kenger() else { return skip("files with an earlier release", NO_OLD_BIN) };
    let mut cluster =
        Cluster::start(Settings { members: 3, program: Some(old), ..Settings::default() }).await;
    cluster.restart_with(1, &kenger()).await;
    cluster.wait_until_all_ready().await;
    let file = cluster.directory().join("shop.toml");
    let ctl = |member: u64, line: &str| {
        let mut command = command_of(&kenger());
        command.arg("ctl").args(line.split(' ')).env("KENGER_TOKEN", cluster.pinned_token());
        let output =
            command.args(["--timeout=3s", "--endpoints", &cluster.api(member).url]).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };

    let import = format!("config import {} --overwrite", file.display());
    for member in [1, 2] {
        let (code, text) = ctl(member, "config set shop.key a --secret");
        assert!(code != 0 && text.contains("upgrade"), "{text}");

        std::fs::write(&file, format!("['shop.limit']\ntype = 'int'\nvalue = {member}")).unwrap();
        assert_eq!(ctl(member, &import).0, 0);
        assert_eq!(ctl(member, "config export").1.contains("[[_export]]"), member == 1);
    }

    std::fs::write(&file, ctl(1, "config export -q").1).unwrap();
    assert_eq!(ctl(2, "config set shop.limit 9").0, 0);
    assert_eq!([ctl(1, &import).0, ctl(2, &import).0], [73, 73]);
}
