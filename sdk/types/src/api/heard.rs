//! When the registry last heard from a node. A gateway asks this after it has lost the node's process.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::NodeId;

/// Asks when the leader last heard from some nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HeardQuery {
    /// At most 1,000. The response omits nodes that do not exist, or that the token may not read.
    #[schemars(length(max = 1_000))]
    pub ids: Vec<NodeId>,
}

impl HeardQuery {
    /// Maximum number of nodes in one query.
    pub const NODES_MAX: usize = 1_000;

    /// Returns a query for these nodes.
    pub fn new(ids: Vec<NodeId>) -> Self {
        Self { ids }
    }
}

/// What the current leader has heard from a node. The times are ages, so that no two clocks need to agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NodeHeard {
    /// The node.
    pub id: NodeId,
    /// The age of its last heartbeat or registration.
    pub heard_ms_ago: Option<u64>,
    /// The age of its last registration, or of the heartbeat that brought it back online.
    pub registered_ms_ago: Option<u64>,
    /// The age of the last registration of its host and port in another namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claimed_ms_ago: Option<u64>,
    /// It sends no heartbeats.
    #[serde(rename = "static")]
    pub is_static: bool,
}

impl NodeHeard {
    /// Describes a node that the leader has not heard from.
    pub fn never(id: NodeId) -> Self {
        Self { id, heard_ms_ago: None, registered_ms_ago: None, claimed_ms_ago: None, is_static: false }
    }
}
