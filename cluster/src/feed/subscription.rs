//! The position of one subscriber in the feed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::Revision;
use tokio::sync::Notify;

use super::event::FeedEvent;
use super::filter::FeedFilter;
use super::interests::SubscriberId;
use super::ring::CursorError;
use super::shared::{Read, Shared};
use super::snapshot::{Found, SnapshotItem};

/// An item that a subscriber receives.
#[derive(Debug, Clone)]
pub enum FeedItem {
    /// The state from which the subscriber starts. Only ever the first item. Sent if the subscriber had no revision, or
    /// if its revision is older than the ring or ahead of this cluster's history.
    Snapshot(Arc<SnapshotItem>),
    /// The next revision with changes that the filter selects. The event also has the other changes of that
    /// revision; the subscriber skips them.
    Event(Arc<FeedEvent>),
    /// The subscriber has received everything up to this revision, and there is no later event yet.
    ///
    /// Sent once after the start (after the snapshot, or immediately if the subscriber missed nothing), and again
    /// each time that the subscription has caught up with newer revisions. Revisions that the filter skips count,
    /// too, but they do not end a wait.
    UpToDate(Revision),
}

/// The reason why a subscription ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedEnd {
    /// The ring has dropped the subscriber's next event. A new subscription starts with a snapshot.
    TooSlow,
    /// The member's state was replaced by a snapshot of the leader. A new subscription starts with a snapshot.
    Replaced,
    /// The member is stopping.
    Stopping,
}

/// The position of one subscriber in the feed.
///
/// [`Subscription::next`] returns a snapshot if the subscriber has no revision to continue from, and then the events
/// in order, without gaps or duplicates.
#[derive(Debug)]
pub struct Subscription {
    shared: Arc<Shared>,
    id: SubscriberId,
    wake: Arc<Notify>,
    filter: FeedFilter,
    phase: Phase,
    /// The subscriber has received everything up to here.
    revision: Revision,
    /// True after [`FeedItem::UpToDate`] was returned for `revision`.
    is_up_to_date_reported: bool,
    /// Events that were taken from the ring and not returned yet.
    batch: VecDeque<Arc<FeedEvent>>,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// No item was returned yet. A snapshot must not be older than `min_revision`.
    Start {
        needs_snapshot: bool,
        min_revision: Revision,
    },
    /// An item was returned, and the next one must follow it without a gap.
    Streaming,
    Ended(FeedEnd),
}

impl Subscription {
    pub(super) fn new(
        shared: Arc<Shared>,
        after: Option<Revision>,
        min_revision: Revision,
        filter: FeedFilter,
    ) -> Self {
        let wake = Arc::new(Notify::new());
        let id = shared.interests().add(&filter, Arc::clone(&wake));
        Self {
            id,
            wake,
            shared,
            filter,
            phase: Phase::Start { needs_snapshot: after.is_none(), min_revision },
            revision: after.unwrap_or_default(),
            is_up_to_date_reported: false,
            batch: VecDeque::new(),
        }
    }

    /// Waits for the next item.
    ///
    /// Cancel-safe: no item is lost if the future is dropped. Events that the filter skips are not returned, but
    /// advance [`Subscription::revision`].
    ///
    /// # Errors
    /// The subscription has ended. All later calls return the same error.
    pub async fn next(&mut self) -> Result<FeedItem, FeedEnd> {
        loop {
            // A subscriber that always finds events must not keep the thread from other tasks.
            tokio::task::coop::consume_budget().await;
            if let Some(event) = self.next_in_batch() {
                return Ok(FeedItem::Event(event));
            }
            match self.phase {
                Phase::Ended(end) => return Err(end),
                Phase::Start { needs_snapshot: true, min_revision } => {
                    match self.start_with_snapshot(min_revision).await? {
                        Some(item) => return Ok(item),
                        None => continue,
                    }
                }
                Phase::Start { .. } | Phase::Streaming => {}
            }
            self.advance();
            match self.shared.read_after(self.revision) {
                Read::Closed => return Err(self.end(FeedEnd::Stopping)),
                Read::Events(events) => {
                    self.phase = Phase::Streaming;
                    self.batch = events.into();
                }
                Read::UpToDate if !self.is_up_to_date_reported => {
                    self.phase = Phase::Streaming;
                    self.is_up_to_date_reported = true;
                    return Ok(FeedItem::UpToDate(self.revision));
                }
                Read::UpToDate => self.wake.notified().await,
                Read::Error(error) => self.handle(error)?,
            }
        }
    }

    /// The subscriber has received everything up to this revision. Before the first item, this is the revision
    /// with which it subscribed, or 0.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Moves [`Subscription::revision`] past the revisions that the filter has skipped during a wait.
    pub fn skip_unwanted(&mut self) {
        if matches!(self.phase, Phase::Streaming) && self.batch.is_empty() {
            self.advance();
        }
    }

    fn advance(&mut self) {
        let skipped = self.shared.interests().skip(self.id, self.revision);
        self.is_up_to_date_reported &= skipped == self.revision;
        self.revision = skipped;
    }

    pub fn filter(&self) -> &FeedFilter {
        &self.filter
    }

    /// Returns the next event of the batch that the filter selects, and skips those before it.
    fn next_in_batch(&mut self) -> Option<Arc<FeedEvent>> {
        while let Some(event) = self.batch.pop_front() {
            self.revision = event.revision;
            self.is_up_to_date_reported = false;
            if event.is_wanted(&self.filter) {
                return Some(event);
            }
        }
        None
    }

    /// Returns `None` if the caller must try again.
    async fn start_with_snapshot(&mut self, min_revision: Revision) -> Result<Option<FeedItem>, FeedEnd> {
        match self.shared.find_snapshot(&self.filter, min_revision) {
            None => Err(self.end(FeedEnd::Stopping)),
            Some(Found::WaitFor(item)) => {
                item.encoding_ended().await;
                Ok(None)
            }
            Some(Found::Snapshot(item)) => {
                self.phase = Phase::Streaming;
                self.revision = item.revision();
                Ok(Some(FeedItem::Snapshot(item)))
            }
        }
    }

    /// Ends the subscription, or makes it start with a snapshot if no item was returned yet.
    fn handle(&mut self, error: CursorError) -> Result<(), FeedEnd> {
        match (self.phase, error) {
            (Phase::Start { min_revision, .. }, _) => {
                self.phase = Phase::Start { needs_snapshot: true, min_revision };
                Ok(())
            }
            (_, CursorError::TooOld) if mutant::is(Mutant::DropOldest) => {
                self.revision = self.shared.newest();
                Ok(())
            }
            (_, CursorError::TooOld) => {
                self.shared.too_slow_total.fetch_add(1, Ordering::Relaxed);
                Err(self.end(FeedEnd::TooSlow))
            }
            (_, CursorError::Unknown) => {
                self.shared.replaced_total.fetch_add(1, Ordering::Relaxed);
                Err(self.end(FeedEnd::Replaced))
            }
        }
    }

    fn end(&mut self, end: FeedEnd) -> FeedEnd {
        self.phase = Phase::Ended(end);
        end
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.shared.interests().remove(self.id, &self.filter);
    }
}
