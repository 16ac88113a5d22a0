//! Tests what operators see of a gateway that is dead, rejects the cluster, or has ineffective health checks, and the
//! policy that makes such checks effective.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use kenger_harness::{self as harness, Process};
use nix::sys::signal::Signal;

use super::{get, serves};
use crate::support::{Cluster, PATIENCE, TOKEN, eventually, free_address, kenger, skip};

struct Gateway {
    process: Process,
    listener: SocketAddr,
    admin: SocketAddr,
}

/// Starts a gateway for the namespace `demo`.
fn spawn_gateway(registry: &Cluster, name: &str) -> Gateway {
    let listener = free_address();
    let admin = free_address();
    let mut command = kenger();
    command.args(["gateway", "--name", name, "--registry", &registry.api_address(1)]);
    command.arg("--cache-file").arg(registry.directory().join(format!("{name}.cache")));
    command.args(["--listen", &format!("{listener}=demo"), "--admin", &admin.to_string()]);
    command.args(["--health-ejection-time", "5m"]);
    command.env("KENGER_GATEWAY_TOKEN", TOKEN);

    let process =
        Process::start("gateway", &mut command, &registry.directory().join(format!("{name}.log")), None);
    Gateway { process, listener, admin }
}

/// Also waits for its first report.
async fn start_gateway(registry: &Cluster, name: &str) -> Gateway {
    let gateway = spawn_gateway(registry, name);
    eventually("the gateway reports", async || {
        let gateways = registry.json("gateway list").await;
        gateways.as_array().unwrap().iter().any(|it| it["name"] == name && it["status"] == "reporting")
    })
    .await;
    gateway
}

/// Registers a working and a broken Django site.
async fn start_sites(registry: &Cluster, python: &Path) -> Vec<Process> {
    let mut sites = Vec::new();
    for is_broken in [false, true] {
        let address = free_address();
        let mut command = Command::new(python);
        command.args(["-B", "-m", "gunicorn", "--bind", &address.to_string(), "shop"]);
        command.current_dir(harness::repository().join("tests/program/gateway"));
        command.env("BROKEN", is_broken.to_string());
        sites.push(Process::start("django", &mut command, &registry.directory().join("django.log"), None));
        eventually("Django responds", async || get(address, "/").await.is_some()).await;
        registry.json(&format!("node register demo {address} --ttl 600")).await;
    }
    sites
}

async fn stop(processes: impl IntoIterator<Item = Process>) {
    for mut process in processes {
        process.signal(Signal::SIGTERM);
        process.wait(PATIENCE).await;
    }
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
    let mut gateway = start_gateway(&registry, "edge").await;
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
    let sites = start_sites(&registry, &python).await;
    let gateway = start_gateway(&registry, "edge").await;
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

    stop(sites).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_makes_the_django_check_effective_on_all_gateways_and_survives_in_the_cache() {
    let python = match harness::python() {
        Ok(python) => python,
        Err(reason) => return skip("the policy for Django", &reason),
    };
    let mut registry = Cluster::start(1).await;
    let sites = start_sites(&registry, &python).await;
    let (east, west) = tokio::join!(start_gateway(&registry, "east"), start_gateway(&registry, "west"));
    let shows = async |gateway: &Gateway, text: &str| {
        let is_shown =
            async || get(gateway.admin, "/health?ns=demo").await.is_some_and(|it| it.contains(text));
        eventually(text, is_shown).await;
    };
    shows(&east, "kengerctl policy set demo --health-host").await;

    let (code, _, remark) = registry.ctl("policy set demo --health-host localhost --wait").await;
    assert!(code == 0 && remark.contains("on 2 gateways"), "{remark}");
    for gateway in [&east, &west] {
        assert!(get(gateway.admin, "/config").await.unwrap().contains(r#""host":"localhost""#));
    }
    for gateway in [&east, &west] {
        shows(gateway, "500 from /api/status").await;
        shows(gateway, r#""check_status":200"#).await;
        for _ in 0..20 {
            assert!(serves(gateway.listener, "ok").await);
        }
    }

    stop([west.process]).await;
    registry.json("policy clear demo --wait").await;
    shows(&east, "/api/status returns 400").await;

    registry.kill(1);
    let west = spawn_gateway(&registry, "west");
    shows(&west, "500 from /api/status").await;
    registry.start_member(1);
    shows(&west, "/api/status returns 400").await;
    stop(sites).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kengerctl_recognizes_the_admin_port_of_a_gateway() {
    let registry = Cluster::start(1).await;
    let gateway = start_gateway(&registry, "edge").await;

    for command in ["cluster status", "member list", "token list"] {
        let line = format!("{command} --endpoints {}", gateway.admin);
        assert_fails(&registry, &line, 1, "the admin port of a gateway").await;
    }
}
