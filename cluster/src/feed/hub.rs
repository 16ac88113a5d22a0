//! Publishes applied commands to the subscribers.
//!
//! `apply` holds the lock only to move a few pointers, and wakes one task however many subscribers there are. That
//! task wakes the subscribers that are concerned, once for everything that was published in the meantime.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use kenger_mutant::{self as mutant, Mutant};
use kenger_state::{Applied, State};
use kenger_types::Revision;
use kenger_types::config::API_TOKENS;
use tokio::sync::{Notify, watch};

use super::event::FeedEvent;
use super::filter::FeedFilter;
use super::ring::RingLimits;
use super::shared::{FeedStats, RING_MAX_BYTES, Read, Shared};
use super::subscription::Subscription;
use crate::env::Workers;

/// The feed of one member. Dropping it ends all subscriptions.
#[derive(Debug)]
pub(crate) struct Hub {
    shared: Arc<Shared>,
}

impl Hub {
    /// Creates a feed that starts at `state`. Its ring keeps at most `ring_revisions` (at least 1) events and
    /// [`RING_MAX_BYTES`]. Must be called within a tokio runtime, because it spawns a task.
    pub(crate) fn new(state: Arc<State>, ring_revisions: usize, workers: Workers) -> Self {
        let limits = RingLimits { max_revisions: ring_revisions.max(1), max_bytes: RING_MAX_BYTES };
        Self::with_limits(state, limits, workers)
    }

    pub(super) fn with_limits(state: Arc<State>, limits: RingLimits, workers: Workers) -> Self {
        let shared = Arc::new(Shared::new(state, limits, workers));
        tokio::spawn(wake_subscribers(Arc::clone(&shared)).boxed());
        Self { shared }
    }

    /// Publishes the changes of applied commands. `state` is the state after the last one.
    /// A command without changes makes no event. `apply` calls this for all commands in order; it never waits.
    ///
    /// A revision that does not follow the last one would leave a gap in the feed, so the feed restarts there as
    /// after [`Hub::replace`]. This is expected when an upgrade moves the revision.
    pub(crate) fn publish(&self, state: &Arc<State>, applied: Vec<Applied>) {
        if applied.iter().any(may_affect_access) {
            self.shared.access_changed.send_replace(());
        }

        let changed = applied.into_iter().filter(Applied::has_changes);
        let events: Vec<_> = changed.map(|applied| Arc::new(FeedEvent::of(applied, state))).collect();
        let has_events = !events.is_empty();

        let mut feed = self.shared.lock();
        let revision = state.revision();
        let expected = Revision(feed.ring.newest().0 + events.len() as u64);
        if revision != expected {
            drop(feed);
            if has_events {
                tracing::error!(%revision, %expected, "a revision was published out of order");
            }
            return self.replace(state);
        }
        let before = std::mem::replace(&mut feed.latest, Arc::clone(state));
        let dropped: Vec<_> = events.into_iter().flat_map(|event| feed.ring.push(event)).collect();
        drop(feed);

        if has_events {
            self.shared.published.notify_one();
        }
        // Dropping large values takes time, so it happens after the lock is released.
        drop((before, dropped));
    }

    /// Restarts the feed at a state from a snapshot. This ends each subscription that has received items, unless it is
    /// at the revision of the new state already.
    pub(crate) fn replace(&self, state: &Arc<State>) {
        let mut feed = self.shared.lock();
        let before = std::mem::replace(&mut feed.latest, Arc::clone(state));
        let dropped = feed.ring.restart(state.revision());
        drop(feed);
        self.shared.published.notify_one();
        self.wake_all();
        self.shared.access_changed.send_replace(());
        drop((before, dropped));
    }

    /// Subscribes to the events after `after`, the last revision that the subscriber has received. The subscription
    /// starts with a snapshot if `after` is `None` or if the ring does not have all these events. The snapshot is
    /// never older than the events that were published before this call.
    ///
    /// An `after` ahead of this member's state also gives a snapshot, because it may belong to another history.
    /// The caller must therefore make a linearizable read first, or a member that is behind the leader would
    /// take the revisions of its own cluster for those of another one.
    pub(crate) fn subscribe(&self, after: Option<Revision>, filter: FeedFilter) -> Subscription {
        let newest = self.shared.newest();
        let after = match after {
            Some(after) if after < newest && mutant::is(Mutant::ResumeSkipsOne) => Some(after.next()),
            after => after,
        };
        Subscription::new(Arc::clone(&self.shared), after, newest, filter)
    }

    /// Notifies after each change that may affect access, and when the state was replaced.
    pub(crate) fn access_changes(&self) -> watch::Receiver<()> {
        self.shared.access_changed.subscribe()
    }

    /// Ends all subscriptions with [`FeedEnd::Stopping`](super::FeedEnd::Stopping).
    pub(crate) fn close(&self) {
        self.shared.lock().is_closed = true;
        self.shared.published.notify_one();
        self.wake_all();
    }

    fn wake_all(&self) {
        let all = self.shared.interests().all();
        wake(all);
    }

    pub(crate) fn stats(&self) -> FeedStats {
        let shared = &self.shared;
        let subscribers = shared.interests().len();
        let feed = shared.lock();
        FeedStats {
            subscribers,
            ring_revisions: feed.ring.len(),
            ring_bytes: feed.ring.bytes(),
            oldest: feed.ring.oldest(),
            newest: feed.ring.newest(),
            too_slow_total: shared.too_slow_total.load(Ordering::Relaxed),
            replaced_total: shared.replaced_total.load(Ordering::Relaxed),
        }
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.close();
    }
}

/// Each stream and long poll checks its token after such a change, so ordinary ones must not count.
fn may_affect_access(applied: &Applied) -> bool {
    applied.config.iter().any(|effect| effect.record().key.as_str() == API_TOKENS)
        || applied.resources.iter().any(|effect| !effect.record().descriptor.visibility.is_public())
}

/// Wakes the subscribers of each publication until the feed is closed.
async fn wake_subscribers(shared: Arc<Shared>) {
    loop {
        tokio::task::coop::consume_budget().await;
        let dispatched = shared.interests().dispatched();
        let due = match shared.read_after(dispatched) {
            Read::Events(events) => shared.interests().dispatch(&events),
            Read::Error(_) => {
                let newest = shared.newest();
                shared.interests().restart(newest)
            }
            Read::UpToDate => {
                shared.published.notified().await;
                continue;
            }
            Read::Closed => return,
        };
        wake(due);
    }
}

fn wake(subscribers: Vec<Arc<Notify>>) {
    for subscriber in subscribers {
        subscriber.notify_one();
    }
}
