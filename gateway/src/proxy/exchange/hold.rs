//! Holds requests while their namespace has no ready node, if its policy has a hold timeout.
//!
//! A held request starts over at short intervals. So it follows every change of routes, tables and policies, and keeps none of
//! them from settling (invariant 25). The namespace's queue paces these tries, so that a node that returns is not flooded.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::attempt::NoResponse;
use super::request_context::RequestContext;
use crate::proxy::error::ProxyError;
use crate::proxy::frame::ClientEnd;
use crate::routing::{Serving, SharedTable, Ticket};

/// Lets the end of the gap's timeout reach the table first, so that the last try can go to a draining node.
const EXPIRY_GRACE: Duration = Duration::from_secs(2);

/// A request that has waited. Dropping this gives its turn to the next one.
pub(crate) struct Held {
    table: SharedTable,
    ticket: Ticket,
    since: Instant,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.table.hold_queue.leave(self.ticket, Instant::now());
    }
}

/// Waits for the next try of a request that has failed with `error`. `held` is `None` at its first wait.
///
/// The timeout is checked only here, after a failure. So none applies to a request that waits for its turn at a ready node.
///
/// # Errors
/// The request is not held, or the client has left.
pub(super) async fn wait(
    context: &RequestContext<'_>,
    mut client: Option<&mut dyn ClientEnd>,
    held: Option<Box<Held>>,
    error: ProxyError,
) -> Result<Box<Held>, NoResponse> {
    let held = admit(context, held, error).ok_or(NoResponse::Error(error))?;

    let mut pause = pin!(sleep_until(held.since));
    let waited = poll_fn(|cx| {
        if client.as_mut().is_some_and(|client| client.poll_gone(cx).is_ready() || client.has_left(cx)) {
            return Poll::Ready(Err(NoResponse::ClientGone));
        }
        while let Some(next_round) = held.table.hold_queue.poll_turn(held.ticket, cx.waker(), Instant::now())
        {
            pause.as_mut().reset(next_round);
            ready!(pause.as_mut().poll(cx));
        }
        Poll::Ready(Ok(()))
    });
    waited.await?;

    // The response timeout and the latency of a version begin here.
    context.timer.record_progress();
    Ok(held)
}

fn admit(context: &RequestContext<'_>, held: Option<Box<Held>>, error: ProxyError) -> Option<Box<Held>> {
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
    let current = table.load();
    let now = Instant::now();
    let since = held.as_ref().map_or(now, |held| held.since);
    if now - since >= current.hold_timeout? + EXPIRY_GRACE {
        return None;
    }

    let has_node = !matches!(current.serving, Serving::Unavailable(_));
    // The route may have moved to another namespace.
    let Some(held) = held.filter(|held| Arc::ptr_eq(&held.table, &table)) else {
        return Some(Box::new(Held { ticket: table.hold_queue.join(has_node, now)?, table, since }));
    };
    held.table.hold_queue.retry(held.ticket, has_node, now);
    Some(held)
}
