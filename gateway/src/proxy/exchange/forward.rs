//! Forwards a request: picks a node, sends the request, and decides after an error whether to send it again.
//!
//! After an error, a request is sent to another node if nothing of it can have reached the first one, or if it may be repeated
//! (see [`Request::is_repeatable`]), but never after the response has begun. A retry after sending is taken from the retry
//! budget. A retry after a failed attempt to connect is free if the next node is not known to be unreachable,
//! because it adds no load. During a rollout, the [shield](super::shield) retries further failures of the canary.
//!
//! If an idle connection turns out to be closed, this says nothing about the node. Under the same conditions,
//! the request is then sent to the same node over a new connection.
//!
//! Each result is recorded at the endpoint. All workers share it, and send no further requests to a node that
//! refuses or breaks connections.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::attempts::{Attempts, Picked, PickedConnection};
use super::context::ClientContext;
use super::outcome::AttemptOutcome;
use super::relay::{NoResponse, Relay};
use super::shield::WithheldResponse;
use crate::config::ATTEMPTS_MAX;
use crate::proxy::error::{ProxyError, RetryReason};
use crate::proxy::message::{BrokenBody, Request, ResponseHead, ResponseRules, write_error};
use crate::proxy::stall_timer::Awaited;
use crate::proxy::stream::Stream;
use crate::proxy::upstream::UpstreamConnection;
use crate::routing::{FAILURES_MAX, InFlight};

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

/// A failed attempt on one node.
struct FailedAttempt {
    /// The result for the client, unless there is a withheld response or a retry.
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
        tokio::task::spawn_local(send_rest(relay.upstream, context.timeouts().response));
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
    let (mut attempts, mut picked) = Attempts::begin(context, request).map_err(NoResponse::Error)?;
    let why = loop {
        if !request.has_host {
            request.head.replace("host", picked.endpoint().authority.as_bytes());
        }
        let mark = picked.mark.take().inspect(|mark| mark.write(&mut request.head));
        if let Some(pin) = &attempts.pin {
            pin.prepare(picked.side, &mut request.head);
        }
        let is_shielded = picked.is_shielded;

        let failed = match send_to(context, client, &mut attempts, picked, request, began).await {
            Ok(after) => return Ok(after),
            Err(FailedAttempt { why: why @ NoResponse::ClientGone, .. }) => break why,
            Err(failed) => failed,
        };
        let Some(next) = attempts.retry(request, failed.retry, is_shielded) else { break failed.why };
        picked = next;
        // After a rollback this gateway marks no requests, but the next one may still follow the earlier mark.
        picked.mark = picked.mark.or_else(|| Some(mark?.into_old()));
    };

    let Some(withheld) = attempts.withheld else { return Err(why) };
    match why {
        NoResponse::ClientGone => {
            withheld.discard(&context.worker);
            Err(why)
        }
        NoResponse::Error(_) => Ok(Box::pin(send_withheld(context, client, request, withheld, began)).await),
    }
}

/// Sends the request to this node. If an idle connection turns out to be closed, tries again over a new one.
async fn send_to<'a>(
    context: &ClientContext,
    client: &mut Stream,
    attempts: &mut Attempts<'a>,
    picked: Picked<'a>,
    request: &mut Request,
    began: Instant,
) -> Result<After, FailedAttempt> {
    let Picked { outcome, mut connection, side, is_shielded, .. } = picked;
    loop {
        let was_idle = matches!(connection, PickedConnection::Idle(_));
        let upstream = match connection {
            PickedConnection::Idle(upstream) => {
                context.counters().upstream_connections_reused.increment();
                upstream
            }
            PickedConnection::New(usage) => {
                Box::pin(connect(context, attempts.count, usage, &outcome)).await?
            }
        };

        let mut relay = Relay::new(context, client, upstream, request, &outcome, !was_idle, began);
        relay.pin = attempts.pin.as_ref().map(|pin| (pin, side));
        let error = match relay.respond(is_shielded).await {
            Ok((head, Some(bytes))) => {
                let Relay { upstream, .. } = relay;
                let withheld =
                    WithheldResponse { head, bytes, upstream, outcome, received_at: Instant::now() };
                attempts.withheld = Some(Box::new(withheld));
                return Err(FailedAttempt { why: NoResponse::Error(ProxyError::BadResponse), retry: None });
            }
            Ok((head, None)) => {
                if let Some(withheld) = attempts.withheld.take() {
                    withheld.outcome.record_retry(Outcome::of_status(head.status) == Outcome::ServerError);
                    withheld.discard(&context.worker);
                }
                // Few connections have to wait for more, so that they allocate the memory for it only then.
                if head.body.is_complete() && relay.has_whole_request() {
                    return Ok(end(context, relay, &head));
                }
                return Ok(Box::pin(forward_rest(context, relay, head)).await);
            }
            Err(NoResponse::Error(error)) => error,
            Err(why @ NoResponse::ClientGone) => {
                outcome.finish(Outcome::Abandoned, &relay.upstream.usage.endpoint);
                return Err(FailedAttempt { why, retry: None });
            }
        };

        let Relay { upstream, may_have_arrived, .. } = relay;
        let may_repeat = !may_have_arrived || (request.is_repeatable && error == ProxyError::Disconnected);
        // The node has closed the idle connection, perhaps at the moment when the request was sent.
        let is_stale = was_idle && error == ProxyError::Disconnected;
        if is_stale && may_have_arrived {
            context.worker.pool.record_failed_reuse(&upstream, outcome.began);
        }
        let UpstreamConnection { usage, .. } = *upstream;
        if is_stale && may_repeat {
            context.counters().retries[RetryReason::Stale as usize].increment();
            connection = PickedConnection::New(usage);
            continue;
        }

        record_error(error, is_stale, &usage, &outcome);
        let retry = may_repeat.then_some(RetryReason::Disconnected);
        return Err(FailedAttempt { why: NoResponse::Error(error), retry });
    }
}

/// Records an error before the response head. If the client has caused it, the gateway responds with 4xx.
fn record_error(error: ProxyError, is_stale: bool, usage: &InFlight, outcome: &AttemptOutcome<'_>) {
    if !error.is_node_error() {
        return outcome.finish(Outcome::ClientError, &usage.endpoint);
    }

    usage.fail();
    outcome.finish(Outcome::NoResponse, &usage.endpoint);
    if !is_stale {
        usage.endpoint.record_failure(FAILURES_MAX);
    }
}

/// Forwards what remains of both bodies after the response head.
async fn forward_rest(context: &ClientContext, mut relay: Relay<'_>, mut head: ResponseHead) -> After {
    if relay.finish(&mut head).await.is_ok() { end(context, relay, &head) } else { After::Abort }
}

/// Sends the canary's response after all, because the stable version has none.
async fn send_withheld(
    context: &ClientContext,
    client: &mut Stream,
    request: &mut Request,
    withheld: Box<WithheldResponse<'_>>,
    began: Instant,
) -> After {
    let WithheldResponse { mut head, mut bytes, upstream, outcome, .. } = *withheld;
    outcome.finish(Outcome::ServerError, &upstream.usage.endpoint);
    context.count_response(head.status, began.elapsed());
    head.client_keeps_connection &= client.send(&mut bytes, &[]).is_ok();

    let relay = Relay::new(context, client, upstream, request, &outcome, false, began);
    forward_rest(context, relay, head).await
}

/// Connects to a node. Gives up early if there are more nodes than the `tried` ones.
async fn connect(
    context: &ClientContext,
    tried: usize,
    usage: InFlight,
    outcome: &AttemptOutcome<'_>,
) -> Result<Box<UpstreamConnection>, FailedAttempt> {
    let worker = &context.worker;
    let has_others = context.listener.table.load().endpoints().take(ATTEMPTS_MAX).count() > tried;
    let timeout = context.timeouts().connect;
    // Passed to the dialer, which divides it among the addresses of a name.
    let timeout = if has_others { timeout.min(CONNECT_PATIENCE) } else { timeout };

    // Connecting does not count as silence: a canary with little traffic has fewer pooled connections.
    let endpoint = Arc::clone(&usage.endpoint);
    let connected = worker.pool.connect(usage, timeout).await;
    context.timer.record_progress();
    match connected {
        Ok(upstream) => {
            context.counters().upstream_connections_opened.increment();
            Ok(upstream)
        }
        Err(error) => {
            outcome.finish(Outcome::NoResponse, &endpoint);
            Err(FailedAttempt { why: NoResponse::Error(error), retry: Some(RetryReason::Connect) })
        }
    }
}
