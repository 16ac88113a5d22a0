//! One subscriber's stream of events.
//!
//! Besides snapshots and changes, a stream has *bookmarks*: events that only report a revision. They let a
//! subscriber resume from a recent revision even if nothing has changed in its namespaces for long.
//!
//! hyper asks for the next event when the socket has taken the last one. So a slow subscriber does not fill
//! this member's memory: it falls behind in the feed's ring buffer, and is cut off when its place there is
//! overwritten.

use std::time::Duration;

use axum::body::Bytes;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use kenger_cluster::connections::InUse;
use kenger_cluster::{CallerKind, FeedItem, Leadership, Reader, Subscription};
use kenger_types::api::header;
use kenger_types::feed::{BookmarkEvent, LeaderEvent};
use kenger_types::{ClusterId, NamespaceName, Revision};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use super::keepalive::{self, COMMENT};
use crate::access::{Caller, CallerWatch, Reservation};
use crate::api::Api;
use crate::wire::{events, response};

/// An idle stream sends a bookmark this often.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(5);

/// A stream ends when its condition is no longer true.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    /// This member is the leader (`from=leader`).
    IsLeader,
    /// This member hears from a leader.
    HasLeader,
    /// Always true (`consistency=stale`).
    None,
}

impl Condition {
    fn is_met(self, leadership: &Leadership) -> bool {
        match self {
            Condition::IsLeader => leadership.is_leader,
            Condition::HasLeader => leadership.leader.is_some(),
            Condition::None => true,
        }
    }
}

/// The events that were sent already. A stream begins with a snapshot and a bookmark, or with a bookmark alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Begin,
    SnapshotSent,
    /// Missed changes follow, until the subscriber is up to date.
    CatchingUp,
    UpToDate,
    Ended,
}

/// What the member notes about a subscriber while its stream is open.
pub(super) struct Subscriber {
    pub(super) gateway: Option<Reader>,
    pub(super) direct_callers: Vec<(NamespaceName, CallerKind)>,
}

pub(super) struct EventStream {
    api: Api,
    cluster_id: ClusterId,
    subscription: Subscription,
    leadership: Receiver<Leadership>,
    condition: Condition,
    phase: Phase,
    /// The id of the last event.
    sent: Revision,
    bookmark_due: Instant,
    /// The first item of the feed, while the bookmark before it is sent.
    next_item: Option<FeedItem>,
    caller: CallerWatch,
    /// Changes when gateways shall report at once.
    reports_wanted: Receiver<u64>,
    wants_report: bool,
    subscriber: Subscriber,
    /// The time of the next note about the subscriber.
    note_due: Instant,
    _held: (Reservation, InUse),
}

impl EventStream {
    /// `held` is released when the stream ends.
    pub(super) fn new(
        api: &Api,
        cluster_id: ClusterId,
        subscription: Subscription,
        condition: Condition,
        (caller, subscriber): (Caller, Subscriber),
        held: (Reservation, InUse),
    ) -> Self {
        Self {
            api: api.clone(),
            cluster_id,
            subscription,
            leadership: api.member().leadership_changes(),
            condition,
            phase: Phase::Begin,
            sent: Revision(0),
            bookmark_due: Instant::now() + BOOKMARK_INTERVAL,
            next_item: None,
            caller: api.authenticator.watch(caller),
            reports_wanted: api.member().reports_wanted(),
            wants_report: false,
            subscriber,
            note_due: Instant::now(),
            _held: held,
        }
    }

    pub(super) fn into_response(self, keepalive_ms: Option<u64>) -> Response {
        let leadership = self.leadership.clone();
        let events = stream::unfold(self, |mut stream| async move { Some((stream.next().await?, stream)) });
        let Some(keepalive_ms) = keepalive_ms else { return response::events(events.map(Ok)) };

        let events = keepalive::insert(events, Duration::from_millis(keepalive_ms), leadership);
        let mut response = response::events(events.map(Ok));
        response.headers_mut().insert(header::KEEPALIVE_MS, keepalive_ms.into());
        response
    }

    /// Returns the next event; `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if self.phase == Phase::Ended {
                return None;
            }
            if self.phase == Phase::SnapshotSent {
                self.phase = Phase::CatchingUp;
                return Some(self.bookmark(self.sent, false));
            }
            if let Some(item) = self.next_item.take() {
                if let Some(event) = self.encode(item).await {
                    return Some(event);
                }
                continue;
            }
            let may_report = self.subscriber.gateway.is_some() && self.phase != Phase::Begin;
            tokio::select! {
                biased;
                reason = condition_lost(&self.api, &mut self.leadership, self.condition) => return Some(self.end(reason)),
                error = self.caller.ended() => return Some(self.end(&error.error().message)),
                item = self.subscription.next() => match item {
                    Ok(item) => if let Some(event) = self.encode(item).await { return Some(event) },
                    // The subscriber was too slow, or a snapshot of the leader replaced the state. It
                    // reconnects and gets a snapshot.
                    Err(end) => {
                        tracing::debug!(?end, revision = %self.sent, "a watch stream ends");
                        return None;
                    }
                },
                // Only after the feed was read once more, so that all changes up to now have been sent.
                () = std::future::ready(()), if self.wants_report => {
                    return Some(self.bookmark(self.subscription.revision(), true));
                }
                Ok(()) = self.reports_wanted.changed(), if may_report => self.wants_report = true,
                () = tokio::time::sleep_until(self.bookmark_due) => return Some(self.idle_event()),
            }
        }
    }

    /// Encodes an item of the feed; `None` if it needs no event.
    async fn encode(&mut self, item: FeedItem) -> Option<Bytes> {
        if self.phase == Phase::Begin {
            if matches!(item, FeedItem::Snapshot(_)) {
                self.phase = Phase::SnapshotSent;
            } else {
                let first = self.bookmark(revision_before(&item), false);
                self.phase = Phase::CatchingUp;
                self.next_item = Some(item);
                return Some(first);
            }
        }
        match item {
            FeedItem::Snapshot(item) => {
                let cluster_id = self.cluster_id;
                let event =
                    item.encoded(move |state, filter| events::snapshot(cluster_id, state, filter)).await;
                Some(self.send(item.revision(), event))
            }
            FeedItem::Event(event) => {
                let encoded = events::change(&event, self.subscription.filter());
                Some(self.send(event.revision, encoded))
            }
            FeedItem::UpToDate(revision) => {
                let is_news = self.phase == Phase::CatchingUp && revision > self.sent;
                self.phase = Phase::UpToDate;
                is_news.then(|| self.bookmark(revision, false))
            }
        }
    }

    /// Returns the event of an idle stream: a bookmark, or a comment if the first event is not sent yet.
    fn idle_event(&mut self) -> Bytes {
        if self.phase == Phase::Begin {
            self.bookmark_due = Instant::now() + BOOKMARK_INTERVAL;
            return COMMENT;
        }
        self.subscription.skip_unwanted();
        self.bookmark(self.subscription.revision(), false)
    }

    fn bookmark(&mut self, revision: Revision, wants_report: bool) -> Bytes {
        if wants_report {
            (self.wants_report, self.note_due) = (false, Instant::now());
        }
        let (state, filter) = (self.api.member().state(), self.subscription.filter());
        let has_digest = state.revision() == revision && !filter.is_config();
        let mut event = BookmarkEvent::new(
            self.cluster_id,
            revision,
            self.api.member().id(),
            self.api.member().leadership().leader,
        );
        event.wants_report = wants_report;
        event.digest = has_digest.then(|| state.feed_digest(filter.namespaces_in(&state)));
        if has_digest {
            event.resource_digest = filter.resource_digest(&state);
        }
        if self.phase == Phase::Begin {
            event.readable_prefixes = filter.key_prefixes();
        }
        self.send(revision, events::bookmark(&event))
    }

    fn send(&mut self, revision: Revision, event: Bytes) -> Bytes {
        self.sent = revision;
        let now = Instant::now();
        self.bookmark_due = now + BOOKMARK_INTERVAL;
        if now >= self.note_due {
            self.note_due = now + BOOKMARK_INTERVAL;
            self.note_subscriber(revision);
        }
        event
    }

    fn note_subscriber(&self, revision: Revision) {
        if let Some(gateway) = &self.subscriber.gateway {
            let revision = if gateway.foreign_cluster.is_some() { Revision(0) } else { revision };
            self.api.member().note_reader(Reader { revision, ..gateway.clone() });
        }
        for (ns, kind) in &self.subscriber.direct_callers {
            self.api.member().note_caller(ns, *kind);
        }
    }

    /// Returns the last event of the stream.
    fn end(&mut self, reason: &str) -> Bytes {
        self.phase = Phase::Ended;
        events::leader(&LeaderEvent::new(
            self.cluster_id,
            reason.to_owned(),
            self.leadership.borrow().leader.clone(),
        ))
    }
}

/// Returns the revision of the bookmark that precedes the first item.
fn revision_before(first: &FeedItem) -> Revision {
    match first {
        // The subscriber misses nothing before this event: earlier ones do not match its filter.
        FeedItem::Event(event) => Revision(event.revision.0.saturating_sub(1)),
        FeedItem::UpToDate(revision) => *revision,
        FeedItem::Snapshot(item) => item.revision(),
    }
}

/// Waits until the condition is not met any more. Returns the reason for the subscriber. Cancel-safe.
async fn condition_lost(
    api: &Api,
    leadership: &mut Receiver<Leadership>,
    condition: Condition,
) -> &'static str {
    let lost = async {
        if leadership.wait_for(|now| !condition.is_met(now)).await.is_err() {
            // The member has ended. The subscription ends, too.
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        () = api.stopping.cancelled() => "the member is stopping",
        () = lost => match condition {
            Condition::IsLeader => "the member is no longer the leader",
            Condition::HasLeader | Condition::None => "the member does not hear from a leader any more",
        },
    }
}
