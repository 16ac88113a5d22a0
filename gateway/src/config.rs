//! The configuration of a gateway. The program `kenger` reads and checks it; `Default` has the defaults
//! that it documents.

mod default_token;
mod listener;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use kenger_sdk::Credentials;
use kenger_types::policy::{
    GRPC_HEALTH_PATH, GrpcService, HealthPolicy, HostHeader, Period, StatusSet, TimeoutPolicy,
};
use kenger_types::route::{GroupName, HostPattern};
use kenger_types::{GatewayName, HealthPath, NamespaceName, Network};

pub(crate) static GRPC_CHECK_PATH: LazyLock<HealthPath> =
    LazyLock::new(|| GRPC_HEALTH_PATH.parse().unwrap_or_default());

pub use self::default_token::DefaultToken;
pub use self::listener::{ListenerConfig, ListenerKind};

/// The most nodes that one request is tried on, refused connections included.
pub const ATTEMPTS_MAX: usize = 8;

/// The configuration of a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub registry: RegistryConfig,
    /// At least one.
    pub listeners: Vec<ListenerConfig>,
    /// Routed listeners serve the routes of this group.
    pub group: GroupName,
    /// The address of the admin API.
    pub admin: SocketAddr,
    /// Added to the requests for adapters that local clients send to the admin API without a token.
    pub adapter_token: Option<DefaultToken>,
    /// The name under which the registry lists this gateway. Default: the host name and the port of the admin API.
    pub name: Option<GatewayName>,
    /// Keeps the last known state of the registry, for a start without it.
    pub cache_file: Option<PathBuf>,
    /// Read if there is no `cache_file` yet: release 0.1 used this name for all gateways of a directory.
    pub cache_file_before: Option<PathBuf>,
    /// Networks that nodes may be in; empty: all. Some addresses are never used, see
    /// [`kenger_types::check_node_address`].
    pub node_networks: Vec<Network>,
    pub health: HealthConfig,
    /// Most connections of clients, of all workers together. The limit of open files may allow fewer.
    pub connections_max: usize,
    pub proxy: ProxyConfig,
    pub access_log: Option<AccessLogConfig>,
    /// Threads that serve requests.
    pub workers: usize,
    /// Follows all namespaces, not only those of the listeners, for [`Gateway::registry`](crate::Gateway::registry).
    pub follows_all_namespaces: bool,
    /// A running gateway has started this process to replace itself, even if the listeners differ.
    pub is_successor: bool,
}

impl Default for Config {
    /// Without listeners, and without a cache.
    fn default() -> Self {
        Self {
            registry: RegistryConfig::default(),
            listeners: Vec::new(),
            group: GroupName::default(),
            admin: SocketAddr::from((Ipv4Addr::LOCALHOST, 8081)),
            adapter_token: None,
            name: None,
            cache_file: None,
            cache_file_before: None,
            node_networks: Vec::new(),
            health: HealthConfig::default(),
            connections_max: 100_000,
            proxy: ProxyConfig::default(),
            access_log: None,
            workers: thread::available_parallelism().map_or(1, usize::from),
            follows_all_namespaces: false,
            is_successor: false,
        }
    }
}

impl Config {
    /// Returns whether a trusted proxy may have the certificates. One that sends PROXY headers to `--https` passes TLS through.
    pub(crate) fn may_be_behind_tls_proxy(&self) -> bool {
        let client = &self.proxy.client;
        let is_passthrough = self
            .listeners
            .iter()
            .any(|listener| listener.kind == ListenerKind::Https && listener.proxy_protocol);
        (client.forwarded == ForwardedTrust::Keep || !client.trusted_proxies.is_empty()) && !is_passthrough
    }

    /// Returns whether a listener serves routes.
    pub fn has_routes(&self) -> bool {
        self.listeners.iter().any(|listener| listener.kind.is_routed())
    }

    /// Returns the namespaces that only TCP listeners name.
    pub(crate) fn tcp_namespaces(&self) -> BTreeSet<NamespaceName> {
        let kinds = || self.listeners.iter().map(|listener| &listener.kind);
        let has_http =
            |name| kinds().any(|kind| matches!(kind, ListenerKind::Namespace(other) if other == name));
        kinds().filter_map(ListenerKind::namespace).filter(|name| !has_http(*name)).cloned().collect()
    }
}

/// Members to connect to, and the credentials for them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryConfig {
    /// Members, as URLs; tried in this order until one names the leader.
    pub endpoints: Vec<String>,
    /// Makes the gateway learn the other members, and keep their addresses in this file.
    pub members_file: Option<PathBuf>,
    pub credentials: Credentials,
}

impl Default for RegistryConfig {
    fn default() -> Self {
        Self {
            endpoints: vec!["http://127.0.0.1:5000".to_owned()],
            members_file: None,
            credentials: Credentials::default(),
        }
    }
}

/// The access log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessLogConfig {
    pub target: AccessLogTarget,
    pub format: AccessLogFormat,
    /// Includes query strings, which often contain secrets.
    pub query: bool,
}

/// Where the access log is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessLogTarget {
    Stdout,
    File(PathBuf),
}

/// The format of a line of the access log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessLogFormat {
    Json,
    /// The default format of nginx.
    Combined,
}

/// The active health checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthConfig {
    /// Without the checks, a node that refused connections is only tested for accepting them again.
    pub is_on: bool,
    /// From the beginning of one check of a node to the next.
    pub interval: Duration,
    /// Checks of healthy nodes per second, over all namespaces. The shortest intervals are stretched to stay within it.
    pub rate_max: u32,
    pub timeout: Duration,
    /// The status that a healthy node answers.
    pub expected_status: u16,
    /// Replaces `expected_status`, and the fallback to any status below 500. Only a policy sets it.
    pub statuses: Option<StatusSet>,
    /// Replaces the node's address in the `Host` header. Only a policy sets it.
    pub host: Option<HostHeader>,
    /// Checks are gRPC health checks of this service. Only a policy sets it.
    pub grpc: Option<GrpcService>,
    /// Good checks in a row that make a node healthy.
    pub rise: u32,
    /// Bad checks in a row that make a node unhealthy. A refused connection does so at once.
    pub fall: u32,
    /// Percentage of healthy weight below which unhealthy nodes serve, too.
    pub panic_percent: u16,
    /// A node that joins others gets its full share of requests after this time. Zero: at once.
    pub slow_start: Duration,
    /// The duration of the first ejection of a node that returns 5xx while its siblings succeed. Zero: no outlier detection.
    pub ejection_time: Duration,
}

impl Default for HealthConfig {
    fn default() -> Self {
        Self {
            is_on: true,
            interval: Duration::from_secs(5),
            rate_max: 2_000,
            timeout: Duration::from_secs(2),
            expected_status: 200,
            statuses: None,
            host: None,
            grpc: None,
            rise: 2,
            fall: 2,
            panic_percent: 50,
            slow_start: Duration::from_secs(10),
            ejection_time: Duration::from_secs(30),
        }
    }
}

impl HealthConfig {
    /// Returns the settings for a namespace with this policy.
    pub(crate) fn with_policy(&self, policy: &HealthPolicy) -> Self {
        Self {
            host: policy.host.clone(),
            grpc: policy.grpc.clone(),
            statuses: policy.statuses.clone(),
            interval: policy.interval.map_or(self.interval, Period::get),
            timeout: policy.timeout.map_or(self.timeout, Period::get),
            rise: policy.rise.unwrap_or(self.rise),
            fall: policy.fall.unwrap_or(self.fall),
            panic_percent: policy.panic_percent.unwrap_or(self.panic_percent),
            ..*self
        }
    }

    /// Returns the path that checks request from a node with this health path.
    pub(crate) fn path<'a>(&self, registered: &'a HealthPath) -> &'a HealthPath {
        if self.grpc.is_some() { &GRPC_CHECK_PATH } else { registered }
    }

    /// Returns whether a status shows that a node is healthy.
    pub(crate) fn expects(&self, status: u16) -> bool {
        self.statuses.as_ref().map_or(status == self.expected_status, |statuses| statuses.contains(status))
    }

    /// Returns whether a status passes while the service may not have the health path.
    pub(crate) fn tolerates(&self, status: u16) -> bool {
        self.expects(status) || (self.statuses.is_none() && status < 500)
    }
}

/// The data plane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyConfig {
    pub client: ClientConfig,
    pub upstream: UpstreamConfig,
    pub buffer: BufferConfig,
    /// Longest time for unfinished requests when the gateway stops.
    pub shutdown_grace: Duration,
}

impl Default for ProxyConfig {
    fn default() -> Self {
        Self {
            client: ClientConfig::default(),
            upstream: UpstreamConfig::default(),
            buffer: BufferConfig::default(),
            shutdown_grace: Duration::from_secs(30),
        }
    }
}

impl ProxyConfig {
    /// Returns the timeouts for a namespace with this policy.
    pub(crate) fn timeouts(&self, policy: TimeoutPolicy) -> Timeouts {
        Timeouts {
            connect: policy.connect.map_or(self.upstream.connect_timeout, Period::get),
            response: policy.response.map_or(self.upstream.response_timeout, Period::get),
            tunnel_idle: policy.tunnel_idle.map_or(self.client.tunnel_idle_timeout, Period::get),
        }
    }
}

/// The timeouts in effect for one namespace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    pub(crate) connect: Duration,
    pub(crate) response: Duration,
    pub(crate) tunnel_idle: Duration,
}

/// Connections of clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientConfig {
    /// Longest wait for the complete head of a request, counted from the end of the previous request. It
    /// therefore also limits how long an idle connection is kept.
    pub header_timeout: Duration,
    /// A client that accepts no data for this long is disconnected.
    pub io_timeout: Duration,
    /// A tunnel without data in either direction for this long is closed.
    pub tunnel_idle_timeout: Duration,
    /// Largest head of a request, in bytes.
    pub header_bytes_max: usize,
    /// Most header lines of a request.
    pub header_lines_max: usize,
    /// Set at the start from [`Config::connections_max`]. Further clients wait in the kernel's queue.
    pub connections_per_worker_max: usize,
    pub forwarded: ForwardedTrust,
    /// Peers in these networks may name the client's address and scheme.
    pub trusted_proxies: Vec<Network>,
    /// Adds a request id on listeners with a fixed namespace. Routed listeners always do.
    pub request_id: bool,
    pub http2: Http2Config,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            header_timeout: Duration::from_secs(75),
            io_timeout: Duration::from_secs(60),
            tunnel_idle_timeout: Duration::from_secs(3_600),
            header_bytes_max: HEADER_BYTES_MAX,
            header_lines_max: HEADER_LINES_MAX,
            connections_per_worker_max: usize::MAX,
            forwarded: ForwardedTrust::Append,
            trusted_proxies: Vec::new(),
            request_id: false,
            http2: Http2Config::default(),
        }
    }
}

/// Buffering of request and response bodies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BufferConfig {
    /// Buffers on listeners with a fixed namespace. Routes have their own option.
    pub on_listen: bool,
    /// For the files of large bodies.
    pub directory: PathBuf,
    /// The quota of all workers together.
    pub memory_bytes_max: u64,
    /// The quota of all workers together. Zero: no files are written.
    pub disk_bytes_max: u64,
    /// Maximum number of bodies on disk. Set at the start from the limit of open files.
    pub files_max: u64,
}

impl Default for BufferConfig {
    fn default() -> Self {
        Self {
            on_listen: false,
            directory: std::env::temp_dir(),
            memory_bytes_max: 64 << 20,
            disk_bytes_max: 1 << 30,
            files_max: 16_384,
        }
    }
}

/// Limits for HTTP/2 clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Http2Config {
    /// Concurrent streams of one connection.
    pub streams_max: u32,
    /// Each connection may have one stream even beyond this.
    pub streams_per_worker_max: usize,
    /// Request data that waits for nodes. Each stream may hold 64 KiB even beyond this.
    pub buffered_bytes_per_worker_max: usize,
    /// HTTPS listeners do not offer HTTP/2 for these hosts.
    pub off_hosts: Vec<HostPattern>,
}

impl Http2Config {
    /// `host` has neither a port nor a final dot. It is empty if the client names none.
    pub(crate) fn is_off(&self, host: &[u8]) -> bool {
        self.off_hosts.iter().any(|pattern| match pattern.wildcard_suffix() {
            Some(suffix) => {
                host[host.len().saturating_sub(suffix.len())..].eq_ignore_ascii_case(suffix.as_bytes())
            }
            None => host.eq_ignore_ascii_case(pattern.as_str().as_bytes()),
        })
    }
}

impl Default for Http2Config {
    fn default() -> Self {
        Self {
            streams_max: 128,
            streams_per_worker_max: 10_000,
            buffered_bytes_per_worker_max: 64 << 20,
            off_hosts: Vec::new(),
        }
    }
}

/// Connections to nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamConfig {
    pub connect_timeout: Duration,
    /// Longest pause of an exchange: before the head of the response, and between the pieces of either
    /// body.
    pub response_timeout: Duration,
    /// Connections of one worker to all nodes together. Set at the start from the limit of open files.
    pub connections_per_worker_max: usize,
    /// Idle connections that one worker keeps to one node. With fewer than a node's busiest moments need, the gateway opens and
    /// closes connections all the time.
    pub idle_per_node_max: usize,
    /// An idle connection is closed after this time.
    pub idle_timeout: Duration,
    /// Largest head of a response, in bytes.
    pub header_bytes_max: usize,
    /// Most header lines of a response.
    pub header_lines_max: usize,
    /// Most nodes that one request is sent to, up to [`ATTEMPTS_MAX`]. Refused connections do not count.
    pub attempts_max: usize,
}

impl Default for UpstreamConfig {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(10),
            response_timeout: Duration::from_secs(60),
            connections_per_worker_max: usize::MAX,
            idle_per_node_max: 1_000,
            idle_timeout: Duration::from_secs(60),
            header_bytes_max: HEADER_BYTES_MAX,
            header_lines_max: HEADER_LINES_MAX,
            attempts_max: 3,
        }
    }
}

const HEADER_BYTES_MAX: usize = 64 << 10;
const HEADER_LINES_MAX: usize = 1_000;

/// Decides which `Forwarded`, `X-Forwarded-*` and `X-Real-IP` headers of clients reach the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForwardedTrust {
    /// Adds the client's address to its `X-Forwarded-For`, as nginx does by its usual configuration. Replaces
    /// or removes the others.
    Append,
    /// Keeps all that are present; for a gateway behind another proxy.
    Keep,
    /// Replaces or removes all.
    Replace,
}
