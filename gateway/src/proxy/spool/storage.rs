//! The memory and disk space that the spools of all workers share.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Semaphore;

use crate::config::BufferConfig;

/// One body takes at most this fraction of the disk quota.
const BODIES_PER_QUOTA: u64 = 4;
/// Maximum number of concurrent disk operations. Each occupies a thread.
const DISK_JOBS_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct Storage {
    pub(crate) memory: Arc<Quota>,
    pub(crate) disk: Arc<Quota>,
    /// Counts files instead of bytes.
    pub(super) files: Arc<Quota>,
    /// Bodies that were denied more of the disk quota.
    pub(super) overflows: AtomicU64,
    /// Failed disk operations.
    pub(super) disk_errors: AtomicU64,
    pub(super) directory: PathBuf,
    pub(super) disk_jobs: Semaphore,
}

impl Storage {
    pub(crate) fn new(config: &BufferConfig) -> Self {
        let quota = |bytes_max| Arc::new(Quota { bytes_max, used_bytes: AtomicU64::new(0) });
        Self {
            memory: quota(config.memory_bytes_max),
            disk: quota(config.disk_bytes_max),
            files: quota(config.files_max),
            overflows: AtomicU64::new(0),
            disk_errors: AtomicU64::new(0),
            directory: config.directory.clone(),
            disk_jobs: Semaphore::new(DISK_JOBS_MAX),
        }
    }

    /// Returns how often the disk was unavailable, by reason.
    pub(crate) fn failures(&self) -> [(&'static str, u64); 2] {
        [("quota", self.overflows.load(Ordering::Relaxed)), ("io", self.disk_errors.load(Ordering::Relaxed))]
    }

    pub(super) fn file_bytes_max(&self) -> u64 {
        self.disk.bytes_max / BODIES_PER_QUOTA
    }
}

#[derive(Debug)]
pub(crate) struct Quota {
    bytes_max: u64,
    used_bytes: AtomicU64,
}

impl Quota {
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }
}

/// What is lost without a buffer. Spooled bytes cannot be evicted, so optional buffers leave room in advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A request of unknown length, which fails.
    LearnLength,
    /// A request of known length, which occupies its node for longer.
    Upload,
    /// A response, which occupies its node for longer.
    ReadAhead,
}

impl Purpose {
    /// Returns whether a body may grow to `own`, which makes `used` of a quota used. An optional one also leaves as much
    /// of its part free as it takes, so that a few large bodies do not displace many small ones.
    fn allows(self, own: u64, used: u64, quota: u64) -> bool {
        match self {
            Purpose::LearnLength => used <= quota,
            Purpose::Upload => used + own <= quota - quota / BODIES_PER_QUOTA,
            Purpose::ReadAhead => used + own <= quota / 2,
        }
    }
}

/// A part of a quota, which is returned on drop.
pub(crate) struct Reservation {
    quota: Arc<Quota>,
    purpose: Purpose,
    bytes: u64,
}

impl Reservation {
    pub(crate) fn new(quota: &Arc<Quota>, purpose: Purpose) -> Self {
        Self { quota: Arc::clone(quota), purpose, bytes: 0 }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns false, and changes nothing, if the quota has no room.
    pub(crate) fn resize(&mut self, bytes: u64) -> bool {
        let is_allowed =
            |used: &u64| bytes < self.bytes || self.purpose.allows(bytes, *used, self.quota.bytes_max);
        let resized = |used: u64| Some(used - self.bytes + bytes).filter(is_allowed);
        let fits = bytes == self.bytes
            || self.quota.used_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, resized).is_ok();
        if fits {
            self.bytes = bytes;
        }
        fits
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}
