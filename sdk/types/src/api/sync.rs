//! The answer of `sync`: the nodes that may take traffic, for gateways that poll.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{HealthPath, Host, Metadata, NamespaceName, Port, Revision, Weight};

pub(crate) mod paths {
    /// `GET`: the nodes that may take traffic, as a [`SyncEnvelope`](super::SyncEnvelope).
    pub const SYNC: &str = "/api/upstream/sync";
}

/// Answer of `sync`: an [`Envelope`](crate::Envelope) with a `version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SyncEnvelope {
    /// Always 0.
    pub code: u16,
    /// Always `ok`.
    pub message: String,
    /// The revision of the state that the answer was made from.
    pub version: Revision,
    /// All namespaces, also those without nodes. Names of namespaces that were deleted or renamed in the last
    /// hours are included, without nodes.
    pub data: BTreeMap<NamespaceName, SyncNamespace>,
}

/// One namespace in a [`SyncEnvelope`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SyncNamespace {
    /// The path of health checks for nodes that have none of their own.
    pub health_path: HealthPath,
    /// The nodes that may take traffic, by host and port: online nodes, and also silent ones while those have
    /// most of the namespace's weight (see [`crate::silence`]).
    pub nodes: Vec<SyncNode>,
}

/// One node in a [`SyncEnvelope`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SyncNode {
    /// The address or host name at which the node is reached.
    pub host: Host,
    /// The port that the node listens on.
    pub port: Port,
    /// The weight in force.
    pub weight: Weight,
    /// The path of the node's health checks: its own or the namespace's.
    pub health_path: HealthPath,
    /// Key-value pairs that the service registered.
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    pub metadata: Metadata,
}

impl SyncNode {
    /// Returns a node without metadata.
    pub fn new(host: Host, port: Port, weight: Weight, health_path: HealthPath) -> Self {
        Self { host, port, weight, health_path, metadata: Metadata::default() }
    }
}
