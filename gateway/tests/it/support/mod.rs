//! A gateway, a registry, services and clients for the tests.

pub(crate) mod client;
pub(crate) mod load;
pub(crate) mod program;
pub(crate) mod registry;
mod routes;
pub(crate) mod service;
pub(crate) mod tls;

use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use kenger_gateway::config::{ListenerConfig, ListenerKind, RegistryConfig};
use kenger_gateway::{Config, Gateway};
use kenger_testkit::Poller;
use kenger_testkit::with;
use kenger_types::{Node, NodeId, Revision, Timestamp};

pub(crate) use client::{Answer, RawClient, get};
pub(crate) use kenger_testkit::skip;
pub(crate) use load::Load;
pub(crate) use registry::Registry;
pub(crate) use service::Service;

/// Longest duration of a test. Some compute for 20 s on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(200);
/// Longest wait of [`eventually`].
const EVENTUALLY: Duration = Duration::from_secs(10);

tokio::task_local! {
    static USES_FRAME_RELAY: ();
}

/// Runs a test with a time limit.
pub(crate) fn run(test: impl Future<Output = ()>) {
    run_within(TEST_TIMEOUT, test);
}

/// Runs a test twice. The second time, a filter makes its gateways use the frame relay instead of the byte relay.
pub(crate) fn with_both_relays(test: impl AsyncFn()) {
    run(test());
    println!("now with the frame relay");
    run(USES_FRAME_RELAY.scope((), test()));
}

/// As [`with_both_relays`], but concurrently, for tests that mostly wait.
pub(crate) fn with_both_relays_concurrently(test: impl AsyncFn()) {
    run(async {
        tokio::join!(test(), USES_FRAME_RELAY.scope((), test()));
    });
}

pub(crate) fn run_within(limit: Duration, test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(limit, test).await.expect("the test took too long") });
    runtime.shutdown_background();
}

/// Waits until a condition is true.
pub(crate) async fn eventually<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    Poller::new(EVENTUALLY).every_ms(5).until(what, async || holds().await).await;
}

/// A gateway with its registry and its addresses. Tests call it a rig.
pub(crate) struct TestGateway {
    pub(crate) registry: Registry,
    pub(crate) gateway: Gateway,
    pub(crate) address: SocketAddr,
    pub(crate) admin: SocketAddr,
}

/// Settings of a gateway for the namespace `demo` with two workers and no health checks.
pub(crate) fn config(registry: SocketAddr) -> Config {
    let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut config = Config {
        registry: RegistryConfig {
            endpoints: vec![format!("http://{registry}")],
            ..RegistryConfig::default()
        },
        listeners: vec![ListenerConfig::new(any_port, ListenerKind::Namespace("demo".parse().unwrap()))],
        admin: any_port,
        workers: 2,
        ..Config::default()
    };
    config.health.is_on = false;
    config.health.slow_start = Duration::ZERO;
    config.proxy.shutdown_grace = Duration::from_secs(3);
    config
}

impl TestGateway {
    /// Starts a gateway with these nodes.
    pub(crate) async fn start(nodes: Vec<Node>) -> Self {
        Self::with(nodes, |_| ()).await
    }

    /// The same with other settings.
    pub(crate) async fn with(nodes: Vec<Node>, change: impl FnOnce(&mut Config)) -> Self {
        let registry = Registry::start(nodes).await;
        let mut config = config(registry.address());
        change(&mut config);
        if USES_FRAME_RELAY.try_with(|()| ()).is_ok() {
            routes::use_frame_relay(&registry, &mut config);
        }
        let gateway = Gateway::start(config).await.unwrap();
        let (address, admin) = (gateway.listeners()[0], gateway.admin());
        let rig = Self { registry, gateway, address, admin };
        rig.ready().await;
        rig
    }

    /// Waits until the gateway has a table.
    pub(crate) async fn ready(&self) {
        eventually("the gateway is ready", async || get(self.admin, "/readyz").await.status == 200).await;
    }

    /// Waits until the gateway has applied all changes of the registry.
    pub(crate) async fn caught_up(&self) {
        let revision = self.registry.revision().0;
        eventually("the gateway has caught up", async || {
            self.admin_json("/config").await["revision"] == revision
        })
        .await;
    }

    /// Returns a response of the admin API.
    pub(crate) async fn admin_json(&self, path: &str) -> serde_json::Value {
        let answer = get(self.admin, path).await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
        serde_json::from_slice(&answer.body).unwrap()
    }

    /// Returns the sum of all values of a metric whose line contains `part`.
    pub(crate) async fn metric(&self, name: &str, part: &str) -> f64 {
        let text = get(self.admin, "/metrics").await.text();
        let prefix = format!("kenger_gateway_{name}");
        text.lines()
            .filter(|line| {
                line.strip_prefix(&prefix).is_some_and(|rest| rest.starts_with(['{', ' ']))
                    && line.contains(part)
            })
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    /// Sends a request over a new connection.
    pub(crate) async fn get(&self, path: &str) -> Answer {
        get(self.address, path).await
    }
}

/// Returns an online node at this address.
pub(crate) fn node(address: SocketAddr, weight: u16) -> Node {
    let weight = i64::from(weight).try_into().unwrap();
    let (id, port) = (NodeId(address.port().into()), i64::from(address.port()).try_into().unwrap());
    let (ns, host) = ("demo".parse().unwrap(), address.ip().to_string().parse().unwrap());
    let created_at = Timestamp::from_unix_ms(1_700_000_000_123);
    with!(
        Node::new(id, ns, host, port, created_at, Revision(1)),
        weight = weight,
        registered_weight = weight,
        updated_at = Timestamp::from_unix_ms(1_700_000_001_456)
    )
}

/// Returns a temporary directory and the path of a cache file in it.
pub(crate) fn cache_file() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("gateway.cache");
    (directory, path)
}

/// Returns an address that refuses connections.
pub(crate) fn dead_address() -> SocketAddr {
    reserve_port([127, 0, 0, 1])
}

/// Returns an address that no other process uses, so that a server can end and start again there.
pub(crate) fn own_address() -> SocketAddr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    reserve_port([127, high, low, 2])
}

/// Keeps a port bound until the process ends. A server can still bind it by number, but no socket that asks for any port gets it.
fn reserve_port(ip: [u8; 4]) -> SocketAddr {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::from((ip, 0)).into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    std::mem::forget(socket);
    address
}
