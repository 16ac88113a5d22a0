//! The state of the members, and requests that change the membership.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClusterId, MemberId, Revision, Timestamp};

pub(crate) mod paths {
    /// `GET` [`ClusterStatus`](super::ClusterStatus).
    pub const CLUSTER_STATUS: &str = "/api/cluster/status";
    /// `POST` [`ClusterReplaces`](super::ClusterReplaces).
    pub const CLUSTER_REPLACES: &str = "/api/cluster/replaces";
    /// `POST` [`TransferLeader`](super::TransferLeader).
    pub const TRANSFER_LEADER: &str = "/api/cluster/transfer-leader";
    /// `GET`: a [`MemberAddress`](super::MemberAddress) for each member.
    pub const MEMBER_LIST: &str = "/api/cluster/member/list";
    /// `POST` [`MemberAdd`](super::MemberAdd).
    pub const MEMBER_ADD: &str = "/api/cluster/member/add";
    /// `POST` [`MemberSelect`](super::MemberSelect).
    pub const MEMBER_PROMOTE: &str = "/api/cluster/member/promote";
    /// `POST` [`MemberSelect`](super::MemberSelect).
    pub const MEMBER_REMOVE: &str = "/api/cluster/member/remove";
    /// `POST` [`MemberReplace`](super::MemberReplace).
    pub const MEMBER_REPLACE: &str = "/api/cluster/member/replace";
    /// `GET`: the whole state as a file.
    pub const BACKUP: &str = "/api/cluster/backup";
}

/// The address of a member's HTTP API.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct MemberAddress {
    /// The member's id.
    pub id: MemberId,
    /// `host:port`, as in the cluster's list of members.
    pub api: String,
}

/// A member's present role in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// Orders all writes and receives the nodes' heartbeats.
    Leader,
    /// Replicates the leader's log, and votes.
    Follower,
    /// Has started an election and has no majority yet.
    Candidate,
    /// Replicates the leader's log without a vote.
    Learner,
    /// Does not answer the member that reports the status.
    Unreachable,
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            MemberRole::Leader => "leader",
            MemberRole::Follower => "follower",
            MemberRole::Candidate => "candidate",
            MemberRole::Learner => "learner",
            MemberRole::Unreachable => "unreachable",
        })
    }
}

/// The answer of `/healthz`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Health {
    /// `up`
    pub status: String,
    /// The member's wall clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
}

impl Health {
    /// Returns the response of a member with this wall clock.
    pub fn new(time: Timestamp) -> Self {
        Self { status: "up".to_owned(), time: Some(time) }
    }
}

/// The cluster as one member sees it: the answer of `cluster/status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
// Generated clients use this name.
#[schemars(rename = "ClusterStatusWithClusterDetails")]
#[non_exhaustive]
pub struct ClusterStatus {
    /// `None` until all members have started for the first time.
    pub cluster_id: Option<ClusterId>,
    /// The member that answered.
    pub member_id: MemberId,
    /// The leader, if the member knows one.
    pub leader_id: Option<MemberId>,
    /// The present Raft term. Each election adds a random number, so it does not count elections.
    pub term: u64,
    /// The revision that the answering member has applied.
    pub revision: Revision,
    /// Earlier clusters that this one has replaced, the latest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<ClusterId>,
    /// All members, sorted by id.
    pub members: Vec<MemberStatus>,
    /// For how long the leader has led, by its own report. Absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_seconds: Option<u64>,
    /// False if writes through the responding member are known to fail. Only `cluster/problems` tries one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commits: Option<bool>,
    /// How many more voters may fail, whichever they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_tolerance: Option<u64>,
}

impl ClusterStatus {
    /// Returns the status of a cluster that has not started, and has no leader.
    pub fn new(member_id: MemberId, term: u64, revision: Revision, members: Vec<MemberStatus>) -> Self {
        Self {
            cluster_id: None,
            member_id,
            leader_id: None,
            term,
            revision,
            replaces: Vec::new(),
            members,
            leader_seconds: None,
            commits: None,
            failure_tolerance: None,
        }
    }

    /// Returns true if the member did not answer the member that reports the status.
    pub fn is_silent(&self, id: MemberId) -> bool {
        self.members.iter().any(|member| member.id == id && !member.is_reachable())
    }

    /// Returns the reason why the cluster cannot take writes; `None` if a leader and a majority answer.
    pub fn outage(&self) -> Option<Outage<'_>> {
        if let Some(leader) = self.leader_id.filter(|leader| self.is_silent(*leader)) {
            return Some(Outage::SilentLeader(leader));
        }
        if self.leader_id.is_none()
            && self.members.iter().any(|member| member.id == self.member_id && member.problem.is_some())
        {
            return Some(Outage::WaitsForOperator);
        }
        let (reachable, silent): (Vec<_>, Vec<_>) =
            self.members.iter().filter(|member| member.voter).partition(|member| member.is_reachable());
        let all = reachable.len() + silent.len();
        Some(if self.cluster_id.is_none() {
            Outage::NotStarted { all }
        } else if reachable.len() < all / 2 + 1 {
            Outage::NoQuorum { reachable: reachable.len(), all, silent }
        } else if self.leader_id.is_some() {
            return None;
        } else {
            Outage::Election
        })
    }
}

/// The reason why a cluster cannot take writes, as one member sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outage<'a> {
    /// The leader does not answer this member. If it is down, the others elect another one within seconds.
    SilentLeader(MemberId),
    /// This member cannot take part before an operator has helped; see its [problem](MemberStatus::problem).
    WaitsForOperator,
    /// The cluster has not started yet. The first start needs all members.
    NotStarted {
        /// Their number.
        all: usize,
    },
    /// This member reaches too few others.
    NoQuorum {
        /// The number of members that it reaches, with itself.
        reachable: usize,
        /// The number of all members that vote.
        all: usize,
        /// The members that do not answer.
        silent: Vec<&'a MemberStatus>,
    },
    /// The members elect a leader, which takes about a second.
    Election,
}

/// Body of `cluster/replaces`: makes the gateways of an earlier cluster follow this one. The answer lists all
/// clusters that this one has replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterReplaces {
    /// The id of the earlier cluster.
    pub cluster_id: ClusterId,
}

/// Body of `member/replace`: gives a member a new data directory after the old one was lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberReplace {
    /// The member's id.
    pub id: MemberId,
    /// `host:port` for connections between members. Default: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
}

/// Body of `member/add`: adds a member that runs already, with an empty data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberAdd {
    /// The id that the member was started with. No other member has it.
    pub id: MemberId,
    /// `host:port` for connections between members.
    pub peer: String,
    /// True if the member shall not vote until it is promoted.
    #[serde(default)]
    pub learner: bool,
}

/// Body of `member/promote` and `member/remove`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberSelect {
    /// The member's id.
    pub id: MemberId,
}

/// Response of `tls/join`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinHint {
    /// `HOST:PORT` at which a new member can prove the peer secret and ask to join.
    pub peer: String,
}

/// Body of `transfer-leader`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferLeader {
    /// The next leader. Default: the member that has the most log entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<MemberId>,
}

/// Answer to a change of the membership. Each request takes one step: repeat it until the step is
/// [`MemberStep::Done`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberProgress {
    /// The member's id.
    pub id: MemberId,
    /// The step that was taken.
    pub step: MemberStep,
    /// The number of log entries that the member still lacks, if known.
    pub behind: Option<u64>,
}

/// A step of a change of the membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MemberStep {
    /// The old data directory was removed from the cluster and no longer counts towards a quorum.
    Removed,
    /// The member was added with its new data directory. It receives the data and does not vote yet.
    Added,
    /// The member still lacks too many entries to vote.
    CatchingUp,
    /// The change is complete.
    Done,
    /// The member to remove was the leader. Another one leads now.
    LeadershipTransferred,
}

/// Identifies the replicated state of a member after an entry of the log. All members must have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StateDigest {
    /// The index of the log entry.
    pub index: u64,
    /// The revision of the state.
    pub revision: Revision,
    /// The format of the state. Digests of different formats are not comparable.
    pub format: u16,
    /// CRC32C of the state.
    pub checksum: u32,
}

/// The state of a member's disk, measured every ten seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiskStatus {
    /// Free space of the file system with the data directory. 0 if it is unknown, together with `total_bytes`.
    pub free_bytes: u64,
    /// Size of the file system.
    pub total_bytes: u64,
    /// Mean duration of the log's syncs except the longest, in microseconds. `None` if there were only a few.
    pub sync_micros: Option<u64>,
}

/// Less free space than this is worth a warning, and less than a tenth of the disk on small ones.
const FREE_BYTES_LOW: u64 = 1 << 30;
/// Slower syncs are worth a warning.
const SYNC_MICROS_SLOW: u64 = 100_000;

impl DiskStatus {
    /// Returns true if the disk will be full soon.
    pub fn is_nearly_full(&self) -> bool {
        self.total_bytes > 0 && self.free_bytes < FREE_BYTES_LOW.min(self.total_bytes / 10)
    }

    /// Returns true if writes take long because of the disk.
    pub fn is_slow(&self) -> bool {
        self.sync_micros.is_some_and(|micros| micros >= SYNC_MICROS_SLOW)
    }

    /// Returns what an operator has to do, if the disk is nearly full or slow.
    pub fn warning(&self) -> Option<String> {
        let full = self.is_nearly_full().then(|| {
            let (free, total) = (self.free_bytes >> 20, self.total_bytes >> 20);
            format!("the disk is nearly full: {free} MB of {total} MB are free. Free up space: the member stops when it is full")
        });
        let slow = self.sync_micros.filter(|_| self.is_slow()).map(|micros| {
            format!(
                "the disk is slow: a sync of the log takes {} ms. Use a local SSD without other busy programs; `kenger doctor` \
                 measures it",
                micros / 1_000
            )
        });
        let warnings: Vec<_> = full.into_iter().chain(slow).collect();
        (!warnings.is_empty()).then(|| warnings.join("; "))
    }
}

/// The state of one member. Values that only the member itself knows are `None` while it is unreachable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member's id.
    pub id: MemberId,
    /// The member's present role.
    pub role: MemberRole,
    /// True if the member counts towards a quorum.
    pub voter: bool,
    /// `host:port` of the member's HTTP API.
    pub api: String,
    /// `host:port` for connections between members.
    pub peer: String,
    /// The Raft term that the member is in.
    pub term: Option<u64>,
    /// The index of the last log entry that the member has stored.
    pub last_log_index: Option<u64>,
    /// The index of the last log entry that the member has applied.
    pub applied_index: Option<u64>,
    /// The number of entries that the leader has applied and this member has not.
    pub lag: Option<u64>,
    /// The revision that the member has applied.
    pub revision: Option<Revision>,
    /// The size of the member's data directory in bytes.
    pub disk_bytes: Option<u64>,
    /// Seconds since the member's process started.
    pub uptime_seconds: Option<u64>,
    /// The version of the member's program.
    pub version: Option<String>,
    /// The digest of the member's state at the last checkpoint, about every ten seconds while the state changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<StateDigest>,
    /// The state of the member's disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskStatus>,
    /// A danger for the member, although it works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The reason why the member does not answer, or the step that it needs from an operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl MemberStatus {
    /// Returns the status of a member that has reported nothing.
    pub fn new(id: MemberId, role: MemberRole, voter: bool, api: String, peer: String) -> Self {
        Self {
            id,
            role,
            voter,
            api,
            peer,
            term: None,
            last_log_index: None,
            applied_index: None,
            lag: None,
            revision: None,
            disk_bytes: None,
            uptime_seconds: None,
            version: None,
            digest: None,
            disk: None,
            warning: None,
            problem: None,
        }
    }

    /// Returns true if the member answers the member that reports the status.
    pub fn is_reachable(&self) -> bool {
        self.role != MemberRole::Unreachable
    }
}
