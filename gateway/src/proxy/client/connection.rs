//! One connection of a client: reads its requests one after another, and passes them on.

use std::future::poll_fn;
use std::task::{Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::tunnel;
use crate::proxy::error::ProxyError;
use crate::proxy::exchange::{After, ClientContext, handle, refuse};
use crate::proxy::message::{Request, ResponseRules, read_request, should_parse};
use crate::proxy::stall_timer::Awaited;
use crate::proxy::stream::Stream;
use crate::proxy::upstream::UpstreamConnection;

/// After the last response, the gateway reads from a client that still sends for this time.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// The client may pause for this long.
const LINGER_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Counts an open connection until it is dropped.
struct Counted<'a>(&'a ClientContext);

impl<'a> Counted<'a> {
    fn new(context: &'a ClientContext) -> Self {
        context.counters().connections_opened.increment();
        Self(context)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.counters().connections_closed.increment();
    }
}

/// Serves a connection until the client closes it, an error occurs, or the gateway stops.
pub(super) async fn serve(tcp: TcpStream, context: &ClientContext) {
    // Otherwise the kernel may delay a response until the client has acknowledged the previous one.
    let Ok(()) = tcp.set_nodelay(true) else { return };
    let _counted = Counted::new(context);
    let mut client = Stream::new(tcp);
    loop {
        // Requests that arrive together and can be answered at once would keep the other connections waiting.
        tokio::task::coop::consume_budget().await;
        let (after, rules) = match next_request(context, &mut client).await {
            Ok(Some(mut request)) => (handle(context, &mut client, &mut request).await, request.client),
            Ok(None) => return,
            Err(error) => {
                let rules = ResponseRules::OF_UNREADABLE;
                let after = refuse(context, &mut client, error, rules, Instant::now());
                (after.or_linger(true), rules)
            }
        };
        let is_sent = !client.has_unsent() || Box::pin(send_rest(context, &mut client)).await;
        match if is_sent { after } else { After::Abort } {
            After::Continue => {}
            After::Close => return,
            After::Linger => return Box::pin(linger(context, client)).await,
            After::Abort => {
                // A client that reads until the end of the connection notices only by a reset that the response is incomplete. An error
                // means that the connection is already closed.
                let _ = if rules.is_http_1_0 { client.tcp.set_zero_linger() } else { Ok(()) };
                return;
            }
            After::Tunnel(upstream) => return Box::pin(run_tunnel(context, client, *upstream)).await,
        }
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

async fn run_tunnel(context: &ClientContext, mut client: Stream, mut upstream: UpstreamConnection) {
    upstream.prepare_for_tunnel();
    let (client_tcp, from_client, to_client) = client.parts();
    let (node_tcp, from_node, to_node) = upstream.stream.parts();
    let client_end = tunnel::End { tcp: client_tcp, read_before: [to_node, from_client].concat() };
    let node_end = tunnel::End { tcp: node_tcp, read_before: [to_client, from_node].concat() };
    let counters = context.counters();
    counters.tunnels_opened.increment();
    if let Err(error) = tunnel::run(client_end, node_end, context.timeouts().tunnel_idle).await {
        tracing::debug!(%error, "a tunnel ended");
    }
    counters.tunnels_closed.increment();
}

/// Closes a connection whose client may still be sending. Closing a socket with unread bytes resets the connection, and the client may
/// then lose a response that it has not read yet: many clients read it only when they have sent everything. So this first reads for a
/// while.
async fn linger(context: &ClientContext, mut client: Stream) {
    if client.tcp.shutdown().await.is_err() {
        return;
    }
    let (timer, buffers) = (&context.timer, &context.worker.buffers);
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
