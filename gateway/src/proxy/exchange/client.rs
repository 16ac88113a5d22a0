//! The client's side of a request.

use std::task::{Context, Poll};

use super::http1;
use super::websocket::WebSocketWatch;
use crate::proxy::frame::{BodySink, BodySource, ClientEnd, Closed, Frame};
use crate::proxy::message::{Body, BodyWriter, BrokenBody, ResponseHead};
use crate::proxy::stall_timer::StallTimer;
use crate::proxy::stream::{Buffers, Stream};
use crate::proxy::upstream::UpstreamConnection;

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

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
    /// The client and this node have changed to another protocol. A rollout watches the beginning of a WebSocket.
    Tunnel(Box<UpstreamConnection>, Option<Box<WebSocketWatch>>),
}

impl After {
    pub(super) fn complete(keeps_connection: bool) -> Self {
        if keeps_connection { After::Continue } else { After::Close }
    }

    pub(crate) fn or_linger(self, may_send: bool) -> Self {
        if may_send && matches!(self, After::Close) { After::Linger } else { self }
    }
}

pub(super) enum Client<'a> {
    Http1(Http1Client<'a>),
    Http2(&'a mut dyn ClientEnd),
}

impl Client<'_> {
    pub(super) fn end(&mut self) -> &mut dyn ClientEnd {
        match self {
            Client::Http1(client) => client,
            Client::Http2(client) => *client,
        }
    }

    /// Returns whether the whole request can be forwarded without waiting for the client.
    pub(super) fn has_arrived(&self) -> bool {
        match self {
            Client::Http1(Http1Client { stream, body, .. }) => {
                body.remaining_bytes().is_some_and(|bytes| bytes <= stream.unused().len() as u64)
            }
            Client::Http2(client) => client.is_complete(),
        }
    }

    /// Drops the part of the request body that has arrived. Returns whether the connection can carry further requests.
    pub(super) fn skip_body(&mut self) -> bool {
        let Client::Http1(Http1Client { stream, buffers, body, .. }) = self else { return true };
        stream.use_bytes(|bytes| match buffers.prepare(|out| body.forward(bytes, out)) {
            Ok((used, _)) => (used, body.is_complete()),
            Err(BrokenBody) => (0, false),
        })
    }
}

pub(super) struct Http1Client<'a> {
    pub(super) stream: &'a mut Stream,
    buffers: &'a Buffers,
    /// The rest of the request body.
    pub(super) body: Body,
    pub(super) writer: BodyWriter,
}

impl<'a> Http1Client<'a> {
    pub(super) fn new(stream: &'a mut Stream, buffers: &'a Buffers, body: Body) -> Self {
        Self { stream, buffers, body, writer: BodyWriter::Length(0) }
    }
}

impl BodySource for Http1Client<'_> {
    fn is_complete(&self) -> bool {
        self.body.is_complete()
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, BrokenBody>> {
        http1::poll_frame(cx, self.stream, self.buffers, &mut self.body)
    }
}

impl BodySink for Http1Client<'_> {
    fn poll_flush(&mut self, cx: &mut Context<'_>, timer: &StallTimer) -> Poll<Result<(), Closed>> {
        self.stream.poll_sent(cx, || timer.record_progress()).map_err(|_| Closed)
    }

    fn send(&mut self, frame: Frame) -> Result<(), Closed> {
        self.buffers.prepare(|out| http1::send_frame(self.stream, &mut self.writer, out, &frame))
    }
}

impl ClientEnd for Http1Client<'_> {
    fn send_continue(&mut self) {
        let _ = self.stream.send(&mut Vec::new(), CONTINUE);
    }

    fn send_head(&mut self, head: &ResponseHead, text: &mut Vec<u8>, first: Frame) -> Result<(), Closed> {
        self.writer = head.body.writer();
        http1::send_frame(self.stream, &mut self.writer, text, &first)
    }

    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.body.is_complete() { self.stream.poll_closed(cx) } else { Poll::Pending }
    }

    fn has_left(&self, cx: &mut Context<'_>) -> bool {
        (!self.body.is_complete() || !self.stream.unused().is_empty()) && self.stream.is_read_closed(cx)
    }
}
