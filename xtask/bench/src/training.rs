//! The loads from which `cargo xtask dist --pgo` learns which code is hot.
//!
//! The compiler optimizes code for size if no load runs it, so every feature that can be busy needs a load here. Sizes,
//! concurrency and settings differ from the benchmark's, so that its results also hold for other loads.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use xtask::workspace;

use crate::clock::retry;
use crate::cluster::{CALL_LIMIT, Cluster};
use crate::lab::{Lab, TOKEN, free_addresses, output};
use crate::load::bench;
use crate::members::Members;
use crate::parts::discovery::{WithAdapters, dns_address, grpc_address, nacos};
use crate::parts::front_door::create_certificate;
use crate::saturation::{Case, Load, Protocol, Proxy, Security, Traffic, host};

const START_LIMIT: Duration = Duration::from_secs(30);
/// Arguments of `kengerctl bench`. Each load runs with and without TLS.
const REGISTRY_LOADS: [&str; 8] = [
    "register --clients 2 --duration 3s",
    "register --clients 24 --duration 2s",
    "heartbeat --connections 40 --nodes 3000 --duration 2s",
    "heartbeat --connections 4 --nodes 3000 --batch 50 --duration 500ms",
    "lookup --clients 20 --nodes 4 --duration 2s",
    "lookup --clients 6 --nodes 200 --duration 500ms",
    "lookup --clients 12 --existing --stale --duration 1s",
    "watch --watchers 150 --changes 300",
];
const SERVICES: u8 = 40;
const HOSTS: usize = 30;
/// Slices of 100 ms for each load of the gateway.
const SLICES: usize = 15;

/// Each process is stopped instead of killed, because it writes its counts when it exits.
pub(crate) fn run(root: &Path, kenger: &Path) -> Result<(), String> {
    let lab = Lab::open(&workspace::target(root), kenger)?;
    registry(&lab.nested("registry", kenger)?)?;
    gateway(&lab.nested("gateway", kenger)?, &root.join("docs"))
}

fn registry(lab: &Lab) -> Result<(), String> {
    let mut members = Cluster::<WithAdapters>::start(lab)?;
    let api = members.servers()[0].address;
    for service in 0..SERVICES {
        for node in 1..=1 + service % 7 {
            let body = json!({
                "ns": format!("app{service}"), "host": format!("127.1.{service}.{node}"), "port": 8_000, "ttl_seconds": 600,
                "metadata": {"version": "2.4.1", "pod": format!("app{service}-{node}")},
            });
            members.post("/api/upstream/node/register", &body)?;
        }
    }

    let pin_file = format!("--pin-file={}", lab.path("member-1/pin").display());
    for load in REGISTRY_LOADS {
        for trust in [None, Some(pin_file.as_str())] {
            bench(lab, &members.endpoints(), &[], &load.split(' ').chain(trust).collect::<Vec<_>>())?;
        }
    }

    let consul_urls = format!("http://{api}/v1/health/service/app[0-{}]?wait=[1-200]s", SERVICES - 1);
    output(curl().args(["--oauth2-bearer", TOKEN, &consul_urls]))?;
    resolve_services(dns_address(api)).map_err(|error| format!("DNS: {error}"))?;
    nacos::train(grpc_address(api))?;

    // A restart reads the snapshot and the log.
    bench(lab, &members.endpoints(), &[], &["load", "--nodes=30000", "--clients=200"])?;
    members.stop(0)?;
    members.restart(0)?;
    members.wait_ready(0, START_LIMIT)?;
    members.stop_all()
}

/// Sends DNS queries (RFC 1035, 4.1) for the types A, AAAA and SRV.
fn resolve_services(server: SocketAddr) -> io::Result<()> {
    const HEADER: &str = "\0\x01\x01\0\0\x01\0\0\0\0\0\0";

    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(CALL_LIMIT))?;
    let mut response = [0; 512];
    for service in (0..SERVICES).cycle().take(10_000) {
        let label = format!("app{service}");
        for kind in [1, 28, 33].map(char::from) {
            let length = char::from(label.len() as u8);
            socket
                .send(format!("{HEADER}{length}{label}\x07service\x06consul\0\0{kind}\0\x01").as_bytes())?;
            socket.recv(&mut response)?;
            if response[3] & 0x0f != 0 {
                return Err(io::Error::other(format!("{label} does not resolve")));
            }
        }
    }
    Ok(())
}

fn gateway(lab: &Lab, documents: &Path) -> Result<(), String> {
    let mut members = Members::start(lab)?;
    let [http, https, listen, admin, files, nodes @ ..] = free_addresses::<10>()?;
    let mut load = Load::new(&nodes).map_err(|error| format!("the nodes do not start: {error}"))?;
    let mut command = Command::new(&lab.kenger);
    let mut file_server =
        lab.start("files", command.args(["files", "--listen", &files.to_string()]).arg(documents))?;
    let [certificate, key] = create_certificate(lab)?;
    members.ctl(&["cert", "add", &certificate.to_string_lossy(), &key.to_string_lossy()])?;
    add_sites(&members, &nodes, files)?;

    let plain = Case::plain(20, 1_500);
    let tls = Case { security: Security::Tls, ..plain };
    let cases = [
        (listen, plain),
        (http, Case { hosts: HOSTS, ..Case::plain(150, 400) }),
        (http, Case::plain(3, 150_000)),
        (https, tls),
        (https, Case { connections: 3, protocol: Protocol::Http2 { streams: 20 }, ..tls }),
        (https, Case { connections: 12, protocol: Protocol::Grpc { streams: 3 }, answer_bytes: 300, ..tls }),
        (https, Case { connections: 5, security: Security::TlsPerRequest, ..plain }),
    ];
    for log_format in [None, Some("json"), Some("combined")] {
        let mut command = Command::new(&lab.kenger);
        command.args(["gateway", "--http", &http.to_string(), "--https", &https.to_string()]);
        command.args(["--listen", &format!("{listen}=canary")]);
        if let Some(format) = log_format {
            command.args(["--access-log-format", format, "--access-log"]).arg(lab.path("access.log"));
        }
        let mut gateway =
            load.serve_during(|| members.start_gateway_with_admin("gateway", command, http, admin))?;
        if log_format == Some("combined") {
            load.serve_during(|| members.start_rollout("canary", 20))?;
        }

        for (address, case) in cases {
            let traffic = Traffic::new(case, Some(&certificate))?;
            retry(START_LIMIT, || load.probe(address, &traffic))
                .map_err(|error| format!("{case:?}: {error}"))?;
            load.measure(&[Proxy { name: "gateway", pid: gateway.pid(), address }], &traffic, SLICES)?;
        }
        load.serve_during(|| fetch_documents(https, &certificate))?;
        gateway.stop()?;
    }

    // The benchmark loads etcd with this client, which must be as well optimized as the one for HTTP.
    let call = ["grpc", "--method=a.B/C", "--message=0a0c{n}", "--clients=9", "--duration=2s"];
    let targets = format!("--targets={}", nodes[0]);
    load.serve_during(|| bench(lab, &members.endpoints(), &[], &[&call[..], &[&targets]].concat()))?;
    file_server.stop()?;
    members.stop_all()
}

fn add_sites(members: &Members<'_>, nodes: &[SocketAddr], files: SocketAddr) -> Result<(), String> {
    members.register("documents", files, 100)?;
    for (node, (weight, version)) in nodes.iter().zip([(100, "v1"), (40, "v2")].iter().cycle()) {
        members.register("web", *node, *weight)?;
        members.register("rpc", *node, *weight)?;
        members.register_with("canary", *node, *weight, &json!({ "version": version }))?;
    }
    members.ctl(&["policy", "set", "rpc", "--protocol", "h2c"])?;

    let routes_of = |host| {
        format!(
            r#"
            route."{host}" = {{ namespace = "web", allow_http = true }}
            route."{host}/shop.Products" = {{ namespace = "rpc" }}
            route."{host}/docs" = {{ namespace = "documents", strip_prefix = true, compress = true }}
            "#
        )
    };
    let routes =
        members.lab().write("routes.toml", &(0..HOSTS).map(host).map(routes_of).collect::<String>())?;
    members.ctl(&["route", "apply", &routes.to_string_lossy()])
}

/// Downloads real text, which the gateway compresses.
fn fetch_documents(gateway: SocketAddr, certificate: &Path) -> Result<(), String> {
    let urls = format!("https://{}/docs/{{install,routes,concepts}}.md?page=[1-300]", host(0));
    for version in ["--http1.1", "--http2"] {
        let mut curl = curl();
        curl.args([version, "--compressed", "--connect-to", &format!("::{gateway}"), &urls]);
        output(curl.arg("--cacert").arg(certificate))?;
    }
    Ok(())
}

fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--noproxy", "*", "--no-progress-meter", "--fail", "--fail-early"]);
    curl.args(["--max-time", "10", "--parallel", "--parallel-max", "6"]);
    curl
}
