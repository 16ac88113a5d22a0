//! Forwards a request: picks a node, sends the request, and decides after an error whether to send it again.
//!
//! After an error, a request is sent to another node if nothing of it can have reached the first one, or if it may be repeated
//! (see [`Request::is_repeatable`]), but never after the response has begun. A retry after sending is taken from the retry
//! budget. A retry after a failed attempt to connect is free if the next node is not known to be unreachable,
//! because it adds no load. During a rollout, the [shield](super::shield) retries further failures of the canary, and misses.
//!
//! If an idle connection turns out to be closed, this says nothing about the node. Under the same conditions,
//! the request is then sent to the same node over a new connection.
//!
//! Each result is recorded at the endpoint. All workers share it, and send no further requests to a node that
//! refuses or breaks connections.

use std::rc::Rc;
use std::sync::Arc;

use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::attempt::{Attempt, FailedAttempt, Failure, NoResponse};
use super::attempts::{Attempts, Picked};
use super::client::{After, Client};
use super::frame_relay::FrameRelay;
use super::node::{Connection, Node};
use super::outcome::AttemptOutcome;
use super::relay::Relay;
use super::request_context::RequestContext;
use super::shield::WithheldResponse;
use super::upload::Upload;
use crate::clock::unix_now;
use crate::proxy::dispatch::Destination;
use crate::proxy::error::{ProxyError, RetryReason};
use crate::proxy::message::Request;
use crate::routing::{Endpoint, FAILURES_MAX, InFlight, OtherVersion, VersionPin};

/// The result of [`Connection::take`].
type Claimed = Result<Connection, InFlight>;

/// A node has not served the request.
struct Unserved {
    /// The result for the client, unless there is a withheld response or a retry.
    why: NoResponse,
    /// Present if the request may be sent to another node.
    retry: Option<RetryReason>,
}

/// Sends the request to one node after another until one responds.
pub(super) async fn send_with_retries(
    context: &RequestContext<'_>,
    client: &mut Client<'_>,
    request: &mut Request,
    upload: &mut Upload,
    destination: Rc<Destination>,
) -> Result<After, NoResponse> {
    let mut attempts = Attempts::new(context, destination);
    let mut picked = attempts
        .begin(&request.head, request.is_repeatable, claim(context, request))
        .map_err(NoResponse::Error)?;
    if attempts.pin.as_ref().is_some_and(VersionPin::keeps_body) {
        upload.extend_replay(&context.client.worker.storage);
    }

    let why = loop {
        if !request.names_host() {
            let usage = picked.connection.as_mut().map_or_else(|usage| usage, Connection::usage);
            request.head.replace("host", usage.endpoint.authority.as_bytes());
        }
        let mark = picked.mark.take().inspect(|mark| mark.write(&mut request.head));
        if let Some(pin) = &mut attempts.pin {
            pin.prepare(picked.side, unix_now, &mut request.head);
        }
        let Picked { side, is_shielded, .. } = picked;

        let Unserved { why, retry } = match send_to(&attempts, picked, client, request, upload).await {
            Ok(after) => return Ok(after),
            Err(Unserved { why: why @ NoResponse::ClientGone, .. }) => break why,
            Err(unserved) => unserved,
        };

        let Ok(destination) = context.refresh(request) else {
            break why;
        };
        let is_same = attempts.follow(destination, &request.head);
        let claim = claim(context, request);
        let next = match attempts.withheld.get_mut().as_ref().and_then(|withheld| withheld.miss) {
            Some(miss) if attempts.shield.detour().is_none() => {
                let may_retry = is_same && miss.may_retry && upload.rewind();
                if may_retry { attempts.seek(&request.head, side.other(), claim) } else { None }
            }
            _ => attempts.retry(&request.head, retry, is_same && is_shielded, claim),
        };
        let Some(next) = next else { break why };
        picked = next;
        // After a rollback this gateway marks no requests, but the next one may still follow the earlier mark.
        picked.mark = picked.mark.or_else(|| Some(mark?.into_old()));
    };

    let Some(withheld) = attempts.withheld.take() else { return Err(why) };
    match why {
        NoResponse::ClientGone => {
            withheld.discard(&context.client.worker);
            Err(why)
        }
        NoResponse::Error(_) => {
            Ok(Box::pin(send_withheld(&attempts, withheld, client, request, upload)).await)
        }
    }
}

fn claim(context: &RequestContext<'_>, request: &Request) -> impl Fn(&Arc<Endpoint>, bool) -> Claimed {
    |endpoint, uses_idle| Connection::take(context.client, endpoint, request, uses_idle)
}

/// Sends the request to this node. If an idle connection turns out to be closed, tries again over a new one.
async fn send_to(
    attempts: &Attempts<'_>,
    picked: Picked<Claimed>,
    client: &mut Client<'_>,
    request: &Request,
    upload: &mut Upload,
) -> Result<After, Unserved> {
    let context = attempts.context.client;
    let Picked { outcome, connection: mut claimed, side, is_shielded, .. } = picked;
    let mut is_first = true;
    loop {
        let (connection, is_new) = match claimed {
            Ok(connection) => (connection, false),
            Err(usage) => {
                let open = |usage, timeout| Connection::open(context, usage, request, timeout);
                Box::pin(attempts.connect(usage, &outcome, open)).await.map_err(|error| Unserved {
                    why: NoResponse::Error(error),
                    retry: Some(RetryReason::Connect),
                })?
            }
        };
        let counters = context.counters();
        if is_new { &counters.upstream_connections_opened } else { &counters.upstream_connections_reused }
            .increment();

        let mut attempt = Attempt::new(attempts, request, &outcome, side);
        attempt.is_shielded = is_shielded;
        attempt.is_new_connection = is_new;
        attempt.is_private = matches!(&connection, Connection::Http1(upstream) if upstream.key.is_private());
        let relayed = match (&mut *client, connection) {
            (Client::Http1(client), Connection::Http1(upstream)) if Relay::serves(&attempt, upload) => {
                Relay::new(attempt, client, upload, upstream).run().await
            }
            (client, connection) => {
                let node = Node::new(&context.worker, connection);
                let relayed = Box::pin(FrameRelay::new(attempt, client.end(), upload, node).run());
                relayed.await
            }
        };
        let FailedAttempt { failure, mut node } = match relayed {
            Ok(after) => return Ok(after),
            Err(failed) => *failed,
        };

        // A stale connection says nothing about the node. An HTTP/2 connection is shared, so even a new one may have reached the
        // node's limit of requests.
        let (error, may_have_arrived, is_stale) = match failure {
            Failure::Unprocessed => {
                (ProxyError::Disconnected, false, !is_new || matches!(node, Node::Http2(_)))
            }
            Failure::Reset => (ProxyError::Disconnected, true, false),
            Failure::NoResponse(NoResponse::Error(error)) => {
                (error, true, !is_new && error == ProxyError::Disconnected)
            }
            Failure::NoResponse(why @ NoResponse::ClientGone) => {
                outcome.finish(Outcome::Abandoned, &node.end().usage().endpoint);
                return Err(Unserved { why, retry: None });
            }
            Failure::Withheld(response) => {
                let (head, text, miss) = *response;
                let withheld =
                    WithheldResponse { head, text, miss, node, outcome, side, received_at: Instant::now() };
                withhold(attempts, withheld);
                return Err(Unserved { why: NoResponse::Error(ProxyError::BadResponse), retry: None });
            }
        };

        let is_stale = std::mem::take(&mut is_first) && is_stale;
        let is_repeatable = request.is_repeatable && error == ProxyError::Disconnected;
        let may_repeat = (!may_have_arrived || is_repeatable) && upload.rewind();
        if is_stale
            && may_have_arrived
            && let Node::Http1(node) = &node
        {
            context.worker.pool.record_failed_reuse(&node.upstream, outcome.began);
        }

        let usage = node.end().usage();
        if is_stale && may_repeat {
            counters.retries[RetryReason::Stale as usize].increment();
            claimed = Err(InFlight::new(Arc::clone(&usage.endpoint), context.worker.index));
            continue;
        }

        // The write may have run here, so the client must not be told that nothing ran.
        if may_have_arrived
            && !request.is_repeatable
            && let Some(withheld) = attempts.withheld.take()
        {
            withheld.discard(&context.worker);
        }
        record_error(error, is_stale, request, usage, &outcome);
        return Err(Unserved {
            why: NoResponse::Error(error),
            retry: may_repeat.then_some(RetryReason::Disconnected),
        });
    }
}

/// Keeps a response until its retry is over. If the retry's response is no better, the first one stays.
fn withhold(attempts: &Attempts<'_>, response: WithheldResponse) {
    let kept = match attempts.withheld.take() {
        None => Box::new(response),
        Some(mut first) => {
            if let Some(miss) = &mut first.miss {
                miss.other = OtherVersion::Lacks;
            }
            response.discard(&attempts.context.client.worker);
            first
        }
    };
    attempts.withheld.set(Some(kept));
}

/// Records an error before the response head. If the client has caused it, the gateway responds with 4xx.
fn record_error(
    error: ProxyError,
    is_stale: bool,
    request: &Request,
    usage: &InFlight,
    outcome: &AttemptOutcome,
) {
    // An HTTP/2 node need not speak HTTP/1.1. If this counted, any client could take it out of service.
    let is_foreign = request.asks_upgrade && usage.endpoint.transport.protocol.is_http2();
    if is_foreign || matches!(error, ProxyError::BodyTooLarge | ProxyError::BufferFull) {
        return outcome.dismiss();
    }
    if !error.is_node_error() {
        return outcome.finish(Outcome::ClientError, &usage.endpoint);
    }

    usage.fail();
    outcome.finish(Outcome::NoResponse, &usage.endpoint);
    if !is_stale {
        usage.endpoint.record_failure(FAILURES_MAX);
    }
}

/// Sends the first response after all, because the other version has no better one.
async fn send_withheld(
    attempts: &Attempts<'_>,
    mut withheld: Box<WithheldResponse>,
    client: &mut Client<'_>,
    request: &Request,
    upload: &mut Upload,
) -> After {
    withheld.count_miss();
    let WithheldResponse { head, text, node, outcome, side, .. } = *withheld;
    let attempt = Attempt::new(attempts, request, &outcome, side);
    FrameRelay::new(attempt, client.end(), upload, node).resume_at_head(head, text).await
}
