//! The messages about starts and data directories.

use derive_more::Display;
use kenger_state::{Schema, since};
use kenger_types::{ClusterId, MemberId};
use serde::{Deserialize, Serialize, Serializer};
use thiserror::Error;

use crate::storage::Position;

/// Random id of one start of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Deserialize, Display)]
#[display("{_0:032x}")]
pub(crate) struct StartId(pub(super) u128);

/// Its messages and records have schema V2 or later.
impl Serialize for StartId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        since::needs(Schema::V2);
        serializer.serialize_newtype_struct("StartId", &self.0)
    }
}

/// A member's memory of another one's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Remembered {
    /// The last accepted start.
    pub(crate) start: StartId,
    /// The directory was at least this far.
    pub(crate) position: Position,
}

/// Sent by both members at the beginning of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Introduction {
    pub(crate) start: StartId,
    /// The sender's memory of the receiver.
    pub(crate) remembered: Option<Remembered>,
    pub(crate) position: Position,
    pub(crate) has_leader: bool,
}

/// Refuses a start.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// A different process with the same identity answers at the member's address.
    #[error(
        "another process runs as member {0} and responds at that member's address, so this one ends: it has a copy of \
         the other's data directory. To let this one take over, stop the other one first"
    )]
    OtherProcess(MemberId),
    /// `member` has applied entries that are not in the history of `by`.
    #[error(
        "member {by} follows another history than the one that member {member} has applied: some member was started \
         from an old copy of its data directory, and the cluster has lost writes. The data directory of member \
         {member} still has them, perhaps as the only one, and was not changed: keep it. To let member {member} join \
         the cluster as it is now, move the directory away, start with an empty one, and run `kengerctl member replace \
         {member}`"
    )]
    OtherHistory {
        /// A member of the working cluster.
        by: MemberId,
        /// The member that ends.
        member: MemberId,
    },
    /// The cluster of `member` was replaced by the cluster `by`.
    #[error(
        "cluster {by} has replaced the cluster of member {member}, after `kenger restore` or `kenger recover`. The data \
         directory of member {member} was not changed, and may have writes that the new cluster lacks: keep it. To let the \
         member join the new cluster, start it with an empty directory and run `kengerctl member add {member}` with its \
         address"
    )]
    ClusterReplaced { by: ClusterId, member: MemberId },
    /// The cluster has removed the member, or given its id to another data directory.
    #[error(
        "member {0} was removed from the cluster, or another data directory has replaced this one. If no member {0} runs, \
         start it with an empty data directory, and run `kengerctl member add {0}` with its address"
    )]
    MemberRemoved(MemberId),
    /// Only this connection is refused.
    #[error("{0}")]
    Other(String),
}
