//! The command `bench`.

use std::time::Duration;

use clap::{Args, Subcommand};
use kenger_sdk::Endpoint;
use kenger_types::limits::HEARTBEAT_BATCH_MAX_NODES;
use kenger_types::{NamespaceName, TtlSeconds, parse};

use super::values::List;

/// The longest duration of a benchmark.
const DURATION_MAX: Duration = Duration::from_secs(600);
/// The maximum of connections.
pub(crate) const CONNECTIONS_MAX: usize = 4_096;
/// The maximum of registered nodes.
const NODES_MAX: u32 = 1_000_000;

#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    #[command(flatten)]
    pub(crate) options: BenchOptions,
    #[command(subcommand)]
    pub(crate) command: BenchCommand,
}

#[derive(Debug, Args)]
pub(crate) struct BenchOptions {
    /// Namespace for the nodes of the benchmark; must not exist, and is deleted at the end
    #[arg(long, global = true, default_value = "bench", value_name = "NAMESPACE")]
    pub(crate) ns: NamespaceName,
    /// Do not delete the namespace at the end; `heartbeat` and `watch` also start with the nodes of an earlier `bench load`
    #[arg(long, global = true)]
    pub(crate) keep: bool,
    /// Process ids of members on this machine, to report their CPU time
    #[arg(long, global = true, value_parser = parse::list::<u32>, value_name = "PID,…")]
    pub(crate) pids: Vec<List<u32>>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    #[command(flatten)]
    Cluster(ClusterBench),
    /// Put the same load on any HTTP server, for comparisons
    #[command(after_help = "Example: kengerctl bench http --targets http://127.0.0.1:8080")]
    Http(HttpArgs),
    /// Put the same load on any gRPC server without TLS, for comparisons
    #[command(
        after_help = "Example: kengerctl bench grpc --targets 127.0.0.1:9000 --method a.B/C --message 0801"
    )]
    Grpc(GrpcArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterBench {
    /// Measure registrations of new nodes
    #[command(after_help = "Example: kengerctl bench register --clients 8")]
    Register {
        /// Number of connections, each with one request at a time
        #[arg(long, default_value_t = 64, value_parser = connections)]
        clients: usize,
        /// Duration of the measurement, at most 10 minutes
        #[arg(long, default_value = "10s", value_parser = duration)]
        duration: Duration,
    },
    /// Measure heartbeats
    #[command(after_help = "Example: kengerctl bench heartbeat --nodes 10000 --batch 100")]
    Heartbeat(HeartbeatArgs),
    /// Measure reads of a service's nodes
    #[command(after_help = "Example: kengerctl bench lookup --nodes 100 --stale")]
    Lookup(LookupArgs),
    /// Measure the time from the acknowledgement of a change until subscribers receive it
    #[command(after_help = "Example: kengerctl bench watch --watchers 100")]
    Watch(WatchBenchArgs),
    /// Measure the time from the acknowledgement of a change until gateways route by it
    ///
    /// Starts two services in this process, whose weights change in turn. The gateways must run on this
    /// machine and serve the namespace given by `--ns`, which must not exist yet.
    #[command(after_help = "Example: kengerctl bench route --ns edge --gateways http://127.0.0.1:18080")]
    Route(RouteBenchArgs),
    /// Fill the cluster with nodes, for measurements of memory and restarts
    #[command(after_help = "Example: kengerctl bench load --nodes 10000")]
    Load(LoadArgs),
}

#[derive(Debug, Args)]
pub(crate) struct LookupArgs {
    /// Number of connections, each with one request at a time
    #[arg(long, default_value_t = 64, value_parser = connections)]
    pub(crate) clients: usize,
    /// Number of nodes
    #[arg(long, default_value_t = 10, value_parser = nodes)]
    pub(crate) nodes: u32,
    /// Duration of the measurement, at most 10 minutes
    #[arg(long, default_value = "10s", value_parser = duration)]
    pub(crate) duration: Duration,
    /// Measure stale reads instead of linearizable ones
    #[arg(long)]
    pub(crate) stale: bool,
    /// Read the cluster's existing namespaces in turn, instead of registering nodes
    #[arg(long, conflicts_with_all = ["nodes", "ns", "keep"])]
    pub(crate) existing: bool,
}

#[derive(Debug, Args)]
pub(crate) struct HeartbeatArgs {
    /// Number of connections, each with one request at a time
    #[arg(long, default_value_t = 64, value_parser = connections)]
    pub(crate) connections: usize,
    /// Number of nodes
    #[arg(long, default_value_t = 1_000, value_parser = nodes)]
    pub(crate) nodes: u32,
    /// Number of nodes in one request
    #[arg(long, default_value_t = 1, value_parser = batch)]
    pub(crate) batch: u32,
    /// Heartbeats per second, over all connections [default: as many as possible]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rate: Option<u32>,
    /// Duration of the measurement, at most 10 minutes
    #[arg(long, default_value = "10s", value_parser = duration)]
    pub(crate) duration: Duration,
    /// Use the nodes of an earlier `bench load` with at least as many nodes, and keep them
    #[arg(long)]
    pub(crate) registered: bool,
}

#[derive(Debug, Args)]
pub(crate) struct WatchBenchArgs {
    /// Number of subscribers, spread over the members
    #[arg(long, default_value_t = 10, value_parser = connections)]
    pub(crate) watchers: usize,
    /// Number of changes, one after the other
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) changes: u32,
    /// Subscribe at the leader, as gateways do
    #[arg(long)]
    pub(crate) from_leader: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RouteBenchArgs {
    /// Addresses of the gateways
    #[arg(long, required = true, value_parser = parse::list::<Endpoint>, value_name = "URL,…")]
    pub(crate) gateways: Vec<List<Endpoint>>,
    /// Number of further nodes in the namespace, which have the weight 0
    #[arg(long, default_value_t = 1_000, value_parser = nodes)]
    pub(crate) nodes: u32,
    /// Number of changes, one after the other
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) changes: u32,
}

#[derive(Debug, Args)]
pub(crate) struct LoadArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 100_000, value_parser = nodes)]
    pub(crate) nodes: u32,
    /// Number of connections, each with one request at a time
    #[arg(long, default_value_t = 64, value_parser = connections)]
    pub(crate) clients: usize,
    /// Time until the nodes go offline; they get no heartbeats
    #[arg(long, default_value = "1d", value_name = "TIME")]
    pub(crate) ttl: TtlSeconds,
    /// Give each node different metadata, so that members cannot share its memory
    #[arg(long)]
    pub(crate) unique_metadata: bool,
    /// Only delete the nodes of an earlier `bench load`
    #[arg(long)]
    pub(crate) cleanup: bool,
}

#[derive(Debug, Args)]
pub(crate) struct HttpArgs {
    #[command(flatten)]
    pub(crate) load: ServerLoad,
    /// Path of the requests
    #[arg(long, default_value = "/")]
    pub(crate) path: String,
    // clap would replace the placeholder itself by a line break.
    /// Send POST requests with this JSON; the letter n in braces is replaced by a new number of twelve digits
    #[arg(long, value_name = "TEXT")]
    pub(crate) body: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct GrpcArgs {
    #[command(flatten)]
    pub(crate) load: ServerLoad,
    /// Method to call
    #[arg(long, value_name = "SERVICE/METHOD")]
    pub(crate) method: String,
    /// Encoded message; the letter n in braces is replaced by a new number of twelve ASCII digits. Several are sent in turn
    #[arg(long, required = true, value_name = "HEX")]
    pub(crate) message: Vec<String>,
    /// Send all messages of a connection in one bidirectional call
    #[arg(long)]
    pub(crate) stream: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ServerLoad {
    /// Addresses of the servers; the connections are spread over them
    #[arg(long, required = true, value_parser = parse::list::<Endpoint>, value_name = "URL,…")]
    pub(crate) targets: Vec<List<Endpoint>>,
    /// Wait this long before each request
    #[arg(long, value_parser = duration, value_name = "TIME")]
    pub(crate) pause: Option<Duration>,
    /// Also wait a random time of up to this long
    #[arg(long, value_parser = duration, value_name = "TIME")]
    pub(crate) jitter: Option<Duration>,
    /// Repeat the numbers after this many
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) numbers: Option<u64>,
    /// Number of connections, each with one request at a time
    #[arg(long, default_value_t = 64, value_parser = connections)]
    pub(crate) clients: usize,
    /// Duration of the measurement, at most 10 minutes
    #[arg(long, default_value = "10s", value_parser = duration)]
    pub(crate) duration: Duration,
}

fn duration(text: &str) -> Result<Duration, String> {
    let duration = parse::duration(text)?;
    match duration {
        d if d.is_zero() || d > DURATION_MAX => {
            Err(format!("must be greater than 0 and at most {} s", DURATION_MAX.as_secs()))
        }
        d => Ok(d),
    }
}

fn within(text: &str, max: usize) -> Result<usize, String> {
    match parse::integer(text) {
        Some(n) if (1..=max).contains(&n) => Ok(n),
        _ => Err(format!("must be an integer from 1 to {max}")),
    }
}

fn connections(text: &str) -> Result<usize, String> {
    within(text, CONNECTIONS_MAX)
}

fn nodes(text: &str) -> Result<u32, String> {
    within(text, NODES_MAX as usize).map(|n| n as u32)
}

fn batch(text: &str) -> Result<u32, String> {
    within(text, HEARTBEAT_BATCH_MAX_NODES).map(|n| n as u32)
}
