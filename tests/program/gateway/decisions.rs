//! Tests that neither failed health checks nor a restart of the gateway give a version more requests than was decided.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use kenger_harness::{ANSWERED_BY, Process, Service};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tokio::net::TcpStream;

use super::{children, get, request};
use crate::support::{Cluster, PATIENCE, TOKEN, eventually, free_address, kenger};

/// A registry and a gateway for the namespace `demo`.
struct Site {
    gateway: Process,
    command: Command,
    registry: Cluster,
    listener: SocketAddr,
    admin: SocketAddr,
}

impl Site {
    async fn start(stable: &Service, canary: &Service) -> Self {
        let registry = Cluster::start(1).await;
        for (service, version) in [(stable, "v1"), (canary, "v2")] {
            registry
                .json(&format!(
                    "node register demo 127.0.0.1:{} --ttl 600 -m version={version}",
                    service.port()
                ))
                .await;
        }
        registry.json("split set demo v1=99 v2=1").await;

        let listener = free_address();
        let admin = free_address();
        let mut command = kenger();
        command.args(["gateway", "--registry", &registry.api_address(1), "--admin", &admin.to_string()]);
        command.args([
            "--listen",
            &format!("{listener}=demo"),
            "--health-interval=1s",
            "--health-timeout=900ms",
        ]);
        command.arg("--cache-file").arg(registry.directory().join("gateway.cache"));
        command.env("KENGER_GATEWAY_TOKEN", TOKEN);
        let gateway =
            Process::start("gateway", &mut command, &registry.directory().join("gateway.log"), None);

        let reports = async || registry.json("gateway list").await[0]["status"] == "reporting";
        eventually("the gateway reports", reports).await;
        Self { gateway, command, registry, listener, admin }
    }

    async fn restart_gateway(&mut self, signal: Signal) {
        if signal == Signal::SIGKILL {
            // The serving process would shut down gracefully if its supervisor died first.
            self.gateway.signal(Signal::SIGSTOP);
            for child in children(Pid::from_raw(self.gateway.pid().try_into().unwrap())) {
                kill(child, signal).unwrap();
            }
        }
        self.gateway.signal(signal);
        self.gateway.wait(PATIENCE).await;
        eventually("the gateway has ended", async || TcpStream::connect(self.admin).await.is_err()).await;

        let log = self.registry.directory().join("gateway.log");
        self.gateway = Process::start("gateway", &mut self.command, &log, None);
        eventually("the gateway is up", async || get(self.admin, "/healthz").await.is_some()).await;
    }

    async fn start_rollout(&self, steps: &str) {
        self.registry
            .json(&format!("rollout start demo --from v1 --to v2 --manual --warm-up 1h --steps {steps}"))
            .await;
        eventually("the first step begins", async || self.rollout().await["step"] == 1).await;
    }

    async fn rollout(&self) -> Value {
        read(&self.registry, "/api/upstream/rollout/list?ns=demo").await[0]["rollouts"][0].take()
    }

    async fn wait_for_failed_checks(&self) {
        let is_shown =
            async || get(self.admin, "/health?ns=demo").await.is_some_and(|it| it.contains("503 from"));
        eventually("the health checks fail", is_shown).await;
    }

    fn file_contains(&self, name: &str, text: &str) -> bool {
        fs::read_to_string(self.registry.directory().join(name)).is_ok_and(|content| content.contains(text))
    }

    /// Returns how many of the requests the service got. They use POST, so that no retry hides one.
    async fn served_by(&self, service: &Service, requests: usize) -> usize {
        let mut count = 0;
        for _ in 0..requests {
            let mut stream = TcpStream::connect(self.listener).await.unwrap();
            let response =
                request(&mut stream, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").await;
            let header = format!("{ANSWERED_BY}: 127.0.0.1:{}\r\n", service.port());
            count += usize::from(response.unwrap().contains(&header));
        }
        count
    }
}

async fn read(registry: &Cluster, path: &str) -> Value {
    registry.api(1).get(path).await.acknowledged()
}

#[tokio::test]
async fn stable_keeps_its_share_while_its_health_path_returns_503() {
    let stable = Service::start().await.unwrap();
    let canary = Service::start().await.unwrap();
    let mut site = Site::start(&stable, &canary).await;
    stable.fail_health_checks();
    site.wait_for_failed_checks().await;
    assert!(site.served_by(&stable, 100).await > 85, "with a split");

    site.start_rollout("1,100").await;
    assert!(site.served_by(&stable, 100).await > 85, "during a rollout");

    site.registry.json("rollout abort demo").await;
    // When a later change is in effect, the abort is too.
    site.registry.json(&format!("node weight demo 127.0.0.1:{} 50 --wait", stable.port())).await;
    assert_eq!(site.served_by(&stable, 100).await, 100, "after the rollout");

    site.restart_gateway(Signal::SIGTERM).await;
    site.wait_for_failed_checks().await;
    assert_eq!(site.served_by(&stable, 100).await, 100, "after a restart");

    drop(stable);
    let serves_reads = async || get(site.listener, "/").await.is_some_and(|text| text.contains(ANSWERED_BY));
    eventually("the aborted version is the last resort", serves_reads).await;
    assert_eq!(site.served_by(&canary, 10).await, 0, "but not for writes");
}

#[tokio::test]
async fn a_local_stop_survives_restarts_and_reaches_the_registry_with_its_reason() {
    let stable = Service::start().await.unwrap();
    let canary = Service::start().await.unwrap();
    let mut site = Site::start(&stable, &canary).await;
    site.start_rollout("25,100").await;
    eventually("the canary has its share", async || site.served_by(&canary, 50).await > 10).await;

    site.registry.kill(1);
    canary.fail(1_000);
    let is_stopped = async || {
        site.served_by(&canary, 5).await;
        site.file_contains("gateway.cache", "local_stops")
    };
    eventually("the gateway stops the canary", is_stopped).await;
    // From here on, only the cache has anything against the canary.
    canary.fail(0);
    stable.fail_health_checks();

    for signal in [Signal::SIGKILL, Signal::SIGTERM] {
        site.restart_gateway(signal).await;
        assert_eq!(site.served_by(&stable, 100).await, 100, "after {signal}");
    }
    site.gateway.signal(Signal::SIGHUP);
    eventually("the gateway is reloaded", async || {
        site.file_contains("gateway.log", "another process now accepts")
    })
    .await;
    assert_eq!(site.served_by(&stable, 100).await, 100, "after a reload");

    site.registry.start_member(1);
    site.registry.wait_until_ready(1).await;
    eventually("the registry rolls back", async || site.rollout().await["state"] == "rolled_back").await;
    let rollout = site.rollout().await;
    assert!(rollout["reason"].as_str().unwrap().contains("returned 500"), "{rollout}");
    assert_eq!(site.served_by(&stable, 100).await, 100, "after the rollback");

    // SIGKILL would leave the successor of the reload running.
    site.gateway.signal(Signal::SIGTERM);
    site.gateway.wait(PATIENCE).await;
}

#[tokio::test]
async fn sync_keeps_the_share_of_a_stable_version_without_heartbeats() {
    let registry = Cluster::start(1).await;
    let cases = [
        ("a", "v1=99 v2=1", &[9_900, 100][..]),
        ("b", "v1=100 v2=0", &[10_000, 0]),
        ("c", "v1=1 v2=99", &[9_900]),
    ];
    for (ns, shares, _) in cases {
        let host = free_address().ip();
        registry.json(&format!("node register {ns} {host}:1 --ttl 600 -m version=v1")).await;
        registry.json(&format!("node register {ns} {host}:2 --ttl 600 -m version=v2")).await;
        registry.json(&format!("split set {ns} {shares}")).await;
        registry.json(&format!("node register {ns} {host}:1 --ttl 3 -m version=v1")).await;
    }

    for (ns, shares, expected) in cases {
        eventually("v1 is offline", async || {
            registry.ctl(&format!("node list {ns}")).await.1.contains("offline")
        })
        .await;
        let sync = read(&registry, "/api/upstream/sync").await;
        let nodes = sync[ns]["nodes"].as_array().unwrap();
        let weights: Vec<_> = nodes.iter().map(|node| node["weight"].as_u64().unwrap()).collect();
        assert_eq!(weights, expected, "{shares}");
    }
}
