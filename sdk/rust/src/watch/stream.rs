//! Opens one stream of the feed and reads its events.

use std::collections::VecDeque;
use std::time::Duration;

use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, LOCATION};
use http::{Method, StatusCode};
use kenger_types::api::{header, path};
use kenger_types::feed::{
    BookmarkEvent, BookmarkExtension, ChangeEvent, EventName, FeedExtension, LeaderEvent, SnapshotEvent,
};
use kenger_types::{ClusterId, Extended, GatewayName, NamespaceName, ProcessId, Revision};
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
/// The size limit of an event. A snapshot has some hundred thousand nodes.
const EVENT_MAX_BYTES: usize = 256 << 20;
/// The part of an error response that is read for its message.
const REFUSAL_MAX_BYTES: usize = 64 << 10;

/// The parameters that all requests of a watch share.
#[derive(Debug, Clone)]
pub(super) struct Request {
    path: &'static str,
    query: Vec<(&'static str, String)>,
    /// Accept a member without a leader. Has no effect on requests for the leader's feed.
    stale: bool,
    /// The value of the header [`header::GATEWAY`].
    gateway: Option<HeaderValue>,
    /// The kinds of resources to follow.
    pub(super) kinds: Vec<&'static str>,
}

impl Request {
    pub(super) fn new(
        namespaces: &[NamespaceName],
        config: bool,
        stale: bool,
        gateway: Option<&(ProcessId, GatewayName)>,
    ) -> Self {
        let mut query = Vec::new();
        if !namespaces.is_empty() {
            let names: Vec<&str> = namespaces.iter().map(AsRef::as_ref).collect();
            query.push(("ns", names.join(",")));
        }
        let value = |(process, name): &(ProcessId, GatewayName)| format!("{process} {name}").try_into().ok();
        let path = if config { path::CONFIG_WATCH } else { path::WATCH };
        Self { path, query, stale, gateway: gateway.and_then(value), kinds: Vec::new() }
    }

    /// Returns true if this attempt accepts a member that is behind.
    pub(super) fn is_stale(&self, attempt: &Attempt) -> bool {
        self.stale && !attempt.from_leader
    }

    /// Builds the request of one attempt. The feed continues after the revision `after` of `cluster`.
    pub(super) fn build(
        &self,
        attempt: &Attempt,
        cluster: Option<ClusterId>,
        after: Option<Revision>,
    ) -> RequestBuilder {
        let mut request = RequestBuilder::new(Method::GET, &attempt.endpoint, self.path).query(&self.query);
        if attempt.from_leader {
            request = request.query(&[("from", "leader")]);
        }
        if self.is_stale(attempt) {
            request = request.query(&[("consistency", "stale")]);
        }
        if let Some(cluster) = cluster {
            request = request.header(header::CLUSTER, cluster.to_string());
        }
        if let Some(gateway) = &self.gateway {
            request = request.header(header::GATEWAY, gateway);
        }
        if !self.kinds.is_empty() {
            request = request.header(header::RESOURCES, self.kinds.join(","));
        }
        if let Some(revision) = after {
            request = request.header("last-event-id", revision.to_string());
        }
        request.header(ACCEPT, "text/event-stream").header(CACHE_CONTROL, "no-store")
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
        SendError::NotConnected(reason) | SendError::Untrusted(reason) => OpenError::NotConnected(reason),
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
        Err(AttemptError::Refused(error, _)) => DisconnectReason::Refused(error),
        Err(AttemptError::NotDone(_, reason) | AttemptError::Unknown(_, reason)) => {
            DisconnectReason::Unavailable(reason)
        }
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
    Snapshot(Extended<SnapshotEvent, FeedExtension>),
    Change(Extended<ChangeEvent, FeedExtension>),
    Bookmark(Extended<BookmarkEvent, BookmarkExtension>),
    Leader(LeaderEvent),
}

/// An open stream.
pub(super) struct Stream {
    response: TransportResponse,
    parser: Parser,
    events: VecDeque<SseEvent>,
    idle_at: Instant,
}

impl Stream {
    fn new(response: TransportResponse) -> Self {
        let idle_at = Instant::now() + IDLE_TIMEOUT;
        Self { response, parser: Parser::new(EVENT_MAX_BYTES), events: VecDeque::new(), idle_at }
    }

    /// Waits for the next event. Skips events of unknown types. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<FeedEvent, DisconnectReason> {
        loop {
            while let Some(event) = self.events.pop_front() {
                if let Some(event) = decode(&event)? {
                    return Ok(event);
                }
            }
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
        }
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
