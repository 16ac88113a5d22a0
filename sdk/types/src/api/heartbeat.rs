//! Heartbeats of many nodes in one request, and the answers to heartbeats.

use schemars::{JsonSchema, json_schema};
use serde::{Deserialize, Serialize};

use super::node::NodeAddress;
use crate::NodeStatus;
use crate::schema::describe;

pub(crate) mod paths {
    /// `POST` [`NodeAddress`](super::NodeAddress) for one node, [`HeartbeatBatch`](super::HeartbeatBatch) for
    /// many.
    pub const HEARTBEAT: &str = "/api/upstream/heartbeat";
}

/// Body of `heartbeat` for many nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HeartbeatBatch {
    /// At most [`HEARTBEAT_BATCH_MAX_NODES`](crate::limits::HEARTBEAT_BATCH_MAX_NODES) nodes.
    #[schemars(length(max = crate::limits::HEARTBEAT_BATCH_MAX_NODES))]
    pub nodes: Vec<NodeAddress>,
}

/// Answer to a heartbeat of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HeartbeatAck {
    /// Always online: a heartbeat brings an offline node back.
    pub status: NodeStatus,
    /// Seconds until the node goes offline, unless another heartbeat arrives.
    pub ttl_seconds: u32,
}

impl HeartbeatAck {
    /// Acknowledges a heartbeat.
    pub fn new(status: NodeStatus, ttl_seconds: u32) -> Self {
        Self { status, ttl_seconds }
    }
}

/// Answer to a [`HeartbeatBatch`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HeartbeatBatchAck {
    /// One result for each node, in the order of the request.
    pub nodes: Vec<HeartbeatBatchItem>,
}

impl HeartbeatBatchAck {
    /// Acknowledges a batch with these outcomes.
    pub fn new(nodes: Vec<HeartbeatBatchItem>) -> Self {
        Self { nodes }
    }
}

/// The result for one node of a [`HeartbeatBatch`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum HeartbeatBatchItem {
    /// The heartbeat was accepted.
    Ok(HeartbeatAck),
    /// The registry does not know the node: it must register again.
    NodeNotFound,
}

// One object instead of a choice of two, which generated clients cannot tell apart.
describe!(
    HeartbeatBatchItem,
    "The result for one node. Only `ok` has a status and a time to live.",
    |generator| {
        json_schema!({
            "type": "object",
            "properties": {
                "result": {
                    "oneOf": [
                        {"const": "ok", "description": "The heartbeat was accepted."},
                        {"const": "node_not_found", "description": "The node must register again."},
                    ],
                },
                "status": generator.subschema_for::<NodeStatus>(),
                "ttl_seconds": generator.subschema_for::<u32>(),
            },
            "required": ["result"],
        })
    }
);
