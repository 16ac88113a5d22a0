//! Starts nginx, as a proxy to compare with and as a fast server behind proxies.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use super::clock::wait_until;
use super::http::Server;
use super::lab::{Lab, Process};

const START_LIMIT: Duration = Duration::from_secs(20);
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// nginx closes a connection after 1000 requests by default, the gateway never does.
pub(super) const REQUESTS_MAX: &str = "1000000000";
/// Enough for 1,000 clients and their connections to nodes. nginx allocates memory for all of them at the start.
pub(super) const CONNECTIONS: usize = 4_096;
/// The headers that the gateway sets, with nginx's variables for them.
const FORWARDED: [(&str, &str); 6] = [
    ("Host", "$http_host"),
    ("X-Real-IP", "$remote_addr"),
    ("X-Forwarded-For", "$proxy_add_x_forwarded_for"),
    ("X-Forwarded-Proto", "$scheme"),
    ("X-Forwarded-Host", "$http_host"),
    ("X-Forwarded-Port", "$server_port"),
];

/// Starts nginx with this `http` configuration.
pub(super) fn start(
    lab: &Lab,
    name: &str,
    mut program: Command,
    http: &str,
    connections: usize,
) -> Result<Process, String> {
    let config = lab.write(&format!("{name}.conf"), &config(lab, name, http, connections))?;
    program.args(["-e", "stderr", "-c"]).arg(config).arg("-p").arg(lab.path(""));
    lab.start(name, &mut program)
}

/// Waits until a server answers 200. The error has the end of its output.
pub(super) fn wait_for_answer(lab: &Lab, name: &str, address: SocketAddr) -> Result<(), String> {
    let server = Server { address, token: None };
    let answers = || server.get("/", CALL_LIMIT).is_ok_and(|answer| answer.status == 200);
    wait_until(&format!("{name} answers 200"), START_LIMIT, answers)
        .map_err(|why| format!("{why}\n{}", lab.log_tail(name)))
}

/// Returns a configuration with this `http` section: one process without a master, with all files in the
/// directory of the benchmark. Without a master, `user` has no effect, but its default may not exist.
fn config(lab: &Lab, name: &str, http: &str, connections: usize) -> String {
    let path = |what: &str| lab.path(&format!("{name}-{what}")).display().to_string();
    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .iter()
        .map(|kind| format!("{kind}_temp_path {};\n", path(kind)))
        .collect();
    format!(
        "daemon off;\nuser root root;\nmaster_process off;\nworker_processes 1;\npid {};\nerror_log {} error;\n\
         events {{ worker_connections {connections}; }}\n\
         http {{\naccess_log off;\nkeepalive_requests {REQUESTS_MAX};\n{temporary}{http}}}\n",
        path("pid"),
        path("error.log"),
    )
}

/// Returns the configuration of the nodes, each `ADDRESS PARAMETERS`, for [`server`].
pub(super) fn upstream(nodes: &[String]) -> String {
    let servers: String = nodes.iter().map(|node| format!("server {node};\n")).collect();
    format!("upstream nodes {{\n{servers}keepalive 1024;\nkeepalive_requests {REQUESTS_MAX};\n}}\n")
}

/// Returns the configuration of a proxy in front of [`upstream`]. It sets the same headers as the gateway. `location` is added to
/// its location.
pub(super) fn server(front: SocketAddr, location: &str) -> String {
    let forwarding = forwarding("proxy");
    format!(
        "server {{\nlisten {front} backlog=4096;\nlocation / {{\nproxy_pass http://nodes;\n{forwarding}{location}}}\n}}\n"
    )
}

/// Returns the directives with which `module`, `proxy` or `grpc`, keeps connections to nodes and sets the gateway's headers.
pub(super) fn forwarding(module: &str) -> String {
    let keep_alive =
        if module == "proxy" { "proxy_http_version 1.1;\nproxy_set_header Connection \"\";\n" } else { "" };
    let headers = FORWARDED.map(|(name, value)| format!("{module}_set_header {name} {value};\n"));
    keep_alive.to_owned() + &headers.concat()
}
