//! Passes requests on to the registry, so that clients that know only one address reach all members.
//!
//! The gateway runs beside the services and knows the members. A client that sends its requests to the admin API does
//! not notice when a member is down. Requests carry the client's token or the [`DefaultToken`], and never the gateway's.
//!
//! They use TLS if the gateway does. The hop from a remote client is still plaintext, so the gateway tells the member,
//! which lists the client in `tls status` and rejects it under `tls require`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    ACCEPT, CONNECTION, CONTENT_LENGTH, HOST, HeaderName, HeaderValue, LOCATION, TE, TRAILER,
    TRANSFER_ENCODING, UPGRADE, VIA,
};
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use kenger_net::proxied;
use kenger_sdk::{Client, Endpoint};
use kenger_types::address::is_local_host;
use kenger_types::api::{body_max_bytes, header, path};
use kenger_types::limits::{BODY_MAX_BYTES, WAIT_MAX_MS};
use kenger_types::{ApiError, ErrorCode};
use serde::de::IgnoredAny;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::adapters;
use super::member_pool::{Caller, MemberConnection, MemberPool};
use crate::config::{Config, DefaultToken};
use crate::discovery::FeedStatus;

/// Larger bodies need one of a few places, because clients without a token can send them, too.
const SMALL_BODY_BYTES: u64 = 64 << 10;
/// Of [`BODY_MAX_BYTES`] each. A batch counts as several.
const LARGE_BODIES_MAX: usize = 32;
/// The body of a request must arrive within this time.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// A member must begin its response within this time. One without a leader waits for three seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A request that waits for an event checks this often whether the feed has moved to another member.
const FEED_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Most members that redirect a request to another one.
const REDIRECTS_MAX: usize = 3;

/// These paths wait for an event.
const WAITING: [&str; 3] = [path::SYNC, path::GATEWAY_WAIT, path::NODE_DRAIN];
/// These writes have the same effect when they are sent twice, unless they have a condition.
const REPEATABLE: [&str; 7] = [
    path::NODE_REGISTER,
    path::NODE_REGISTER_STATIC,
    path::NODE_DEREGISTER,
    path::NODE_DRAIN,
    path::HEARTBEAT,
    path::GATEWAY_REPORT,
    path::ROLLOUT_CALLS,
];

#[derive(Debug)]
pub(crate) struct RegistryApi {
    client: Client,
    pool: Arc<MemberPool>,
    feed: Arc<FeedStatus>,
    places: Arc<Semaphore>,
    /// Streams take a place for long, so they can have only half of them.
    stream_places: Arc<Semaphore>,
    /// The blocking queries and long polls of adapters. A client may have one for each key.
    watches: Arc<Semaphore>,
    large_bodies: Semaphore,
    /// Only programs on this machine can reach the listener.
    is_local: bool,
    default_token: Option<DefaultToken>,
}

/// Held by a request until its response has ended.
struct Place {
    _permits: (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>),
    in_progress: Arc<AtomicBool>,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.in_progress.store(false, Ordering::Relaxed);
    }
}

/// A request on its way through the members.
struct Forwarding<'a> {
    pool: &'a MemberPool,
    caller: Caller,
    head: Parts,
    body: &'a Bytes,
    /// Sending it twice does no harm.
    is_idempotent: bool,
    /// It is a write that a member may have received without responding.
    may_be_applied: bool,
    /// A member has been sent the request and has not responded yet.
    is_in_flight: bool,
}

/// A member's response, and the connection on which its body arrives.
type MemberResponse = (Response<Incoming>, MemberConnection);

/// The reason why a member has not responded.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Closed(hyper::Error),
    #[error("{0}")]
    Other(String),
}

impl RegistryApi {
    pub(crate) fn new(client: Client, feed: Arc<FeedStatus>, config: &Config, reserved_files: usize) -> Self {
        // Includes streams. Each request needs a connection to a member, too, and half as many are kept idle.
        let requests_max = reserved_files / 8;
        Self {
            pool: MemberPool::start(client.clone(), requests_max / 2),
            client,
            feed,
            places: Arc::new(Semaphore::new(requests_max)),
            stream_places: Arc::new(Semaphore::new(requests_max / 2)),
            watches: Arc::new(Semaphore::new(crate::open_files::watches_max())),
            large_bodies: Semaphore::new(LARGE_BODIES_MAX),
            is_local: config.admin.ip().is_loopback(),
            default_token: config.adapter_token.clone(),
        }
    }

    /// Returns true if the registry serves this path: its API for services, its adapters, and its dashboard.
    pub(crate) fn has(path: &str) -> bool {
        if adapters::has(path) {
            return true;
        }
        let is_of_page = path == "/" || path.starts_with("/ui/");
        // The page finds the API below `/ui`.
        let path = path.strip_prefix("/ui").unwrap_or(path);
        let is_for_services =
            ["/api/upstream/", "/api/config/", "/api/file/"].iter().any(|start| path.starts_with(start));
        let is_for_editors = [path::RESOURCE_BATCH, path::AUDIT_UNDO].contains(&path);
        is_for_services || (is_of_page && (is_for_editors || !path.starts_with("/api/")))
    }

    /// Sends the request to one member after another until one answers. `in_progress` is true until the response has
    /// ended.
    pub(crate) async fn pass_on(
        &self,
        from: IpAddr,
        request: Request<Incoming>,
        in_progress: Arc<AtomicBool>,
    ) -> Result<Response<MemberBody>, ApiError> {
        let busy = |_| {
            ApiError::new(ErrorCode::TooManyRequests, "the gateway is already forwarding too many requests")
        };
        let (mut head, body) = request.into_parts();
        proxied::mark_default_nginx(head.version, &mut head.headers);
        mark_if_remote(&mut head.headers, from.to_canonical());
        if let Some(token) = &self.default_token {
            adapters::add_default_token(&mut head, from.to_canonical(), token);
        }
        let is_large = body.size_hint().upper().is_none_or(|bytes| bytes > SMALL_BODY_BYTES);
        let max_bytes = body_max_bytes(head.uri.path());
        let permits = u32::try_from(max_bytes.div_ceil(BODY_MAX_BYTES)).unwrap_or(u32::MAX);
        let _large_body =
            is_large.then(|| self.large_bodies.try_acquire_many(permits).map_err(busy)).transpose()?;
        let body = receive(body, max_bytes).await?;
        // Not earlier: a client that sends its body slowly must not take the place of another one.
        let acquire = |places: &Arc<Semaphore>| Arc::clone(places).try_acquire_owned().map_err(busy);
        let stream_permit = is_stream(&head).then(|| acquire(&self.stream_places)).transpose()?;
        let pool = if adapters::wait(&head).is_some() { &self.watches } else { &self.places };
        let permits = (acquire(pool)?, stream_permit);
        in_progress.store(true, Ordering::Relaxed);
        let place = Place { _permits: permits, in_progress };
        let mut failures = Vec::new();
        let mut refusal = None;
        let mut forwarding = Forwarding {
            pool: &self.pool,
            caller: Caller::new(from, &head, &body),
            body: &body,
            is_idempotent: head.method.is_safe() || is_idempotent_write(&head, &body),
            may_be_applied: false,
            is_in_flight: false,
            head,
        };
        let can_move = forwarding.is_idempotent && wait(&forwarding.head).is_some();
        let mut tried = Vec::new();
        while let Some(member) = self.order().into_iter().find(|member| !tried.contains(member)) {
            tried.push(member.clone());
            let outcome = tokio::select! {
                outcome = forwarding.follow(&member) => outcome,
                () = self.feed_moves_from(&tried), if can_move => {
                    Err("the feed has moved to another member".to_owned())
                }
                // Waiting requests are too many to probe for each.
                () = self.client.until_unresponsive(&member), if !can_move => {
                    self.pool.close_idle(&member);
                    Err("no response to the request, nor to a health check".to_owned())
                }
            };
            forwarding.end_exchange();
            match outcome {
                // Nothing was done, and another member may be able to do it.
                Ok(response) if is_unavailable(&response.0) => {
                    refusal = Some(response);
                }
                Ok(response) => return Ok(self.client_response(response, place)),
                Err(reason) => {
                    failures.push(format!("{member}: {reason}"));
                    if forwarding.may_be_applied && !forwarding.is_idempotent {
                        break;
                    }
                }
            }
            adapters::shorten_wait(&mut forwarding.head);
        }

        // A 503 would tell the client that nothing was done.
        if forwarding.may_be_applied {
            let message =
                format!("{}; the change may have been made, or may still be made", failures.join("; "));
            return Err(ApiError::new(ErrorCode::OutcomeUnknown, message));
        }
        refusal.map(|response| self.client_response(response, place)).ok_or_else(|| {
            let message = format!("no member of the registry has responded: {}", failures.join("; "));
            ApiError::new(ErrorCode::NotReady, message)
        })
    }

    fn client_response(&self, (response, connection): MemberResponse, place: Place) -> Response<MemberBody> {
        let mut response = response.map(|incoming| MemberBody {
            incoming,
            has_ended: false,
            connection: Some(connection),
            pool: Arc::clone(&self.pool),
            _place: place,
        });
        remove_hop_by_hop(response.headers_mut());
        response
    }

    /// Returns the members. The sender of the feed is the first, because it is alive, and usually the leader.
    fn order(&self) -> Vec<Endpoint> {
        let connected = self.feed_sender();
        let others =
            self.client.known_endpoints().into_iter().filter(|member| Some(member) != connected.as_ref());
        connected.clone().into_iter().chain(others).collect()
    }

    fn feed_sender(&self) -> Option<Endpoint> {
        self.feed.report().member?.parse().ok()
    }

    /// To a waiting request, a member that hangs or is cut off looks like one without news. The feed notices within seconds.
    async fn feed_moves_from(&self, members: &[Endpoint]) {
        while self.feed_sender().is_none_or(|sender| members.contains(&sender)) {
            sleep(FEED_CHECK_INTERVAL).await;
        }
    }

    /// Refuses requests of web pages whose host name resolves to this machine. They could read everything here, and a member would take
    /// them for requests of this gateway.
    pub(super) fn check_host(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        if !self.is_local || is_local_host(host) {
            return Ok(());
        }
        let message =
            format!("the admin API accepts only localhost or an IP address as the host, not {host:?}");
        Err(ApiError::new(ErrorCode::PermissionDenied, message))
    }
}

fn mark_if_remote(headers: &mut HeaderMap, client: IpAddr) {
    if !client.is_loopback()
        && let Ok(address) = HeaderValue::try_from(client.to_string())
    {
        headers.insert(header::PLAINTEXT_CLIENT, address);
    }
}

async fn receive(body: Incoming, max_bytes: usize) -> Result<Bytes, ApiError> {
    let received = timeout(BODY_TIMEOUT, Limited::new(body, max_bytes).collect()).await;
    match received {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) => {
            let message = format!("the body cannot be read, or has more than {max_bytes} bytes: {error}");
            Err(ApiError::new(ErrorCode::PayloadTooLarge, message))
        }
        Err(_) => Err(ApiError::invalid("", format!("the body did not arrive within {BODY_TIMEOUT:?}"))),
    }
}

fn is_unavailable(response: &Response<Incoming>) -> bool {
    response.status() == StatusCode::SERVICE_UNAVAILABLE && !adapters::reports_health(response.headers())
}

/// Returns how long a member may hold a request that waits for an event.
fn wait(head: &Parts) -> Option<Duration> {
    adapters::wait(head).or(WAITING.contains(&api_path(head)).then_some(Duration::from_millis(WAIT_MAX_MS)))
}

fn is_stream(head: &Parts) -> bool {
    let accepts_events =
        head.headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/event-stream"));
    accepts_events || [path::WATCH, path::CONFIG_WATCH].contains(&api_path(head))
}

/// Returns the path without the prefix that the web page uses.
fn api_path(head: &Parts) -> &str {
    let path = head.uri.path();
    path.strip_prefix("/ui").unwrap_or(path)
}

fn is_idempotent_write(head: &Parts, body: &[u8]) -> bool {
    if adapters::has(head.uri.path()) {
        return adapters::is_idempotent(head);
    }

    // The body is parsed, because a JSON key may contain escapes.
    let fields = || serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(body);
    REPEATABLE.contains(&api_path(head)) && fields().is_ok_and(|fields| !fields.contains_key("if_revision"))
}

impl Forwarding<'_> {
    /// Sends the request to a member, and follows its redirects to the leader. Many clients would lose their token on the
    /// way. A redirect that comes through a proxy is not followed, because it would bypass the proxy.
    async fn follow(&mut self, member: &Endpoint) -> Result<MemberResponse, String> {
        let mut member = member.clone();
        for _ in 0..REDIRECTS_MAX {
            let (response, connection) = self.send(&member).await.map_err(|failure| failure.to_string())?;
            let leader = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
            match leader.and_then(Endpoint::from_location).filter(|_| !member.is_proxy()) {
                Some(leader) if response.status() == StatusCode::TEMPORARY_REDIRECT => member = leader,
                _ => return Ok((response, connection)),
            }
        }
        Err("too many redirects".to_owned())
    }

    /// A member may close an idle connection just when a request is sent, which looks like a crash after receiving it
    /// (RFC 9112, section 9.3.1). So only a request that can be retried uses an idle connection.
    async fn send(&mut self, member: &Endpoint) -> Result<MemberResponse, Failure> {
        if self.is_idempotent
            && let Some(connection) = self.pool.take(member, self.caller).await
        {
            match self.exchange(member, connection).await {
                Err(Failure::Closed(_)) => {}
                outcome => return outcome,
            }
        }

        let connection =
            self.pool.connect(member, self.caller).await.inspect_err(|_| self.pool.close_idle(member));
        self.exchange(member, connection.map_err(|error| Failure::Other(error.to_string()))?).await
    }

    async fn exchange(
        &mut self,
        member: &Endpoint,
        mut connection: MemberConnection,
    ) -> Result<MemberResponse, Failure> {
        let request = member_request(member, &self.head, self.body)
            .map_err(|error| Failure::Other(error.to_string()))?;
        let limit = RESPONSE_TIMEOUT + wait(&self.head).unwrap_or_default();

        let response = timeout(limit, async {
            connection.sender.ready().await?;
            self.is_in_flight = true;
            connection.sender.send_request(request).await
        });
        let failure = match response.await {
            Ok(Ok(response)) => {
                self.is_in_flight = false;
                return Ok((response, connection));
            }
            Ok(Err(error)) => Failure::Closed(error),
            Err(_) => {
                // If the member's machine is down, each of its connections would delay another request.
                self.pool.close_idle(member);
                Failure::Other(format!("no response within {limit:?}"))
            }
        };
        self.end_exchange();
        Err(failure)
    }

    fn end_exchange(&mut self) {
        self.may_be_applied |= std::mem::take(&mut self.is_in_flight) && !self.head.method.is_safe();
    }
}

fn member_request(member: &Endpoint, head: &Parts, body: &Bytes) -> http::Result<Request<Full<Bytes>>> {
    let mut request = Request::new(Full::new(body.clone()));
    *request.method_mut() = head.method.clone();
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    *request.uri_mut() = format!("{}{target}", member.path_prefix()).parse()?;
    *request.headers_mut() = head.headers.clone();
    remove_hop_by_hop(request.headers_mut());
    request.headers_mut().insert(HOST, HeaderValue::from_str(member.authority())?);
    request.headers_mut().append(VIA, HeaderValue::from_static(proxied::ADMIN_API_VIA));
    Ok(request)
}

/// Removes headers that concern only one connection. hyper sets the framing again.
fn remove_hop_by_hop(headers: &mut HeaderMap) {
    const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
    for name in [CONNECTION, KEEP_ALIVE, TE, TRAILER, TRANSFER_ENCODING, UPGRADE, CONTENT_LENGTH] {
        headers.remove(name);
    }
}

/// The body of a member's response. Occupies a place until it ends.
pub(crate) struct MemberBody {
    incoming: Incoming,
    has_ended: bool,
    /// Returns to the pool if the body was read to its end.
    connection: Option<MemberConnection>,
    pool: Arc<MemberPool>,
    _place: Place,
}

impl Drop for MemberBody {
    fn drop(&mut self) {
        if self.is_end_stream()
            && let Some(connection) = self.connection.take()
        {
            self.pool.put(connection);
        }
    }
}

impl Body for MemberBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = Pin::new(&mut self.incoming).poll_frame(cx);
        self.has_ended = matches!(frame, Poll::Ready(None));
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended || self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_client_is_named_whatever_it_claims() {
        let mut headers = HeaderMap::new();
        mark_if_remote(&mut headers, [127, 0, 0, 1].into());
        assert!(headers.is_empty());

        headers.insert(header::PLAINTEXT_CLIENT, HeaderValue::from_static("127.0.0.1"));
        headers.insert(CONNECTION, HeaderValue::from_static(header::PLAINTEXT_CLIENT));
        mark_if_remote(&mut headers, [192, 0, 2, 1].into());
        remove_hop_by_hop(&mut headers);
        assert_eq!(headers[header::PLAINTEXT_CLIENT], "192.0.2.1");
    }
}
