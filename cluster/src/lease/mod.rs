//! Heartbeats and leases: which nodes are alive.
//!
//! A node is alive while the leader receives its heartbeats within the time to live. The leader keeps
//! heartbeats in memory only. The log gets what follows from them: `Expire` marks a silent node offline and
//! later deletes it, and `Return` brings a node back that sends heartbeats again.
//!
//! **Promise:** a node whose heartbeats were acknowledged at intervals under its time to live is never marked
//! offline, whatever happens to the members. Each of these rules has one place:
//!
//! - Leases count *lease time* ([`clock`]). It stands still while this member was stopped, which shows by
//!   late ticks, or could not acknowledge heartbeats because no quorum answered it. It does not use the wall
//!   clock.
//! - A table of leases belongs to one *session* ([`sessions`]): one term in which this member leads and has
//!   applied all entries of earlier terms. It begins with a full time to live for every node.
//! - The leader records a heartbeat first. After that it checks that the session is still open and that a
//!   quorum has answered lately ([`recorder`]). So there was no other leader at the time of the heartbeat. A
//!   later leader gives every node a full time to live, which ends later than that of the heartbeat.
//! - `Expire` is proposed in the session's term or not at all, and names the epochs that the leader saw. Its
//!   nodes are marked before that. A heartbeat of a marked node is not recorded, but waits for a `Return`,
//!   which gives the node a new epoch ([`table`], [`returns`]). The marks outlive the session while its term
//!   may still commit the `Expire`.
//! - The session ends before leadership is transferred ([`LeaseKeeper::pause`]).
//!
//! Modules import each other in one direction: `clock` ← `table` ← `sessions` ← `returns`, `expiry` ←
//! `recorder` ← `relay` ← `keeper`. `cluster` connects them to the rest of the member.
//! [`displacement`] ends silent nodes early if another service has their address.
//!
//! Imported by `member`.

mod clock;
mod cluster;
mod displacement;
mod expiry;
mod keeper;
mod recorder;
mod relay;
mod returns;
mod sessions;
mod table;

#[cfg(test)]
mod tests;

pub(crate) use cluster::RaftCluster;
pub(crate) use displacement::Displacer;
pub(crate) use keeper::LeaseKeeper;
pub(crate) use sessions::LeaseSessions;
pub use table::LeaseStats;
