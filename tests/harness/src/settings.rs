//! The settings with which the members of a test are started.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::machine::{Clocks, Disks, FsyncDelay};

/// Settings for `kenger serve`, and for the machines on which the members run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The number of members.
    pub members: u64,
    /// `--store`
    pub store: &'static str,
    /// A node that sends no heartbeat for this time goes offline.
    pub node_ttl: Duration,
    /// A node that sends no heartbeat for this time is deleted.
    pub node_delete_after: Duration,
    /// The interval at which the leader checks for expired nodes.
    pub lease_tick: Duration,
    pub election_timeout_min: Duration,
    pub election_timeout_max: Duration,
    /// Log entries between two snapshots.
    pub snapshot_after_entries: u64,
    /// Log entries that are kept after a snapshot.
    pub snapshot_keep_entries: u64,
    /// The number of revisions from which a subscriber can resume.
    pub feed_ring: u64,
    /// `--adapters`
    pub adapters: Option<&'static str>,
    /// An admin token.
    pub token: String,
    pub peer_secret: String,
    /// Whether clients use TLS. Another `program` starts without, because releases before 0.4 have none.
    pub client_tls: bool,
    /// Another `kenger` than the one under test.
    pub program: Option<PathBuf>,
    /// A disk for each member's data directory.
    pub disks: Option<Arc<Disks>>,
    /// Delays or blocks the members' syncs.
    pub fsync_delay: Option<Arc<FsyncDelay>>,
    /// The limit of open files for each member.
    pub open_files_max: Option<u64>,
    /// A wall clock for each member.
    pub clocks: Option<Arc<Clocks>>,
    /// The directory for the members' logs. By default they are removed with the cluster.
    pub log_dir: Option<PathBuf>,
}

impl Default for Settings {
    /// Three members with the default timers, except that nodes do not expire during a test.
    fn default() -> Self {
        Self {
            members: 3,
            store: "sled",
            node_ttl: Duration::from_secs(3_600),
            node_delete_after: Duration::from_secs(7_200),
            lease_tick: Duration::from_millis(200),
            election_timeout_min: Duration::from_millis(500),
            election_timeout_max: Duration::from_millis(1_000),
            snapshot_after_entries: 20_000,
            snapshot_keep_entries: 5_000,
            feed_ring: 8_192,
            adapters: None,
            token: "token-of-the-tests".to_owned(),
            // 64 hexadecimal digits are a raw key, which spares each start the key stretching.
            peer_secret: "0123456789abcdef".repeat(4),
            client_tls: true,
            program: None,
            disks: None,
            fsync_delay: None,
            open_files_max: None,
            clocks: None,
            log_dir: None,
        }
    }
}

impl Settings {
    pub(super) fn flags(&self) -> Vec<(&'static str, String)> {
        let ms = |time: Duration| format!("{}ms", time.as_millis());
        let mut flags = vec![
            ("--store", self.store.to_owned()),
            ("--node-ttl", ms(self.node_ttl)),
            ("--node-delete-after", ms(self.node_delete_after)),
            ("--lease-tick", ms(self.lease_tick)),
            ("--election-timeout-min", ms(self.election_timeout_min)),
            ("--election-timeout-max", ms(self.election_timeout_max)),
            ("--snapshot-after-entries", self.snapshot_after_entries.to_string()),
            ("--snapshot-keep-entries", self.snapshot_keep_entries.to_string()),
            ("--feed-ring", self.feed_ring.to_string()),
        ];
        flags.extend(self.adapters.map(|adapters| ("--adapters", adapters.to_owned())));
        flags
    }
}
