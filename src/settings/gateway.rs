//! Settings of `kenger gateway`.

mod buffer_directory;
mod listeners;

use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use kenger_gateway::Config;
use kenger_gateway::config::{
    ATTEMPTS_MAX, AccessLogConfig, AccessLogFormat, AccessLogTarget, BufferConfig, DefaultToken,
    ForwardedTrust, HealthConfig, Http2Config, ListenerKind, ProxyConfig,
};
use kenger_sdk::Endpoint;
use kenger_types::parse::{items, socket_address, token_file};

use super::program::Program;
use super::reader::source::{Content, Source, Value};
use super::reader::{Reader, is_off, non_empty, parse};
use super::{credentials, dns};

const TIMES: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(86_400);
const WORKERS_MAX: usize = 1_024;
const CONNECTIONS_MAX: usize = 10_000_000;
const BUFFER_BYTES_MAX: u64 = 1 << 44;
const HEADER_BYTES: RangeInclusive<usize> = 8 << 10..=1 << 20;
/// The HTTP library cannot hold more than 32,768 headers.
const HEADER_LINES: RangeInclusive<usize> = 100..=10_000;
/// The cache of all gateways of a directory in release 0.1.
const CACHE_FILE_BEFORE: &str = "kenger-gateway.cache";

/// `kenger gateway`.
#[derive(Debug, Clone)]
pub(crate) struct Gateway;

#[derive(Debug)]
pub(crate) struct GatewayConfig {
    pub(crate) gateway: Config,
    pub(crate) behind_bridge: bool,
    pub(crate) dns: Option<kenger_adapters::dns::Config>,
    /// The access log, and the size in bytes at which it is rotated.
    pub(crate) log_rotation: Option<(PathBuf, u64)>,
}

impl Program for Gateway {
    const PREFIX: &'static str = "KENGER_GATEWAY_";
    type Config = GatewayConfig;

    fn read(r: &mut Reader) -> GatewayConfig {
        let mut config = Config::default();
        r.group("Addresses");
        listeners::read(r, &mut config);
        let behind_bridge = r
            .setting("behind_bridge")
            .help("Set this in a container with published ports. The address of its bridge then passes only the allow lists that name it exactly")
            .switch(false);
        config.admin =
            r.setting("admin")
                .help("Address of the admin API")
                .or(config.admin, "IP:PORT", |text| Ok(socket_address(text)?));
        config.adapter_token = r
            .setting("adapter_token_file")
            .help("File with the token for Consul, Nacos and other adapter clients that reach the admin API from loopback without one")
            .optional("FILE", |path| Ok(DefaultToken::new(&token_file(path)?)?));
        let dns = dns::read(r, "dns");
        config.follows_all_namespaces = dns.is_some();

        r.group("Registry");
        config.name = r
            .setting("name")
            .help("Name of this gateway in `kengerctl gateway list`")
            .default_text("the host name and the port of the admin API")
            .optional("NAME", parse);
        registry(r, &mut config);

        r.group("Nodes");
        config.node_networks = r
            .setting("node_networks")
            .help("Allowed node networks, comma-separated, such as 10.0.0.0/8,fd00::/8")
            .default_text("all")
            .list("LIST", parse);
        config.health = health(r, &config.health);

        proxy(r, &mut config.proxy);
        buffer(r, &mut config.proxy.buffer);
        config.access_log = access_log(r);
        let log_rotation = log_rotation(r, &config);

        r.group("Limits");
        config.workers = r
            .setting("workers")
            .help("Number of worker threads")
            .default_text("one per CPU core")
            .number(1..=WORKERS_MAX, config.workers);
        config.connections_max = r
            .setting("connections_max")
            .help("Maximum number of client connections. The open file limit may lower it")
            .number(1..=CONNECTIONS_MAX, config.connections_max);
        let client = &mut config.proxy.client;
        client.header_bytes_max = r
            .setting("header_bytes_max")
            .help("Maximum size of the headers of a request or response, including the start line")
            .size(HEADER_BYTES, client.header_bytes_max);
        client.header_lines_max = r
            .setting("header_lines_max")
            .help("Maximum number of headers in a request or response")
            .number(HEADER_LINES, client.header_lines_max);
        config.proxy.upstream.header_bytes_max = client.header_bytes_max;
        config.proxy.upstream.header_lines_max = client.header_lines_max;
        http2(r, &mut client.http2);
        GatewayConfig { gateway: config, behind_bridge, dns, log_rotation }
    }
}

fn registry(r: &mut Reader, config: &mut Config) {
    let endpoints = r
        .setting("registry")
        .help("Comma-separated API addresses of the members, such as http://192.0.2.1:5000. A gateway without listen also reads KENGER_ENDPOINTS")
        .default_text(&config.registry.endpoints.join(","))
        .list("LIST", endpoint);
    if !endpoints.is_empty() {
        config.registry.endpoints = endpoints;
    } else {
        fall_back_to_shared_endpoints(r, config);
    }
    config.registry.members_file = credentials::members_file(r);
    config.registry.credentials = credentials::read(
        r,
        Gateway::PREFIX,
        "Registry token with the gateway role. Flags are visible to other processes: prefer the variable or a \
         file. Without any token setting, KENGER_TOKEN or KENGER_TOKEN_FILE is used",
    );
    credentials::fall_back_to_shared_token(r, &mut config.registry.credentials);

    // Several gateways may be started in one directory.
    let default_file = config.listeners.first().map_or_else(String::new, |listener| {
        let ip = listener.address.ip().to_string().replace(':', "_");
        format!("kenger-gateway-{ip}-{}.cache", listener.address.port())
    });
    let file = r
        .setting("cache_file")
        .help(
            "File that caches the registry state, for starting while no member is reachable; off disables \
             it",
        )
        .default_text("kenger-gateway-IP-PORT.cache, named after the first listener")
        .or(default_file, "FILE", |text| match text {
            "" => Err("must not be empty; off turns the cache off".to_owned()),
            path => Ok(path.to_owned()),
        });
    config.cache_file = (!is_off(&file)).then(|| PathBuf::from(file));
    if r.source("cache_file") == Source::Default {
        config.cache_file_before = Some(PathBuf::from(CACHE_FILE_BEFORE));
    }
}

fn endpoint(text: &str) -> Result<String, String> {
    parse::<Endpoint>(text).map(|_| text.to_owned())
}

/// The variable may be meant for another client, so it must not move a gateway with `listen` to another cluster.
fn fall_back_to_shared_endpoints(r: &mut Reader, config: &mut Config) {
    let Some(ref value @ Value { content: Content::Text(ref text), .. }) =
        r.take_variable("KENGER_ENDPOINTS")
    else {
        return;
    };
    if config.listeners.iter().any(|listener| matches!(listener.kind, ListenerKind::Namespace(_))) {
        return r.warnings.push(format!("a gateway with listen ignores the {}; set --registry", value.place));
    }

    match items(text).map(endpoint).collect() {
        Ok(endpoints) => {
            config.registry.endpoints = endpoints;
            r.show("registry", text.clone(), value);
        }
        Err(error) => r.report("registry", &error, Some(&value.place)),
    }
}

fn health(r: &mut Reader, default: &HealthConfig) -> HealthConfig {
    let health = HealthConfig {
        is_on: r.setting("health_checks").help("Enable active HTTP health checks").switch(default.is_on),
        interval: r
            .setting("health_interval")
            .help("Interval between health checks of a node")
            .time(TIMES, default.interval),
        rate_max: r
            .setting("health_rate_max")
            .help("Maximum number of checks of healthy nodes per second. Above it, the shortest intervals are stretched")
            .number(1..=1_000_000, default.rate_max),
        timeout: r.setting("health_timeout").help("Health check timeout").time(TIMES, default.timeout),
        expected_status: r
            .setting("health_expected_status")
            .help("HTTP status of a healthy node")
            .number(200..=599, default.expected_status),
        rise: r
            .setting("health_rise")
            .help("Consecutive successful checks that mark a node healthy")
            .number(1..=100, default.rise),
        fall: r
            .setting("health_fall")
            .help("Consecutive failed checks that mark a node unhealthy. A refused connection does so \
                 immediately")
            .number(1..=100, default.fall),
        panic_percent: r
            .setting("health_panic_percent")
            .help("Panic threshold: percentage of healthy weight in a namespace below which unhealthy nodes \
                 also receive requests")
            .percent(default.panic_percent),
        ejection_time: r
            .setting("health_ejection_time")
            .help("First ejection time of a node that returns 5xx while other nodes succeed; 0s disables outlier detection")
            .time(Duration::ZERO..=*TIMES.end(), default.ejection_time),
        slow_start: r
            .setting("slow_start")
            .help("Time over which a new node ramps up to its full share of requests; 0s disables slow start")
            .time(Duration::ZERO..=*TIMES.end(), default.slow_start),
        ..default.clone()
    };
    if health.timeout > health.interval {
        let what = format!(
            "{:?} is longer than health_interval, {:?}: set both, and the timeout to at most the interval",
            health.timeout, health.interval
        );
        r.conflict("health_timeout", "health_interval", &what);
    }
    health
}

fn proxy(r: &mut Reader, config: &mut ProxyConfig) {
    r.group("Requests");
    let (client, upstream) = (&mut config.client, &mut config.upstream);
    client.forwarded = r
        .setting("forwarded")
        .help(
            "Handling of incoming X-Forwarded-* headers: append adds the client address to X-Forwarded-For \
             and replaces the others; keep forwards them all, for a gateway behind another proxy; replace \
             replaces them all",
        )
        .choice(
            &[
                ("append", ForwardedTrust::Append),
                ("keep", ForwardedTrust::Keep),
                ("replace", ForwardedTrust::Replace),
            ],
            client.forwarded,
        );
    client.request_id = r
        .setting("request_id")
        .help("Add X-Request-Id on listen addresses. Routes always add it")
        .switch(client.request_id);
    upstream.attempts_max = r
        .setting("attempts_max")
        .help("Maximum number of nodes that one request is sent to. Refused connections do not count")
        .number(1..=ATTEMPTS_MAX, upstream.attempts_max);
    upstream.connect_timeout = r
        .setting("connect_timeout")
        .help("Timeout for connecting to a node")
        .time(TIMES, upstream.connect_timeout);
    upstream.response_timeout = r
        .setting("response_timeout")
        .help("Timeout for an exchange with a node that makes no progress")
        .time(TIMES, upstream.response_timeout);
    client.header_timeout = r
        .setting("client_header_timeout")
        .help("Timeout for reading request headers, and idle timeout of client connections")
        .time(TIMES, client.header_timeout);
    client.io_timeout = r
        .setting("client_io_timeout")
        .help("Timeout for sending to a client that accepts no data")
        .time(TIMES, client.io_timeout);
    client.tunnel_idle_timeout = r
        .setting("tunnel_idle_timeout")
        .help("Idle timeout of WebSockets and other tunnels")
        .time(TIMES, client.tunnel_idle_timeout);
    upstream.idle_per_node_max = r
        .setting("pool_idle_per_node")
        .help("Maximum number of idle connections per worker and node")
        .number(0..=10_000, upstream.idle_per_node_max);
    upstream.idle_timeout = r
        .setting("pool_idle_timeout")
        .help("Idle timeout of pooled connections to nodes")
        .time(TIMES, upstream.idle_timeout);
    config.shutdown_grace = r
        .setting("shutdown_grace")
        .help("Timeout for in-flight requests during graceful shutdown")
        .time(TIMES, config.shutdown_grace);
}

fn buffer(r: &mut Reader, config: &mut BufferConfig) {
    r.group("Buffering");
    config.on_listen = r
        .setting("buffer")
        .help("Buffer requests and responses on listen addresses. Routes have their own option")
        .switch(config.on_listen);
    let directory = r
        .setting("buffer_directory")
        .help("Directory for buffered bodies that do not fit into memory")
        .default_text("TMPDIR, or /tmp; /var/tmp if only that is on disk")
        .optional("DIRECTORY", |text| match tempfile::tempfile_in(text) {
            Ok(_) => Ok(PathBuf::from(text)),
            // The gateway serves without the directory until there is room.
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                Ok(PathBuf::from(text))
            }
            Err(error) => Err(format!(
                "cannot create a file in {text:?}: {error}; create the directory, and make it writable"
            )),
        });
    config.directory = directory.unwrap_or_else(|| buffer_directory::by_default(&config.directory));
    config.memory_bytes_max = r
        .setting("buffer_memory_max")
        .help("Maximum memory for all buffered bodies")
        .size(1 << 20..=BUFFER_BYTES_MAX, config.memory_bytes_max);
    config.disk_bytes_max = r
        .setting("buffer_disk_max")
        .help("Maximum disk space for all buffered bodies; 0 disables files")
        .size(0..=BUFFER_BYTES_MAX, config.disk_bytes_max);
}

fn log_rotation(r: &mut Reader, config: &Config) -> Option<(PathBuf, u64)> {
    let max_bytes = r
        .setting("access_log_rotate_size")
        .help("Size at which the access log's file is rotated; four old files are kept. 0 disables rotation")
        .size(0..=u64::MAX, 0);
    let AccessLogTarget::File(path) = &config.access_log.as_ref()?.target else { return None };
    (max_bytes > 0).then(|| (path.clone(), max_bytes))
}

fn access_log(r: &mut Reader) -> Option<AccessLogConfig> {
    r.group("Access log");
    let path = r
        .setting("access_log")
        .help("File for the access log; - is standard output, off disables it")
        .or("off".to_owned(), "FILE", non_empty);
    let format = r.setting("access_log_format").help("Format of the access log").choice(
        &[("json", AccessLogFormat::Json), ("combined", AccessLogFormat::Combined)],
        AccessLogFormat::Json,
    );
    let query =
        r.setting("access_log_query").help("Log query strings, which may contain secrets").switch(false);

    let target = match path.as_str() {
        // `/dev/stdout` cannot be opened if it is a socket, as under systemd.
        "-" | "stdout" | "/dev/stdout" | "on" | "true" => AccessLogTarget::Stdout,
        path if is_off(path) => return None,
        path => AccessLogTarget::File(path.into()),
    };
    Some(AccessLogConfig { target, format, query })
}

fn http2(r: &mut Reader, config: &mut Http2Config) {
    let server_name = |text: &str| {
        let host: kenger_types::route::HostPattern = parse(text)?;
        if host.dns_name().is_none() && host.wildcard_suffix().is_none() {
            return Err(format!(
                "{text:?} is an IP address, which TLS clients do not name; use * for all hosts"
            ));
        }
        Ok(host)
    };
    config.off_hosts = r
        .setting("http2_off")
        .help("Hosts for which https listeners offer only HTTP/1, comma-separated, such as old.example.com, *.example.com or *")
        .list("LIST", server_name);
    config.streams_max = r
        .setting("http2_streams_max")
        .help("Maximum number of concurrent streams per HTTP/2 client connection")
        .number(1..=10_000, config.streams_max);
    config.streams_per_worker_max = r
        .setting("http2_worker_streams_max")
        .help("Maximum number of concurrent HTTP/2 client streams per worker")
        .number(1..=CONNECTIONS_MAX, config.streams_per_worker_max);
    config.buffered_bytes_per_worker_max = r
        .setting("http2_worker_memory_max")
        .help("Maximum memory per worker for HTTP/2 request data that waits for nodes")
        .size(1 << 20..=1 << 31, config.buffered_bytes_per_worker_max);
}
