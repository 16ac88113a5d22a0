//! The start of a client connection: the PROXY header, the TLS handshake, and the choice of the protocol.
//!
//! Header and handshake share one deadline, `header_timeout` after the accept. Until then the connection counts as idle, so it
//! is evicted when the worker needs room.

use std::future::poll_fn;
use std::rc::Rc;

use kenger_types::log::THROTTLED;
use tokio::net::TcpStream;

use super::connection::{self, Http2Preface};
use super::handshake::TlsAcceptor;
use super::{http2, tcp};
use crate::config::ListenerKind;
use crate::proxy::counters::HandshakeFailure;
use crate::proxy::error::ProxyError;
use crate::proxy::exchange::{ClientContext, WorkerContext};
use crate::proxy::message::{BadProxyHeader, Peer, read_proxy_header};
use crate::proxy::stream::Stream;

const PLAIN_HTTP: ProxyError =
    ProxyError::BadRequest("this port expects HTTPS, but the request is plain HTTP; use an https:// URL");

/// The health checks of some load balancers close the connection without a byte, so this is not counted as an error.
const NO_BYTES: &str = "the connection is closed";

/// Counts an open connection until it is dropped.
struct Counted {
    worker: Rc<WorkerContext>,
    listener: usize,
}

impl Counted {
    fn new(context: &ClientContext) -> Self {
        context.counters().connections_opened.increment();
        Self { worker: Rc::clone(&context.worker), listener: context.listener.index }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.worker.counters.listeners[self.listener].connections_closed.increment();
    }
}

/// Serves a connection until it ends. Everything but HTTP/1 is boxed, so that an idle connection does not carry its state.
pub(super) async fn serve(socket: TcpStream, mut context: Box<ClientContext>, tls: Option<Rc<TlsAcceptor>>) {
    // Otherwise the kernel may delay a response until the client has acknowledged the previous one.
    let Ok(()) = socket.set_nodelay(true) else { return };
    let _counted = Counted::new(&context);
    let mut client = Stream::new(socket);

    if context.listener.proxy_protocol && !Box::pin(accept_proxy_header(&mut client, &mut context)).await {
        return;
    }
    if let Some(tls) = tls
        && !Box::pin(accept_tls(&tls, &mut client, &mut context)).await
    {
        return;
    }

    if matches!(context.listener.kind, ListenerKind::Tcp(_)) {
        return Box::pin(tcp::serve(&mut client, &context)).await;
    }
    if client.alpn_protocol() == Some(b"h2")
        || connection::serve(&mut client, &context).await == Some(Http2Preface)
    {
        Box::pin(http2::serve(client, &Rc::from(context))).await;
    }
}

/// Makes the client that the header names the peer of the connection. Returns whether the connection may continue.
async fn accept_proxy_header(client: &mut Stream, context: &mut ClientContext) -> bool {
    let config = &context.worker.config.client;
    let proxy = context.forwarded.peer;
    let received = match proxy.is_listed(config) {
        true => until_deadline(context, receive_proxy_header(client))
            .await
            .unwrap_or(Err("it did not arrive in time")),
        false => Err("the peer is not in trusted_proxies"),
    };

    match received {
        Ok(None) => true,
        Ok(Some(peer)) => {
            context.forwarded = context.forwarded.for_client(config, peer);
            true
        }
        Err(NO_BYTES) => false,
        Err(reason) => {
            context.counters().proxy_protocol_errors.increment();
            tracing::warn!(target: THROTTLED, peer = %proxy.address, reason, "closing a connection without a valid PROXY header");
            false
        }
    }
}

async fn receive_proxy_header(client: &mut Stream) -> Result<Option<Peer>, &'static str> {
    loop {
        if !matches!(poll_fn(|cx| client.poll_continue(cx)).await, Ok(true)) {
            return Err(if client.unused().is_empty() { NO_BYTES } else { "it is truncated" });
        }
        match read_proxy_header(client.unused()) {
            Ok(None) => {}
            Ok(Some(header)) => return Ok(client.use_bytes(|_| (header.bytes, header.client))),
            Err(BadProxyHeader) => {
                return Err("it is missing or malformed; enable the PROXY protocol in the load balancer");
            }
        }
    }
}

/// Returns whether the handshake has succeeded.
async fn accept_tls(tls: &TlsAcceptor, client: &mut Stream, context: &mut ClientContext) -> bool {
    let accepted = until_deadline(context, tls.accept(client, context.counters())).await;
    let failure = match accepted.unwrap_or(Err(HandshakeFailure::Timeout)) {
        Ok(server_name) => {
            context.http2_server_name = server_name.filter(|_| client.alpn_protocol() == Some(b"h2"));
            context.timer.record_progress();
            return true;
        }
        Err(failure) => failure,
    };

    context.counters().handshake_failures[failure as usize].increment();
    if failure == HandshakeFailure::PlainHttp {
        connection::reject(context, client, PLAIN_HTTP).await;
    }
    false
}

/// Nothing records progress during the preamble, so trickling bytes does not extend the deadline.
async fn until_deadline<T>(context: &ClientContext, future: impl Future<Output = T>) -> Option<T> {
    let timeout = context.worker.config.client.header_timeout;
    tokio::select! {
        biased;
        () = poll_fn(|cx| context.timer.poll_stalled(timeout, cx)) => None,
        result = future => Some(result),
    }
}
