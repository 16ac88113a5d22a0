//! The records of a history: requests, feed events, faults, states, leaders, processes, proxied requests.

use std::ops::Range;

use kenger_types::{Namespace, Node};
use serde::{Deserialize, Serialize};

use super::operation::{Micros, Operation};

/// Watchers with this number or a higher one belong to a fault and stop with it. Their events must be
/// correct, but they need not have received all events at the end of the run.
pub const TEMPORARY_WATCHERS_FROM: u32 = 1_000_000;
/// The namespace of the clients that measure when the cluster works, whatever the other workloads
/// do. Their operations do not count as work that the run did.
pub const PROBE_NAMESPACE: &str = "recovery";
/// The name of the workload that writes, sends heartbeats and watches at every member all the time.
pub const PROBES: &str = "probes";
/// The name of the workload that writes more than a narrow link carries.
pub const BULK: &str = "bulk";

/// The name of the workload that writes batches of the configuration.
pub const BATCHES: &str = "batches";

/// The name of the simulation's fault in which a member's monotonic clock jumps ahead while simulated time stands
/// still.
pub const MONOTONIC_JUMP: &str = "monotonic-jump";

/// The name of the fault that delays all links.
pub const HIGH_RTT: &str = "high-rtt";

/// The name of the fault that slows down all disks and kills the leader.
pub const SLOW_FSYNC: &str = "slow-fsync";

/// The name of the fault that overloads the leader with reads.
pub const READ_STORM: &str = "read-storm";

/// The name of the fault that slows down all disks.
pub const SLOW_DISKS: &str = "slow-disks";

/// The name of the fault that limits the rate of all links.
pub const NARROW_LINKS: &str = "narrow-links";

/// The name of the fault in which a follower catches up over a narrow link.
pub const LAGGING_FOLLOWER: &str = "lagging-follower";

/// The nemeses that change the configuration, which watchers see as revisions without changes.
pub const CONFIG_WRITERS: [&str; 5] =
    [READ_STORM, NARROW_LINKS, LAGGING_FOLLOWER, "mtu-leader", "mtu-follower"];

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
    Health(HealthRecord),
    Status(StatusRecord),
    Membership(MembershipRecord),
    CatchUp(CatchUpRecord),
    Batch(BatchRecord),
    /// The test machine gave its processes hardly any CPU time.
    Overload(Range<Micros>),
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
            Record::Health(health) => (health.at, health.at),
            Record::Status(status) => (status.called, status.returned),
            Record::Membership(change) => (change.called, change.returned),
            Record::CatchUp(catch_up) => (catch_up.from, catch_up.until),
            Record::Batch(batch) => (batch.called, batch.returned),
            Record::Overload(period) => (period.start, period.end),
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
    /// The time at which the fault was certainly in force, or over. A fault of several steps begins with the first.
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

/// The beginning or the end of a reason why members do not count towards a healthy majority. Reasons may overlap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthRecord {
    /// A time before the reason began, or after it ended.
    pub at: Micros,
    pub impaired: Vec<u64>,
    pub phase: Phase,
}

/// One call of `kengerctl cluster status`, with the addresses of all members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusRecord {
    pub called: Micros,
    pub returned: Micros,
    /// `None` if it did not exit in time.
    pub exit_code: Option<i32>,
    pub output: String,
}

/// An operator's attempts to change the membership during a fault.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipRecord {
    pub called: Micros,
    /// The time at which the change was reported as done, or else the end of the fault.
    pub returned: Micros,
    /// The arguments of `kengerctl`.
    pub command: String,
    pub voters_before: Vec<u64>,
    /// The voters if the change takes effect.
    pub voters_after: Vec<u64>,
    /// Members that could store nothing from before `called` until after `returned`.
    pub down: Vec<u64>,
    pub is_done: bool,
    /// Members whose own status lacked the change after it was reported as done.
    pub lacking: Vec<u64>,
    /// Whether the leader had the change once the cluster worked again.
    pub is_in_effect: bool,
}

/// The time that a follower took to receive what it had missed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatchUpRecord {
    pub member: u64,
    pub from: Micros,
    /// The time at which it had caught up, or else the end of the fault.
    pub until: Micros,
    /// The time that the link needs for the missed bytes.
    pub link_time: Micros,
}

/// A write or an observation of a group of configuration keys, which every batch sets to one value or deletes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchRecord {
    pub called: Micros,
    pub returned: Micros,
    pub member: u64,
    pub event: BatchEvent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchEvent {
    /// `value` is unique in a run; `None` deletes the keys.
    Wrote { value: Option<u64>, outcome: BatchOutcome },
    /// What a read has returned, or a watcher has after an event: each key's value and `mod_revision`, if it exists.
    Saw { revision: u64, entries: Vec<Option<(u64, u64)>>, is_linearizable: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchOutcome {
    Done {
        revision: u64,
    },
    /// It was rejected, or not sent.
    NotDone,
    Unknown,
}
