//! Reports of gateways, and waiting until a change is in force everywhere.
//!
//! A gateway reports every ten seconds, and at once when the feed asks for it
//! ([`BookmarkEvent::wants_report`](crate::feed::BookmarkEvent::wants_report)). Reports are cumulative: a lost report
//! costs nothing, and a late one is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use derive_more::Deref;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use crate::certificate::Fingerprint;
use crate::latency::Latencies;
use crate::reason::{self, Reason};
use crate::route::GroupName;
use crate::step_report::StepReport;
use crate::{ClusterId, Extended, GatewayName, HealthPath, NamespaceName, Node, NodeId, ProcessId, Revision};

pub(crate) mod paths {
    /// `POST` [`GatewayReport`](super::GatewayReport).
    pub const GATEWAY_REPORT: &str = "/api/upstream/gateway/report";
    /// `GET`: all [gateways](super::Gateway) that the registry knows.
    pub const GATEWAY_LIST: &str = "/api/upstream/gateway/list";
    /// `GET`: waits until all gateways route by a revision, as [`Propagation`](super::Propagation).
    pub const GATEWAY_WAIT: &str = "/api/upstream/gateway/wait";
    /// `POST` [`GatewayForget`](super::GatewayForget), responds with a
    /// [`ForgetOutcome`](super::ForgetOutcome).
    pub const GATEWAY_FORGET: &str = "/api/upstream/gateway/forget";
}

/// Body of `gateway/report`. Unlike in other requests, unknown fields are allowed: the gateway may run a later release
/// than the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayReport {
    /// The gateway's name, by default its host name and the port of its admin API.
    pub gateway: GatewayName,
    /// Differs after each start of the gateway.
    pub process: ProcessId,
    /// Counts the reports of the process.
    pub seq: u64,
    /// The cluster that the gateway follows.
    pub cluster_id: ClusterId,
    /// No request is routed by an earlier revision any more.
    pub revision: Revision,
    /// The gateway's release.
    pub version: String,
    /// Milliseconds since the process started.
    pub uptime_ms: u64,
    /// The gateway accepts no more requests, and this is its last report.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// The namespaces that the gateway serves, with the requests since its start.
    pub namespaces: BTreeMap<NamespaceName, NamespaceTraffic>,
    /// The draining nodes that still have requests in flight or get new ones, at most 500
    /// ([`REPORT_MAX_NODES`](crate::limits::REPORT_MAX_NODES)).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub draining: Vec<DrainingNode>,
    /// There are more draining nodes than `draining` can list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more_draining: bool,
    /// The nodes that get no new requests from the gateway although the registry knows them as online, those with the most
    /// requests in flight, and those without heartbeats that the gateway has not given up; together at most 500
    /// ([`REPORT_MAX_NODES`](crate::limits::REPORT_MAX_NODES)).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeUse>,
}

/// A node as a gateway uses it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeUse {
    /// The registration of the node.
    pub id: NodeId,
    /// Requests and tunnels (such as WebSockets) in flight.
    pub in_flight: u64,
    /// The reason why it is not fit to serve, for people, such as `404 from /api/status`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The requests of one namespace. Each attempt counts, for the version of the node that it was sent to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamespaceTraffic {
    /// By the `version` in the metadata of the nodes; empty for nodes without one. At most 8
    /// ([`REPORT_MAX_VERSIONS`](crate::limits::REPORT_MAX_VERSIONS)); further ones are counted together as `…`.
    pub versions: BTreeMap<String, VersionTraffic>,
    /// The requests that did not get their version by the shares of a split, and so say nothing about them: a rule has
    /// named the version, or another node had failed before.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub undrawn: BTreeMap<String, VersionTraffic>,
}

impl NamespaceTraffic {
    /// Returns the number of requests to all versions.
    pub fn requests(&self) -> u64 {
        let all = self.versions.values().chain(self.undrawn.values());
        all.fold(0, |sum, traffic| sum.saturating_add(traffic.requests))
    }
}

/// The requests to the nodes of one version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VersionTraffic {
    /// All requests.
    pub requests: u64,
    /// Requests without a complete response.
    pub failures: u64,
    /// Requests whose client left before the response, or whose response body timed out. They do not count as
    /// failures or errors.
    #[serde(default)]
    pub late: u64,
    /// Responses with a status of 500 or more.
    pub errors: u64,
    /// Responses with a status of 400 to 499.
    #[serde(default)]
    pub refusals: u64,
    /// The times until the heads of the responses.
    #[serde(default, skip_serializing_if = "Latencies::is_empty")]
    pub heads: Latencies,
}

impl VersionTraffic {
    /// Adds other requests.
    pub fn add(&mut self, other: &Self) {
        let Self { requests, failures, late, errors, refusals, heads } = other;
        for (sum, count) in [
            (&mut self.requests, requests),
            (&mut self.failures, failures),
            (&mut self.late, late),
            (&mut self.errors, errors),
            (&mut self.refusals, refusals),
        ] {
            *sum = sum.saturating_add(*count);
        }
        heads.iter().for_each(|(bucket, count)| self.heads.add(bucket, count));
    }

    /// Returns the requests that failed in any way.
    pub fn failed(&self) -> u64 {
        self.broken().saturating_add(self.late)
    }

    /// Returns the requests with an incomplete response or one with an error, but not those with a late one.
    pub fn broken(&self) -> u64 {
        self.failures.saturating_add(self.errors)
    }

    /// Returns the requests since an earlier count.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            requests: self.requests.saturating_sub(earlier.requests),
            failures: self.failures.saturating_sub(earlier.failures),
            late: self.late.saturating_sub(earlier.late),
            errors: self.errors.saturating_sub(earlier.errors),
            refusals: self.refusals.saturating_sub(earlier.refusals),
            heads: self.heads.since(&earlier.heads),
        }
    }
}

/// A draining node as a gateway sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrainingNode {
    /// The registration of the node.
    pub id: NodeId,
    /// Requests and tunnels (such as WebSockets) in flight.
    pub in_flight: u64,
    /// The node gets new requests, because no other node can serve.
    pub needed: bool,
}

/// The state of a gateway's reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GatewayStatus {
    /// It reports.
    Reporting,
    /// Its reports have stopped, it is [cut off](Diagnostics::cut_off), or it follows
    /// [another cluster](Diagnostics::foreign_cluster). It may still route by its last revision.
    Silent,
    /// It cannot report: its token has the role `read`, or it polls `sync`. Its revision is
    /// the last revision that was sent to it.
    Unable,
}

/// A gateway or another reader of the routing data, as the answer of `gateway/list` has it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Gateway {
    /// The gateway's name. For readers that cannot report, their address and program.
    pub name: GatewayName,
    /// The state of its reports.
    pub status: GatewayStatus,
    /// The revision that it routes by.
    pub revision: Revision,
    /// The number of later revisions of the registry.
    pub lag: u64,
    /// The namespaces that it serves, with the requests since its start if it reports. Empty: all.
    pub namespaces: BTreeMap<NamespaceName, NamespaceTraffic>,
    /// Requests a second, in the last ten to twenty seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<f64>,
    /// Seconds since it started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uptime_seconds: Option<u64>,
    /// Its release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Milliseconds since the registry last heard from it.
    pub heard_ms_ago: u64,
    /// See [`GatewayReport::nodes`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeUse>,
}

impl Gateway {
    /// Returns a gateway that is up to date, serves all namespaces, and has reported no stats.
    pub fn new(name: GatewayName, status: GatewayStatus, revision: Revision) -> Self {
        Self {
            name,
            status,
            revision,
            lag: 0,
            namespaces: BTreeMap::new(),
            requests_per_second: None,
            uptime_seconds: None,
            version: None,
            heard_ms_ago: 0,
            nodes: Vec::new(),
        }
    }
}

/// Answer of `gateway/wait`: whether every gateway routes by a revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Propagation {
    /// The requested revision.
    pub revision: Revision,
    /// Every gateway routes by it.
    pub complete: bool,
    /// The number of gateways that do.
    pub gateways: u64,
    /// The gateways that do not.
    pub waiting_for: Vec<Delay>,
}

impl Propagation {
    /// Returns the state of a wait, which is complete if it waits for no gateway.
    pub fn new(revision: Revision, gateways: u64, waiting_for: Vec<Delay>) -> Self {
        Self { revision, complete: waiting_for.is_empty(), gateways, waiting_for }
    }
}

/// Answer of `node/drain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DrainProgress {
    /// The node after the request.
    pub node: Node,
    /// No gateway has a request in flight to the node, or sends it new ones: the service may stop.
    pub drained: bool,
    /// The namespace has no other node that could take over. The node gets requests until it deregisters.
    pub last_node: bool,
    /// The gateways that still need the node.
    pub waiting_for: Vec<Delay>,
}

impl DrainProgress {
    /// Returns the progress of a node that is not drained yet.
    pub fn new(node: Node, waiting_for: Vec<Delay>) -> Self {
        Self { node, drained: false, last_node: false, waiting_for }
    }
}

/// A gateway that has not applied a change yet, or that still uses a draining node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Delay {
    /// The name of the gateway.
    pub gateway: GatewayName,
    /// The reason, for people.
    pub reason: String,
}

/// Problems of a gateway, and what it observes in rollouts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Diagnostics {
    /// The gateway follows this other cluster and rejects all changes. Set by the registry, and ignored in reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_cluster: Option<ClusterId>,
    /// At most [`Diagnostics::INEFFECTIVE_CHECKS_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ineffective_checks: Vec<IneffectiveCheck>,
    /// The outcomes of requests in active rollouts. Only in reports.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rollouts: BTreeMap<NamespaceName, StepReport>,
    /// The current request rate of each namespace that has requests. `None`: the gateway does not measure it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_minute: Option<BTreeMap<NamespaceName, u64>>,
    /// Present if the gateway serves routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ingress: Option<Ingress>,
    /// The address of its admin API. The registry replaces a wildcard by the address that the report came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<SocketAddr>,
    /// The problems in [`GatewayReport::nodes`] with their codes, by node id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub coded_problems: BTreeMap<NodeId, Reason>,
    /// The gateway is running, but members reject it for this reason, such as an expired token. Set by the registry, and
    /// ignored in reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_off: Option<Reason>,
    /// The gateway used to report, and has fallen silent without a last report. Set by the registry, and ignored in
    /// reports.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub down: bool,
    /// Nodes without heartbeats whose process has ended, as far as the gateway can tell. Only in reports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_nodes: Vec<NodeId>,
    /// The namespaces that [`GatewayReport::more_draining`] applies to; all if empty. Only in reports.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub more_draining_in: BTreeSet<NamespaceName>,
    /// The namespaces of the gateway's token; all if empty. Set by the registry, and ignored in reports. Listed only
    /// together with [`Diagnostics::ingress`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub scope: BTreeSet<NamespaceName>,
    /// Describes paths that a completed rollout could not test, and that fail since.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub regressions: BTreeMap<NamespaceName, Reason>,
    /// Describes an address of a node's host name that fails while another one serves.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failing_addresses: BTreeMap<NamespaceName, Reason>,
    /// The gateway's name servers, while they fail to resolve the host name of a node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_name_servers: Vec<IpAddr>,
    /// The address of a container's bridge, if an allow list has rejected a client behind it in the last 5 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected_bridge: Option<IpAddr>,
    /// A proxy that `trusted_proxies` does not list, if that has changed the fate of a request in the last 5 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untrusted_proxy: Option<IpAddr>,
    /// That address belongs to a container's bridge, so any visitor may have posed as the proxy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub untrusted_proxy_is_bridge: bool,
    /// The draining nodes that get no new requests, and have only streams in flight: tunnels such as WebSockets, and responses
    /// such as event streams that may never end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub streaming_nodes: Vec<NodeId>,
    /// The namespaces that its name server was asked for since its previous report. Only in reports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub looked_up: Vec<NamespaceName>,
    /// What its health checks say about the nodes of its namespaces. All nodes of a namespace without an entry pass. `None`: the
    /// gateway does not vote. Only in reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub votes: Option<BTreeMap<NamespaceName, HealthVotes>>,
    /// What the gateway has left out, because its report was too large.
    #[serde(default, skip_serializing_if = "Omitted::is_nothing")]
    pub omitted: Omitted,
}

impl Diagnostics {
    /// Maximum number of ineffective checks in one report.
    pub const INEFFECTIVE_CHECKS_MAX: usize = 50;

    /// Returns the problem of one of the gateway's nodes.
    pub fn problem(&self, node: &NodeUse) -> Option<Reason> {
        Some(reason::resolve(node.problem.as_ref()?, self.coded_problems.get(&node.id)))
    }

    /// Describes [`Diagnostics::omitted`], if the report of this gateway lacks anything.
    pub fn omission(&self, gateway: &GatewayName) -> Option<Reason> {
        let Omitted { namespaces, rollouts, .. } = self.omitted;
        (!self.omitted.is_nothing()).then(|| reason::stats_omitted(gateway, namespaces, rollouts))
    }

    /// Explains [`Diagnostics::cut_off`] or [`Diagnostics::foreign_cluster`]. The text continues the name of the gateway.
    pub fn rejection(&self) -> Option<String> {
        let cut_off = self.cut_off.clone().map(reason::cut_off);
        Some(cut_off.or(self.foreign_cluster.map(reason::foreign_cluster))?.to_string())
    }
}

/// The votes of a gateway on the online nodes of a namespace. The nodes that it does not list pass their checks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct HealthVotes {
    /// The nodes that fail their checks.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub failing: BTreeSet<NodeId>,
    /// The nodes that have not responded since their registration. Perhaps only this gateway cannot reach them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub abstaining: BTreeSet<NodeId>,
    /// The gateway's panic threshold in this namespace.
    pub panic_percent: u16,
}

impl HealthVotes {
    /// Returns true if all nodes pass.
    pub fn is_empty(&self) -> bool {
        self.failing.is_empty() && self.abstaining.is_empty()
    }
}

/// The stats that a report lacks. Those of the busiest namespaces are left out last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Omitted {
    /// The number of namespaces whose requests are missing.
    pub namespaces: u64,
    /// Their requests since the gateway started.
    pub requests: u64,
    /// The number of rollouts that have only totals, or no stats at all.
    pub rollouts: u64,
}

impl Omitted {
    /// Returns true if the report has the stats of all namespaces and rollouts.
    pub fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}

/// The routing listeners of a gateway, and the keys that it holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Ingress {
    /// The group whose routes it serves.
    pub group: GroupName,
    /// It has an `--http` listener.
    pub http: bool,
    /// It has an `--https` listener.
    pub https: bool,
    /// It has an `--https` listener, and trusts no proxy that could have the certificates instead.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_certificates: bool,
    /// The number of certificates whose key it has.
    pub keys_held: u64,
    /// The number of certificates whose key it lacks.
    pub keys_missing: u64,
    /// The first [`Ingress::MISSING_MAX`] of those.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Fingerprint>,
    /// Why its last request for keys failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_error: Option<String>,
}

impl Ingress {
    /// Maximum number of fingerprints in one report.
    pub const MISSING_MAX: usize = 50;
}

/// A health check that cannot detect a broken node: no node of the version has ever returned the expected status, so the
/// gateway accepts any status below 500.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct IneffectiveCheck {
    /// The namespace of the nodes.
    pub ns: NamespaceName,
    /// The path that the gateway requests.
    pub path: HealthPath,
    /// The status that the nodes return.
    pub status: u16,
    /// The status that the gateway expects.
    pub expected_status: u16,
}

impl IneffectiveCheck {
    /// Describes a check of `path` that returns `status` instead of `expected_status`.
    pub fn new(ns: NamespaceName, path: HealthPath, status: u16, expected_status: u16) -> Self {
        Self { ns, path, status, expected_status }
    }
}

impl fmt::Display for IneffectiveCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ns, path, status, expected_status } = self;
        let remedy = match status {
            200..300 => &format!("run `kengerctl policy set {ns} --health-statuses 2xx`"),
            300..400 => "exempt the path from redirects",
            400 | 421 => &format!(
                "run `kengerctl policy set {ns} --health-host HOST` with a host that the service accepts \
                 (Django: ALLOWED_HOSTS)"
            ),
            401 | 403 => "exempt the path from authentication",
            _ => "add the path to the service",
        };
        write!(
            f,
            "ineffective health check: {path} returns {status} instead of {expected_status}, so a broken node can \
             pass; {remedy}, or set another health path"
        )
    }
}

/// A [`GatewayReport`] or a [`Gateway`] with its diagnostics. In JSON, the fields of both are in one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema, Deref)]
#[non_exhaustive]
#[schemars(rename = "{T}WithDiagnostics")]
pub struct WithDiagnostics<T> {
    /// The report or the gateway.
    #[serde(flatten)]
    #[deref]
    pub inner: T,
    /// Its problems.
    #[serde(flatten)]
    pub diagnostics: Diagnostics,
}

impl<T> From<T> for WithDiagnostics<T> {
    fn from(inner: T) -> Self {
        Self { inner, diagnostics: Diagnostics::default() }
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for WithDiagnostics<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Extended { inner, extension: diagnostics } = Extended::deserialize(deserializer)?;
        Ok(Self { inner, diagnostics })
    }
}

/// Body of `gateway/forget`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GatewayForget {
    /// The name in `gateway/list`.
    pub gateway: GatewayName,
    /// Also removes running processes that [members reject](Diagnostics::cut_off).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

impl GatewayForget {
    /// Selects the dead processes of the gateway with this name.
    pub fn new(gateway: GatewayName) -> Self {
        Self { gateway, force: false }
    }
}

/// Response of `gateway/forget`. Both numbers are 0 if the name is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ForgetOutcome {
    /// The number of processes that were removed.
    pub forgotten: u64,
    /// The number of processes with the same name that were kept, because they are running.
    pub running: u64,
}
