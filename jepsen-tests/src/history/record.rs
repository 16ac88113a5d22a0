//! The records of a history: requests, feed events, faults, states, leaders, processes, proxied requests.

use kenger_types::{Namespace, Node};
use serde::{Deserialize, Serialize};

use super::operation::{Micros, Operation};

/// Watchers with this number or a higher one belong to a fault and stop with it. Their events must be
/// correct, but they need not have received all events at the end of the run.
pub const TEMPORARY_WATCHERS_FROM: u32 = 1_000_000;
/// The namespace of a client that writes after the last fault until a write succeeds, whatever the workloads
/// do. Its operations do not count as work that the run did.
pub const PROBE_NAMESPACE: &str = "recovery";

/// The name of the simulation's fault in which a member's monotonic clock jumps ahead while simulated time stands
/// still.
pub const MONOTONIC_JUMP: &str = "monotonic-jump";

/// The name of the fault that delays all links.
pub const HIGH_RTT: &str = "high-rtt";

/// The name of the fault that slows down all disks and kills the leader.
pub const SLOW_FSYNC: &str = "slow-fsync";

/// The name of the fault that overloads the leader with reads. It also changes the configuration.
pub const READ_STORM: &str = "read-storm";

/// One line of a stored history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub enum Record {
    Operation(Operation),
    Feed(FeedRecord),
    Fault(Fault),
    State(StateRecord),
    #[serde(alias = "lead")]
    Leader(LeaderRecord),
    #[serde(alias = "life")]
    Process(ProcessRecord),
    Proxied(Proxied),
}

impl Record {
    /// Returns the begin and end of the record; most records are one moment.
    pub fn times(&self) -> (Micros, Micros) {
        match self {
            Record::Operation(operation) => (operation.called, operation.returned.max(operation.called)),
            Record::Proxied(proxied) => (proxied.called, proxied.returned.max(proxied.called)),
            Record::Feed(feed) => (feed.at, feed.at),
            Record::Fault(fault) => (fault.at, fault.at),
            Record::State(state) => (state.at, state.at),
            Record::Leader(leader) => (leader.at, leader.at),
            Record::Process(process) => (process.at, process.at),
        }
    }
}

/// An event of a watcher's subscription.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeedRecord {
    pub at: Micros,
    /// A watcher resumes its subscription on one member after another.
    pub watcher: u32,
    pub member: u64,
    pub item: FeedItem,
}

/// Bodies of feed events are kept as they were received.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "item", rename_all = "snake_case")]
pub enum FeedItem {
    /// The watcher subscribed.
    Opened {
        /// `Last-Event-ID`; `None` asks for a snapshot.
        after: Option<u64>,
        /// The filter; empty: all namespaces.
        namespaces: Vec<String>,
    },
    Snapshot {
        id: Option<u64>,
        body: String,
    },
    Change {
        id: Option<u64>,
        body: String,
    },
    Bookmark {
        id: Option<u64>,
        body: String,
    },
    /// The member has lost its leader or the leadership, and ends the stream.
    Leader {
        body: String,
    },
    /// The stream ended, or the watcher closed it.
    Ended {
        reason: String,
    },
}

/// The beginning or the end of a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The time at which the fault was certainly in force, or over.
    pub at: Micros,
    /// `kill`, `pause`, `partition`, …
    pub name: String,
    /// Unique in a run; the beginning and the end of a fault have the same number.
    pub number: u32,
    /// The affected members.
    pub members: Vec<u64>,
    pub phase: Phase,
    /// An observation that the fault took effect (at the end: that it is over); `None` if there is none.
    pub evidence: Option<String>,
    /// For people: `one way from 2 to 1 and 3`.
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Begin,
    End,
}

/// The complete applied state of one member, by a stale read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StateRecord {
    /// The time at which the read was sent. A member that has caught up returns everything acknowledged before.
    pub asked: Micros,
    /// The end of the response.
    pub at: Micros,
    pub member: u64,
    pub revision: u64,
    /// Without node counts.
    pub namespaces: Vec<Namespace>,
    /// Without the times of heartbeats, which are not replicated.
    pub nodes: Vec<Node>,
    /// Read at the end of the run, when the members had been given time to agree.
    pub is_final: bool,
}

/// The leader according to one member; noted when that member's answer changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderRecord {
    pub at: Micros,
    /// The member that was asked.
    pub member: u64,
    pub term: u64,
    /// `None`: the member knows no leader.
    pub leader: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessRecord {
    pub at: Micros,
    /// `member 1`, `gateway 1`, `node 127.0.0.1:8080`.
    pub process: String,
    #[serde(alias = "happened")]
    pub event: ProcessEvent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessEvent {
    Started,
    /// The first successful readiness check since the start.
    Ready,
    /// Ended by a fault.
    Killed,
    /// Ended by itself.
    #[serde(alias = "ended")]
    Exited {
        /// The exit status and the last lines of the log.
        how: String,
        /// A fault in force (a full disk, a flipped bit) allows the process to exit.
        is_expected: bool,
    },
}

/// A request through a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proxied {
    pub called: Micros,
    pub returned: Micros,
    pub gateway: u32,
    /// The HTTP status; `None` without a response.
    pub status: Option<u16>,
    /// `host:port` of the node that answered.
    pub node: Option<String>,
    /// `host:port` of another node that failed the request before the gateway retried it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_on: Option<String>,
    pub error: Option<String>,
}
