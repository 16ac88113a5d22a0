//! The start of a client connection: the PROXY header, the TLS handshake, and the choice of the protocol.
//!
//! Header and handshake share one deadline, `header_timeout` after the accept. Until then the connection counts as idle, so it
//! is evicted when the worker needs room.

use std::future::poll_fn;
use std::net::IpAddr;
use std::rc::Rc;

use tokio::net::TcpStream;

use super::connection::{self, Http2Preface};
use super::handshake::TlsAcceptor;
use super::{http2, tcp};
use crate::config::ListenerKind;
use crate::proxy::counters::HandshakeFailure;
use crate::proxy::error::ProxyError;
use crate::proxy::exchange::{ClientContext, WorkerContext};
use crate::proxy::stream::Stream;

const PLAIN_HTTP: ProxyError =
    ProxyError::BadRequest("this port expects HTTPS, but the request is plain HTTP; use an https:// URL");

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
pub(super) async fn serve(
    socket: TcpStream,
    peer: IpAddr,
    context: Box<ClientContext>,
    tls: Option<Rc<TlsAcceptor>>,
) {
    // Otherwise the kernel may delay a response until the client has acknowledged the previous one.
    let Ok(()) = socket.set_nodelay(true) else { return };
    let _counted = Counted::new(&context);
    let mut client = Stream::new(socket);

    if let Some(tls) = tls
        && !Box::pin(accept_tls(&tls, &mut client, &context)).await
    {
        return;
    }

    if matches!(context.listener.kind, ListenerKind::Tcp(_)) {
        return Box::pin(tcp::serve(&mut client, &context, peer)).await;
    }
    if client.alpn_protocol() == Some(b"h2")
        || connection::serve(&mut client, &context).await == Some(Http2Preface)
    {
        Box::pin(http2::serve(client, &Rc::from(context))).await;
    }
}

/// Returns whether the handshake has succeeded.
async fn accept_tls(tls: &TlsAcceptor, client: &mut Stream, context: &ClientContext) -> bool {
    let accepted = until_deadline(context, tls.accept(client, context.counters())).await;
    let Err(failure) = accepted.unwrap_or(Err(HandshakeFailure::Timeout)) else {
        context.timer.record_progress();
        return true;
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
