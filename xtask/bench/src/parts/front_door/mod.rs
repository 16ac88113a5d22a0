//! Compares the gateway with nginx and Caddy as the only proxy in front of an application: routes, TLS, HTTP/2 and gRPC.
//!
//! Each case starts new proxies, with one worker each on the same core.

mod proxies;

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::ValueEnum;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::Plan;
use crate::clock::retry;
use crate::lab::{Lab, free_addresses, output};
use crate::members::Members;
use crate::saturation::{Case, Load, Protocol, Proxy, Security, TLS_PARAMETERS, Traffic, compare, host};
use crate::table::Row;
use crate::usage::{cores, resident_mb};
use proxies::{Contender, Running, Site};

const HTTP_NAMESPACE: &str = "shop";
const GRPC_NAMESPACE: &str = "shop-grpc";
const ANSWER_BYTES: usize = 100;
const START_LIMIT: Duration = Duration::from_secs(30);
/// nginx needs these beside the client connections.
const SPARE_CONNECTIONS: usize = 1_000;
/// More than the gateway reserves for other things than connections.
const RESERVED_FILES: usize = 2_200;

/// A case of this part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// Plain HTTP/1.1 with 1,000 routes.
    Routes,
    /// HTTP/1.1 over TLS.
    Tls,
    /// The same with access logs.
    Log,
    /// HTTP/2 from clients, HTTP/1.1 to nodes.
    Http2,
    /// Unary gRPC calls, h2c to nodes.
    Grpc,
    /// A full TLS handshake for each request.
    Handshakes,
    /// Memory with idle TLS connections.
    Idle,
}

impl Scenario {
    /// Returns the title and the load.
    fn describe(self, idle_connections: usize) -> (&'static str, Case) {
        let plain = Case::plain(64, ANSWER_BYTES);
        let tls = Case { security: Security::Tls, ..plain };
        match self {
            Self::Routes => ("plain HTTP/1.1 with 1,000 routes", Case { hosts: 1_000, ..plain }),
            Self::Tls => ("TLS HTTP/1.1", tls),
            Self::Log => ("TLS HTTP/1.1 with access logs", tls),
            Self::Http2 => (
                "HTTP/2 to HTTP/1.1, 8 streams",
                Case { connections: 8, protocol: Protocol::Http2 { streams: 8 }, ..tls },
            ),
            Self::Grpc => {
                ("gRPC, 8 streams", Case { connections: 8, protocol: Protocol::Grpc { streams: 8 }, ..tls })
            }
            Self::Handshakes => {
                ("full handshakes", Case { connections: 16, security: Security::TlsPerRequest, ..plain })
            }
            Self::Idle => ("memory with idle TLS", Case { connections: idle_connections, ..tls }),
        }
    }
}

pub(crate) fn run(lab: &Lab, plan: &Plan) -> Result<Vec<Row>, String> {
    if cores() < 2 {
        return Ok(vec![Row::skipped("front door", "needs two cores")]);
    }

    // A dedicated cluster: a gateway with routes holds the nodes of all namespaces.
    let lab = lab.nested("front-door", &lab.kenger)?;
    let (contenders, missing) = proxies::find(&lab, plan);
    let mut bench = Bench::start(&lab, plan, contenders)?;

    let mut rows = Vec::new();
    let is_selected = |scenario: &&Scenario| plan.scenarios.is_empty() || plan.scenarios.contains(scenario);
    for &scenario in Scenario::value_variants().iter().filter(is_selected) {
        rows.extend(bench.measure(scenario).map_err(|why| format!("{scenario:?}: {why}"))?);
    }

    rows.push(bench.settings());
    let why = "not installed from conda-forge (`--install`, with micromamba)";
    rows.extend(missing.iter().map(|name| Row::skipped(format!("front door beside {name}"), why)));
    Ok(rows)
}

/// What all cases share.
struct Bench<'a> {
    lab: &'a Lab,
    plan: &'a Plan,
    idle_connections: usize,
    members: Members<'a>,
    contenders: Vec<Contender>,
    nodes: [SocketAddr; 3],
    load: Load,
    certificate: PathBuf,
    key: PathBuf,
}

impl<'a> Bench<'a> {
    fn start(lab: &'a Lab, plan: &'a Plan, contenders: Vec<Contender>) -> Result<Self, String> {
        let idle_connections = plan.idle_connections.min(raise_connection_limit()?);
        let members = Members::start(lab)?;
        let nodes: [SocketAddr; 3] = free_addresses()?;
        let load = Load::new(&nodes).map_err(|error| format!("the nodes do not start: {error}"))?;
        for ns in [HTTP_NAMESPACE, GRPC_NAMESPACE] {
            nodes.iter().try_for_each(|node| members.register(ns, *node, 100))?;
        }
        members.ctl(&["policy", "set", GRPC_NAMESPACE, "--protocol", "h2c"])?;

        let [certificate, key] = create_certificate(lab)?;
        members.ctl(&["cert", "add", &certificate.to_string_lossy(), &key.to_string_lossy()])?;
        Ok(Self { lab, plan, idle_connections, members, contenders, nodes, load, certificate, key })
    }

    fn measure(&mut self, scenario: Scenario) -> Result<Vec<Row>, String> {
        let (title, case) = scenario.describe(self.idle_connections);
        let what = format!("{title}, {} connections", case.connections);
        let traffic = Traffic::new(case, Some(&self.certificate))?;
        let mut running = self.start_proxies(scenario, case, &traffic)?;
        eprintln!("{what}: the gateway is process {}", running[0].process.pid());

        if scenario == Scenario::Idle {
            return self.memory(&what, &running, case, &traffic);
        }
        let proxies: Vec<Proxy> = running.iter().map(Running::proxy).collect();
        let costs = self.load.measure(&proxies, &traffic, self.plan.proxy_rounds)?;
        for (proxy, cost) in running.iter_mut().zip(&costs) {
            check_access_log(proxy, cost.responses)?;
        }
        Ok(compare(&what, &proxies, &costs))
    }

    /// Starts all proxies, the gateway first, and waits until they forward the traffic.
    fn start_proxies(
        &mut self,
        scenario: Scenario,
        case: Case,
        traffic: &Traffic,
    ) -> Result<Vec<Running>, String> {
        let site = Site {
            name: format!("{scenario:?}").to_lowercase(),
            hosts: (0..case.hosts).map(host).collect(),
            nodes: &self.nodes,
            certificate: (case.security != Security::Plain).then_some([&self.certificate, &self.key]),
            is_grpc: matches!(case.protocol, Protocol::Grpc { .. }),
            has_access_log: scenario == Scenario::Log,
            connections: case.connections + SPARE_CONNECTIONS,
        };

        let ns = if site.is_grpc { GRPC_NAMESPACE } else { HTTP_NAMESPACE };
        let allow_http = site.certificate.is_none();
        let route =
            |host: &String| format!("[route.\"{host}\"]\nnamespace = \"{ns}\"\nallow_http = {allow_http}\n");
        let routes = self.lab.write("routes.toml", &site.hosts.iter().map(route).collect::<String>())?;
        self.members.ctl(&["route", "apply", &routes.to_string_lossy(), "--prune"])?;

        let mut running = Vec::new();
        for contender in &self.contenders {
            let proxy = contender.start(&self.members, &site)?;
            retry(START_LIMIT, || self.load.probe(proxy.address, traffic)).map_err(|error| {
                format!("{}: {error}\n{}", proxy.name, self.lab.log_tail(&proxy.process.name))
            })?;
            running.push(proxy);
        }
        Ok(running)
    }

    fn memory(
        &mut self,
        what: &str,
        running: &[Running],
        case: Case,
        traffic: &Traffic,
    ) -> Result<Vec<Row>, String> {
        let mut measured = Vec::new();
        for Running { name, process, address, .. } in running {
            let before_mb = resident_mb(process.pid())?;
            let observed = self.load.with_idle(*address, traffic, || resident_mb(process.pid()));
            let mb = observed.map_err(|error| format!("{name}: {error}"))??;
            let each_kb = (mb - before_mb) * 1e3 / case.connections as f64;
            measured.push((name, mb, format!("{mb:.0} MB, {each_kb:.1} kB per connection")));
        }

        let (_, our_mb, ours) = measured.remove(0);
        let row = || {
            Row::new(what, &ours)
                .conditions("ratio: resident memory, lower is better; after one request on each")
        };
        if measured.is_empty() {
            return Ok(vec![row()]);
        }
        Ok(measured
            .iter()
            .map(|(name, mb, text)| row().compared_with(format!("{name} {text}"), our_mb / mb))
            .collect())
    }

    fn settings(&self) -> Row {
        let versions: Vec<String> = self.contenders.iter().filter_map(Contender::version).collect();
        let conditions = format!(
            "{TLS_PARAMETERS}, one P-256 certificate; responses of {ANSWER_BYTES} bytes; pooled connections to three \
             nodes; no health checks; logs in combined format, Caddy's in JSON"
        );
        Row {
            theirs: versions.join("; "),
            ..Row::new("settings of the front door", "").conditions(conditions)
        }
    }
}

/// Creates a self-signed certificate for the first host. Returns its file and that of the key.
pub(crate) fn create_certificate(lab: &Lab) -> Result<[PathBuf; 2], String> {
    let [certificate, key] = ["certificate.pem", "key.pem"].map(|name| lab.path(name));
    let host = host(0);
    let mut openssl = Command::new("openssl");
    openssl.args([
        "req",
        "-x509",
        "-days",
        "30",
        "-nodes",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
    ]);
    openssl.args([
        "-subj",
        &format!("/CN={host}"),
        "-addext",
        &format!("subjectAltName=DNS:{host},IP:127.0.0.1"),
    ]);
    openssl.args(["-addext", "basicConstraints=critical,CA:FALSE"]);
    output(openssl.arg("-out").arg(&certificate).arg("-keyout").arg(&key))?;
    Ok([certificate, key])
}

/// Raises the limit of open files for this process and those that it starts. Returns the number of client connections that
/// the gateway then accepts: it keeps a file free for the node connection of each.
pub(crate) fn raise_connection_limit() -> Result<usize, String> {
    let failed = |error| format!("the limit of open files cannot be raised: {error}");
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).map_err(failed)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_err(failed)?;

    let files = usize::try_from(hard).unwrap_or(usize::MAX);
    Ok(files.saturating_sub(RESERVED_FILES).max(files / 2) / 2)
}

/// Stops a proxy that has an access log, and fails if it has saved work by dropping lines.
fn check_access_log(proxy: &mut Running, responses: usize) -> Result<(), String> {
    let Some(path) = &proxy.access_log else { return Ok(()) };
    proxy.process.stop()?;

    let file = File::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let lines = BufReader::new(file).lines().map_while(Result::ok).count();
    if lines < responses {
        return Err(format!("{} has logged only {lines} of {responses} requests", proxy.name));
    }
    Ok(())
}
