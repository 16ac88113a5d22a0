//! Connects the client of a TCP listener to a node, with the selection, retries and counting of HTTP requests.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::attempts::{Attempts, Picked};
use super::context::ClientContext;
use super::hold::{self, Held};
use super::request_context::RequestContext;
use crate::head::{RequestHead, X_REAL_IP};
use crate::proxy::error::{ProxyError, RetryReason};
use crate::proxy::upstream::UpstreamConnection;
use crate::routing::{Endpoint, InFlight, NoNodeReason};

/// For the stats of a version, an accepted connection is a successful `CONNECT` request.
const CONNECTED: u16 = 200;

/// Returns a new connection, which counts as in flight until it is dropped.
///
/// One that has waited must keep its turn while it is open: the kernel accepts connections however busy the node is.
pub(crate) async fn connect_tcp(
    context: &ClientContext,
    client: IpAddr,
) -> Result<(Box<UpstreamConnection>, Option<Box<Held>>), ProxyError> {
    // Splits and affinity read the client's address from the head.
    let mut head = RequestHead::default();
    head.push(b"CONNECT / HTTP/1.1\r\n");
    head.push_line(X_REAL_IP.as_bytes(), client.to_string().as_bytes());

    let context = RequestContext::begin(context, &context.timer, Instant::now());
    let mut held = None;
    let connected = loop {
        let error = match connect_with_retries(&context, &head).await {
            Ok(upstream) => break Ok((upstream, held)),
            Err(error) => error,
        };
        held = hold::wait(&context, None, held, error).await.ok();
        if held.is_none() {
            break Err(error);
        }
    };
    match connected {
        Ok(_) => context.record.status.set(Some(CONNECTED)),
        Err(error) => context.count_error(error),
    }
    context.finish(None);
    connected
}

async fn connect_with_retries(
    context: &RequestContext<'_>,
    head: &RequestHead,
) -> Result<Box<UpstreamConnection>, ProxyError> {
    let ClientContext { worker, listener, .. } = context.client;
    let destination = listener.destination().ok_or(ProxyError::NoNode(NoNodeReason::NoSuchNamespace))?;
    let claim = |endpoint: &Arc<Endpoint>, _| InFlight::new(Arc::clone(endpoint), worker.index);

    context.set_destination(destination);
    let mut attempts = Attempts::new(context, Rc::clone(destination));
    let mut picked = attempts.begin(head, false, claim)?;
    loop {
        let Picked { connection: usage, outcome, .. } = picked;
        match attempts
            .connect(usage, &outcome, |usage, timeout| worker.pool.connect_raw(usage, timeout))
            .await
        {
            Ok(mut upstream) => {
                upstream.usage.mark_as_stream();
                context.client.counters().upstream_connections_opened.increment();
                upstream.usage.endpoint.record_success(true);
                outcome.record_head(Instant::now());
                outcome.record_status(CONNECTED);
                outcome.finish(Outcome::Success, &upstream.usage.endpoint);
                return Ok(upstream);
            }
            Err(error) => {
                picked = attempts.retry(head, Some(RetryReason::Connect), false, claim).ok_or(error)?;
            }
        }
    }
}
