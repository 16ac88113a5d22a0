//! Follows the change feed over one stream after another.
//!
//! [`Watch`] does all its work inside [`Watch::next`]. It has no background task and no queue, so a slow
//! consumer slows down only its own stream.

mod attempts;
mod cursor;
mod event;
mod leader_search;
mod resources;
mod stream;

use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use kenger_types::feed::FeedExtension;
use kenger_types::limits::FILTER_MAX_NAMESPACES;
use kenger_types::resource::{Kind, Resource};
use kenger_types::{ClusterId, Extended, Revision};
use tokio::time::Instant;

pub use event::{Connected, DisconnectReason, Disconnected, WatchEvent};
pub use stream::WatchOptions;

use crate::backoff::Backoff;
use crate::{Client, Endpoint, Error};
use attempts::{Attempt, Attempts};
use cursor::Cursor;
use leader_search::{LeaderSearch, LeaderStream};
use resources::KnownResources;
use stream::{FeedEvent, OpenError, Stream};

/// The wait after the first round in which all endpoints failed.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The longest wait between two rounds. It is short, because gateways route by outdated tables meanwhile.
/// While all members are down, each gateway costs them one connection per second.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// After a stream that lasted this long, the first retry comes without a wait.
const STEADY_AFTER: Duration = Duration::from_secs(5);
/// After a stream that delivered an event, the next wait is at most as long as after this many failures.
const FAILURES_AFTER_DELIVERY: u32 = 2;
/// If the leader sends no event for this time, which is longer than the interval of the bookmarks, the watch
/// searches for another leader.
const OVERDUE_AFTER: Duration = Duration::from_secs(6);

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
        Ok(Watch {
            cursor: Cursor::new(options.expected_cluster, options.last_revision, is_filtered),
            attempts: Attempts::new(self.order(), options.from_leader),
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX, options.seed),
            request: stream::Request { options, kinds: Vec::new() },
            resources: KnownResources::default(),
            client: self.clone(),
            state: State::Choosing,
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
    attempts: Attempts,
    backoff: Backoff,
    state: State,
    ready: VecDeque<Extended<WatchEvent, FeedExtension>>,
}

enum State {
    /// Pauses between two rounds of attempts.
    WaitingUntil(Instant),
    Choosing,
    Connecting(Attempt, Opening),
    Streaming {
        attempt: Attempt,
        opened_at: Instant,
        last_event_at: Instant,
        stream: Box<Stream>,
        search: LeaderSearch,
    },
}

type Opening = Pin<Box<dyn Future<Output = Result<Stream, OpenError>> + Send>>;

impl Watch {
    /// Also follows the resources of kind `K`, which [`Watch::next_extended`] returns. Call it before the first event.
    ///
    /// `known` are those that the caller has at [`WatchOptions::last_revision`]. If a bookmark shows that they differ
    /// from the registry's, the watch fetches a snapshot. A cluster of release 0.3 has none until it is upgraded.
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
        self.next_extended().await.inner
    }

    /// As [`Watch::next`], with the fields that snapshots and changes have gained since release 0.4.
    pub async fn next_extended(&mut self) -> Extended<WatchEvent, FeedExtension> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return event;
            }
            match &mut self.state {
                State::WaitingUntil(until) => {
                    tokio::time::sleep_until(*until).await;
                    self.attempts.set_endpoints(self.client.known_endpoints());
                    self.attempts.begin_round();
                    self.state = State::Choosing;
                }
                State::Choosing => self.choose(),
                State::Connecting(_, opening) => {
                    let opened = opening.await;
                    self.opened(opened);
                }
                State::Streaming { attempt, last_event_at, stream, search, .. } => {
                    let (client, request, attempts, cursor) =
                        (&self.client, &self.request, &self.attempts, &self.cursor);
                    let begin = || {
                        let is_silent = cursor.has_received() && last_event_at.elapsed() >= OVERDUE_AFTER;
                        (is_silent || !cursor.is_from_leader()).then(|| {
                            let attempts = attempts.leader_only(
                                client.known_endpoints(),
                                is_silent.then_some(&attempt.endpoint),
                            );
                            let (cluster, after) = (cursor.cluster(), cursor.revision());
                            leader_search::search(client.clone(), request.clone(), attempts, cluster, after)
                        })
                    };
                    tokio::select! {
                        received = stream.next() => self.received(received),
                        found = search.next(begin), if attempts.wants_leader() => self.switch_to_leader(found),
                    }
                }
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

    fn choose(&mut self) {
        self.state = match self.attempts.next() {
            None => State::WaitingUntil(Instant::now() + self.backoff.next()),
            Some(attempt) => {
                let (cluster, after) = (self.cursor.cluster(), self.cursor.revision());
                let request = self.request.build(&attempt, cluster, after);
                State::Connecting(attempt, Box::pin(stream::open(self.client.transport().clone(), request)))
            }
        };
    }

    fn opened(&mut self, opened: Result<Stream, OpenError>) {
        let State::Connecting(attempt, _) = std::mem::replace(&mut self.state, State::Choosing) else {
            return;
        };
        match opened {
            Ok(stream) => self.begin(attempt, stream),
            Err(OpenError::Redirected(leader)) => {
                let reason = format!("redirected to {leader}, after too many other redirects");
                if !self.attempts.redirected(leader) {
                    self.report(attempt.endpoint, DisconnectReason::Unavailable(reason));
                }
            }
            Err(OpenError::NotConnected(reason)) => {
                self.attempts.unreachable(&attempt);
                self.report(attempt.endpoint, DisconnectReason::Connection(reason));
            }
            Err(OpenError::Other(reason)) => self.report(attempt.endpoint, reason),
        }
    }

    /// Starts to read a stream.
    fn begin(&mut self, attempt: Attempt, stream: Stream) {
        let stale = self.request.is_stale(&attempt);
        self.cursor.begin_stream(attempt.endpoint.clone(), attempt.from_leader, stale);
        let (now, stream) = (Instant::now(), Box::new(stream));
        let search = LeaderSearch::new();
        self.state = State::Streaming { attempt, opened_at: now, last_event_at: now, stream, search };
    }

    /// Replaces the present stream with the leader's, which may repeat some events.
    fn switch_to_leader(&mut self, LeaderStream { attempt, stream, first }: LeaderStream) {
        self.begin(attempt, stream);
        self.received(Ok(first));
    }

    fn received(&mut self, received: Result<FeedEvent, DisconnectReason>) {
        let State::Streaming { attempt, last_event_at, .. } = &mut self.state else { return };
        *last_event_at = Instant::now();
        let mut extension = FeedExtension::default();
        let events = match received {
            Ok(FeedEvent::Leader(event)) => self.cursor.leader(&event).and_then(|()| {
                self.attempts.set_leader(event.leader.as_ref());
                Err(DisconnectReason::LeaderLost(event))
            }),
            Ok(FeedEvent::Bookmark(event)) => {
                self.attempts.set_leader(event.leader.as_ref());
                let revision = event.revision;
                self.cursor.bookmark(event.inner).and_then(|events| {
                    if self.cursor.revision() == Some(revision) {
                        self.resources.check(event.extension.resource_digest)?;
                    }
                    Ok(events)
                })
            }
            Ok(FeedEvent::Snapshot(event)) => {
                extension = event.extension;
                self.cursor.snapshot(event.inner)
            }
            Ok(FeedEvent::Change(event)) => {
                extension = event.extension;
                self.cursor.change(event.inner)
            }
            Err(reason) => Err(reason),
        };
        match events {
            Err(reason) => self.ended(reason),
            Ok(events) => {
                for event in events {
                    match event {
                        WatchEvent::Connected(_) => self.attempts.connected(attempt),
                        _ => self.backoff.ease(FAILURES_AFTER_DELIVERY),
                    }
                    match event {
                        WatchEvent::Snapshot(_) => self.resources.snapshot(&extension),
                        WatchEvent::Change(_) => self.resources.change(&extension),
                        _ => {}
                    }
                    self.ready.push_back(match event {
                        WatchEvent::Snapshot(_) | WatchEvent::Change(_) => {
                            Extended { inner: event, extension: std::mem::take(&mut extension) }
                        }
                        _ => event.into(),
                    });
                }
            }
        }
    }

    /// Handles the end of a stream, and decides when to retry.
    fn ended(&mut self, reason: DisconnectReason) {
        let State::Streaming { attempt, opened_at, .. } = std::mem::replace(&mut self.state, State::Choosing)
        else {
            return;
        };
        if opened_at.elapsed() >= STEADY_AFTER {
            self.backoff.reset();
        }
        match reason {
            DisconnectReason::Gap { .. }
            | DisconnectReason::Unreadable(_)
            | DisconnectReason::ResourcesDiffer => self.cursor.forget_revision(),
            // Tries the next endpoint at once: it may belong to the right cluster, or be up to date.
            DisconnectReason::ForeignCluster { .. } | DisconnectReason::Behind { .. } => {
                return self.report(attempt.endpoint, reason);
            }
            _ => {}
        }
        let at_once = matches!(reason, DisconnectReason::LeaderLost(_)) && self.backoff.is_fresh();
        let wait = self.backoff.next();
        self.state = State::WaitingUntil(if at_once { Instant::now() } else { Instant::now() + wait });
        self.report(attempt.endpoint, reason);
    }

    fn report(&mut self, endpoint: Endpoint, reason: DisconnectReason) {
        tracing::debug!(%endpoint, %reason, "watch disconnected");
        self.ready.push_back(WatchEvent::Disconnected(Disconnected { endpoint, reason }).into());
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("cursor", &self.cursor)
            .field("attempts", &self.attempts)
            .finish_non_exhaustive()
    }
}
