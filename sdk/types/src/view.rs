//! Namespaces and nodes as the API returns them.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::rollout::Rollout;
use crate::{
    Description, HealthPath, Host, Invalid, Metadata, NamespaceId, NamespaceName, NodeId, Port, Revision,
    Split, Timestamp, TtlSeconds, Weight, Zone, parse,
};

/// The state of a node's heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeStatus {
    /// The last heartbeat is not older than the node's time to live. The node takes traffic.
    Online,
    /// Heartbeats are missing. The node takes no traffic, unless most of its namespace is offline (see
    /// [`silence`](crate::silence)). If they stay away, the node is deleted, by default after 120 s.
    Offline,
}

impl FromStr for NodeStatus {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        parse::keyword(text, &[("online", Self::Online), ("offline", Self::Offline)])
    }
}

impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            NodeStatus::Online => "online",
            NodeStatus::Offline => "offline",
        })
    }
}

/// A named pool of nodes: as a rule one service in one environment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Namespace {
    /// Stays the same when the namespace is renamed; never reused.
    pub id: NamespaceId,
    /// Unique within the cluster.
    pub name: NamespaceName,
    /// The purpose of the namespace; may be empty.
    pub description: Description,
    /// The path of health checks for nodes that have none of their own.
    pub health_path: HealthPath,
    /// The time when the namespace was created.
    pub created_at: Timestamp,
    /// The time of the last change to the namespace itself. Changes to its nodes do not count.
    pub updated_at: Timestamp,
    /// The revision of that change. Requests with `if_revision` are compared with it.
    pub mod_revision: Revision,
    /// Divides the traffic among the versions of the service. Absent: all nodes get requests by their weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<Arc<Split>>,
    /// The last rollout, which may have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Arc<Rollout>>,
    /// The number of nodes. Absent in the feed, which sends the nodes themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_count: Option<u64>,
    /// The number of online nodes. Absent in the feed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub online_count: Option<u64>,
}

impl Namespace {
    /// Returns a namespace with the default health path and no description, as the feed would send it.
    pub fn new(id: NamespaceId, name: NamespaceName, created_at: Timestamp, mod_revision: Revision) -> Self {
        Self {
            id,
            name,
            description: Description::default(),
            health_path: HealthPath::default(),
            created_at,
            updated_at: created_at,
            mod_revision,
            split: None,
            rollout: None,
            node_count: None,
            online_count: None,
        }
    }
}

/// One instance of a user's service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Node {
    /// Identifies this registration. A node that registers again after it was removed gets a new id.
    pub id: NodeId,
    /// The name of the node's namespace.
    pub ns: NamespaceName,
    /// The address or host name at which gateways reach the node.
    pub host: Host,
    /// The port that the node listens on.
    pub port: Port,
    /// The weight in force: 0 while the node is draining, else the operator's if one is set, else
    /// `registered_weight`.
    pub weight: Weight,
    /// The weight that the service registered.
    pub registered_weight: Weight,
    /// Present while the node is draining, because its service is about to stop. Gateways then send it new requests
    /// only if no other node can serve, and by this weight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draining_weight: Option<Weight>,
    /// The path of the node's health checks. `None`: the namespace's path.
    pub health_path: Option<HealthPath>,
    /// The state of the node's heartbeats.
    pub status: NodeStatus,
    /// Key-value pairs that the service registered.
    pub metadata: Metadata,
    /// The node gets no requests, because the split of its namespace has no share for its version. Absent in the
    /// feed, which sends the split itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// Seconds without a heartbeat after which the node goes offline. `None`: the cluster's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_seconds: Option<TtlSeconds>,
    /// The availability zone or machine room that the service registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// The time of the last heartbeat. Absent in the feed, which heartbeats do not change, and on a new
    /// leader that has not received one yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_heartbeat: Option<Timestamp>,
    /// The time of the first registration.
    pub created_at: Timestamp,
    /// The time of the last change. Heartbeats are no changes, unless they bring the node back online.
    pub updated_at: Timestamp,
    /// The revision of that change. Requests with `if_revision` are compared with it.
    pub mod_revision: Revision,
    /// The node needs no heartbeats, and is always online. Gateways' health checks decide whether it gets traffic. Absent in
    /// the feed, whose events list their [static nodes](crate::feed::SnapshotEvent::static_nodes).
    #[serde(rename = "static", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_static: bool,
    /// The node is disabled, in maintenance or failing a check, in Nacos's or Consul's terms. Its `weight` is 0. Absent in the feed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_serving: bool,
    /// The node fails its health checks at every gateway that votes. Lookups avoid it while its version has another node that
    /// can serve. Gateways go by their own checks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unhealthy: bool,
}

impl Node {
    /// Returns an online node with the default weight and no optional values, as the feed would send it.
    pub fn new(
        id: NodeId,
        ns: NamespaceName,
        host: Host,
        port: Port,
        created_at: Timestamp,
        mod_revision: Revision,
    ) -> Self {
        Self {
            id,
            ns,
            host,
            port,
            weight: Weight::default(),
            registered_weight: Weight::default(),
            draining_weight: None,
            health_path: None,
            status: NodeStatus::Online,
            metadata: Metadata::default(),
            held: false,
            ttl_seconds: None,
            zone: None,
            last_heartbeat: None,
            created_at,
            updated_at: created_at,
            mod_revision,
            is_static: false,
            not_serving: false,
            unhealthy: false,
        }
    }
}
