//! Numbers about the store, for metrics and for the decision when to take a snapshot.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds in milliseconds of the durations by which syncs are counted.
const SYNC_BUCKETS_MS: [u64; 9] = [1, 3, 10, 30, 60, 100, 300, 1_000, 3_000];

/// Counters since the store was opened, and the size of the log. Each is read separately, without a lock.
#[derive(Debug, Default)]
pub(crate) struct StorageStats {
    syncs: AtomicU64,
    /// Batches of the storage thread that needed no sync.
    unsynced_batches: AtomicU64,
    is_busy: AtomicBool,
    sync_micros: AtomicU64,
    last_sync_micros: AtomicU64,
    longest_sync_micros: AtomicU64,
    /// Syncs by duration: as [`SYNC_BUCKETS_MS`], and one for longer ones.
    sync_buckets: [AtomicU64; SYNC_BUCKETS_MS.len() + 1],
    appended_entries: AtomicU64,
    appended_bytes: AtomicU64,
    log_entries: AtomicU64,
    log_bytes: AtomicU64,
    /// The index plus 1; 0 means none.
    committed_end: AtomicU64,
}

impl StorageStats {
    /// Returns the number of syncs. One sync serves many writes.
    pub(crate) fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Returns a number that grows whenever the storage thread has finished something.
    pub(super) fn steps(&self) -> u64 {
        self.syncs() + self.unsynced_batches.load(Ordering::Relaxed)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }

    pub(super) fn begin_batch(&self) {
        self.is_busy.store(true, Ordering::Relaxed);
    }

    pub(super) fn end_batch(&self, needed_sync: bool) {
        self.unsynced_batches.fetch_add(u64::from(!needed_sync), Ordering::Relaxed);
        self.is_busy.store(false, Ordering::Relaxed);
    }

    /// Returns the total duration of the syncs.
    pub(crate) fn sync_time(&self) -> Duration {
        Duration::from_micros(self.sync_micros.load(Ordering::Relaxed))
    }

    pub(super) fn last_sync_time(&self) -> Duration {
        Duration::from_micros(self.last_sync_micros.load(Ordering::Relaxed))
    }

    /// Returns the duration of the longest sync since the previous call.
    pub(crate) fn take_longest_sync(&self) -> Duration {
        Duration::from_micros(self.longest_sync_micros.swap(0, Ordering::Relaxed))
    }

    /// Returns the number of syncs by their duration, each with the upper bound. The last bound is `Duration::MAX`.
    pub(crate) fn sync_buckets(&self) -> Vec<(Duration, u64)> {
        let bounds = SYNC_BUCKETS_MS.into_iter().map(Duration::from_millis).chain([Duration::MAX]);
        bounds.zip(self.sync_buckets.iter().map(|count| count.load(Ordering::Relaxed))).collect()
    }

    /// Returns the number of appended and synced entries.
    pub(crate) fn appended_entries(&self) -> u64 {
        self.appended_entries.load(Ordering::Relaxed)
    }

    /// Returns the encoded size of the appended and synced entries.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// Returns the number of entries in the log.
    pub(crate) fn log_entries(&self) -> u64 {
        self.log_entries.load(Ordering::Relaxed)
    }

    /// Returns the encoded size of the entries in the log.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }

    /// Returns the index in the last synced [`MetaKey::Committed`](super::engine::MetaKey::Committed).
    pub(super) fn committed(&self) -> Option<u64> {
        self.committed_end.load(Ordering::Relaxed).checked_sub(1)
    }

    pub(super) fn set_committed(&self, index: u64) {
        self.committed_end.store(index + 1, Ordering::Relaxed);
    }

    pub(super) fn count_sync(&self, took: Duration, entries: u64, bytes: u64) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
        let bucket = SYNC_BUCKETS_MS.partition_point(|bound| Duration::from_millis(*bound) < took);
        self.sync_buckets[bucket].fetch_add(1, Ordering::Relaxed);
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.sync_micros.fetch_add(micros, Ordering::Relaxed);
        self.last_sync_micros.store(micros, Ordering::Relaxed);
        self.longest_sync_micros.fetch_max(micros, Ordering::Relaxed);
        self.appended_entries.fetch_add(entries, Ordering::Relaxed);
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn set_log(&self, entries: u64, bytes: u64) {
        self.log_entries.store(entries, Ordering::Relaxed);
        self.log_bytes.store(bytes, Ordering::Relaxed);
    }
}
