//! The part of the feed that the hub writes and the subscriptions read.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use kenger_state::State;
use kenger_types::Revision;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::event::FeedEvent;
use super::filter::FeedFilter;
use super::interests::Interests;
use super::ring::{CursorError, Ring, RingLimits};
use super::snapshot::{Found, SnapshotCache};
use crate::env::Workers;

/// Limit on the estimated memory of the events in the ring, whatever number of revisions is configured. The newest
/// event is kept even if it is larger, so that subscribers that are up to date are not disconnected.
pub const RING_MAX_BYTES: usize = 32 << 20;

/// Limit on the events that a subscription takes from the ring at a time. A subscription keeps them in memory
/// beyond the limits of the ring, and still delivers them before it ends as too slow.
pub(super) const BATCH_MAX_EVENTS: usize = 64;

/// Numbers for metrics. Totals count since the member started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedStats {
    pub subscribers: usize,
    /// Number of revisions in the ring.
    pub ring_revisions: usize,
    /// Estimated memory of the ring.
    pub ring_bytes: usize,
    /// The oldest revision in the ring.
    pub oldest: Option<Revision>,
    /// The newest published revision.
    pub newest: Revision,
    /// Subscriptions that ended because the subscriber was too slow.
    pub too_slow_total: u64,
    /// Subscriptions that ended because the state was replaced.
    pub replaced_total: u64,
}

#[derive(Debug)]
pub(super) struct Shared {
    feed: Mutex<Feed>,
    /// Has its own lock, for which `apply` does not wait.
    interests: Mutex<Interests>,
    /// Wakes the task that wakes the subscribers.
    pub(super) published: Notify,
    /// Notifies after each change that may affect access, and when the state was replaced.
    pub(super) access_changed: watch::Sender<()>,
    pub(super) too_slow_total: AtomicU64,
    pub(super) replaced_total: AtomicU64,
}

#[derive(Debug)]
pub(super) struct Feed {
    pub(super) ring: Ring,
    pub(super) latest: Arc<State>,
    snapshots: SnapshotCache,
    pub(super) is_closed: bool,
}

/// The result of reading the feed after a revision.
pub(super) enum Read {
    /// The next events, in order.
    Events(Vec<Arc<FeedEvent>>),
    /// There is no later event yet.
    UpToDate,
    Error(CursorError),
    Closed,
}

impl Shared {
    pub(super) fn new(state: Arc<State>, limits: RingLimits, workers: Workers) -> Self {
        let ring = Ring::new(state.revision(), limits);
        let snapshots = SnapshotCache::new(workers);
        Self {
            interests: Mutex::new(Interests::new(state.revision())),
            feed: Mutex::new(Feed { ring, latest: state, snapshots, is_closed: false }),
            published: Notify::new(),
            access_changed: watch::Sender::new(()),
            too_slow_total: AtomicU64::new(0),
            replaced_total: AtomicU64::new(0),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Feed> {
        self.feed.lock()
    }

    pub(super) fn interests(&self) -> MutexGuard<'_, Interests> {
        self.interests.lock()
    }

    /// Returns the newest published revision.
    pub(super) fn newest(&self) -> Revision {
        self.lock().ring.newest()
    }

    pub(super) fn read_after(&self, cursor: Revision) -> Read {
        let feed = self.lock();
        if feed.is_closed {
            return Read::Closed;
        }
        let events: Vec<_> = match feed.ring.after(cursor, BATCH_MAX_EVENTS) {
            Ok(events) => events.collect(),
            Err(error) => return Read::Error(error),
        };
        if events.is_empty() { Read::UpToDate } else { Read::Events(events) }
    }

    /// Finds a snapshot that is not older than `min_revision`, and from which the ring can continue. Returns
    /// `None` if the feed is closed.
    pub(super) fn find_snapshot(&self, filter: &FeedFilter, min_revision: Revision) -> Option<Found> {
        let mut feed = self.lock();
        let Feed { ring, latest, snapshots, is_closed } = &mut *feed;
        // The state may have been replaced by one with a lower revision since `min_revision` was read.
        let min_revision = min_revision.min(latest.revision());
        (!*is_closed)
            .then(|| snapshots.find(latest, filter, min_revision, |revision| ring.check(revision).is_ok()))
    }
}
