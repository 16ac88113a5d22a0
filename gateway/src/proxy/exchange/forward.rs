//! Forwards a request: picks a node, sends the request, and decides after an error whether to send it again.
//!
//! After an error, a request is sent to another node if nothing of it can have reached the first one, or if it may be repeated
//! (see [`Request::is_repeatable`]), but never after the response has begun. A retry after sending is taken from the retry
//! budget. A retry after a failed attempt to connect is free if the next node is not known to be unreachable,
//! because it adds no load.
//!
//! If an idle connection turns out to be closed, this says nothing about the node. Under the same conditions,
//! the request is then sent to the same node over a new connection.
//!
//! Each result is recorded at the endpoint. All workers share it, and send no further requests to a node that
//! refuses or breaks connections.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::attempts::{AttemptOutcome, Attempts};
use super::context::ClientContext;
use super::relay::{Failed, NoResponse, Relay};
use crate::config::ATTEMPTS_MAX;
use crate::proxy::error::{ProxyError, RetryReason};
use crate::proxy::message::{BrokenBody, Request, ResponseHead, ResponseRules, write_error};
use crate::proxy::stall_timer::Awaited;
use crate::proxy::stream::Stream;
use crate::proxy::upstream::UpstreamConnection;
use crate::routing::{Endpoint, FAILURES_MAX, InFlight, Mark, Route, Serving, Table};

/// Longest wait for a connection while there are nodes that were not tried. It limits the delay of the first
/// requests to a machine that has just failed.
const CONNECT_PATIENCE: Duration = Duration::from_millis(500);

/// The next use of a client's connection after a response.
pub(crate) enum After {
    /// The client may send another request.
    Continue,
    /// The response was complete, and the client sends nothing more.
    Close,
    /// The response was complete, but the client may still be sending.
    Linger,
    /// The response is incomplete.
    Abort,
    /// The client and this node have changed to another protocol.
    Tunnel(Box<UpstreamConnection>),
}

impl After {
    pub(crate) fn or_linger(self, may_send: bool) -> Self {
        if may_send && matches!(self, After::Close) { After::Linger } else { self }
    }
}

/// The node for the next attempt.
struct Picked<'a> {
    connection: PickedConnection,
    outcome: AttemptOutcome<'a>,
    /// For gateways of other services that are released together with this one.
    mark: Option<Mark>,
}

enum PickedConnection {
    /// Over an idle connection.
    Idle(Box<UpstreamConnection>),
    /// Over a new connection.
    New(InFlight),
}

impl Picked<'_> {
    fn endpoint(&self) -> &Endpoint {
        match &self.connection {
            PickedConnection::Idle(upstream) => &upstream.usage.endpoint,
            PickedConnection::New(in_flight) => &in_flight.endpoint,
        }
    }
}

/// A failed attempt on one node.
struct FailedAttempt {
    why: NoResponse,
    /// Present if the request may be sent to another node.
    retry: Option<RetryReason>,
}

/// Forwards a request and sends the response to the client, which may not have accepted all of it yet.
pub(crate) async fn handle(context: &ClientContext, client: &mut Stream, request: &mut Request) -> After {
    let began = Instant::now();
    let (worker, timer) = (&context.worker, &context.timer);
    worker.retry_budget.borrow_mut().deposit();
    timer.set_awaited(Awaited::Other);
    timer.record_progress_at(began);
    let after = match begin_body(client, request) {
        Ok(()) => send_with_retries(context, client, request, began).await,
        Err(error) => Err(NoResponse::Error(error)),
    };
    let after = match after {
        Ok(after) => after,
        Err(NoResponse::ClientGone) => {
            context.counters().abandoned.increment();
            After::Close
        }
        Err(NoResponse::Error(error)) => {
            let mut rules = request.client;
            rules.keeps_connection &= request.body.is_complete();
            refuse(context, client, error, rules, began)
        }
    };
    let may_send = !request.body.is_complete() || !client.unused().is_empty();
    worker.buffers.return_head(std::mem::take(&mut request.head).into_buffer());
    after.or_linger(may_send)
}

/// Sends the response for an error.
pub(crate) fn refuse(
    context: &ClientContext,
    client: &mut Stream,
    error: ProxyError,
    mut rules: ResponseRules,
    began: Instant,
) -> After {
    let now = Instant::now();
    context.timer.record_progress_at(now);
    context.counters().errors[error.index()].increment();
    context.count_response(error.status().as_u16(), now - began);
    rules.keeps_connection &= !error.is_client_error() && !context.worker.is_stopping.get();
    let sent = context.worker.buffers.prepare(|out| {
        write_error(error, rules, out);
        client.send(out, &[])
    });
    match sent {
        Ok(()) if rules.keeps_connection => After::Continue,
        Ok(()) => After::Close,
        Err(_) => After::Abort,
    }
}

/// Reads the part of the request's body that has arrived together with the head, so that both can be sent together.
fn begin_body(client: &mut Stream, request: &mut Request) -> Result<(), ProxyError> {
    if client.unused().is_empty() || request.body.is_complete() {
        return Ok(());
    }
    let Request { body, body_start, .. } = request;
    let begun = client.use_bytes(|bytes| match body.forward(bytes, body_start) {
        Ok((used, unchanged)) => {
            body_start.extend_from_slice(unchanged);
            (used, Ok(()))
        }
        Err(broken) => (0, Err(broken)),
    });
    begun.map_err(|BrokenBody| ProxyError::ClientBodyBroken)
}

/// Returns the connection to the pool after a complete response, if it can be used again.
fn end(context: &ClientContext, relay: Relay<'_>, head: &ResponseHead) -> After {
    if head.is_upgrade() {
        return After::Tunnel(relay.upstream);
    }
    let now = Instant::now();
    context.timer.record_progress_at(now);
    let keeps_connection = head.client_keeps_connection && relay.has_whole_request();
    if head.node_keeps_connection && relay.is_finished() {
        context.worker.pool.put(relay.upstream, now);
    } else if relay.request.client.is_head {
        // Otherwise the local port would be in use for another minute. The response has no more parts that could be lost.
        let _ = relay.upstream.stream.tcp.set_zero_linger();
    } else if relay.has_unsent() {
        tokio::task::spawn_local(send_rest(relay.upstream, context.worker.config.upstream.response_timeout));
    }
    if keeps_connection { After::Continue } else { After::Close }
}

/// Sends the end of a request to a node that has responded before it has read everything.
async fn send_rest(mut upstream: Box<UpstreamConnection>, limit: Duration) {
    // An error means that the node does not want it.
    let _ = tokio::time::timeout(limit, poll_fn(|cx| upstream.stream.poll_sent(cx, || ()))).await;
}

/// Sends the request to one node after another until one responds.
async fn send_with_retries(
    context: &ClientContext,
    client: &mut Stream,
    request: &mut Request,
    began: Instant,
) -> Result<After, NoResponse> {
    let choice = context.listener.table.load().choose(&request.head, &mut context.worker.random.borrow_mut());
    let mut attempts = Attempts::new(choice);
    let mut picked = pick(context, &attempts, request).map_err(NoResponse::Error)?;
    loop {
        attempts.add(picked.endpoint().id);
        let FailedAttempt { why, retry } =
            match send_to(context, client, &attempts, picked, request, began).await {
                Ok(after) => return Ok(after),
                Err(failed) => failed,
            };
        let Some(reason) = retry else { return Err(why) };
        // This loads the table again, which may have changed.
        let Ok(next) = pick(context, &attempts, request) else { return Err(why) };
        if !may_retry(context, &mut attempts, reason, next.endpoint()) {
            return Err(why);
        }
        picked = next;
    }
}

/// Decides whether the request may be sent to this node. Takes the retry from the budget unless it is free.
fn may_retry(context: &ClientContext, attempts: &mut Attempts, reason: RetryReason, next: &Endpoint) -> bool {
    let (worker, counters) = (&context.worker, context.counters());
    let is_free = reason == RetryReason::Connect && !next.is_unreachable();
    attempts.free += usize::from(is_free);
    if attempts.count >= ATTEMPTS_MAX || attempts.count - attempts.free >= worker.config.upstream.attempts_max
    {
        return false;
    }
    let is_granted = is_free || worker.retry_budget.borrow_mut().withdraw(Instant::now());
    if is_granted { &counters.retries[reason as usize] } else { &counters.retries_over_budget }.increment();
    is_granted
}

/// Picks a node that was not tried yet, by weight. The first attempt uses an idle connection if there is one.
fn pick<'a>(
    context: &'a ClientContext,
    attempts: &Attempts,
    request: &Request,
) -> Result<Picked<'a>, ProxyError> {
    let (worker, is_first) = (&context.worker, attempts.count == 0);
    let table: arc_swap::Guard<Arc<Table>> = context.listener.table.load();
    let picked = table
        .pick(&mut worker.random.borrow_mut(), &attempts.choice, |endpoint| attempts.contains(endpoint.id));
    match (picked, table.serving) {
        (_, Serving::Unavailable(why)) => Err(ProxyError::NoNode(why)),
        (None, _) => Err(ProxyError::ConnectFailed),
        (Some(route @ Route { endpoint, version, .. }), serving) => {
            if is_first && serving == Serving::Panic {
                context.counters().panic_picks.increment();
            }
            if is_first && table.ignores_split {
                context.counters().split_ignored.increment();
            }
            // The request counts as in flight while `table` is still held, see `ServedNamespace::has_settled`.
            let idle = if is_first { worker.pool.take(endpoint.id, request.is_repeatable) } else { None };
            let new = || PickedConnection::New(InFlight::new(Arc::clone(endpoint), worker.index));
            let connection = idle.map_or_else(new, PickedConnection::Idle);
            let is_drawn = is_first && !table.ignores_split && attempts.choice.is_drawn();
            let traffic = &context.listener.table.traffic;
            let place = attempts.choice.place().filter(|_| is_drawn);
            let user = place.and_then(|place| Some((place, traffic.bad_users(*version)?)));
            let outcome = AttemptOutcome::new(traffic.of(*version, worker.index, is_drawn), user);
            Ok(Picked { connection, outcome, mark: table.mark(route, place) })
        }
    }
}

/// Sends the request to this node. If an idle connection turns out to be closed, tries again over a new one.
async fn send_to(
    context: &ClientContext,
    client: &mut Stream,
    attempts: &Attempts,
    picked: Picked<'_>,
    request: &mut Request,
    began: Instant,
) -> Result<After, FailedAttempt> {
    let (worker, counters) = (&context.worker, context.counters());
    picked.outcome.begin();
    picked.endpoint().counters[worker.index].requests.increment();
    if !request.has_host {
        request.head.replace("host", picked.endpoint().authority.as_bytes());
    }
    if let Some(mark) = &picked.mark {
        mark.write(&mut request.head);
    }
    let Picked { outcome, connection: mut picked, .. } = picked;
    loop {
        let was_idle = matches!(picked, PickedConnection::Idle(_));
        let connected = match picked {
            PickedConnection::Idle(upstream) => {
                counters.upstream_connections_reused.increment();
                Ok(upstream)
            }
            PickedConnection::New(in_flight) => Box::pin(connect(context, attempts, in_flight)).await,
        };
        let upstream = connected.map_err(|error| {
            outcome.fail();
            FailedAttempt { why: NoResponse::Error(error), retry: Some(RetryReason::Connect) }
        })?;
        let mut relay = Relay::new(context, client, upstream, request, &outcome, !was_idle, began);
        let error = match relay.respond().await {
            Ok(mut head) => {
                // Few connections have to wait for more, so that they allocate the memory for it only then.
                if head.body.is_complete() && relay.has_whole_request() {
                    return Ok(end(context, relay, &head));
                }
                let finished = Box::pin(relay.finish(&mut head)).await;
                match finished {
                    Err(Failed::Sender) => {
                        relay.upstream.usage.fail();
                        outcome.fail();
                    }
                    Err(Failed::Silent) => outcome.delay(),
                    Ok(()) | Err(Failed::Receiver) => {}
                }
                return Ok(if finished.is_ok() { end(context, relay, &head) } else { After::Abort });
            }
            Err(NoResponse::Error(error)) => error,
            Err(why @ NoResponse::ClientGone) => return Err(FailedAttempt { why, retry: None }),
        };
        let Relay { upstream, may_have_arrived, .. } = relay;
        let may_repeat = !may_have_arrived || (request.is_repeatable && error == ProxyError::Disconnected);
        // The node has closed the idle connection, perhaps at the moment when the request was sent.
        let is_stale = was_idle && error == ProxyError::Disconnected;
        if is_stale && may_have_arrived {
            worker.pool.record_failed_reuse(&upstream, began);
        }
        let UpstreamConnection { usage, .. } = *upstream;
        if is_stale && may_repeat {
            counters.retries[RetryReason::Stale as usize].increment();
            picked = PickedConnection::New(usage);
            continue;
        }
        if error.is_node_error() {
            usage.fail();
            outcome.fail();
            if !is_stale {
                usage.endpoint.record_failure(FAILURES_MAX);
            }
        }
        let retry = may_repeat.then_some(RetryReason::Disconnected);
        return Err(FailedAttempt { why: NoResponse::Error(error), retry });
    }
}

/// Connects to a node. Gives up early if there are nodes that were not tried.
async fn connect(
    context: &ClientContext,
    attempts: &Attempts,
    usage: InFlight,
) -> Result<Box<UpstreamConnection>, ProxyError> {
    let worker = &context.worker;
    let has_others = context.listener.table.load().endpoints().take(ATTEMPTS_MAX).count() > attempts.count;
    let timeout = worker.config.upstream.connect_timeout;
    // Passed to the dialer, which divides it among the addresses of a name.
    let timeout = if has_others { timeout.min(CONNECT_PATIENCE) } else { timeout };
    let connected = worker.pool.connect(usage, timeout).await;
    context.timer.record_progress();
    if connected.is_ok() {
        context.counters().upstream_connections_opened.increment();
    }
    connected
}
