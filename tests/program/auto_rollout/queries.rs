//! Rollouts with Prometheus queries.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use kenger_harness::{Process, eventually_some, http_client};
use kenger_types::rollout_plan::QUERY_DELAY_SECONDS;
use serde_json::json;

use super::{ROLLOUT_PATIENCE, Site};
use crate::monitoring::is_installed;
use crate::support::{Cluster, eventually, free_address};

/// Has characters that strings and regular expressions must escape.
const ODD_VERSION: &str = r#"2.0+(a"b'c\d"#;
/// The bcrypt hash of `p@ss`.
const PASSWORD_HASH: &str = "$2b$04$kengerkengerkengerkene4jMGnV4UpG8E/FxQzptDUF747fGbElK";

/// A rollout with queries takes longer.
const PATIENCE: Duration = ROLLOUT_PATIENCE.saturating_add(Duration::from_secs(QUERY_DELAY_SECONDS as u64));

/// Starts a server with a password, and a series `errors` for two versions.
async fn start_prometheus(cluster: &Cluster, address: SocketAddr) -> Process {
    let rule = |version, value| json!({"record": "errors", "expr": value, "labels": {"app": "shop", "version": version}});
    let rules = [rule("v2", "vector(0)"), rule(ODD_VERSION, "vector(0.5)")];
    for (name, content) in [
        ("prometheus.yml", json!({"rule_files": ["rules.yml"]})),
        ("rules.yml", json!({"groups": [{"name": "shop", "interval": "1s", "rules": rules}]})),
        ("web.yml", json!({"basic_auth_users": {"kenger": PASSWORD_HASH}})),
    ] {
        fs::write(cluster.directory().join(name), content.to_string()).unwrap();
    }

    let mut command = Command::new("prometheus");
    command.args(["--config.file=prometheus.yml", "--web.config.file=web.yml", "--storage.tsdb.path=tsdb"]);
    command.arg(format!("--web.listen-address={address}")).current_dir(cluster.directory());
    let process =
        Process::start("prometheus", &mut command, &cluster.directory().join("prometheus.log"), None);

    let client = http_client().build().unwrap();
    eventually("Prometheus listens", async || client.get(format!("http://{address}")).send().await.is_ok())
        .await;
    process
}

/// Starts a manual rollout without a gateway, and waits until its status has all these texts.
async fn expect_status(cluster: &Cluster, ns: &str, query: &str, texts: [&str; 2]) {
    let run = async |line: String, arguments: &[&str]| {
        let output = cluster.command(&line).args(arguments).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    for version in ["v1", ODD_VERSION] {
        run(format!("node register {ns} {} --ttl 600 -m", free_address()), &[&format!("version={version}")])
            .await;
    }
    run(format!("rollout start {ns} --manual"), &["--to", ODD_VERSION, "--query", query]).await;

    eventually_some(&texts.join(", "), PATIENCE, async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let status = cluster.ctl(&format!("rollout status {ns}")).await.1;
        texts.iter().all(|text| status.contains(text)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn without_a_server_a_query_holds_the_first_step() {
    let cluster = Cluster::start(1).await;
    expect_status(&cluster, "web", "up > 0", ["blocked before the first step", "prometheus_url"]).await;
}

#[tokio::test]
async fn prometheus_promotes_holds_and_rolls_back() {
    if !is_installed("prometheus") {
        return;
    }
    let address = free_address();
    let mut cluster = Cluster::start(1).await;
    cluster.stop(1).await;
    cluster.start_member_with(1, |command| {
        command.env("KENGER_PROMETHEUS_URL", format!("http://kenger:p%40ss@{address}"));
    });
    cluster.wait_until_all_ready().await;

    let site = Site::on(cluster).await;
    let cluster = &site.cluster;
    cluster.json("policy set shop --query errors{app='{{namespace}}',version='{{canary}}'}<0.01").await;
    let _v1 = site.deploy("v1", 200, 0.0, 600).await;
    let _v2 = site.deploy("v2", 200, 0.0, 600).await;
    eventually("the missing server holds the automatic rollout", async || {
        site.namespace().await["rollout"]["reason"]
            .as_str()
            .is_some_and(|reason| reason.starts_with("cannot evaluate"))
    })
    .await;

    let _prometheus = start_prometheus(cluster, address).await;
    let escaped = r#"errors{version="{{canary}}",version=~'{{canary}}',version!="{{stable}}"} < 0.01"#;
    let (rollout, ..) = tokio::join!(
        site.rollout_ended_within(PATIENCE),
        expect_status(cluster, "violated", escaped, ["rolled back", "the value is 0.5"]),
        expect_status(cluster, "unknown", "erors < 1", ["blocked, step 1", "no data"]),
        expect_status(cluster, "undefined", "0 / 0 < 1", ["blocked, step 1", "NaN"]),
        expect_status(cluster, "typo", "summ(errors) < 1", ["blocked before", "unknown function"]),
        expect_status(cluster, "window", "errors[1m] < 1", ["blocked before", "instant vector"]),
    );
    assert_eq!(rollout["state"], "done", "{rollout}");
}
