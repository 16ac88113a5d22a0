//! `cargo xtask bench`: measures throughput, latency and processor time of a release build, beside etcd,
//! nginx, haproxy and Caddy on the same machine.
//!
//! All programs are processes of their own. `kengerctl bench` generates the load, except for proxies at saturation
//! (see `saturation`) and for the protocols of other registries. Runs of the compared programs alternate, and the report has medians, because other
//! work on the machine comes and goes.

mod clock;
mod cluster;
mod consul;
mod etcd;
mod http;
mod lab;
mod load;
mod members;
mod nginx;
mod parts;
mod protobuf;
mod rivals;
mod saturation;
mod service;
mod table;
mod tools;
mod training;
mod usage;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use xtask::process;
use xtask::workspace::{self, target};

use cluster::Cluster;
use etcd::Etcd;
use lab::Lab;
use members::Members;
use parts::front_door::Scenario;
use rivals::SETTINGS;
use table::Row;

const BUILD_LIMIT: Duration = Duration::from_secs(90 * 60);
/// After this time, without the build, remaining parts are skipped.
const TIME_LIMIT: Duration = Duration::from_secs(35 * 60);

/// Measures a release build beside etcd, Consul, nginx, haproxy and Caddy.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench")]
struct Options {
    #[command(subcommand)]
    role: Option<Role>,
    /// Run only briefly, to see that everything works; the numbers mean little.
    #[arg(long)]
    quick: bool,
    /// Install etcd, nginx, haproxy, dnsperf, strace, nftables, Pebble and Chromium by apt-get, and current nginx, Caddy and Consul by micromamba if it is there.
    #[arg(long)]
    install: bool,
    /// Measure only these parts.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// Measure only these cases of the part `front-door`.
    #[arg(long, value_enum, value_delimiter = ',')]
    case: Vec<Scenario>,
    /// Compare with no other product in the part `front-door`, for profiling.
    #[arg(long)]
    alone: bool,
    /// Number of slices of 100 ms for each proxy and load, in the parts `gateway` and `front-door`.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    proxy_rounds: Option<u16>,
    /// Measure this `kenger` instead of making a release build.
    #[arg(long, value_name = "PROGRAM")]
    program: Option<PathBuf>,
    /// Also measure this `kenger`, such as an earlier release, in the parts up to `lookups`, `tls`, `gateway` and `front-door`.
    #[arg(long, value_name = "PROGRAM")]
    other: Option<PathBuf>,
    /// Number of killed leaders.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=200))]
    failover_rounds: Option<u16>,
}

/// What this program does instead of the benchmark.
#[derive(Debug, clap::Subcommand)]
enum Role {
    #[command(hide = true)]
    Service(service::Options),
    /// Run the training loads of `cargo xtask dist --pgo` against this `kenger`.
    Train { program: PathBuf },
}

/// The parts run in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Durable writes, beside etcd.
    Writes,
    /// Latency of a single client's writes, beside etcd.
    LoneWrite,
    /// Heartbeats, beside etcd.
    Heartbeats,
    /// Linearizable and stale reads of 1,000 services, beside etcd.
    Lookups,
    /// Requests that do nothing: the limit of the HTTP stack and the load generator.
    EmptyRequests,
    /// Writes and heartbeats over TLS, beside plaintext.
    Tls,
    /// Time from the acknowledgement of a change to its event.
    Watch,
    /// Time from the acknowledgement of a change until gateways route by it.
    Route,
    /// Processor time of the gateway, beside nginx, haproxy, Envoy and Traefik.
    Gateway,
    /// CPU time and memory with routes, TLS, HTTP/2 and gRPC, beside nginx and Caddy.
    FrontDoor,
    /// Failed requests when a node dies, beside nginx and haproxy.
    DeadNode,
    /// Failed requests when nodes restart without deregistering.
    Restarts,
    /// Failed requests when nodes close idle connections.
    Closing,
    /// DNS queries per CPU-second, beside Consul.
    Dns,
    /// Memory and push latency with 10,000 Nacos connections.
    Nacos,
    /// CPU time of each feature through each interface, at a usual size and at ten times that.
    Features,
    /// Time without writes when the leader is killed, beside etcd.
    Failover,
    /// Longest gap of writes and of the feed for each state of a leader, beside etcd.
    SickLeader,
    /// Heartbeats, memory and restart with 100,000 nodes.
    Capacity,
    /// CPU time of a gateway that checks 50,000 nodes.
    HealthChecks,
    /// First paint of the dashboard with 500 namespaces.
    Dashboard,
    /// Memory and elections while a cluster grows to 1,000,000 nodes.
    Scale,
}

/// Number and duration of the runs.
struct Plan {
    /// Runs of each load.
    rounds: usize,
    run_seconds: u32,
    tls_rounds: usize,
    /// Slices of each proxy and load.
    proxy_rounds: usize,
    /// The cases of the part `front-door`; empty for all.
    scenarios: Vec<Scenario>,
    /// The directory of nginx, Caddy and Consul from conda-forge; `None` compares with no other product.
    rivals_prefix: Option<PathBuf>,
    idle_connections: usize,
    watch_changes: u32,
    route_changes: u32,
    loss_rounds: usize,
    /// Duration of one run; without it, each load has its own.
    loss_seconds: Option<u32>,
    failover_rounds: usize,
    /// How long each state of a leader is watched.
    sick_leader_seconds: u64,
    nodes: u32,
    services: u64,
    /// The smaller size of the part `features`.
    usual_services: usize,
    /// Another program to compare with.
    other: Option<PathBuf>,
}

impl Plan {
    fn new(options: &Options, target: &Path) -> Self {
        let full = Self {
            rounds: 5,
            run_seconds: 4,
            tls_rounds: 9,
            proxy_rounds: 40,
            scenarios: options.case.clone(),
            rivals_prefix: (!options.alone).then(|| tools::conda_prefix(target)),
            idle_connections: 10_000,
            watch_changes: 1_000,
            route_changes: 100,
            loss_rounds: 5,
            loss_seconds: None,
            failover_rounds: 20,
            sick_leader_seconds: 10,
            nodes: 100_000,
            services: 1_000,
            usual_services: 100,
            other: options.other.clone(),
        };
        let mut plan = if options.quick { full.shortened() } else { full };
        plan.proxy_rounds = options.proxy_rounds.map_or(plan.proxy_rounds, usize::from);
        plan.failover_rounds = options.failover_rounds.map_or(plan.failover_rounds, usize::from);
        plan
    }

    fn shortened(self) -> Self {
        Self {
            rounds: 1,
            run_seconds: 1,
            tls_rounds: 1,
            proxy_rounds: 3,
            idle_connections: 200,
            watch_changes: 100,
            route_changes: 5,
            loss_rounds: 1,
            loss_seconds: Some(4),
            failover_rounds: 2,
            sick_leader_seconds: 3,
            nodes: 5_000,
            services: 50,
            usual_services: 4,
            ..self
        }
    }

    /// Returns the duration of each load, as an argument of `kengerctl`.
    fn run_time(&self) -> String {
        format!("{}s", self.run_seconds)
    }
}

/// Runs the selected parts, prints the table and writes it to a file.
fn main() -> ExitCode {
    let options = Options::parse();
    let root = workspace::root();
    let outcome = match &options.role {
        Some(Role::Service(service)) => return service::run(service),
        Some(Role::Train { program }) => training::run(&root, program).map(|()| true),
        None => measure(&root, &options),
    };

    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether no part failed.
fn measure(root: &Path, options: &Options) -> Result<bool, String> {
    if options.install {
        tools::install(&target(root))?;
    }
    let kenger = options.program.clone().map_or_else(|| build(root), Ok)?;

    let lab = Lab::open(&target(root), &kenger)?;
    let mut session = Session::start(&lab, Plan::new(options, &target(root)))?;
    let parts =
        Part::value_variants().iter().filter(|part| options.only.is_empty() || options.only.contains(part));
    for part in parts {
        session.part(*part);
    }
    let is_whole = session.is_whole;
    let text = session.report(options.quick);
    println!("\n{text}");
    let file = target(root).join("bench").join("report.md");
    std::fs::write(&file, text).map_err(|error| format!("{}: {error}", file.display()))?;
    println!("written to {}", file.display());
    Ok(is_whole)
}

/// Builds `kenger` as `cargo xtask dist` does without `--pgo`, and returns its path.
fn build(root: &Path) -> Result<PathBuf, String> {
    let mut build = Command::new("cargo");
    build.args(["build", "--profile=lto", "--locked", "--bin=kenger"]).current_dir(root);
    process::run(&mut build, BUILD_LIMIT).result?;
    Ok(target(root).join("lto/kenger"))
}

/// The running clusters and the results so far.
struct Session<'a> {
    lab: &'a Lab,
    plan: Plan,
    began: Instant,
    members: Members<'a>,
    etcd: Option<Cluster<'a, Etcd>>,
    rows: Vec<Row>,
    is_whole: bool,
}

impl<'a> Session<'a> {
    fn start(lab: &'a Lab, plan: Plan) -> Result<Self, String> {
        let members = Members::start(lab)?;
        let etcd = match tools::missing(&["etcd"]) {
            None => Some(Cluster::start(lab)?),
            Some(_) => None,
        };
        let mut rows = Vec::new();
        rows.extend(tools::missing(&["etcd"]).map(|why| Row::skipped("beside etcd", why)));
        Ok(Self { lab, plan, began: clock::now(), members, etcd, rows, is_whole: true })
    }

    /// Measures one part. A failure becomes a row of the table.
    fn part(&mut self, part: Part) {
        let name = format!("{part:?}").to_lowercase();
        if self.began.elapsed() > TIME_LIMIT {
            let why = format!("{} minutes were over", TIME_LIMIT.as_secs() / 60);
            return self.rows.push(Row::skipped(name, why));
        }
        eprintln!("measuring: {name} (load average {})", usage::load_average());
        let began = clock::now();
        match self.measure(part) {
            Ok(mut rows) => {
                let load = usage::load_average();
                rows.iter_mut().for_each(|row| row.conditions.push_str(&format!("; load average {load}")));
                self.rows.append(&mut rows);
            }
            Err(why) => {
                self.is_whole = false;
                self.rows.push(Row { conditions: why, ..Row::new(name.as_str(), "FAILED") });
            }
        }
        eprintln!("{name}: {:.0} s", began.elapsed().as_secs_f64());
    }

    fn measure(&mut self, part: Part) -> Result<Vec<Row>, String> {
        let (lab, plan, etcd) = (self.lab, &self.plan, self.etcd.as_ref());
        match part {
            Part::Writes => parts::throughput::writes(lab, &self.members, etcd, plan),
            Part::LoneWrite => parts::throughput::lone_write(lab, &self.members, etcd, plan),
            Part::Heartbeats => parts::throughput::heartbeats(lab, &self.members, etcd, plan),
            Part::Lookups => parts::throughput::lookups(lab, etcd.is_some(), plan),
            Part::EmptyRequests => parts::throughput::empty_requests(lab, &self.members, plan),
            Part::Tls => parts::tls::run(lab, plan),
            Part::Watch => parts::feed::watch(lab, &self.members, plan),
            Part::Route => parts::feed::route(lab, &self.members, plan),
            Part::Gateway => match tools::missing(&["nginx", "haproxy"]) {
                None => parts::proxy::run(lab, &self.members, plan),
                Some(why) => Ok(vec![Row::skipped("gateway beside other proxies", why)]),
            },
            Part::FrontDoor => match tools::missing(&["openssl"]) {
                None => parts::front_door::run(lab, plan),
                Some(why) => Ok(vec![Row::skipped("front door", why)]),
            },
            Part::DeadNode | Part::Restarts | Part::Closing => {
                let run = match part {
                    Part::DeadNode => parts::losses::dead_node,
                    Part::Restarts => parts::losses::restarts,
                    _ => parts::losses::closing,
                };
                match tools::missing(&["nginx", "haproxy"]) {
                    None => run(lab, &self.members, plan),
                    Some(why) => Ok(vec![Row::skipped("failed requests beside nginx and haproxy", why)]),
                }
            }
            Part::Dns => match tools::missing(&["dnsperf"]) {
                None => parts::discovery::dns::run(lab, plan),
                Some(why) => Ok(vec![Row::skipped("DNS", why)]),
            },
            Part::Nacos => parts::discovery::nacos::run(lab, plan),
            Part::Features => parts::features::run(lab, plan),
            Part::Failover => parts::failover::run(&mut self.members, self.etcd.as_mut(), plan),
            Part::SickLeader => parts::sick_leader::run(lab, etcd.is_some(), plan),
            Part::Capacity => {
                // The last parts need no rival.
                self.etcd = None;
                parts::capacity::run(lab, plan)
            }
            Part::HealthChecks => parts::health_checks::run(lab, &self.members, plan),
            Part::Dashboard => match tools::missing(&["chromedriver", "curl"]) {
                None => parts::dashboard::run(lab, plan),
                Some(why) => Ok(vec![Row::skipped("dashboard", why)]),
            },
            Part::Scale => parts::scale::run(lab, plan),
        }
    }

    fn report(&self, is_quick: bool) -> String {
        let quick = if is_quick { " A quick run: the numbers mean little." } else { "" };
        format!(
            "# Kenger's benchmark\n\nThree members, and three of etcd, on loopback of one machine with {} cores, \
             which also made the load; ratio is ours to theirs. {:.0} s in all.{quick}\n\n{}\n{SETTINGS}\n",
            usage::cores(),
            self.began.elapsed().as_secs_f64(),
            table::markdown(&self.rows)
        )
    }
}
