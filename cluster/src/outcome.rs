//! The answers to writes and heartbeats, for callers and between members.

use std::time::Duration;

use kenger_state::Output;
use kenger_types::{NodeId, NodeStatus, Revision};
use serde::{Deserialize, Serialize};

/// A command that is durable on a majority and applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The revision after the command.
    pub revision: Revision,
    pub output: Output,
}

/// The answer to a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HeartbeatOutcome {
    /// The leader has recorded it.
    Alive {
        /// Always online, because a heartbeat brings a silent node back.
        status: NodeStatus,
        /// The next heartbeat must come within this time.
        ttl_seconds: u32,
    },
    /// There is no such node.
    NotFound,
}

/// How long ago the current leader heard from a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeAges {
    /// The node.
    pub id: NodeId,
    /// Its last heartbeat or registration.
    pub heard: Option<Duration>,
    /// Its last registration or return.
    pub registered: Option<Duration>,
}
