//! Static nodes, with real members, a gateway and servers that know nothing of the registry.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use kenger_harness::{Settings, http_client};
use tempfile::TempDir;

use crate::gateway::get;
use crate::run::Running;
use crate::support::{Cluster, TOKEN, eventually, free_address, kenger};

/// Python's file server. Its only page has its name.
struct Server {
    address: SocketAddr,
    directory: TempDir,
}

impl Server {
    fn new(name: &str) -> Self {
        let directory = TempDir::new().unwrap();
        std::fs::write(directory.path().join("index.html"), name).unwrap();
        Self { address: free_address(), directory }
    }

    fn start(&self) -> Running {
        let mut command = Command::new("python3");
        command.args(["-m", "http.server", "--bind", &self.address.ip().to_string()]);
        command.arg(self.address.port().to_string()).current_dir(self.directory.path());
        Running::start(command)
    }
}

/// Returns the name of the server that responds over a new connection.
async fn responder(listener: SocketAddr) -> Option<String> {
    let response = http_client().build().unwrap().get(format!("http://{listener}/")).send().await.ok()?;
    response.error_for_status().ok()?.text().await.ok()
}

async fn assert_only(name: &str, listeners: [SocketAddr; 2]) {
    for listener in listeners.repeat(10) {
        assert_eq!(responder(listener).await.as_deref(), Some(name));
    }
}

async fn wait_for(name: &str, listeners: [SocketAddr; 2]) {
    for listener in listeners {
        eventually("the server gets a request", async || responder(listener).await.as_deref() == Some(name))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_checks_and_operators_decide_which_static_nodes_serve() {
    let cluster = Cluster::start(1).await;
    let (a, b) = (Server::new("a"), Server::new("b"));
    let for_both = async |command: &str, server: &Server, options: &str| {
        for ns in ["web", "db"] {
            cluster.json(&format!("node {command} {ns} {} {options}", server.address)).await;
        }
    };
    for_both("register", &a, "--static --health-path /").await;
    // Most of the weight is dead at first, which must not cause panic mode.
    for_both("register", &b, "--static --health-path / --weight 300").await;
    let _running_a = a.start();
    eventually("the server listens", async || responder(a.address).await.is_some()).await;

    let listeners @ [http, tcp] = [free_address(), free_address()];
    let admin = free_address();
    let mut command = kenger();
    command.args(["gateway", "--registry", &cluster.api_address(1), "--admin", &admin.to_string()]);
    command.args(["--listen", &format!("{http}=web"), "--tcp", &format!("{tcp}=db"), "--slow-start", "0s"]);
    command.args(["--cache-file", "off"]).env("KENGER_GATEWAY_TOKEN", TOKEN);
    let _gateway = Running::start(command);
    wait_for("a", listeners).await;
    assert_only("a", listeners).await;
    let metrics = get(admin, "/metrics").await.unwrap();
    let panics: Vec<_> = metrics.lines().filter(|line| line.starts_with("kenger_gateway_panic{")).collect();
    assert!(panics.len() == 2 && panics.iter().all(|line| line.ends_with(" 0")), "{panics:?}");

    let running_b = b.start();
    wait_for("b", listeners).await;
    for_both("weight", &a, "0 --wait").await;
    assert_only("b", listeners).await;
    for_both("weight", &a, "default --wait").await;

    for_both("drain", &b, "--timeout 60s").await;
    assert_only("a", listeners).await;
    for_both("drain", &b, "--undo").await;
    wait_for("b", listeners).await;

    drop(running_b);
    assert_only("a", listeners).await;

    let _running_b = b.start();
    wait_for("b", listeners).await;
    for_both("delete", &a, "--yes --wait").await;
    assert_only("b", listeners).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn static_nodes_serve_after_a_restart_without_their_health_path_while_the_registry_is_down() {
    let mut cluster = Cluster::start(1).await;
    let servers = [Server::new("early"), Server::new("late")];
    let health_file = |server: &Server| server.directory.path().join("health");
    let register = async |ns: &str, server: &Server| {
        std::fs::write(health_file(server), "").unwrap();
        cluster.json(&format!("node register {ns} {} --static --health-path /health", server.address)).await;
        server.start()
    };

    // The gateway learns of one node from its snapshot, and of the other from a change.
    let early = register("early", &servers[0]).await;
    let listeners = [free_address(), free_address()];
    let mut command = kenger();
    command.args(["gateway", "--registry", &cluster.api_address(1), "--admin", &free_address().to_string()]);
    command.args([
        "--listen",
        &format!("{}=early", listeners[0]),
        "--listen",
        &format!("{}=late", listeners[1]),
    ]);
    command.args(["--cache-file", "off"]).env("KENGER_GATEWAY_TOKEN", TOKEN);
    let _gateway = Running::start(command);
    eventually("the first node serves", async || responder(listeners[0]).await.is_some()).await;
    let late = register("late", &servers[1]).await;
    eventually("the second node serves", async || responder(listeners[1]).await.is_some()).await;

    cluster.kill(1);
    drop((early, late));
    for (server, listener) in servers.iter().zip(listeners) {
        assert_eq!(responder(listener).await, None);
        std::fs::remove_file(health_file(server)).unwrap();
        let _running = server.start();
        eventually("the restarted node serves", async || responder(listener).await.is_some()).await;
    }
}

/// Registers an ordinary node, and waits until it has expired. The static node must be the only one left.
async fn assert_survives_an_expiry(cluster: &Cluster) {
    eventually("a node is registered", async || cluster.ctl("node register db 127.0.0.3:1").await.0 == 0)
        .await;
    let nodes = async || cluster.json("node list db").await.as_array().unwrap().clone();
    eventually("the ordinary node is deleted", async || nodes().await.iter().all(|node| node["port"] != 1))
        .await;

    let nodes = nodes().await;
    let [node] = nodes.as_slice() else { panic!("{nodes:?}") };
    assert!(node["static"] == true && node["status"] == "online", "{node}");
    assert_eq!(node["updated_at"], node["created_at"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_static_node_outlives_its_leader_and_its_cluster() {
    let mut cluster = Cluster::start_with(Settings {
        members: 3,
        node_ttl: Duration::from_secs(2),
        node_delete_after: Duration::from_secs(3),
        ..Settings::default()
    })
    .await;
    cluster.json("node register db 127.0.0.2:5432 --static").await;
    assert!(cluster.ctl("node list db").await.1.contains(" static "));

    let leader = cluster.wait_for_leader().await;
    cluster.kill(leader);
    assert_survives_an_expiry(&cluster).await;

    let backup = cluster.directory().join("kenger.backup");
    cluster.json(&format!("backup {}", backup.display())).await;
    cluster.running().into_iter().for_each(|id| cluster.kill(id));
    let restored = cluster.member_command(1, "restore").arg(&backup).arg("--yes").output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    for id in [2, 3] {
        std::fs::remove_dir_all(cluster.data_dir(id)).unwrap();
    }
    (1..=3).for_each(|id| cluster.start_member(id));
    cluster.wait_until_all_ready().await;
    assert_survives_an_expiry(&cluster).await;
}
