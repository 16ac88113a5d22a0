//! Opens one stream of the feed and reads its events.

use std::collections::VecDeque;
use std::time::Duration;

use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, LOCATION};
use http::{Method, StatusCode};
use kenger_types::api::{header, path};
use kenger_types::calls::ViewUse;
use kenger_types::feed::{BookmarkEvent, ChangeEvent, EventName, LeaderEvent, SnapshotEvent};
use kenger_types::{ClusterId, GatewayName, NamespaceName, ProcessId, Revision};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::attempts::Attempt;
use super::event::DisconnectReason;
use crate::Endpoint;
use crate::client::{AttemptError, check_response};
use crate::sse::{Parser, SseEvent, TooLarge};
use crate::transport::{AnyTransport, RequestBuilder, SendError, TransportResponse};

/// The time limit for the head of the response. A member without a leader holds it back for three seconds.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(5);
/// A stream without an event for this time has failed: three intervals of the bookmarks.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval of the comments that a watch asks for. Those that prefer the leader are few, and need changes soonest.
const KEEPALIVE_MS: u64 = 1_000;
const LEADER_KEEPALIVE_MS: u64 = 250;
/// A stream is overdue after two intervals of its comments and this time.
const KEEPALIVE_MARGIN: Duration = Duration::from_millis(250);
/// The same limit for a member that sends no comments. Longer than the interval of the bookmarks.
const BOOKMARK_OVERDUE_AFTER: Duration = Duration::from_secs(6);
/// The size limit of an event. A snapshot has some hundred thousand nodes.
const EVENT_MAX_BYTES: usize = 256 << 20;
/// The part of an error response that is read for its message.
const REFUSAL_MAX_BYTES: usize = 64 << 10;

/// The parameters of [`Client::watch`](crate::Client::watch). By default a watch starts with a snapshot of all namespaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchOptions {
    /// Only these namespaces, at most 256
    /// ([`FILTER_MAX_NAMESPACES`](kenger_types::limits::FILTER_MAX_NAMESPACES)). Empty: all.
    pub namespaces: Vec<NamespaceName>,
    /// Prefers the leader, which sends changes before the other members do. While the leader cannot be
    /// reached, the watch uses another member and searches for the leader every two seconds.
    pub from_leader: bool,
    /// The last revision that the caller has. The feed then continues after it instead of starting with a
    /// snapshot.
    pub last_revision: Option<Revision>,
    /// The cluster of `last_revision`. The watch ignores members of other clusters, unless their cluster has
    /// replaced this one. `None`: the first cluster that responds.
    pub expected_cluster: Option<ClusterId>,
    /// Accepts members without a leader, which may be behind.
    pub stale: bool,
    /// Follows the configuration instead of namespaces and nodes
    /// ([`ChangeEvent::config`](kenger_types::feed::ChangeEvent::config)). The token must be valid for it.
    pub config: bool,
    /// Only the configuration keys that start with this text.
    pub config_prefix: String,
    /// Names a gateway, so that the registry knows who routes by the feed.
    pub gateway: Option<(ProcessId, GatewayName)>,
    /// Seeds the random waits between attempts, for reproducible tests.
    pub seed: Option<u64>,
}

/// The parameters that all requests of a watch share.
#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) options: WatchOptions,
    /// The kinds of resources to follow.
    pub(super) kinds: Vec<&'static str>,
    /// Present if the watch keeps a view current.
    pub(super) view: Option<ViewUse>,
}

impl Request {
    /// Returns true if this attempt accepts a member that is behind.
    pub(super) fn is_stale(&self, attempt: &Attempt) -> bool {
        self.options.stale && !attempt.from_leader
    }

    /// Builds the request of one attempt. The feed continues after the revision `after` of `cluster`.
    pub(super) fn build(
        &self,
        attempt: &Attempt,
        cluster: Option<ClusterId>,
        after: Option<Revision>,
    ) -> RequestBuilder {
        let path = if self.options.config { path::CONFIG_WATCH } else { path::WATCH };
        let mut request = RequestBuilder::new(Method::GET, &attempt.endpoint, path);
        let names: Vec<&str> = self.options.namespaces.iter().map(AsRef::as_ref).collect();
        if !names.is_empty() {
            request = request.query(&[("ns", names.join(","))]);
        }
        if attempt.from_leader {
            request = request.query(&[("from", "leader")]);
        }
        if self.is_stale(attempt) {
            request = request.query(&[("consistency", "stale")]);
        }
        if let Some(cluster) = cluster {
            request = request.header(header::CLUSTER, cluster.to_string());
        }
        if let Some((process, name)) = &self.options.gateway
            && let Ok(gateway) = HeaderValue::try_from(format!("{process} {name}"))
        {
            request = request.header(header::GATEWAY, gateway);
        }
        if !self.options.config_prefix.is_empty() {
            let prefix = utf8_percent_encode(&self.options.config_prefix, NON_ALPHANUMERIC);
            request = request.header(header::PREFIX, prefix.to_string());
        }
        if !self.kinds.is_empty() {
            request = request.header(header::RESOURCES, self.kinds.join(","));
        }
        if names.len() == 1 {
            let view = self.view.map_or_else(|| ViewUse::NO_VIEW.to_owned(), |view| view.to_string());
            request = request.header(header::VIEW, view);
        }
        if let Some(revision) = after {
            request = request.header("last-event-id", revision.to_string());
        }
        let keepalive_ms = if self.options.from_leader { LEADER_KEEPALIVE_MS } else { KEEPALIVE_MS };
        request
            .header(header::KEEPALIVE_MS, keepalive_ms)
            .header(ACCEPT, "text/event-stream")
            .header(CACHE_CONTROL, "no-store")
    }
}

/// The reason why a stream could not be opened.
#[derive(Debug)]
pub(super) enum OpenError {
    /// The member is not the leader, and this endpoint is.
    Redirected(Endpoint),
    /// Connecting failed.
    NotConnected(String),
    /// The endpoint did not respond with a feed.
    Other(DisconnectReason),
}

/// Opens a stream.
pub(super) async fn open(transport: AnyTransport, request: RequestBuilder) -> Result<Stream, OpenError> {
    let connection = |error: SendError| match error {
        SendError::NotConnected(reason)
        | SendError::ConnectTimeout(reason)
        | SendError::Untrusted(reason) => OpenError::NotConnected(reason),
        SendError::Lost(reason) => OpenError::Other(DisconnectReason::Connection(reason)),
    };
    let late = || OpenError::NotConnected(format!("no response within {HEADERS_TIMEOUT:?}"));
    let response =
        tokio::time::timeout(HEADERS_TIMEOUT, transport.subscribe(request)).await.map_err(|_| late())?;
    let mut response = response.map_err(connection)?;
    let header = |name| response.headers.get(name).and_then(|value| value.to_str().ok());
    if response.status == StatusCode::TEMPORARY_REDIRECT {
        let leader = header(LOCATION).and_then(Endpoint::from_location);
        let unexpected =
            || OpenError::Other(DisconnectReason::Unexpected("a redirect to an invalid address".to_owned()));
        return Err(leader.map_or_else(unexpected, OpenError::Redirected));
    }
    let is_feed = header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/event-stream"));
    if response.status == StatusCode::OK && is_feed {
        return Ok(Stream::new(response));
    }
    let status = response.status;
    let body = tokio::time::timeout(HEADERS_TIMEOUT, excerpt(&mut response)).await.unwrap_or_default();
    Err(OpenError::Other(match check_response(status, &body) {
        Ok(()) => DisconnectReason::Unexpected(format!("HTTP {status}, but no event stream")),
        Err(AttemptError::Refused(error)) => DisconnectReason::Refused(error),
        Err(
            AttemptError::NotDone(_, reason)
            | AttemptError::ConnectTimeout(reason)
            | AttemptError::Unknown(_, reason),
        ) => DisconnectReason::Unavailable(reason),
        Err(AttemptError::Unexpected(reason) | AttemptError::Untrusted(reason)) => {
            DisconnectReason::Unexpected(reason)
        }
    }))
}

/// Reads the beginning of a body.
async fn excerpt(response: &mut TransportResponse) -> Vec<u8> {
    let mut body = Vec::new();
    while let Ok(Some(chunk)) = response.body.next().await {
        body.extend_from_slice(&chunk);
        if body.len() > REFUSAL_MAX_BYTES {
            break;
        }
    }
    body
}

/// An event of the feed as the member sent it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FeedEvent {
    Snapshot(SnapshotEvent),
    Change(ChangeEvent),
    Bookmark(BookmarkEvent),
    Leader(LeaderEvent),
}

/// An open stream.
pub(super) struct Stream {
    response: TransportResponse,
    parser: Parser,
    events: VecDeque<SseEvent>,
    idle_at: Instant,
    overdue_after: Duration,
    overdue_at: Instant,
}

impl Stream {
    fn new(response: TransportResponse) -> Self {
        let keepalive_ms = response.headers.get(header::KEEPALIVE_MS);
        let keepalive_ms = keepalive_ms.and_then(|value| value.to_str().ok()?.parse::<u16>().ok());
        let overdue_after = keepalive_ms.map(|ms| 2 * Duration::from_millis(ms.into()) + KEEPALIVE_MARGIN);

        let now = Instant::now();
        Self {
            response,
            parser: Parser::new(EVENT_MAX_BYTES),
            events: VecDeque::new(),
            idle_at: now + IDLE_TIMEOUT,
            overdue_after: overdue_after.unwrap_or(BOOKMARK_OVERDUE_AFTER),
            // Without comments, nothing arrives while the member encodes a snapshot.
            overdue_at: now + overdue_after.unwrap_or(IDLE_TIMEOUT),
        }
    }

    pub(super) fn leader_lag(&self) -> Option<Duration> {
        let ms = self.response.headers.get(header::LEADER_LAG_MS)?.to_str().ok()?;
        ms.parse().ok().map(Duration::from_millis)
    }

    /// Returns the time by which a healthy member sends something.
    pub(super) fn overdue_at(&self) -> Instant {
        self.overdue_at
    }

    /// Waits for the next event. Returns `None` for any other sign of life: a comment, a part of an event, or an event of
    /// an unknown type. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<FeedEvent>, DisconnectReason> {
        if self.events.is_empty() {
            self.read_chunk().await?;
        }
        let event = self.events.pop_front().map_or(Ok(None), |event| decode(&event));
        self.overdue_at = Instant::now() + self.overdue_after;
        event
    }

    async fn read_chunk(&mut self) -> Result<(), DisconnectReason> {
        let chunk = tokio::time::timeout_at(self.idle_at, self.response.body.next()).await;
        let chunk = chunk.map_err(|_| DisconnectReason::Idle(IDLE_TIMEOUT))?;
        let chunk = chunk.map_err(|error| DisconnectReason::Connection(error.into_reason()))?;
        // An incomplete event is dropped with the stream.
        let Some(chunk) = chunk else { return Err(DisconnectReason::Ended) };

        let pushed = self.parser.push(&chunk, &mut self.events);
        pushed.map_err(|TooLarge| DisconnectReason::TooLarge(EVENT_MAX_BYTES))?;
        // A large snapshot may take longer than the timeout. Comments do not extend it.
        if !self.events.is_empty() || self.parser.is_within_event() {
            self.idle_at = Instant::now() + IDLE_TIMEOUT;
        }
        Ok(())
    }
}

/// Decodes an event; `None` for an unknown type, which a later version may have added.
fn decode(event: &SseEvent) -> Result<Option<FeedEvent>, DisconnectReason> {
    let Some(name) = EventName::from_name(&event.name) else { return Ok(None) };
    Ok(Some(match name {
        EventName::Snapshot => FeedEvent::Snapshot(body(event)?),
        EventName::Change => FeedEvent::Change(body(event)?),
        EventName::Bookmark => FeedEvent::Bookmark(body(event)?),
        EventName::Leader => FeedEvent::Leader(body(event)?),
    }))
}

fn body<T: DeserializeOwned>(event: &SseEvent) -> Result<T, DisconnectReason> {
    serde_json::from_slice(&event.data)
        .map_err(|error| DisconnectReason::Unreadable(format!("{}: {error}", event.name)))
}
