//! The requests between members and their answers. Variants and fields are only added at the end.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kenger_state::{Actor, Command, Schema, since};
use kenger_types::api::NodeAddress;
use kenger_types::cluster::{DiskStatus, MemberProgress, MemberRole, StateDigest};
use kenger_types::review::Confirmed;
use kenger_types::{ClusterId, Incarnation, MemberId, NamespaceName, NodeId, Revision};
use openraft::alias::{SnapshotMetaOf, VoteOf};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::handshake::Purpose;
use super::raft_message::{AppendResponse, VoteRequest};
use super::vitals::Vitals;
use crate::config::StaticMember;
use crate::error::{MembershipError, ProposeError, ReadError};
use crate::outcome::{Committed, HeartbeatOutcome, NodeAges};
use crate::raft_types::TypeConfig;
use crate::review::Objection;
use crate::storage::Position;
use crate::trust::TrustReport;

/// The id of the pings and receipts that no caller waits for.
pub(super) const UNAWAITED_ID: u64 = u64::MAX;

/// A request to another member.
#[derive(Debug, Serialize, Deserialize)]
#[serde(remote = "Self")] // See `versioned`.
pub(crate) enum Request {
    /// Asks for the identity and the member list. Also answered by a member that belongs to no cluster yet.
    Probe(Vec<StaticMember>),
    /// Raft: brings entries, or a heartbeat of the leader.
    Append(AppendEntriesRequest<TypeConfig>),
    /// Raft: asks for a vote.
    Vote(VoteRequest),
    /// Raft: asks for a vote without counting it, to test whether an election can succeed.
    PreVote(VoteRequest),
    /// Raft: transfers leadership to the receiver.
    TransferLeader(TransferLeaderRequest<TypeConfig>),
    /// Begins a snapshot, or resumes the same one. Another unfinished one is discarded.
    SnapshotBegin(SnapshotHead),
    /// Brings the next chunk of the snapshot.
    SnapshotChunk(SnapshotChunk),
    /// Installs the snapshot, which is complete.
    SnapshotFinish,
    /// Proposes a command on the leader. Other members refuse it, and never forward it.
    Propose(Command, #[serde(with = "since::v4")] Actor),
    /// Asks the leader for the index that a linearizable read must include.
    ReadIndex,
    /// Brings heartbeats of nodes to the leader.
    Heartbeats(Vec<NodeAddress>),
    /// Asks the leader for the last heartbeats of the nodes in these namespaces, or in all if none is named.
    LastHeard(Vec<NamespaceName>),
    /// Asks for the status of the receiver.
    Status,
    /// Reports how far the sender's data directory is, and the addresses where it is reached.
    Position(Position, StaticMember),
    /// Asks the leader for the next step of a change of the membership.
    ChangeMembers(MemberChange, #[serde(with = "since::v4")] Actor),
    /// A question about gateways, see [`crate::gateways`].
    Gateways(Bytes),
    /// Informs a member that its state differs from that of others.
    StateDiffers(StateDifference),
    /// Asks for the certificates and recent clients of the member's API.
    TlsReport,
    /// Asks for the receiver's wall clock.
    Clock,
    /// Asks for a [`Response::Receipt`] that echoes these bytes. The connection responds, whatever else the member waits for.
    Ping(Bytes),
    /// Brings the sender's vitals, and asks for the receiver's.
    Vitals(Box<Vitals>),
    /// Asks the receiver to show that it could commit an entry, and reach these members; see [`crate::health::Rehearsal`].
    Rehearse(BTreeSet<MemberId>),
    /// Asks the receiver to sync its log. The bytes stand for an entry, and are discarded.
    Sync(Bytes),
    /// Asks the leader how long ago it heard from these nodes.
    NodeAges(Vec<NodeId>),
    /// A message about direct callers, see [`crate::callers`].
    Callers(Bytes),
    /// As [`Request::Propose`], unless the leader's [review](crate::review) objects.
    Review(Command, Actor, Confirmed),
}

/// The state of a member differs from that of others after a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateDifference {
    pub(crate) index: u64,
    /// The checksum that a majority has. `None` if there is no majority.
    pub(crate) majority: Option<u32>,
}

impl Request {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Request::Probe(_) => "probe",
            Request::Append(_) => "append",
            Request::Vote(_) => "vote",
            Request::PreVote(_) => "pre-vote",
            Request::TransferLeader(_) => "transfer leader",
            Request::SnapshotBegin(_) => "snapshot begin",
            Request::SnapshotChunk(_) => "snapshot chunk",
            Request::SnapshotFinish => "snapshot finish",
            Request::Propose(..) => "propose",
            Request::ReadIndex => "read index",
            Request::Heartbeats(_) => "heartbeats",
            Request::LastHeard(_) => "last heard",
            Request::Status => "status",
            Request::Position(..) => "position",
            Request::ChangeMembers(..) => "change members",
            Request::Gateways(_) => "gateways",
            Request::StateDiffers(_) => "state differs",
            Request::TlsReport => "tls report",
            Request::Clock => "clock",
            Request::Ping(_) => "ping",
            Request::Vitals(_) => "vitals",
            Request::Rehearse(_) => "rehearse",
            Request::Sync(_) => "sync",
            Request::NodeAges(_) => "node ages",
            Request::Callers(_) => "callers",
            Request::Review(..) => "review",
        }
    }

    /// Returns the first schema that has the request. A member that does not know it closes the connection.
    pub(crate) const fn since(&self) -> Schema {
        match self {
            Request::Position(..)
            | Request::ChangeMembers(..)
            | Request::Gateways(_)
            | Request::StateDiffers(_) => Schema::V2,
            Request::TlsReport => Schema::V4,
            Request::Clock => Schema::V5,
            Request::Ping(_)
            | Request::Vitals(_)
            | Request::Rehearse(_)
            | Request::Sync(_)
            | Request::NodeAges(_) => Schema::V7,
            Request::Callers(_) => Schema::V9,
            Request::Review(..) => Schema::V10,
            _ => Schema::V1,
        }
    }

    /// Returns true if the request belongs on a connection of this purpose. Without a cluster, a member has
    /// connections for probes only.
    pub(crate) const fn fits(&self, purpose: Purpose) -> bool {
        match self {
            Request::Probe(_) => matches!(purpose, Purpose::Probe),
            Request::Append(_) => matches!(purpose, Purpose::Control | Purpose::Log),
            Request::Vote(_)
            | Request::PreVote(_)
            | Request::TransferLeader(_)
            | Request::Vitals(_)
            | Request::Rehearse(_) => {
                matches!(purpose, Purpose::Control)
            }
            Request::SnapshotBegin(_)
            | Request::SnapshotChunk(_)
            | Request::SnapshotFinish
            | Request::Sync(_) => {
                matches!(purpose, Purpose::Snapshot)
            }
            Request::Propose(..)
            | Request::Review(..)
            | Request::ReadIndex
            | Request::Status
            | Request::Position(..)
            | Request::ChangeMembers(..)
            | Request::Gateways(_)
            | Request::StateDiffers(_)
            | Request::Callers(_)
            | Request::TlsReport
            | Request::Clock => matches!(purpose, Purpose::Client),
            Request::Heartbeats(_) | Request::LastHeard(_) | Request::NodeAges(_) => {
                matches!(purpose, Purpose::Lease)
            }
            Request::Ping(_) => true,
        }
    }
}

/// The answer to a request.
#[derive(Debug, Serialize, Deserialize)]
#[serde(remote = "Self")] // See `versioned`.
pub(crate) enum Response {
    /// The member did not act on the request, for this reason.
    Refused(String),
    /// To [`Request::Probe`].
    Probe(ProbeAnswer),
    /// To [`Request::Append`].
    Append(AppendResponse),
    /// To [`Request::Vote`] and [`Request::PreVote`].
    Vote(VoteResponse<TypeConfig>),
    /// To [`Request::TransferLeader`].
    TransferLeader(TransferLeaderResponse<TypeConfig>),
    /// To [`Request::SnapshotBegin`] and [`Request::SnapshotChunk`]: the next chunk may come.
    SnapshotContinue,
    /// To [`Request::SnapshotFinish`].
    SnapshotInstalled(SnapshotResponse<TypeConfig>),
    /// To [`Request::Propose`].
    Proposed(Result<Committed, ProposeError>),
    /// To [`Request::ReadIndex`].
    ReadIndex(Result<u64, ReadError>),
    /// To [`Request::Heartbeats`], in the same order.
    Heartbeats(Result<Vec<HeartbeatOutcome>, ReadError>),
    /// To [`Request::LastHeard`], in milliseconds since 1970.
    LastHeard(Result<Vec<(NodeId, u64)>, ReadError>),
    /// To [`Request::Status`].
    Status(Box<MemberReport>),
    /// To [`Request::Position`], [`Request::StateDiffers`] and [`Request::Sync`].
    Noted,
    /// To [`Request::ChangeMembers`].
    MembersChanged(Result<MemberProgress, MembershipError>),
    /// To [`Request::Gateways`].
    Gateways(Result<Bytes, ReadError>),
    /// To [`Request::Position`]: the cluster does not list the sender.
    Removed,
    /// To [`Request::TlsReport`], as JSON.
    TlsReport(Bytes),
    /// To [`Request::Clock`]: the member's wall clock and the cluster's time if it knows it, in milliseconds since 1970.
    Clock { own_ms: u64, cluster_ms: Option<u64> },
    /// To [`Request::Ping`]: how many bytes of requests the connection has brought. After the first ping, it is also sent
    /// whenever a part of a request has arrived.
    Receipt { bytes: u64, echo: Bytes },
    /// To [`Request::Vitals`].
    Vitals(Box<Vitals>),
    /// To [`Request::Rehearse`]: how long the commit took.
    Rehearsed(Duration),
    /// To [`Request::NodeAges`].
    NodeAges(Result<Vec<NodeAges>, ReadError>),
    /// To [`Request::Callers`].
    Callers(Result<Bytes, ReadError>),
    /// To [`Request::Review`].
    Reviewed(Result<Result<Committed, Objection>, ProposeError>),
}

impl Response {
    /// Returns the first schema that has the answer.
    const fn since(&self) -> Schema {
        match self {
            Response::Noted | Response::MembersChanged(_) | Response::Gateways(_) | Response::Removed => {
                Schema::V2
            }
            Response::TlsReport(_) => Schema::V4,
            Response::Clock { .. } => Schema::V5,
            Response::Receipt { .. }
            | Response::Vitals(_)
            | Response::Rehearsed(_)
            | Response::NodeAges(_) => Schema::V7,
            Response::Callers(_) => Schema::V9,
            Response::Reviewed(_) => Schema::V10,
            _ => Schema::V1,
        }
    }

    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Response::Refused(_) => "refusal",
            Response::Probe(_) => "probe",
            Response::Append(_) => "append",
            Response::Vote(_) => "vote",
            Response::TransferLeader(_) => "transfer leader",
            Response::SnapshotContinue => "snapshot continue",
            Response::SnapshotInstalled(_) => "snapshot installed",
            Response::Proposed(_) => "proposed",
            Response::ReadIndex(_) => "read index",
            Response::Heartbeats(_) => "heartbeats",
            Response::LastHeard(_) => "last heard",
            Response::Status(_) => "status",
            Response::Noted => "noted",
            Response::MembersChanged(_) => "members changed",
            Response::Gateways(_) => "gateways",
            Response::Removed => "removed",
            Response::TlsReport(_) => "tls report",
            Response::Clock { .. } => "clock",
            Response::Receipt { .. } => "receipt",
            Response::Vitals(_) => "vitals",
            Response::Rehearsed(_) => "rehearsed",
            Response::NodeAges(_) => "node ages",
            Response::Callers(_) => "callers",
            Response::Reviewed(_) => "reviewed",
        }
    }
}

/// Serializes enums that grow. A variant of a newer schema sets the schema of its message.
macro_rules! versioned {
    ($($name:ident)+) => {
        $(
            impl Serialize for $name {
                fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    since::needs(self.since());
                    $name::serialize(self, serializer)
                }
            }

            impl<'de> Deserialize<'de> for $name {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    $name::deserialize(deserializer)
                }
            }
        )+
    };
}

pub(super) use versioned;

versioned!(Request Response);

/// A change of the membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Adds a member, and lets it vote when it has caught up, unless it shall stay a `learner`. It must run already at
    /// the address `peer`, with an empty data directory and a member list that names the members of this cluster.
    Add { id: MemberId, peer: String, learner: bool },
    /// Lets a learner vote when it has caught up.
    Promote(MemberId),
    /// Removes a member. It cannot return with any data directory unless it is added again.
    Remove(MemberId),
    /// Gives a member a new data directory. It must run already, with an empty one, at the address `peer` or at its old
    /// one.
    Replace { id: MemberId, peer: Option<String> },
    /// Makes this member the leader; by default the member that has the most log entries.
    TransferLeadership(Option<MemberId>),
}

/// The answer to a probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProbeAnswer {
    pub(crate) incarnation: Incarnation,
    pub(crate) cluster: Option<ClusterId>,
    /// True if Raft has a membership on this member.
    pub(crate) initialized: bool,
    /// The static member list, by id.
    pub(crate) members: Vec<StaticMember>,
}

/// The first message of a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    pub(crate) vote: VoteOf<TypeConfig>,
    pub(crate) meta: SnapshotMetaOf<TypeConfig>,
    /// Size of the whole file.
    pub(crate) bytes: u64,
}

impl SnapshotHead {
    /// Returns true if both announce the same file, given that one member sent them. The vote may differ.
    pub(crate) fn is_same_snapshot(&self, other: &Self) -> bool {
        self.meta == other.meta && self.bytes == other.bytes
    }
}

/// A part of a snapshot file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
}

/// The status that a member reports of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberReport {
    pub(crate) role: MemberRole,
    pub(crate) term: u64,
    pub(crate) last_log_index: u64,
    pub(crate) applied_index: u64,
    pub(crate) revision: Revision,
    /// Size of the data directory.
    pub(crate) disk_bytes: u64,
    pub(crate) uptime_seconds: u64,
    /// The release.
    pub(crate) version: String,
    #[serde(with = "since::v2")]
    pub(crate) digest: Option<StateDigest>,
    #[serde(with = "since::v2")]
    pub(crate) disk: Option<DiskStatus>,
    #[serde(with = "since::v4")]
    pub(crate) trust: Option<TrustReport>,
    /// For how long the member has led.
    #[serde(with = "since::v6")]
    pub(crate) leader_seconds: Option<u64>,
}
