//! Counts for metrics.

use std::time::Duration;

use kenger_types::Revision;
use kenger_types::cluster::DiskStatus;

use crate::feed::FeedStats;
use crate::lease::LeaseStats;

/// Counts of a member. Totals begin with its start.
#[derive(Debug, Clone)]
pub struct MemberStats {
    pub term: u64,
    /// True if this member leads and has applied all entries of earlier terms.
    pub is_leader: bool,
    /// True if this member has applied nearly all committed entries, and everything that it had applied
    /// before a restart.
    pub is_caught_up: bool,
    pub voters: usize,
    /// True if this member knows a leader, and nothing shows that its writes would fail.
    pub commits: bool,
    /// The voters that respond to this leader and whose disks and links work, including itself. `None` if this member does not lead.
    pub voters_reachable: Option<usize>,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    /// Last log index in the current snapshot.
    pub snapshot_index: u64,
    pub purged_index: u64,
    pub revision: Revision,
    pub nodes: u64,
    pub nodes_online: u64,
    pub log_entries: u64,
    pub log_bytes: u64,
    pub syncs_total: u64,
    pub sync_time: Duration,
    /// The number of syncs by their duration, each with the upper bound. The last bound is `Duration::MAX`.
    pub sync_buckets: Vec<(Duration, u64)>,
    pub disk: Option<DiskStatus>,
    pub appended_entries_total: u64,
    pub appended_bytes_total: u64,
    /// Snapshots built or installed.
    pub snapshots_total: u64,
    /// Time since the last snapshot was begun or installed, or since the start.
    pub snapshot_age: Duration,
    /// The time of the last regular backup since the start, in milliseconds since 1970; 0 if there was none.
    pub last_backup_ms: u64,
    /// `None` without regular backups.
    pub backup_interval: Option<Duration>,
    /// Proposals under way, with those of followers.
    pub proposals_in_flight: usize,
    /// Proposals that ended with an unknown outcome.
    pub proposals_unknown_total: u64,
    pub feed: FeedStats,
    /// `None` if this member does not lead.
    pub leases: Option<LeaseStats>,
}
