//! The errors of this crate. Each one shows whether anything may have been done.
//!
//! Errors of writes, reads and membership changes are also sent between members, so variants are only added
//! at the end.

use std::path::{Path, PathBuf};

use kenger_state::Rejection;
use kenger_types::MemberId;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A command was not carried out, or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum ProposeError {
    /// The state machine refused the command. It is committed, and has changed nothing.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// No leader is known, or the leader has no quorum. Nothing was done.
    #[error("no leader: {0}; try again, or ask another member")]
    NoLeader(String),
    /// Too many writes are under way. Nothing was done.
    #[error("{0} writes are already in progress; try again later")]
    TooMany(usize),
    /// The command was sent and not answered. It may have been applied, or may yet be applied.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// The member is stopping. Nothing was done.
    #[error("the member is stopping; ask another one")]
    Stopping,
    /// Not every member could read the command. Nothing was done. Never sent between members.
    #[error(
        "this needs the data format of the current release, which takes effect once all members have run it at the same time; \
         upgrade, start or remove the others, then try again"
    )]
    Unsupported,
}

impl ProposeError {
    /// Returns true if nothing was done, so that the same command may be sent again.
    pub const fn is_retryable(&self) -> bool {
        match self {
            ProposeError::NoLeader(_)
            | ProposeError::TooMany(_)
            | ProposeError::Stopping
            | ProposeError::Unsupported => true,
            ProposeError::Rejected(_) | ProposeError::Unknown(_) => false,
        }
    }
}

/// A linearizable read, or a heartbeat, was not possible. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum ReadError {
    /// No leader is known, or the leader has no quorum.
    #[error(
        "no leader: {0}; try again, ask another member, or accept stale data (consistency=stale, --stale)"
    )]
    NoLeader(String),
    /// This member has not applied the leader's index in time.
    #[error("this member did not catch up with the leader within {0} ms; ask another member")]
    Behind(u64),
    /// Too many requests wait.
    #[error("{0} requests are waiting already; try again later")]
    TooMany(usize),
    /// The member is stopping.
    #[error("the member is stopping; ask another one")]
    Stopping,
}

/// A change of the membership was not carried out, or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum MembershipError {
    /// No leader can commit a change now. Names the leader if it is known. Nothing was done.
    #[error("no leader with a majority accepted the request; check `kengerctl cluster status`, then retry")]
    NotLeader(Option<MemberId>),
    /// The change is not possible now. Nothing was done.
    #[error("{0}")]
    Refused(String),
    /// The change may have been made, or may yet be made. Making the same change again completes it.
    #[error("the outcome is unknown: {0}; check the membership, then make the change again")]
    Unknown(String),
    /// An earlier change is not committed yet. Nothing was done. Never sent between members.
    #[error(
        "a change of the membership is pending, and needs a majority of both the old and the new voters; repair the members \
         that `kengerctl cluster status` names, then retry"
    )]
    Pending,
}

/// A CA was not added or retired, or the outcome is unknown.
#[derive(Debug, Error)]
pub enum TrustError {
    /// The change is not possible now. Nothing was done.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// A certificate or an ACME setting was not changed, or the outcome is unknown.
#[derive(Debug, Error)]
pub enum CertificateError {
    /// A field of the request is invalid. Nothing was done.
    #[error("{field}: {message}")]
    Invalid { field: &'static str, message: String },
    /// The cluster or the CA cannot do it now. Nothing was done.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl CertificateError {
    pub(crate) fn invalid(field: &'static str, message: impl Into<String>) -> Self {
        Self::Invalid { field, message: message.into() }
    }
}

impl From<kenger_types::Invalid> for CertificateError {
    fn from(error: kenger_types::Invalid) -> Self {
        Self::Rejected(error.0)
    }
}

/// A running member cannot continue.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FatalError {
    /// The data directory must not be used. It was not changed.
    #[error("{0}")]
    DataDir(String),
    /// Another reason, for instance a failed sync.
    #[error("{0}")]
    Other(String),
}

/// A member could not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The directory belongs to another member, cluster or engine, or is unusable.
    #[error("data directory {path}: {reason}")]
    DataDir { path: PathBuf, reason: String },
    /// The configuration, or the identity in the data directory, does not fit the cluster.
    #[error("{0}")]
    Identity(String),
    /// The store is damaged, or does not sync reliably.
    #[error("store: {0}")]
    Store(String),
    #[error("raft: {0}")]
    Raft(String),
    #[error("cannot start the threads for reads: {0}")]
    Threads(String),
    #[error(transparent)]
    Tls(#[from] kenger_tls::Error),
}

impl StartError {
    pub(crate) fn data_dir(path: &Path, reason: impl Into<String>) -> Self {
        Self::DataDir { path: path.to_owned(), reason: reason.into() }
    }
}
