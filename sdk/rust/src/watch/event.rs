//! The events of a watch.

use std::time::Duration;

use kenger_types::cluster::MemberAddress;
use kenger_types::feed::{BookmarkEvent, ChangeEvent, LeaderEvent, SnapshotEvent};
use kenger_types::{ApiError, ClusterId, MemberId, Revision};
use thiserror::Error;

use crate::Endpoint;

/// An event of the feed, or a change of the connection to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEvent {
    /// A member has started to send the feed. Its events follow.
    Connected(Connected),
    /// The watched cluster has been replaced by another one (`kengerctl cluster replaces`), whose snapshot
    /// follows. Nodes that are missing in the snapshot may not have registered there yet, so gateways keep
    /// them as [silent nodes](kenger_types::feed#silent-nodes).
    ClusterReplaced {
        /// The cluster that was watched until now.
        before: ClusterId,
        /// The cluster that is watched from now on.
        now: ClusterId,
    },
    /// The whole state at one revision. Replaces everything received before.
    Snapshot(SnapshotEvent),
    /// All changes of the next revision. Apply them together.
    Change(ChangeEvent),
    /// The connection works, and there are no further changes up to this revision.
    Bookmark(BookmarkEvent),
    /// A stream ended, or an attempt to open one failed. The received state stays valid, and the watch
    /// reconnects by itself.
    Disconnected(Disconnected),
}

/// The member that sends the feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connected {
    /// The member's endpoint.
    pub endpoint: Endpoint,
    /// The cluster that the member belongs to.
    pub cluster_id: ClusterId,
    /// The member's id. `None` if the stream starts with a snapshot, which does not name the member.
    pub member_id: Option<MemberId>,
    /// The leader, if the member reported one.
    pub leader: Option<MemberAddress>,
}

impl Connected {
    /// Returns true if the member reported that it is the leader.
    pub fn is_leader(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| Some(leader.id) == self.member_id)
    }
}

/// A stream that ended, or an attempt that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disconnected {
    /// The endpoint of the member.
    pub endpoint: Endpoint,
    /// The reason.
    pub reason: DisconnectReason,
}

/// The reason why a stream ended, or why an attempt to open one failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// Connecting failed, or the connection broke.
    #[error("{0}")]
    Connection(String),
    /// The member ended the stream without a reason, as a stopping member does.
    #[error("the member ended the stream")]
    Ended,
    /// The member has lost its leader, or is not the leader any more.
    #[error("{}", .0.reason)]
    LeaderLost(LeaderEvent),
    /// No event arrived for this time.
    #[error("no event for {0:?}")]
    Idle(Duration),
    /// The member cannot send the feed at present, because it knows no leader or is stopping.
    #[error("{0}")]
    Unavailable(String),
    /// The member refused the request, usually because of the token.
    #[error("{0}")]
    Refused(ApiError),
    /// The response is not a feed.
    #[error("not a Kenger registry: {0}")]
    Unexpected(String),
    /// The member belongs to another cluster, whose events are ignored.
    #[error(
        "it belongs to cluster {found}, not to {expected}; if {found} replaces {expected}, \
         run `kengerctl cluster replaces {expected}` there, after the services have registered"
    )]
    ForeignCluster {
        /// The watched cluster.
        expected: ClusterId,
        /// The member's cluster.
        found: ClusterId,
    },
    /// A revision is missing. The watch continues with a snapshot.
    #[error("revision {found} arrived {}; changes are missing", .known.map_or_else(|| "before a snapshot".to_owned(), |known| format!("after {known}")))]
    Gap {
        /// The last revision that was received.
        known: Option<Revision>,
        /// The revision that arrived.
        found: Revision,
    },
    /// The member is not the leader, and its state is older than the received one.
    #[error("it is at revision {found}, behind {known}")]
    Behind {
        /// The last revision that was received.
        known: Revision,
        /// The member's revision.
        found: Revision,
    },
    /// An event is invalid. The watch continues with a snapshot.
    #[error("invalid event: {0}")]
    Unreadable(String),
    /// An event is larger than this many bytes.
    #[error("an event is larger than {0} bytes")]
    TooLarge(usize),
    /// The received resources do not match the member's digest. The watch continues with a snapshot.
    #[error("the received resources differ from the registry's")]
    ResourcesDiffer,
    /// A new token covers other configuration keys. The watch continues with a snapshot.
    #[error("the token now covers other configuration keys")]
    AccessChanged,
}
