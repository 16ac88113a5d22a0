//! Tests that rollouts judge real grpcio servers by `grpc-status`. Their HTTP status is always 200.

use std::path::Path;
use std::process::Stdio;

use kenger_harness::python;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::Gateway;
use crate::support::{Cluster, eventually, free_address, skip, text};

const APP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/gateway/tests/it/http2/grpc_app.py");

fn start(python: &Path, arguments: &[&str]) -> Child {
    let mut command = Command::new(python);
    command.arg(APP).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
    command.kill_on_drop(true).spawn().unwrap()
}

#[tokio::test]
async fn a_canary_that_returns_internal_is_rolled_back_and_a_healthy_one_completes() {
    let python = match python() {
        Ok(python) => python,
        Err(why) => return skip("grpc", &why),
    };
    let mut servers = [("v1", "healthy"), ("v2", "broken"), ("v3", "healthy")]
        .map(|(version, health)| (version, start(&python, &["serve", "127.0.0.1:0", health])));
    let registry = Cluster::start(1).await;
    let listener = free_address();
    let _gateway = Gateway::start(&registry, listener).await;
    eventually("the gateway reports", async || {
        registry.json("gateway list").await[0]["status"] == "reporting"
    })
    .await;

    registry.json("ns add demo").await;
    let policy = registry.directory().join("policy.toml");
    std::fs::write(&policy, "[policy.demo.upstream]\nprotocol = 'h2c'").unwrap();
    registry.json(&format!("apply {}", policy.display())).await;
    for (version, server) in &mut servers {
        let address =
            BufReader::new(server.stdout.as_mut().unwrap()).lines().next_line().await.unwrap().unwrap();
        registry.json(&format!("node register demo {address} --ttl 600 -m version={version}")).await;
    }
    registry.json("split set demo v1=100 --wait").await;
    let load = start(&python, &["load", &listener.to_string()]);

    let rollout = "rollout start demo --from v1 --steps 50,100 --warm-up 0s --wait";
    let (code, out, error) = registry.ctl(&format!("{rollout} --to v2 --step-time 1m")).await;
    assert!(code != 0 && format!("{out}{error}").contains("rolled back"), "{out}{error}");
    assert!(format!("{out}{error}").contains("POST /Test/Echo"), "{out}{error}");

    let (code, out, error) = registry.ctl(&format!("{rollout} --to v3 --step-time 1s --bake-time 1s")).await;
    assert_eq!(code, 0, "{out}{error}");
    assert_eq!(text(&load.wait_with_output().await.unwrap().stdout).trim(), "INTERNAL (broken), OK");
}
