//! One HTTP/2 connection to a node, and the task that drives it.
//!
//! The pool and the streams own the connection. When the last of them drops it, h2 sends GOAWAY and the task ends.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream};
use http::uri::Scheme;
use socket2::{SockRef, TcpKeepalive};
use tokio::time::Instant;

use super::liveness::{Liveness, Verdict};
use crate::config::UpstreamConfig;
use crate::proxy::http2::{CONNECTION_WINDOW_BYTES, Chunk, DATA_FRAME_BUDGET, Transport};
use crate::proxy::stream::Stream;
use crate::proxy::upstream::connection::limit_unacknowledged;

/// Maximum number of streams on one connection, even if the node allows more.
const STREAMS_MAX: usize = 1_000;
/// What the gateway holds of a response for a slow client. Allows 250 MB/s per stream with a round-trip time of 1 ms.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// TCP probes reveal a dead machine below quiet streams, and keep NAT entries alive.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Closes the connection if data or probes stay unacknowledged; gRPC's default. A slow reader uses flow control instead.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(20);

pub(crate) struct Connection {
    pub(super) scheme: Scheme,
    pub(super) liveness: RefCell<Liveness>,
    sender: RefCell<SendRequest<Chunk>>,
    pings: RefCell<Option<PingPong>>,
    /// 0 before the node's settings, and after GOAWAY or a failure.
    streams_max: Cell<usize>,
    /// Set by sweeps, cleared by requests.
    idle_since: Cell<Option<Instant>>,
}

struct Driver {
    h2: h2::client::Connection<Transport, Chunk>,
    transport: Transport,
    connection: Weak<Connection>,
}

impl Connection {
    /// Waits for the node's settings. So no request exceeds its stream limit, or reaches a node that does not speak HTTP/2.
    pub(crate) async fn handshake(stream: Stream, config: &UpstreamConfig) -> io::Result<Rc<Self>> {
        let socket = stream.socket();
        let ip = socket.peer_addr()?.ip();
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
        SockRef::from(socket).set_tcp_keepalive(&keepalive)?;
        limit_unacknowledged(socket, Some(UNACKNOWLEDGED_MAX))?;

        let scheme = if stream.tls().is_some() { Scheme::HTTPS } else { Scheme::HTTP };
        let transport = Transport::new(stream);
        let handshake = h2::client::Builder::new()
            .enable_push(false)
            .initial_max_send_streams(0)
            .max_header_list_size(u32::try_from(config.header_bytes_max).unwrap_or(u32::MAX))
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .data_frame_budget(DATA_FRAME_BUDGET)
            .handshake(transport.clone());
        let (sender, mut h2) = handshake.await.map_err(io::Error::other)?;
        let connection = Rc::new(Self {
            scheme,
            liveness: RefCell::default(),
            sender: RefCell::new(sender),
            pings: RefCell::new(h2.ping_pong()),
            streams_max: Cell::new(0),
            idle_since: Cell::new(None),
        });

        let mut driver = Driver { h2, transport, connection: Rc::downgrade(&connection) };
        poll_fn(|cx| match driver.poll(cx) {
            Poll::Ready(ended) => Poll::Ready(ended.and(Err(io::ErrorKind::UnexpectedEof.into()))),
            Poll::Pending if connection.accepts_streams() => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        })
        .await?;

        tokio::task::spawn_local(async move {
            if let Err(error) = poll_fn(|cx| driver.poll(cx)).await {
                tracing::debug!(%ip, %error, "an HTTP/2 connection to a node failed");
            }
        });
        Ok(connection)
    }

    pub(super) fn accepts_streams(&self) -> bool {
        self.streams_max.get() > 0
    }

    /// Returns whether a connection in the pool can take another stream.
    pub(super) fn has_room(self: &Rc<Self>) -> bool {
        self.streams() < self.streams_max.get()
    }

    /// Each stream holds a reference, and so does the pool.
    fn streams(self: &Rc<Self>) -> usize {
        Rc::strong_count(self) - 1
    }

    pub(super) fn send_request(
        &self,
        request: http::Request<()>,
        is_end: bool,
    ) -> Result<(ResponseFuture, SendStream<Chunk>), h2::Error> {
        self.idle_since.set(None);
        self.liveness.borrow_mut().record_request();
        // Near the stream limit, a handle takes only one request per turn, and keeps that stream from being cancelled.
        self.sender.borrow().clone().send_request(request, is_end)
    }

    /// Returns whether the pool should keep the connection. Its open streams continue either way.
    pub(super) fn sweep(self: &Rc<Self>, idle_timeout: Duration, now: Instant) -> bool {
        let verdict = self.liveness.borrow_mut().check(now);
        if verdict == Verdict::Ping
            && let Some(pings) = &mut *self.pings.borrow_mut()
        {
            // Any input counts as the reply, but h2 sends no ping until the previous pong is collected.
            let _ = pings.poll_pong(&mut Context::from_waker(Waker::noop()));
            let _ = pings.send_ping(Ping::opaque());
        }

        let idle_since = (self.streams() == 0).then(|| self.idle_since.get().unwrap_or(now));
        self.idle_since.set(idle_since);
        self.accepts_streams()
            && verdict != Verdict::Dead
            && idle_since.is_none_or(|since| now - since < idle_timeout)
    }
}

impl Driver {
    /// Ready when the connection has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = Pin::new(&mut self.h2).poll(cx).map_err(io::Error::other);
        if let Some(connection) = self.connection.upgrade().filter(|_| self.transport.has_received_in_turn())
        {
            // Fails after GOAWAY, and when the stream ids are used up.
            let is_open = matches!(connection.sender.borrow_mut().poll_ready(cx), Poll::Ready(Ok(())));
            let streams_max = if is_open { self.h2.max_concurrent_send_streams() } else { 0 };
            connection.streams_max.set(streams_max.min(STREAMS_MAX));
            connection.liveness.borrow_mut().record_input();
        }

        match self.transport.end_turn(cx, || ()) {
            Poll::Ready(Err(error)) if ended.is_pending() => Poll::Ready(Err(error)),
            _ => ended,
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.connection.upgrade().inspect(|connection| connection.streams_max.set(0));
    }
}
