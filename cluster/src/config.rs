//! The configuration of a member. The program checks the values when it reads its settings.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use kenger_types::MemberId;
use serde::{Deserialize, Serialize};

use crate::secret::PeerSecret;

/// The storage engine of the log. A data directory works only with the engine that made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    Sled,
    Redb,
}

impl StoreKind {
    /// Returns the engine's name in settings and in files of the data directory.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            StoreKind::Sled => "sled",
            StoreKind::Redb => "redb",
        }
    }
}

/// A member in the static list, with which a cluster is started for the first time. The members compare their
/// lists, so fields are only added at the end.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StaticMember {
    /// 1 or more, unique.
    pub id: MemberId,
    /// `host:port` where the other members reach it.
    pub peer: String,
    /// `host:port` where members and clients reach its HTTP API.
    pub api: String,
}

/// Formats a member list for messages.
pub(crate) fn format_members(members: &[StaticMember]) -> String {
    let members: Vec<_> =
        members.iter().map(|member| format!("{}={}/{}", member.id, member.peer, member.api)).collect();
    format!("[{}]", members.join(" "))
}

/// When a member with an empty data directory may found a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Founding {
    /// As soon as all listed members agree.
    Immediately,
    /// After this time, in which a cluster that already has this member can call it.
    After(Duration),
    /// Not at all. The text tells the operator what to do.
    Never(String),
}

#[derive(Clone, derive_more::Debug)]
pub struct MemberConfig {
    pub id: MemberId,
    /// All members, with this one. Must be the same on each member, unless this one `joins`.
    pub members: Vec<StaticMember>,
    /// This member waits until a running cluster adds it, and never starts one.
    pub joins: bool,
    pub founding: Founding,
    /// The address that the API is bound to. Used if `members` has outdated addresses of this member.
    pub bound_api: Option<SocketAddr>,
    pub data_dir: PathBuf,
    pub store: StoreKind,
    /// Members prove to each other that they know it. Never sent.
    #[debug(skip)]
    pub peer_secret: PeerSecret,
    /// Also offered and accepted while the secret is rotated.
    #[debug(skip)]
    pub previous_peer_secret: Option<PeerSecret>,
    pub timing: Timing,
    pub compaction: Compaction,
    pub lease: LeaseTimes,
    /// Revisions of the feed that are kept for subscribers that resume.
    pub feed_ring_revisions: usize,
}

impl MemberConfig {
    /// Returns the current secret, then the previous one.
    pub(crate) fn peer_secrets(&self) -> impl Iterator<Item = &PeerSecret> {
        std::iter::once(&self.peer_secret).chain(&self.previous_peer_secret)
    }

    pub(crate) fn has_public_secret(&self) -> bool {
        self.peer_secrets().any(PeerSecret::is_public)
    }

    /// Returns the addresses of this member.
    pub(crate) fn own(&self) -> StaticMember {
        let own = self.members.iter().find(|member| member.id == self.id);
        own.cloned().unwrap_or_else(|| StaticMember { id: self.id, peer: String::new(), api: String::new() })
    }
}

/// Timers of Raft and of requests to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Interval between heartbeats of the leader.
    pub heartbeat_interval: Duration,
    /// Shortest silence of the leader after which a follower asks for votes.
    pub election_timeout_min: Duration,
    /// Longest such silence.
    pub election_timeout_max: Duration,
    /// A request waits this long for a leader, and then fails with "no leader".
    pub leader_wait: Duration,
    /// A write waits this long for a quorum. After that its outcome is unknown.
    pub commit_timeout: Duration,
}

impl Timing {
    /// After a message of the leader, a follower votes for no other member for this time.
    pub(crate) fn leader_lease(&self) -> Duration {
        self.election_timeout_max / 2
    }

    /// A disk, link or commit that makes no progress for this long has stalled. Shorter pauses are normal on a busy machine.
    pub(crate) fn stall_limit(&self) -> Duration {
        self.election_timeout_max.max(Duration::from_secs(1))
    }

    /// No other member can have been elected within this time after a request that a quorum has answered.
    pub(crate) fn quorum_trust(&self) -> Duration {
        self.election_timeout_min.min(self.leader_lease())
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(500),
            election_timeout_max: Duration::from_millis(1_000),
            leader_wait: Duration::from_secs(3),
            commit_timeout: Duration::from_secs(5),
        }
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Rules for snapshots and for the log entries that they include.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compaction {
    /// Take a snapshot after this many entries.
    pub snapshot_after_entries: u64,
    /// Take a snapshot after this many bytes of entries at the latest. A small state gets one earlier.
    pub snapshot_after_bytes: u64,
    /// Take a snapshot after this time, if an entry was applied since the last one.
    pub snapshot_after: Duration,
    /// Keep this many entries before the snapshot, for followers that are a little behind. Fewer are kept if they are large.
    pub keep_entries: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self {
            snapshot_after_entries: 20_000,
            snapshot_after_bytes: 32 << 20,
            snapshot_after: Duration::from_secs(3_600),
            keep_entries: 5_000,
        }
    }
}

/// Rules for nodes that send no heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTimes {
    /// A silent node goes offline after this time, unless it registered with its own.
    pub ttl: Duration,
    /// A silent node is deleted after this time, counted from its last heartbeat. Longer than `ttl`. A node
    /// with a longer time to live of its own is deleted later by the difference.
    pub delete_after: Duration,
    /// Interval between checks for expired leases.
    pub tick: Duration,
}

impl Default for LeaseTimes {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(30),
            delete_after: Duration::from_secs(120),
            tick: Duration::from_millis(500),
        }
    }
}
