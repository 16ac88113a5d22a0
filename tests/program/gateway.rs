//! Tests `kenger gateway`: metrics, a new registry, and new settings without a failed request.

mod decisions;
mod grpc;
mod health;
mod memory_cap;
mod restart;
mod supervision;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kenger_harness::http_client;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

use crate::support::{Cluster, PATIENCE, TOKEN, eventually, free_address, kenger, line, lines_of, skip};

const RELOADS: usize = 3;

/// A gateway with a configuration file.
pub(crate) struct Gateway {
    process: Child,
    file: PathBuf,
    registry: SocketAddr,
    admin: SocketAddr,
}

impl Gateway {
    /// Starts a gateway with one listener, and waits until it serves requests.
    pub(crate) async fn start(registry: &Cluster, listener: SocketAddr) -> Self {
        Self::start_with_log(registry, listener, Stdio::inherit()).await
    }

    async fn start_with_log(registry: &Cluster, listener: SocketAddr, log: Stdio) -> Self {
        let file = registry.directory().join("gateway.toml");
        let (registry, admin) = (registry.api_address(1).parse().unwrap(), free_address());
        configure(&file, registry, admin, &[listener]);
        let mut command = kenger();
        command.args(["gateway", "--config"]).arg(&file).stderr(log);
        let process = Command::from(command).kill_on_drop(true).spawn().unwrap();
        eventually("the gateway serves", async || get(listener, "/").await.is_some()).await;
        Self { process, file, registry, admin }
    }

    fn configure(&self, listeners: &[SocketAddr]) {
        configure(&self.file, self.registry, self.admin, listeners);
    }
}

fn configure(file: &Path, registry: SocketAddr, admin: SocketAddr, listeners: &[SocketAddr]) {
    let mut text = format!("registry = \"http://{registry}\"\ntoken = \"{TOKEN}\"\n");
    text += &format!("admin = \"{admin}\"\ncache_file = \"off\"\n");
    for address in listeners {
        text += &format!("[[listen]]\naddress = \"{address}\"\nnamespace = \"demo\"\n");
    }
    std::fs::write(file, text).unwrap();
}

/// Starts a registry with one service, which answers each request with `ok`.
async fn registry() -> Cluster {
    let registry = Cluster::start(1).await;
    add_service(&registry, "ok").await;
    registry
}

/// Registers a service that responds to each request with `word`, which has two letters. The response to `/stream` never ends.
pub(crate) async fn add_service(registry: &Cluster, word: &'static str) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                while matches!(stream.read(&mut buffer).await, Ok(1..)) {
                    let length = if buffer.starts_with(b"GET /stream ") { 3 } else { 2 };
                    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{word}");
                    let _ = stream.write_all(response.as_bytes()).await;
                }
            });
        }
    });
    registry.json(&format!("node register demo {address} --ttl 600")).await;
}

/// Sends a request over this connection. Returns head and body of the response, or `None` if it is incomplete.
async fn request(stream: &mut TcpStream, request: &str) -> Option<String> {
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut answer = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&answer).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let head = head.to_lowercase();
            let length = head.split("content-length: ").nth(1)?.lines().next()?.parse::<usize>().ok()?;
            if body.len() == length {
                return Some(text);
            }
        }
        if stream.read_buf(&mut answer).await.ok()? == 0 {
            return None;
        }
    }
}

pub(crate) async fn get(address: SocketAddr, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nX-API-Token: {TOKEN}\r\n\r\n");
    request(&mut stream, &head).await
}

pub(crate) async fn serves(listener: SocketAddr, word: &str) -> bool {
    get(listener, "/").await.is_some_and(|response| response.ends_with(word))
}

/// Checks the metrics at this address with `promtool`.
async fn check_metrics(address: SocketAddr) {
    let response = get(address, "/metrics").await.unwrap();
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let Ok(mut promtool) = promtool.spawn() else {
        return skip("metrics", "promtool is not installed");
    };
    let (_, metrics) = response.split_once("\r\n\r\n").unwrap();
    promtool.stdin.take().unwrap().write_all(metrics.as_bytes()).await.unwrap();
    let output = promtool.wait_with_output().await.unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success() && text.is_empty(), "{}", String::from_utf8_lossy(&text));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promtool_accepts_the_metrics_of_members_and_gateways() {
    let registry = registry().await;
    let gateway = Gateway::start(&registry, free_address()).await;
    check_metrics(gateway.admin).await;
    check_metrics(gateway.registry).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_follows_a_new_registry_only_if_it_replaces_the_old_one() {
    let (mut registry, listener) = (registry().await, free_address());
    let gateway = Gateway::start(&registry, listener).await;
    eventually("the gateway forwards requests", async || serves(listener, "ok").await).await;
    let old_id = registry.json("cluster status").await["cluster_id"].clone();

    // The registry loses its data, and a new one starts at the same address.
    registry.kill(1);
    std::fs::remove_dir_all(registry.data_dir(1)).unwrap();
    registry.start_member(1);
    eventually("the new registry serves", async || registry.ctl("ns list").await.0 == 0).await;
    add_service(&registry, "hi").await;
    let is_refused =
        async || get(gateway.admin, "/readyz").await.is_some_and(|ready| ready.contains("cluster replaces"));
    eventually("the gateway reports the command", is_refused).await;
    assert!(serves(listener, "ok").await, "it keeps the nodes of the old registry");

    registry.json(&format!("cluster replaces {}", old_id.as_str().unwrap())).await;
    eventually("the gateway follows the new registry", async || serves(listener, "hi").await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_restart_one_after_the_other_remember_a_silent_gateway() {
    let mut registry = Cluster::start(3).await;
    let mut gateway = Gateway::start(&registry, free_address()).await;
    let gateways = async |registry: &Cluster| registry.json("gateway list").await.as_array().unwrap().len();
    eventually("the gateway reports", async || gateways(&registry).await == 1).await;
    gateway.process.kill().await.unwrap();
    let leader = registry.wait_for_leader().await;
    let followers = registry.ids().into_iter().filter(|id| *id != leader);
    for id in followers.chain([leader]).collect::<Vec<_>>() {
        registry.stop(id).await;
        registry.start_member(id);
        registry.wait_until_ready(id).await;
    }
    assert_eq!(gateways(&registry).await, 1, "it may still route by old nodes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sighup_applies_new_settings_without_a_failed_request() {
    let registry = registry().await;
    let [first, second] = [free_address(), free_address()];
    let (reader, writer) = std::io::pipe().unwrap();
    let log = lines_of(reader);
    let mut gateway = Gateway::start_with_log(&registry, first, writer.into()).await;
    let process = Pid::from_raw(gateway.process.id().unwrap().try_into().unwrap());
    eventually("the gateway forwards requests", async || serves(first, "ok").await).await;

    let (is_over, answered) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let client = |_| {
        let (is_over, answered) = (Arc::clone(&is_over), Arc::clone(&answered));
        tokio::spawn(async move {
            let (mut failed, mut stream) = (0, TcpStream::connect(first).await.unwrap());
            while !is_over.load(Ordering::SeqCst) {
                let answer = request(&mut stream, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
                failed += usize::from(!answer.as_ref().is_some_and(|answer| answer.ends_with("ok")));
                if answer.is_none_or(|answer| answer.contains("connection: close")) {
                    stream = TcpStream::connect(first).await.unwrap();
                }
                answered.fetch_add(1, Ordering::SeqCst);
            }
            failed
        })
    };
    let clients: Vec<_> = (0..4).map(client).collect();
    let (admin, second_text) = (gateway.admin, second.to_string());
    let has_second =
        async || get(admin, "/metrics").await.is_some_and(|metrics| metrics.contains(&second_text));
    for round in 0..RELOADS {
        // Adds and removes the second listener in turn.
        let listeners = [first, second];
        gateway.configure(&listeners[..1 + (round + 1) % 2]);
        kill(process, Signal::SIGHUP).unwrap();
        eventually("the new settings are in force", async || has_second().await == (round % 2 == 0)).await;
        let before = answered.load(Ordering::SeqCst);
        eventually("requests are answered", async || answered.load(Ordering::SeqCst) > before + 200).await;
        if round % 2 == 0 {
            assert!(serves(second, "ok").await);
        } else {
            // The new process serves the admin API before the old one stops accepting.
            eventually("the listener is closed", async || TcpStream::connect(second).await.is_err()).await;
        }
    }
    std::fs::write(&gateway.file, "nonsense").unwrap();
    kill(process, Signal::SIGHUP).unwrap();
    line(&log, "continues with its previous settings");
    assert!(
        serves(first, "ok").await && gateway.process.try_wait().unwrap().is_none(),
        "invalid settings change nothing"
    );
    is_over.store(true, Ordering::SeqCst);
    for client in clients {
        assert_eq!(client.await.unwrap(), 0, "failed requests of {}", answered.load(Ordering::SeqCst));
    }
    kill(process, Signal::SIGTERM).unwrap();
    let ended =
        tokio::time::timeout(PATIENCE, gateway.process.wait()).await.expect("it stops in time").unwrap();
    assert_eq!(ended.code(), Some(0));
    assert!(TcpStream::connect(first).await.is_err(), "no process is left behind");
}

/// Returns the processes that this one has started.
fn children(process: Pid) -> Vec<Pid> {
    let list =
        std::fs::read_to_string(format!("/proc/{process}/task/{process}/children")).unwrap_or_default();
    list.split_whitespace().map(|id| Pid::from_raw(id.parse().unwrap())).collect()
}

#[tokio::test]
async fn a_gateway_ends_if_the_process_that_replaced_it_was_killed() {
    let (registry, first, second) = (registry().await, free_address(), free_address());
    let mut gateway = Gateway::start(&registry, first).await;
    let process = Pid::from_raw(gateway.process.id().unwrap().cast_signed());
    // The old process has to finish this request.
    let mut upload = TcpStream::connect(first).await.unwrap();
    upload.write_all(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n").await.unwrap();
    gateway.configure(&[first, second]);
    let ended = tokio::time::timeout(PATIENCE, async {
        loop {
            kill(process, Signal::SIGHUP).unwrap();
            eventually("the new process serves", async || serves(second, "ok").await).await;
            children(process).into_iter().for_each(|child| kill(child, Signal::SIGKILL).unwrap());
            // If the new process was killed before the old one had heard of it, the old one continues.
            if let Ok(ended) = tokio::time::timeout(Duration::from_secs(2), gateway.process.wait()).await {
                return ended.unwrap();
            }
        }
    });
    let ended = ended.await.expect("it ends");
    assert!(!ended.success(), "{ended}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_405_of_the_registry_lists_the_allowed_methods() {
    let registry = Cluster::start(1).await;
    let gateway = Gateway::start(&registry, free_address()).await;
    let client = http_client().build().unwrap();

    for address in [gateway.registry, gateway.admin] {
        for (method, path, allowed) in [
            ("GET", "/api/upstream/heartbeat", "POST"),
            ("GET", "/ui/api/upstream/heartbeat", "POST"),
            ("GET", "/ui/login", "POST"),
            ("DELETE", "/ui/", "GET,HEAD"),
            ("PURGE", "/", "GET,HEAD"),
        ] {
            let url = format!("http://{address}{path}");
            let response =
                client.request(method.parse().unwrap(), &url).bearer_auth(TOKEN).send().await.unwrap();
            assert_eq!(response.status(), 405, "{method} {url}");
            assert_eq!(response.headers()["allow"], allowed, "{method} {url}");
        }
    }
}
