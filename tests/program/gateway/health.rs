//! Tests what operators see of a gateway that is dead, rejects the cluster, or has ineffective health checks.

use std::net::SocketAddr;
use std::process::Command;

use jepsen_tests::harness::{self, Process};
use nix::sys::signal::Signal;

use super::{get, serves};
use crate::support::{Cluster, PATIENCE, TOKEN, eventually, free_address, kenger, skip};

struct Gateway {
    process: Process,
    listener: SocketAddr,
    admin: SocketAddr,
}

/// Starts the gateway `edge` for the namespace `demo`, and waits for its first report.
async fn start_gateway(registry: &Cluster) -> Gateway {
    let listener = free_address();
    let admin = free_address();
    let mut command = kenger();
    command.args([
        "gateway",
        "--name",
        "edge",
        "--cache-file",
        "off",
        "--registry",
        &registry.api_address(1),
    ]);
    command.args(["--listen", &format!("{listener}=demo"), "--admin", &admin.to_string()]);
    command.args(["--health-ejection-time", "5m"]);
    command.env("KENGER_GATEWAY_TOKEN", TOKEN);

    let process = Process::start("gateway", &mut command, &registry.directory().join("gateway.log"), None);
    eventually("the gateway reports", async || {
        registry.json("gateway list").await[0]["status"] == "reporting"
    })
    .await;
    Gateway { process, listener, admin }
}

async fn assert_fails(registry: &Cluster, line: &str, exit_code: i32, text: &str) {
    let (code, _, error) = registry.ctl(line).await;
    assert!(code == exit_code && error.contains(text), "{line}: {code}: {error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waits_fail_with_the_remedy_while_a_gateway_rejects_the_cluster_or_is_dead() {
    let mut registry = Cluster::start(1).await;
    let node = free_address();
    let register = format!("node register demo {node} --ttl 600 -m version=v1");
    registry.json(&register).await;
    let mut gateway = start_gateway(&registry).await;
    let status = registry.json("cluster status").await;
    let remedy = format!("cluster replaces {}", status["cluster_id"].as_str().unwrap());

    registry.kill(1);
    std::fs::remove_dir_all(registry.data_dir(1)).unwrap();
    registry.start_member(1);
    registry.wait_until_ready(1).await;
    registry.json(&register).await;
    let is_listed = async || registry.ctl("gateway list").await.1.contains("rejects this cluster");
    eventually("the gateway is listed", is_listed).await;

    let weight = format!("node weight demo {node} 7 --wait");
    assert_fails(&registry, &format!("{weight} --timeout 2s"), 75, &remedy).await;
    assert_fails(&registry, "rollout start demo --to v2 --manual --wait", 75, &remedy).await;
    assert_fails(&registry, &format!("node drain demo {node} --timeout 2s"), 75, &remedy).await;
    registry.json(&remedy).await;
    registry.json(&weight).await;

    assert_fails(&registry, "gateway forget edge", 73, "still running").await;
    gateway.process.kill();
    let weight = format!("node weight demo {node} 8 --wait");
    assert_fails(&registry, &format!("{weight} --timeout 2s"), 75, "gateway forget").await;
    assert_eq!(registry.json("gateway forget edge").await["forgotten"], 1);
    registry.json(&weight).await;
    assert_fails(&registry, "gateway forget edge", 66, "gateway list").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_django_node_is_ejected_although_its_health_check_gets_400() {
    let python = match harness::python() {
        Ok(python) => python,
        Err(reason) => return skip("health checks of Django", &reason),
    };
    let registry = Cluster::start(1).await;
    let mut sites = Vec::new();
    for is_broken in [false, true] {
        let address = free_address();
        let mut command = Command::new(&python);
        command.args(["-B", "-m", "gunicorn", "--bind", &address.to_string(), "shop"]);
        command.current_dir(harness::repository().join("tests/program/gateway"));
        command.env("BROKEN", is_broken.to_string());
        sites.push(Process::start("django", &mut command, &registry.directory().join("django.log"), None));
        eventually("Django responds", async || get(address, "/").await.is_some()).await;
        registry.json(&format!("node register demo {address} --ttl 600")).await;
    }
    let gateway = start_gateway(&registry).await;
    let health = async || get(gateway.admin, "/health?ns=demo").await.unwrap();

    let is_ejected = async || {
        get(gateway.listener, "/").await;
        health().await.contains("ejected")
    };
    eventually("the broken node is ejected", is_ejected).await;
    for _ in 0..30 {
        assert!(serves(gateway.listener, "ok").await);
    }

    let metrics = get(gateway.admin, "/metrics").await.unwrap();
    assert!(metrics.contains("kenger_gateway_ejected_nodes{namespace=\"demo\"} 1"), "{metrics}");

    let member = registry.api_address(1).parse().unwrap();
    let shows_both = |text: String| text.contains("/api/status returns 400") && text.contains("ejected for");
    eventually("/health shows both problems", async || shows_both(health().await)).await;
    eventually("the log shows them", async || shows_both(gateway.process.log_tail())).await;
    eventually("the dashboard shows them", async || get(member, "/ui/ns/demo").await.is_some_and(shows_both))
        .await;

    for mut site in sites {
        site.signal(Signal::SIGTERM);
        site.wait(PATIENCE).await;
    }
}
