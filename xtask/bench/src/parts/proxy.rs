//! Compares the processor time of the gateway with that of other proxies: same nodes and headers, one worker each on the same core.
//! One of them, `rollout`, is a second gateway during a rollout.

use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;

use xtask::workspace::find_program;

use crate::Plan;
use crate::lab::{Lab, Process, free_addresses};
use crate::members::Members;
use crate::nginx;
use crate::rivals;
use crate::saturation::{Case, Load, Proxy, Traffic, compare, pinned};
use crate::table::Row;
use crate::usage::{cores, proportional_mb};

const NAMESPACE: &str = "edge";
/// Has the same nodes. One of the three is the canary, so at this share they get the same load.
const ROLLOUT_NAMESPACE: &str = "edge-rollout";
const CANARY_PERCENT: u8 = 33;
const SMALL: usize = 64;
const LARGE: usize = 64 << 10;
const CASES: [Case; 4] =
    [Case::plain(1, SMALL), Case::plain(64, SMALL), Case::plain(1_000, SMALL), Case::plain(64, LARGE)];
/// With its usual buffers, nginx reads a large answer in many pieces.
const LARGE_BUFFERS: &str = "proxy_buffer_size 128k;\nproxy_buffers 4 128k;\nproxy_busy_buffers_size 256k;\n";

pub(crate) fn run(lab: &Lab, members: &Members<'_>, plan: &Plan) -> Result<Vec<Row>, String> {
    if cores() < 2 {
        return Ok(vec![Row::skipped("gateway beside other proxies", "needs two cores".to_owned())]);
    }
    let nodes: [SocketAddr; 3] = free_addresses()?;
    nodes.iter().try_for_each(|node| members.register(NAMESPACE, *node, 100))?;
    for (node, version) in nodes.iter().zip(["v1", "v1", "v2"]) {
        members.register_with(ROLLOUT_NAMESPACE, *node, 100, &serde_json::json!({"version": version}))?;
    }
    let mut load = Load::new(&nodes).map_err(|error| format!("the nodes do not start: {error}"))?;
    let started = load.serve_during(|| start(lab, members, &nodes, plan.other.as_deref()))?;
    let mut rows = Vec::new();
    for case in CASES {
        let is_large = case.answer_bytes == LARGE;
        let proxies: Vec<Proxy> = started.iter().map(|proxy| proxy.measured(is_large)).collect();
        let costs = load.measure(&proxies, &Traffic::new(case, None)?, plan.proxy_rounds)?;
        let what = format!("gateway, {} connections, {} bytes", case.connections, case.answer_bytes);
        rows.extend(compare(&what, &proxies, &costs));
    }
    members.check_rolling_out(ROLLOUT_NAMESPACE)?;
    rows.push(memory(&started)?);
    rows.extend(
        ["envoy", "traefik"].iter().filter(|name| find_program(name).is_none()).map(|name| {
            Row::skipped(format!("gateway beside {name}"), format!("there is no program `{name}`"))
        }),
    );
    Ok(rows)
}

fn memory(started: &[Started]) -> Result<Row, String> {
    let mut row = Row::new("memory of the gateway", "").conditions("after these loads (PSS)");
    for Started { name, process, .. } in started {
        let mb = proportional_mb(process.pid())?;
        if row.ours.is_empty() {
            row.ours = format!("{mb:.0} MB");
        } else {
            // Writing to a string cannot fail.
            let _ = write!(row.theirs, "{name} {mb:.0} MB ");
        }
    }
    Ok(row)
}

/// A running proxy.
struct Started {
    name: &'static str,
    process: Process,
    address: SocketAddr,
    /// For large answers, if they need other settings.
    address_for_large: Option<SocketAddr>,
}

impl Started {
    fn measured(&self, is_large: bool) -> Proxy {
        let address = self.address_for_large.filter(|_| is_large).unwrap_or(self.address);
        Proxy { name: self.name, pid: self.process.pid(), address }
    }
}

/// Starts the gateway and all other proxies that are installed.
fn start(
    lab: &Lab,
    members: &Members<'_>,
    nodes: &[SocketAddr],
    other: Option<&Path>,
) -> Result<Vec<Started>, String> {
    let mut started = Vec::new();
    for (name, ns, program) in [
        ("gateway", NAMESPACE, Some(&*lab.kenger)),
        ("rollout", ROLLOUT_NAMESPACE, Some(&*lab.kenger)),
        ("other", NAMESPACE, other),
    ] {
        let Some(program) = program else { continue };
        let (process, address) = members.gateway(&format!("edge-{name}"), ns, pinned(program))?;
        started.push(Started { name, process, address, address_for_large: None });
    }
    for name in ["nginx", "haproxy", "envoy", "traefik"] {
        let Some(program) = find_program(name) else { continue };
        let [address, large] = free_addresses()?;
        let label = format!("edge-{name}");
        let mut command = pinned(&program);
        let process = match name {
            "nginx" => {
                let nodes: Vec<String> = nodes.iter().map(SocketAddr::to_string).collect();
                let http = nginx::upstream(&nodes)
                    + &nginx::server(address, "")
                    + &nginx::server(large, LARGE_BUFFERS);
                nginx::start(lab, &label, command, &http, nginx::CONNECTIONS)?
            }
            "haproxy" => rivals::haproxy(lab, &label, command, address, nodes)?,
            "envoy" => {
                command.args(["--concurrency", "1", "--disable-hot-restart", "--log-level", "error", "-c"]);
                command.arg(lab.write(&format!("{label}.json"), &envoy(address, nodes))?);
                lab.start(&label, &mut command)?
            }
            _ => {
                command.arg(format!("--entryPoints.web.address={address}")).env("GOMAXPROCS", "1");
                command.args([
                    "--log.level=ERROR",
                    "--providers.file.watch=false",
                    "--providers.file.filename",
                ]);
                command.arg(lab.write(&format!("{label}.yaml"), &traefik(nodes))?);
                lab.start(&label, &mut command)?
            }
        };
        let address_for_large = (name == "nginx").then_some(large);
        started.push(Started { name, process, address, address_for_large });
    }
    for Started { name, address, .. } in &started {
        nginx::wait_for_answer(lab, &format!("edge-{name}"), *address)?;
    }
    members.start_rollout(ROLLOUT_NAMESPACE, CANARY_PERCENT)?;
    Ok(started)
}

fn envoy(front: SocketAddr, nodes: &[SocketAddr]) -> String {
    let address = |address: &SocketAddr| serde_json::json!({"socket_address": {"address": address.ip().to_string(), "port_value": address.port()}});
    let endpoints: Vec<_> =
        nodes.iter().map(|node| serde_json::json!({"endpoint": {"address": address(node)}})).collect();
    let manager = serde_json::json!({
        "@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "front",
        "use_remote_address": true,
        // The benchmark waits for the proxies with HTTP/1.0.
        "http_protocol_options": {"accept_http_10": true},
        "route_config": {"virtual_hosts": [{
            "name": "all", "domains": ["*"], "routes": [{"match": {"prefix": "/"}, "route": {"cluster": "nodes"}}],
        }]},
        "http_filters": [{
            "name": "envoy.filters.http.router",
            "typed_config": {"@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"},
        }],
    });
    let listener = serde_json::json!({
        "address": address(&front),
        "filter_chains": [{"filters": [{
            "name": "envoy.filters.network.http_connection_manager", "typed_config": manager,
        }]}],
    });
    let cluster = serde_json::json!({
        "name": "nodes",
        "type": "STATIC",
        "load_assignment": {"cluster_name": "nodes", "endpoints": [{"lb_endpoints": endpoints}]},
        // The default of 1,024 requests at the same time is too close to the 1,000 connections of the load.
        "circuit_breakers": {"thresholds": [{
            "max_connections": 10_000, "max_pending_requests": 10_000, "max_requests": 10_000,
        }]},
    });
    serde_json::json!({"static_resources": {"listeners": [listener], "clusters": [cluster]}}).to_string()
}

fn traefik(nodes: &[SocketAddr]) -> String {
    let servers: Vec<_> =
        nodes.iter().map(|node| serde_json::json!({"url": format!("http://{node}")})).collect();
    serde_json::json!({"http": {
        "routers": {"all": {"rule": "PathPrefix(`/`)", "service": "nodes", "entryPoints": ["web"]}},
        "services": {"nodes": {"loadBalancer": {"servers": servers, "serversTransport": "kept"}}},
        // Its default is 2 idle connections to each node.
        "serversTransports": {"kept": {"maxIdleConnsPerHost": 1_024}},
    }})
    .to_string()
}
