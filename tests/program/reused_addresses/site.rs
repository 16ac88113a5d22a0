//! A registry, a gateway with its own `/etc/hosts`, and servers that say who they are.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use kenger_harness::http_client;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};

use crate::run::Running;
use crate::silent_address::with_hosts;
use crate::support::{Cluster, TOKEN, eventually, free_address, kenger, skip};

pub(super) const SERVICES: [&str; 3] = ["blog", "admin", "shop"];
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Site {
    pub(super) cluster: Cluster,
    listeners: [SocketAddr; 3],
    admin: SocketAddr,
    hosts: PathBuf,
    client: reqwest::Client,
    _gateway: Running,
}

impl Site {
    /// Returns `None` if the test must be skipped.
    pub(super) async fn start(cluster: Cluster) -> Option<Self> {
        let hosts = cluster.directory().join("hosts");
        fs::write(&hosts, "").unwrap();
        if !with_hosts(&hosts, &Command::new("true")).output().is_ok_and(|output| output.status.success()) {
            skip("reused_addresses", "needs a mount namespace");
            return None;
        }

        let listeners = SERVICES.map(|_| free_address());
        let admin = free_address();
        let mut command = kenger();
        command.args(["gateway", "--cache-file=off", "--slow-start=0s"]).env("KENGER_GATEWAY_TOKEN", TOKEN);
        command.arg(format!("--registry=http://{}", cluster.api_address(1))).arg(format!("--admin={admin}"));
        for (service, address) in SERVICES.iter().zip(listeners) {
            command.arg(format!("--listen={address}={service}"));
        }

        let gateway = Running::start(with_hosts(&hosts, &command));
        eventually("the gateway listens", async || crate::gateway::get(admin, "/healthz").await.is_some())
            .await;
        Some(Self {
            cluster,
            listeners,
            admin,
            hosts,
            client: http_client().build().unwrap(),
            _gateway: gateway,
        })
    }

    /// Overwrites the file in place and never shortens it: a name that is missing would go to the machine's name server.
    pub(super) fn set_names(&self, names: &[(&str, SocketAddr)]) {
        let lines: Vec<_> =
            names.iter().map(|(name, address)| format!("{} {name}.test\n", address.ip())).collect();
        let text = format!("{:\n<1024}", lines.concat());
        OpenOptions::new().write(true).open(&self.hosts).unwrap().write_all(text.as_bytes()).unwrap();
    }

    /// Registers a node at port 8080, and sends heartbeats until the result is stopped.
    pub(super) async fn register(&self, service: &str, host: &str, extra: Value) -> Task {
        let post = |path: &str| {
            let url = format!("http://{}/api/upstream/{path}", self.cluster.api_address(1));
            self.client.post(url).bearer_auth(TOKEN)
        };
        let mut node = json!({"ns": service, "host": host, "port": 8080});
        let heartbeat = post("heartbeat").json(&node);
        node.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        post("node/register").json(&node).send().await.unwrap().error_for_status().unwrap();

        Task(tokio::spawn(async move {
            loop {
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                let _ = heartbeat.try_clone().unwrap().send().await;
            }
        }))
    }

    /// Returns who has responded, or `None` if it was the gateway.
    pub(super) async fn send(&self, method: Method, service: &str) -> Option<String> {
        let listener = self.listeners[SERVICES.iter().position(|name| *name == service).unwrap()];
        let response = self.client.request(method, format!("http://{listener}/")).send().await.unwrap();
        response.headers().get("x-server").map(|name| name.to_str().unwrap().to_owned())
    }

    pub(super) async fn get(&self, service: &str) -> Option<String> {
        self.send(Method::GET, service).await
    }

    pub(super) async fn until_served_by(&self, service: &str, server: &str) {
        eventually(&format!("{server} serves"), async || self.get(service).await.as_deref() == Some(server))
            .await;
    }

    /// Returns the gateway's entry in `/health`, which it has for all nodes but lost ones.
    pub(super) async fn health(&self, service: &str, node: SocketAddr) -> Option<Value> {
        let response = self.client.get(format!("http://{}/health?ns={service}", self.admin)).send().await;
        let health: Value = response.unwrap().json().await.unwrap();
        health["nodes"].as_array().unwrap().iter().find(|entry| entry["address"] == node.to_string()).cloned()
    }

    /// Sends requests until the gateway has noticed that a node is gone.
    pub(super) async fn until_missed(&self, service: &str, node: SocketAddr) {
        eventually("the gateway has seen the end", async || {
            self.get(service).await;
            self.health(service, node).await.is_none_or(|entry| entry["healthy"] == false)
        })
        .await;
    }

    /// Waits until the gateway knows that another service has a node's address, or that the node is offline.
    pub(super) async fn until_excluded(&self, service: &str, node: SocketAddr) {
        eventually("the gateway has evidence", async || {
            let health = self.health(service, node).await;
            health.is_none_or(|entry| entry["reason"].to_string().contains("has taken its address"))
        })
        .await;
    }

    pub(super) async fn api(&self, path: &str) -> Value {
        let request = self.client.get(format!("http://{}{path}", self.cluster.api_address(1)));
        request.bearer_auth(TOKEN).send().await.unwrap().json::<Value>().await.unwrap()["data"].take()
    }
}

/// A server or its heartbeats.
pub(super) struct Task(JoinHandle<()>);

impl Task {
    pub(super) async fn kill(self) {
        self.0.abort();
        let _ = self.0.await;
    }
}

/// Starts a server that passes its health checks. If its name is `broken`, it responds to everything else with 500. If its name is
/// `unrelated`, it has no health path.
pub(super) async fn serve(name: &'static str, address: SocketAddr) -> Task {
    let listener = TcpListener::bind(address).await.unwrap();
    Task(tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            connections.spawn(async move {
                let mut request = [0; 4096];
                while matches!(stream.read(&mut request).await, Ok(1..)) {
                    let status = match (name, request.starts_with(b"GET /api/")) {
                        ("broken", false) => 500,
                        ("unrelated", true) => 404,
                        _ => 200,
                    };
                    let response =
                        format!("HTTP/1.1 {status} -\r\nX-Server: {name}\r\nContent-Length: 0\r\n\r\n");
                    let _ = stream.write_all(response.as_bytes()).await;
                }
            });
        }
    }))
}
