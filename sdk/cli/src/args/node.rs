//! The command `node`.

use clap::{Args, Subcommand};
use kenger_sdk::Endpoint;
use kenger_types::{HealthPath, NamespaceName, NodeStatus, TtlSeconds, Weight, Zone, parse};

use super::values::{Address, Condition, DryRun, List, OrDefault, Stale, WaitOption};

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List nodes
    #[command(visible_alias = "ls", after_help = "Example: kengerctl node list web --status offline")]
    List(NodeListArgs),
    /// Register a node, as a service does when it starts
    #[command(after_help = "\
The node goes offline after its time to live, unless something sends heartbeats or it is static.

Examples:
  kengerctl node register web 192.0.2.17:8080 --weight 0 --meta version=v2
  kengerctl node register db 192.0.2.20:5432 --static")]
    Register(NodeRegisterArgs),
    /// Deregister a node, as a service does when it stops
    #[command(after_help = "\
Stop the service first. One that still runs registers again with its next heartbeat, and gets
requests even if you had set its weight to 0. To keep requests from a running service, set its
weight to 0 and leave it registered.

Example: kengerctl node deregister web 192.0.2.17:8080")]
    Deregister {
        /// Namespace of the node
        ns: NamespaceName,
        /// Address of the node
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        #[command(flatten)]
        condition: Condition,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Set a node's share of traffic
    #[command(after_help = "\
The weight takes precedence over the weight that the service registers, also after a restart of the
service. `default` removes it, and so does the registered weight unless that is 0. A weight that you
have raised to at most 100 ends when another version registers at the address, or when a node
without a version deregisters. Weights are relative: of two nodes with 10 and 90, the first one gets
a tenth of the requests.

Example: kengerctl node weight web 192.0.2.17:8080 10")]
    Weight {
        /// Namespace of the node
        ns: NamespaceName,
        /// Address of the node
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        /// 0 (no new traffic) to 10000; `default` for the weight that the service registers
        #[arg(value_name = "WEIGHT|default", allow_negative_numbers = true)]
        weight: OrDefault<Weight>,
        #[command(flatten)]
        condition: Condition,
        #[command(flatten)]
        wait: WaitOption,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Stop sending new requests to a node, and wait for its in-flight requests
    #[command(after_help = "\
For a service that is about to stop. The weight of the node stays, and the mark ends when the
service deregisters or registers again. Gateways use the node while no other node can serve. The
command waits until no gateway has a request in flight to the node, up to --timeout:
WebSockets and long downloads may need more than the default.

Example: kengerctl node drain web 192.0.2.17:8080 --timeout 60s")]
    Drain {
        /// Namespace of the node
        ns: NamespaceName,
        /// Address of the node
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        /// Send requests to the node again
        #[arg(long)]
        undo: bool,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Change the given properties of a node
    Update(NodeUpdateArgs),
    /// Delete a node; if its service still runs, it registers the node again
    #[command(visible_alias = "rm", after_help = "Example: kengerctl node delete web 192.0.2.17:8080")]
    Delete {
        /// Namespace of the node
        ns: NamespaceName,
        /// Address of the node
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        #[command(flatten)]
        condition: Condition,
        #[command(flatten)]
        wait: WaitOption,
        /// Do not ask for confirmation if the node is online
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

#[derive(Debug, Args)]
pub(crate) struct NodeListArgs {
    /// Show only this namespace
    pub(crate) ns: Option<NamespaceName>,
    /// Show only nodes with this status: online or offline
    #[arg(long, value_name = "STATUS")]
    pub(crate) status: Option<NodeStatus>,
    /// Show only nodes with this version in their metadata
    #[arg(long, value_name = "VERSION", id = "node_version")]
    pub(crate) version: Option<String>,
    /// Also show each node's weight and health at this gateway; URL is its admin API, such as
    /// http://127.0.0.1:8081
    #[arg(long, value_name = "URL")]
    pub(crate) gateway: Option<Endpoint>,
    #[command(flatten)]
    pub(crate) stale: Stale,
}

#[derive(Debug, Args)]
pub(crate) struct NodeRegisterArgs {
    /// Namespace of the node; created if it does not exist
    pub(crate) ns: NamespaceName,
    /// Address of the node
    #[arg(value_name = "HOST:PORT")]
    pub(crate) address: Address,
    /// Share of traffic, relative to the other nodes: 0 to 10000
    #[arg(long, default_value_t, allow_negative_numbers = true)]
    pub(crate) weight: Weight,
    /// Health check path of the node [default: the namespace's]
    #[arg(long, value_name = "PATH")]
    pub(crate) health_path: Option<HealthPath>,
    /// Metadata of the node, such as version=v2,team=a; can be repeated
    #[arg(short, long = "meta", value_name = "KEY=VALUE,…", value_parser = parse::pairs)]
    pub(crate) metadata: Vec<List<(String, String)>>,
    /// Time without a heartbeat until the node goes offline [default: the cluster's]
    #[arg(long, value_name = "TIME")]
    pub(crate) ttl: Option<TtlSeconds>,
    /// Never expire the node, for a server that sends no heartbeats; needs the role admin
    #[arg(long = "static", conflicts_with = "ttl")]
    pub(crate) is_static: bool,
    /// Availability zone or data center of the node
    #[arg(long, value_name = "NAME")]
    pub(crate) zone: Option<Zone>,
    #[command(flatten)]
    pub(crate) condition: Condition,
}

#[derive(Debug, Args)]
#[command(after_help = "Example: kengerctl node update web 192.0.2.17:8080 --meta version=v2")]
#[group(id = "node_changes", required = true, multiple = true, args = ["weight", "health_path", "metadata", "no_meta", "ttl"])]
pub(crate) struct NodeUpdateArgs {
    /// Namespace of the node
    pub(crate) ns: NamespaceName,
    /// Address of the node
    #[arg(value_name = "HOST:PORT")]
    pub(crate) address: Address,
    /// Share of traffic, as in `node weight`
    #[arg(long, value_name = "WEIGHT|default", allow_negative_numbers = true)]
    pub(crate) weight: Option<OrDefault<Weight>>,
    /// Health check path of the node; `default` for the namespace's
    #[arg(long, value_name = "PATH|default")]
    pub(crate) health_path: Option<OrDefault<HealthPath>>,
    /// New metadata, which replaces all old metadata; can be repeated
    #[arg(short, long = "meta", value_name = "KEY=VALUE,…", value_parser = parse::pairs)]
    pub(crate) metadata: Vec<List<(String, String)>>,
    /// Remove all metadata
    #[arg(long, conflicts_with = "metadata")]
    pub(crate) no_meta: bool,
    /// Time without a heartbeat until the node goes offline; `default` for the cluster's
    #[arg(long, value_name = "TIME|default")]
    pub(crate) ttl: Option<OrDefault<TtlSeconds>>,
    #[command(flatten)]
    pub(crate) condition: Condition,
    #[command(flatten)]
    pub(crate) wait: WaitOption,
    #[command(flatten)]
    pub(crate) dry_run: DryRun,
}
