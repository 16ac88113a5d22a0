//! openraft over Kenger's log store, state machine and connections: its settings, start, network,
//! elections, heartbeats and snapshots.
//!
//! Imported by `leader`, `membership` and `member`.

pub(crate) mod compaction;
mod config;
mod election;
mod heartbeat;
mod machine;
mod network;
mod past_members;
mod snapshot_sender;
mod start;

pub(crate) use config::config;
pub(crate) use election::ElectionGate;
pub(crate) use machine::{ApplySink, Machine, MachineStats, Raft, StateHandle};
pub(crate) use network::{APPEND_TIMEOUT, PeerNetwork};
pub(crate) use past_members::PastMembers;
pub(crate) use start::{begin_with, start, why_ended};
