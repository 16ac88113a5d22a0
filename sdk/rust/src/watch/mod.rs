//! Follows the change feed over one stream after another.
//!
//! [`Watch`] does all its work inside [`Watch::next`]. It has no background task and no queue, so a slow
//! consumer slows down only its own stream.

mod access;
mod attempts;
mod cursor;
mod dialer;
mod event;
mod resources;
mod search;
mod stream;

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_types::calls::ViewUse;
use kenger_types::limits::FILTER_MAX_NAMESPACES;
use kenger_types::resource::{Kind, Resource};
use kenger_types::token::ReadablePrefixes;
use kenger_types::{ClusterId, Revision};
use tokio::time::Instant;

pub use event::{Connected, DisconnectReason, Disconnected, WatchEvent};
pub use stream::WatchOptions;

use crate::backoff::Backoff;
use crate::{Client, Endpoint, Error};
use access::KnownAccess;
use attempts::{Attempt, Attempts};
use cursor::Cursor;
use dialer::{Dialer, Opening};
use resources::KnownResources;
use search::{Defect, Search};
use stream::{FeedEvent, Stream};

/// The wait after the first round in which all endpoints failed.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The longest wait between two rounds. It is short, because gateways route by outdated tables meanwhile.
/// While all members are down, each gateway costs them one connection per second.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// After a stream that lasted this long, the first retry comes without a wait.
const STEADY_AFTER: Duration = Duration::from_secs(5);
/// After a stream that delivered an event, the next wait is at most as long as after this many failures.
const FAILURES_AFTER_DELIVERY: u32 = 2;

impl Client {
    /// Follows the change feed. Connects when [`Watch::next`] is called.
    ///
    /// ```no_run
    /// # async fn example(client: kenger_sdk::Client) -> Result<(), kenger_sdk::Error> {
    /// use kenger_sdk::{WatchEvent, WatchOptions};
    ///
    /// let mut watch = client.watch(WatchOptions::default())?;
    /// loop {
    ///     match watch.next().await {
    ///         WatchEvent::Snapshot(snapshot) => println!("{} nodes", snapshot.nodes.len()),
    ///         WatchEvent::Change(event) => println!("{:?}", event.changes),
    ///         _ => {}
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Config`] if there are more than 256 namespaces.
    pub fn watch(&self, options: WatchOptions) -> Result<Watch, Error> {
        let namespaces = &options.namespaces;
        if namespaces.len() > FILTER_MAX_NAMESPACES {
            return Err(Error::Config(format!(
                "a watch can have at most {FILTER_MAX_NAMESPACES} namespaces, not {}",
                namespaces.len()
            )));
        }
        let is_filtered = options.config || !namespaces.is_empty();

        // A member without a leader may know more than the caller has saved. The cursor rejects one that knows less.
        let mut attempts = Attempts::new(self.order(), options.from_leader);
        attempts.accepts_leaderless = options.stale && options.last_revision.is_some();

        Ok(Watch {
            cursor: Cursor::new(options.expected_cluster, options.last_revision, is_filtered),
            dialer: Dialer::new(attempts, Backoff::new(BACKOFF_MIN, BACKOFF_MAX, options.seed)),
            request: stream::Request { options, kinds: Vec::new(), view: None },
            resources: KnownResources::default(),
            access: KnownAccess::default(),
            client: self.clone(),
            streaming: None,
            ready: VecDeque::new(),
        })
    }
}

/// A subscription to the change feed. It reconnects by itself until it is dropped.
pub struct Watch {
    client: Client,
    request: stream::Request,
    cursor: Cursor,
    resources: KnownResources,
    access: KnownAccess,
    dialer: Dialer<Stream>,
    streaming: Option<Box<Streaming>>,
    ready: VecDeque<WatchEvent>,
}

struct Streaming {
    attempt: Attempt,
    opened_at: Instant,
    stream: Stream,
    is_at_first_event: bool,
    search: Option<Search>,
}

impl Watch {
    /// Also follows the resources of kind `K`, which snapshots and changes then have. Call it before the first event.
    ///
    /// `known` are those that the caller has at [`WatchOptions::last_revision`]. If a bookmark shows that they differ
    /// from the registry's, the watch fetches a snapshot.
    #[must_use]
    pub fn with_resources<'a, K: Kind>(mut self, known: impl IntoIterator<Item = &'a Resource>) -> Self {
        self.request.kinds.push(K::NAME);
        self.resources.extend(known.into_iter().filter(|resource| resource.kind.as_str() == K::NAME));
        self
    }

    /// Waits for the next event. Cancel-safe.
    ///
    /// Returns [`WatchEvent::Disconnected`] for each failed attempt, and tries again after waits of up to one
    /// second.
    pub async fn next(&mut self) -> WatchEvent {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return event;
            }
            if self.streaming.is_some() {
                self.read().await;
            } else {
                self.connect().await;
            }
        }
    }

    /// Returns the last revision that was received; before that, [`WatchOptions::last_revision`].
    pub fn revision(&self) -> Option<Revision> {
        self.cursor.revision()
    }

    /// Returns the cluster that the watch follows, once a member has answered.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cursor.cluster()
    }

    /// Returns the keys to which the token limits a watch of the configuration. `None` if it may read all, or if no member has
    /// said so yet.
    pub fn readable_prefixes(&self) -> Option<&ReadablePrefixes> {
        self.access.prefixes.as_ref()
    }

    /// Tells the registry how the view of this watch is used. That takes a new stream, which continues the current one.
    pub(crate) fn declare(&mut self, view: ViewUse) {
        if self.request.view.replace(view) != Some(view) {
            self.streaming = None;
            self.dialer.cancel_running();
            self.dialer.attempts.begin_round();
        }
    }

    /// Returns the time since the member had heard from a leader, as of the start of a stale stream.
    pub(crate) fn leader_lag(&self) -> Option<Duration> {
        self.streaming.as_ref()?.stream.leader_lag()
    }

    /// Waits until an attempt has opened a stream or failed.
    fn connect(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let open = |attempt: &Attempt| -> Opening<Stream> {
                let request = self.request.build(attempt, self.cursor.cluster(), self.cursor.revision());
                Box::pin(stream::open(self.client.transport().clone(), request))
            };
            match self.dialer.next(&self.client, open).await {
                Ok((attempt, stream)) => self.begin(attempt, stream),
                Err(Disconnected { endpoint, reason }) => self.report(endpoint, reason),
            }
        })
    }

    /// Waits until the stream delivers something, becomes overdue, or is replaced by a better one.
    fn read(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(Streaming { attempt, stream, search, .. }) = self.streaming.as_deref_mut() else {
                return;
            };
            let attempts = &mut self.dialer.attempts;

            let overdue_at = stream.overdue_at();
            let is_overdue = overdue_at <= Instant::now();
            let lacks_leader = attempts.wants_leader() && !self.cursor.is_from_leader();
            let defect =
                is_overdue.then_some(Defect::Silent).or(lacks_leader.then_some(Defect::NotFromLeader));
            if defect != search.as_ref().map(|search| search.defect) {
                attempts.set_endpoints(self.client.known_endpoints());
                *search = defect
                    .map(|defect| Search::new(defect, &attempt.endpoint, attempts, self.request.clone()));
            }

            let found = async { Some(search.as_mut()?.next(&self.client, &self.cursor).await) };
            tokio::select! {
                // After a pause of the consumer, the stream only seems overdue.
                biased;
                received = stream.next() => if let Some(received) = received.transpose() {
                    self.received(received);
                },
                // The new stream may repeat some events.
                Some((attempt, (stream, first))) = found => {
                    self.begin(attempt, stream);
                    self.received(Ok(first));
                }
                () = tokio::time::sleep_until(overdue_at), if !is_overdue => {}
            }
        })
    }

    /// Starts to read a stream.
    fn begin(&mut self, attempt: Attempt, stream: Stream) {
        let stale = self.request.is_stale(&attempt);
        self.cursor.begin_stream(attempt.endpoint.clone(), attempt.from_leader, stale);
        let opened_at = Instant::now();
        self.streaming =
            Some(Box::new(Streaming { attempt, opened_at, stream, is_at_first_event: true, search: None }));
    }

    fn received(&mut self, received: Result<FeedEvent, DisconnectReason>) {
        let Some(Streaming { attempt, is_at_first_event, .. }) = self.streaming.as_deref_mut() else {
            return;
        };
        let is_first = std::mem::take(is_at_first_event);
        let events = match received {
            Ok(FeedEvent::Leader(event)) => self.cursor.leader(&event).and_then(|()| {
                self.dialer.attempts.set_leader(event.leader.as_ref());
                Err(DisconnectReason::LeaderLost(event))
            }),
            Ok(FeedEvent::Bookmark(event)) => {
                self.dialer.attempts.set_leader(event.leader.as_ref());
                let revision = event.revision;
                let readable_prefixes = event.readable_prefixes.clone();
                let resource_digest = event.resource_digest;
                self.cursor.bookmark(event).and_then(|events| {
                    if is_first {
                        self.access.resume(readable_prefixes)?;
                    }
                    if self.cursor.revision() == Some(revision) {
                        self.resources.check(resource_digest)?;
                    }
                    Ok(events)
                })
            }
            Ok(FeedEvent::Snapshot(event)) => self.cursor.snapshot(event),
            Ok(FeedEvent::Change(event)) => self.cursor.change(event),
            Err(reason) => Err(reason),
        };
        match events {
            Err(reason) => self.ended(reason),
            Ok(events) => {
                for event in events {
                    match event {
                        WatchEvent::Connected(_) => {
                            self.dialer.attempts.connected(attempt);
                            self.dialer.cancel_running();
                        }
                        _ => self.dialer.backoff.ease(FAILURES_AFTER_DELIVERY),
                    }
                    match &event {
                        WatchEvent::Snapshot(snapshot) => {
                            self.resources.snapshot(snapshot);
                            self.access.set(snapshot.readable_prefixes.clone());
                        }
                        WatchEvent::Change(change) => self.resources.change(change),
                        _ => {}
                    }
                    self.ready.push_back(event);
                }
            }
        }
    }

    /// Handles the end of a stream, and decides when to retry.
    fn ended(&mut self, reason: DisconnectReason) {
        let Some(streaming) = self.streaming.take() else { return };
        let Streaming { attempt, opened_at, .. } = *streaming;
        if opened_at.elapsed() >= STEADY_AFTER {
            self.dialer.backoff.reset();
        }
        match reason {
            DisconnectReason::Gap { .. }
            | DisconnectReason::Unreadable(_)
            | DisconnectReason::ResourcesDiffer
            | DisconnectReason::AccessChanged => {
                self.cursor.forget_revision();
                self.dialer.cancel_running();
            }
            DisconnectReason::LeaderLost(_) | DisconnectReason::Idle(_) => {
                self.dialer.attempts.avoid(&attempt.endpoint);
            }
            // Tries the next endpoint at once: it may belong to the right cluster, or be up to date.
            DisconnectReason::ForeignCluster { .. } | DisconnectReason::Behind { .. } => {
                return self.report(attempt.endpoint, reason);
            }
            _ => {}
        }
        let at_once = matches!(reason, DisconnectReason::LeaderLost(_)) && self.dialer.backoff.is_fresh();
        let wait = self.dialer.backoff.next();
        self.dialer.pause(if at_once { Duration::ZERO } else { wait });
        self.report(attempt.endpoint, reason);
    }

    fn report(&mut self, endpoint: Endpoint, reason: DisconnectReason) {
        tracing::debug!(%endpoint, %reason, "watch disconnected");
        self.ready.push_back(WatchEvent::Disconnected(Disconnected { endpoint, reason }));
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("cursor", &self.cursor)
            .field("attempts", &self.dialer.attempts)
            .finish_non_exhaustive()
    }
}
