//! Holds requests while their namespace has no ready node, if its policy has a hold timeout.
//!
//! A held request starts over at short intervals. So it follows every change of routes, tables and policies, and keeps none of
//! them from settling (invariant 25).

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::attempt::NoResponse;
use super::request_context::RequestContext;
use crate::proxy::error::ProxyError;
use crate::proxy::frame::ClientEnd;
use crate::routing::SharedTable;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Lets the end of the gap's timeout reach the table first, so that the last try can go to a draining node.
const EXPIRY_GRACE: Duration = Duration::from_secs(2);
/// For each namespace. Further requests fail immediately.
const HELD_REQUESTS_MAX: usize = 4_096;

/// Waits for the next try of a request that has failed with `error`. `held_since` is `None` until its first wait.
///
/// # Errors
/// The request is not held, or the client has left.
pub(super) async fn wait(
    context: &RequestContext<'_>,
    mut client: Option<&mut dyn ClientEnd>,
    held_since: &mut Option<Instant>,
    error: ProxyError,
) -> Result<(), NoResponse> {
    let _slot = admit(context, held_since, error).ok_or(NoResponse::Error(error))?;

    let mut pause = pin!(sleep(RETRY_INTERVAL));
    let waited = poll_fn(|cx| {
        if client.as_mut().is_some_and(|client| client.poll_gone(cx).is_ready() || client.has_left(cx)) {
            return Poll::Ready(Err(NoResponse::ClientGone));
        }
        pause.as_mut().poll(cx).map(Ok)
    });
    waited.await?;

    // The response timeout and the latency of a version begin here.
    context.timer.record_progress();
    Ok(())
}

fn admit(context: &RequestContext<'_>, held_since: &mut Option<Instant>, error: ProxyError) -> Option<Slot> {
    // These leave the request intact. After a crash, connections fail before the table changes.
    if !matches!(
        error,
        ProxyError::NoNode(_)
            | ProxyError::ConnectFailed
            | ProxyError::ConnectTimeout
            | ProxyError::ResolveFailed
    ) {
        return None;
    }
    let table = Arc::clone(&context.destination()?.table);
    let timeout = table.load().hold_timeout?;

    let others = table.held_requests.fetch_add(1, Relaxed);
    let slot = Slot(table);
    let waited = held_since.get_or_insert_with(Instant::now).elapsed();
    (others < HELD_REQUESTS_MAX && waited < timeout + EXPIRY_GRACE).then_some(slot)
}

/// Counts a request as held until it is dropped.
struct Slot(SharedTable);

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.held_requests.fetch_sub(1, Relaxed);
    }
}
