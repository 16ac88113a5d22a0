//! Connections between members: authenticated requests over one TCP port, and the identities by which members
//! know each other.
//!
//! A connection serves one [`Purpose`], so that heartbeats and votes never queue behind entries, snapshots or
//! forwarded writes. It begins with a [`handshake`], in which both sides prove the peer secret and their
//! [`identity`], and an [`introduction`], which refuses old data directories. After that one side sends
//! requests, and the other answers them in any order. An error shows whether the request can have been acted
//! on ([`CallError::nothing_happened`]).
//!
//! Modules import each other in one direction: `frame`, `identity`, `secret` ← `handshake`, `starts` ← `message`,
//! `introduction` ← `connection`, `local`, `addresses` ← `peers` (calls other members), `server` (answers them).
//!
//! Imported by `raft`, `leader`, `membership`, `lease` and `member`.

mod addresses;
mod connection;
mod frame;
#[cfg(test)]
mod golden;
mod handshake;
mod identity;
mod introduction;
mod local;
mod message;
mod peers;
mod secret;
mod server;
mod starts;
#[cfg(test)]
pub(crate) mod tests;

#[cfg(test)]
pub(crate) use golden::samples;

pub(crate) use connection::{CallError, PendingAnswer};
pub(crate) use handshake::{Denial, End, Hello, Purpose};
pub(crate) use identity::{IDENTITY_FILE, LocalIdentity, PeerAddress, PeerIdentity, stored_identity};
pub(crate) use local::{LocalMember, probe, replaced_by};
pub use message::MemberChange;
pub(crate) use message::{
    MemberReport, ProbeAnswer, Request, Response, SnapshotChunk, SnapshotHead, StateDifference,
};
pub(crate) use peers::Peers;
pub use secret::normalize_secret;
pub(crate) use server::{Admission, BoxAnswer, BoxDecision, Server, Service};
pub(crate) use starts::{Refusal, RunningRaft, STARTS_FILE, Starts};
