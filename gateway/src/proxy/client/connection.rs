//! An HTTP/1 client connection: reads its requests one after another, and forwards them.

use std::future::poll_fn;
use std::task::{Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

use super::tunnel;
use crate::proxy::error::ProxyError;
use crate::proxy::exchange::{After, ClientContext, handle, refuse};
use crate::proxy::message::{Request, ResponseRules, read_request, should_parse};
use crate::proxy::stall_timer::Awaited;
use crate::proxy::stream::Stream;

/// After the last response, the gateway reads from a client that still sends for this time.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// The client may pause for this long.
const LINGER_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The start of the HTTP/2 preface (RFC 9113, section 3.4), up to the byte at which the HTTP/1 parser gives up.
const HTTP2_PREFACE_START: &[u8] = b"PRI * HTTP/2";

/// The client speaks HTTP/2 with prior knowledge. None of its bytes have been used.
#[derive(PartialEq, Eq)]
pub(super) struct Http2Preface;

/// Sends `close_notify` if the connection ends between requests, also when its task is aborted.
struct NotifyIfIdle<'a>(&'a mut Stream, &'a ClientContext);

impl Drop for NotifyIfIdle<'_> {
    fn drop(&mut self) {
        let Self(client, context) = self;
        if context.timer.awaits_since(Awaited::Request).is_some() {
            client.send_close_notify();
        }
    }
}

/// Serves a connection until the client closes it, an error occurs, or the gateway stops.
pub(super) async fn serve(client: &mut Stream, context: &ClientContext) -> Option<Http2Preface> {
    let NotifyIfIdle(client, _) = &mut NotifyIfIdle(client, context);
    // With TLS, only ALPN selects HTTP/2 (RFC 9113, section 3.3).
    let mut may_be_http2 = client.tls().is_none();
    loop {
        // Requests that arrive together and can be answered at once would keep the other connections waiting.
        tokio::task::coop::consume_budget().await;
        let (after, rules) = match next_request(context, client).await {
            Ok(Some(mut request)) => (handle(context, client, &mut request).await, request.client),
            Ok(None) => return None,
            Err(_) if may_be_http2 && client.unused().starts_with(HTTP2_PREFACE_START) => {
                return Some(Http2Preface);
            }
            Err(error) => {
                Box::pin(reject(context, client, error)).await;
                return None;
            }
        };
        may_be_http2 = false;

        if matches!(after, After::Close | After::Linger) {
            client.send_close_notify();
        }
        let is_sent = !client.has_unsent() || Box::pin(send_rest(context, client)).await;
        match if is_sent { after } else { After::Abort } {
            After::Continue => continue,
            After::Close => {}
            After::Linger => Box::pin(linger(context, client)).await,
            After::Abort => {
                // A client that reads until the end of the connection notices only by a reset that the response is incomplete. An error
                // means that the connection is already closed.
                let _ = if rules.is_http_1_0 { client.socket().set_zero_linger() } else { Ok(()) };
            }
            After::Tunnel(mut upstream, watch) => {
                Box::pin(tunnel::run(context, client, &mut upstream, watch)).await;
            }
        }
        return None;
    }
}

/// Responds to a request that cannot be read. The connection must then be closed.
pub(super) async fn reject(context: &ClientContext, client: &mut Stream, error: ProxyError) {
    let after = refuse(context, client, error, ResponseRules::OF_UNREADABLE, Instant::now());
    client.send_close_notify();
    if !matches!(after, After::Abort) && send_rest(context, client).await {
        linger(context, client).await;
    }
}

/// Waits for the head of the next request. Returns `None` if the client closes the connection, or sends no complete head in time.
async fn next_request(context: &ClientContext, client: &mut Stream) -> Result<Option<Request>, ProxyError> {
    let (worker, timer) = (&context.worker, &context.timer);
    let config = &worker.config.client;
    timer.set_awaited(Awaited::Request);
    let mut seen_bytes = 0;
    let mut read = |bytes: &[u8]| {
        let seen_before = std::mem::replace(&mut seen_bytes, bytes.len());
        if !should_parse(bytes, seen_before, config.header_bytes_max) {
            return (0, Ok(None));
        }
        match read_request(bytes, config, &context.forwarded, worker.buffers.take_head()) {
            Ok(Some((length, request))) => (length, Ok(Some(request))),
            Ok(None) => (0, Ok(None)),
            Err(error) => (0, Err(error)),
        }
    };
    // The client may have sent it together with the previous one.
    if !client.unused().is_empty()
        && let Some(request) = client.use_bytes(&mut read)?
    {
        return Ok(Some(request));
    }
    poll_fn(|cx| {
        while let Poll::Ready(received) = client.poll_receive(cx, &worker.buffers, &mut read) {
            match received {
                Ok(Some(Ok(None))) => {}
                Ok(Some(read)) => return Poll::Ready(read),
                Ok(None) | Err(_) => return Poll::Ready(Ok(None)),
            }
        }
        ready!(timer.poll_stalled(config.header_timeout, cx));
        Poll::Ready(Ok(None))
    })
    .await
}

/// Waits until the client has accepted a response. Returns `false` if the connection fails.
async fn send_rest(context: &ClientContext, client: &mut Stream) -> bool {
    let (timer, limit) = (&context.timer, context.worker.config.client.io_timeout);
    let sent = poll_fn(|cx| match client.poll_sent(cx, || timer.record_progress()) {
        Poll::Ready(sent) => Poll::Ready(sent.is_ok()),
        Poll::Pending => timer.poll_stalled(limit, cx).map(|()| false),
    });
    sent.await
}

/// Closes a connection whose client may still be sending. Closing a socket with unread bytes resets the connection, and the client may
/// then lose a response that it has not read yet: many clients read it only when they have sent everything. So this first reads for a
/// while.
async fn linger(context: &ClientContext, client: &mut Stream) {
    if !poll_fn(|cx| client.poll_end(cx, || ())).await {
        return;
    }
    let (timer, buffers) = (&context.timer, &context.worker.buffers);
    client.use_bytes(|bytes| (bytes.len(), ()));
    timer.set_awaited(Awaited::Request);
    timer.record_progress();
    let ended = poll_fn(|cx| {
        while let Poll::Ready(received) = client.poll_receive(cx, buffers, |bytes| (bytes.len(), ())) {
            if !matches!(received, Ok(Some(()))) {
                return Poll::Ready(());
            }
            timer.record_progress();
        }
        timer.poll_stalled(LINGER_PAUSE_MAX, cx)
    });
    let _ = tokio::time::timeout(LINGER_TIMEOUT, ended).await;
}
