//! Requests that register, change and remove nodes.

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::given;
use crate::{
    HealthPath, Host, Metadata, NamespaceName, NodeId, Port, Revision, TtlSeconds, Wait, Weight, Zone,
};

pub(crate) mod paths {
    /// `GET`: [nodes](crate::Node), filtered by `ns`, `status` and `version`.
    pub const NODE_LIST: &str = "/api/upstream/node/list";
    /// `POST` [`HeardQuery`](crate::api::HeardQuery), responds with a list of [`NodeHeard`](crate::api::NodeHeard).
    pub const NODE_HEARD: &str = "/api/upstream/node/heard";
    /// `POST` [`NodeRegister`](super::NodeRegister).
    pub const NODE_REGISTER: &str = "/api/upstream/node/register";
    /// `POST` [`NodeRegister`](super::NodeRegister), without `ttl_seconds`: a node that needs no heartbeats.
    pub const NODE_REGISTER_STATIC: &str = "/api/upstream/node/register-static";
    /// `POST` [`NodeDeregister`](super::NodeDeregister).
    pub const NODE_DEREGISTER: &str = "/api/upstream/node/deregister";
    /// `POST` [`NodeWeight`](super::NodeWeight).
    pub const NODE_WEIGHT: &str = "/api/upstream/node/weight";
    /// `POST` [`NodeDrain`](super::NodeDrain), answers with a [`DrainProgress`](crate::gateway::DrainProgress).
    pub const NODE_DRAIN: &str = "/api/upstream/node/drain";
    /// `POST` [`NodeUpdate`](super::NodeUpdate).
    pub const NODE_UPDATE: &str = "/api/upstream/node/update";
    /// `POST` [`NodeDelete`](super::NodeDelete).
    pub const NODE_DELETE: &str = "/api/upstream/node/delete";
}

/// Body of `node/register`. Registering the same namespace, host and port again updates the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeRegister {
    /// The node's namespace. It is created if it does not exist, unless the cluster's configuration forbids
    /// that.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// The address or host name at which gateways reach the node.
    pub host: Host,
    /// The port that the node listens on.
    pub port: Port,
    /// The node's share of traffic. Default: 100. A weight that an operator has set takes precedence.
    #[serde(default)]
    pub weight: Weight,
    /// The path of the node's health checks. Default: the namespace's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_path: Option<HealthPath>,
    /// Key-value pairs that describe the node. Canary release uses the key `version`.
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    pub metadata: Metadata,
    /// Seconds without a heartbeat after which the node goes offline. Default: the cluster's setting, 30 s
    /// unless changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_seconds: Option<TtlSeconds>,
    /// The availability zone or machine room that the node runs in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// If set, the request is refused unless the node's `mod_revision` equals it; 0 means that the node must
    /// not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl NodeRegister {
    /// Returns a node with defaults for everything else. Set optional fields with the struct update syntax:
    ///
    /// ```
    /// use kenger_types::{Weight, api::NodeRegister};
    ///
    /// # fn main() -> Result<(), kenger_types::Invalid> {
    /// let node = NodeRegister {
    ///     weight: Weight::ZERO,
    ///     ..NodeRegister::new("web".parse()?, "192.0.2.17".parse()?, 8080.try_into()?)
    /// };
    /// # Ok(())
    /// # }
    /// ```
    pub fn new(ns: NamespaceName, host: Host, port: Port) -> Self {
        Self {
            ns,
            host,
            port,
            weight: Weight::default(),
            health_path: None,
            metadata: Metadata::default(),
            ttl_seconds: None,
            zone: None,
            if_revision: None,
        }
    }
}

/// Identifies a node by its namespace, host and port. Also the body of `heartbeat` for one node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, Display)]
#[serde(deny_unknown_fields)]
#[display("{ns}/{}", host.authority(*port))]
pub struct NodeAddress {
    /// The node's namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// The node's host, as registered.
    pub host: Host,
    /// The node's port.
    pub port: Port,
}

/// Body of `node/deregister`: the service says that it stops.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeDeregister {
    /// The node's namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// The node's host, as registered.
    pub host: Host,
    /// The node's port.
    pub port: Port,
    /// If set, the request is refused unless the node's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl NodeDeregister {
    /// Deregisters the node whatever its revision is.
    pub const fn new(ns: NamespaceName, host: Host, port: Port) -> Self {
        Self { ns, host, port, if_revision: None }
    }
}

/// Body of `node/weight`: an operator sets a node's share of traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("required" = ["ns", "host", "port", "weight"]))]
pub struct NodeWeight {
    /// The node's namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// The node's host, as registered.
    pub host: Host,
    /// The node's port.
    pub port: Port,
    /// Takes precedence over the weight that the service registers. `None` (`null`) removes the operator's
    /// weight; the key itself must be present.
    #[serde(deserialize_with = "present")]
    pub weight: Option<Weight>,
    /// If set, the request is refused unless the node's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl NodeWeight {
    /// Sets or removes the operator's weight whatever the node's revision is.
    pub const fn new(ns: NamespaceName, host: Host, port: Port, weight: Option<Weight>) -> Self {
        Self { ns, host, port, weight, if_revision: None }
    }
}

/// Body of `node/drain`: the service is about to stop, and its node shall get no new requests. The mark ends with the
/// registration. The answer is a [`DrainProgress`](crate::gateway::DrainProgress).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeDrain {
    /// The node's namespace.
    #[serde(alias = "namespace")]
    pub ns: NamespaceName,
    /// The node's host, as registered.
    pub host: Host,
    /// The node's port.
    pub port: Port,
    /// False removes the mark.
    #[serde(default = "yes")]
    pub draining: bool,
    /// Wait at most this long, such as `5s`, until no gateway has a request in flight to the node. Without it, the
    /// answer comes at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait: Option<Wait>,
    /// If set, the request is refused unless the node's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl NodeDrain {
    /// Marks the node, and waits at most this long for the requests in flight.
    pub const fn new(ns: NamespaceName, host: Host, port: Port, wait: Option<Wait>) -> Self {
        Self { ns, host, port, draining: true, wait, if_revision: None }
    }
}

/// Body of `node/update`. Fields that are `None` (absent) stay unchanged; `Some(None)` (`null`) resets a
/// field to its default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeUpdate {
    /// The node's id.
    pub id: NodeId,
    /// The operator's weight, as in [`NodeWeight::weight`].
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub weight: Option<Option<Weight>>,
    /// The path of the node's health checks. Default: the namespace's.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub health_path: Option<Option<HealthPath>>,
    /// Replaces all metadata of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata>,
    /// Seconds without a heartbeat after which the node goes offline. Default: the cluster's setting.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub ttl_seconds: Option<Option<TtlSeconds>>,
    /// If set, the request is refused unless the node's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl NodeUpdate {
    /// Returns an update without changes.
    pub const fn new(id: NodeId) -> Self {
        Self { id, weight: None, health_path: None, metadata: None, ttl_seconds: None, if_revision: None }
    }
}

/// Body of `node/delete`. Names the node by `id`, or by `ns`, `host` and `port`. Can also name a node that
/// has expired or deregistered, to make the registry forget it before its day is over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeDelete {
    /// The node's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<NodeId>,
    /// The node's namespace.
    #[serde(default, alias = "namespace", skip_serializing_if = "Option::is_none")]
    pub ns: Option<NamespaceName>,
    /// The node's host, as registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<Host>,
    /// The node's port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<Port>,
    /// If set, the request is refused unless the node's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

const fn yes() -> bool {
    true
}

/// Reads an optional value whose key must be present: `null` is a value, a missing key is an error.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    Option::deserialize(from)
}
