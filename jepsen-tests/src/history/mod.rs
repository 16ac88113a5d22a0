//! The history of a run: every request with its outcome, every feed event, every fault, leader and state.
//!
//! Checkers read nothing else. The simulation and the runs with real processes write the same [`Record`]s,
//! so one set of checkers judges both. A history is stored as JSON lines: the [`Run`], then one record a
//! line, in the order in which they were noted.

mod file;
mod gaps;
mod health;
mod node_changes;
mod operation;
mod parsed;
mod record;
mod replica;
mod run;

pub use file::{History, HistoryError};
pub use gaps::{commit_gaps, gaps, probed_period};
pub use health::{HealthyPeriod, healthy_periods};
pub use node_changes::{Cause, FeedNode, NodeChange, RevisionTimes, node_changes};
pub use operation::{Action, Answer, Key, Micros, Observed, Operation, Outcome, value_of};
pub use parsed::{Event, FaultSpan, FeedRevision, ParsedHistory, Stream, StreamEvent};
pub use record::{
    BATCHES, BULK, BatchEvent, BatchOutcome, BatchRecord, CONFIG_WRITERS, CatchUpRecord, Fault, FeedItem,
    FeedRecord, HIGH_RTT, HealthRecord, LAGGING_FOLLOWER, LeaderRecord, MONOTONIC_JUMP, MembershipRecord,
    NARROW_LINKS, PROBE_NAMESPACE, PROBES, Phase, ProcessEvent, ProcessRecord, Proxied, READ_STORM, Record,
    SLOW_DISKS, SLOW_FSYNC, StateRecord, StatusRecord, TEMPORARY_WATCHERS_FROM,
};
pub use replica::Replica;
pub use run::{Floor, Run, Timers};
