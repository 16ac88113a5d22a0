//! Connections between members: encrypted and authenticated requests over one TCP port, and the identities by which members
//! know each other.
//!
//! A connection serves one [`Purpose`], so that heartbeats and votes never queue behind entries, snapshots or
//! forwarded writes. The [`transport`] opens it with TLS, and both sides prove the peer secret at the [`gate`].
//! Then come a [`handshake`], in which they name their
//! [`identity`], and an [`introduction`], which refuses old data directories. After that one side sends
//! requests, and the other answers them in any order. An error shows whether the request can have been acted
//! on ([`CallError::nothing_happened`]).
//!
//! Modules import each other in one direction: `frame`, `identity`, `raft_message` ← `handshake`, `starts` ← `vitals` ← `gate`,
//! `message`, `introduction` ← `transport`, `window` ← `progress` ← `connection`, `local`, `addresses`, `join` ← `peers`
//! (calls other members), `server` (responds to them).
//!
//! Imported by `raft`, `leader`, `membership`, `lease` and `member`.

mod addresses;
mod connection;
mod frame;
mod gate;
mod handshake;
mod identity;
mod introduction;
mod join;
mod local;
mod message;
mod peers;
mod progress;
mod raft_message;
mod server;
mod starts;
#[cfg(test)]
pub(crate) mod tests;
mod transport;
mod vitals;
mod window;

#[cfg(test)]
pub(crate) use {raft_message::AppendResponse, tests::golden::samples};

pub(crate) use connection::{CallError, PendingAnswer};
pub(crate) use handshake::{Denial, End, Hello, Purpose};
pub(crate) use identity::{IDENTITY_FILE, LocalIdentity, PeerAddress, PeerIdentity, stored_identity};
pub use join::{ClusterOutline, JoinClient};
pub(crate) use join::{JoinRequest, JoinResponse};
pub(crate) use local::{LocalMember, probe, replaced_by};
pub use message::MemberChange;
pub(crate) use message::{
    MemberReport, ProbeAnswer, Request, Response, SnapshotChunk, SnapshotHead, StateDifference,
};
pub(crate) use peers::Peers;
pub(crate) use raft_message::VoteRequest;
pub(crate) use server::{Admission, BoxAnswer, BoxDecision, Server, Service};
pub(crate) use starts::{Refusal, RunningRaft, STARTS_FILE, Starts};
pub(crate) use transport::Transport;
pub(crate) use vitals::{Lead, LinkFault, Vitals};
