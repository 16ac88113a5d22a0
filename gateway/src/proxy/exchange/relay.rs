//! A request and its response on their way between a client and a node. Both bodies are forwarded at the same time.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::context::ClientContext;
use super::outcome::{AttemptOutcome, SILENCE_TIMER_MIN};
use crate::clock::unix_now;
use crate::proxy::error::ProxyError;
use crate::proxy::message::{
    BadResponse, Body, BrokenBody, Request, ResponseHead, read_response, should_parse,
};
use crate::proxy::stall_timer::Awaited;
use crate::proxy::stream::Stream;
use crate::proxy::upstream::UpstreamConnection;
use crate::routing::{Endpoint, Side, VersionPin};

/// Most bytes of the interim responses (1xx) to one request.
const INTERIM_BYTES_MAX: usize = 64 << 10;
/// After this many reads, other connections of the worker have their turn. One read may have 128 KiB.
const READS_PER_TURN: usize = 4;
/// How often the gateway asks the kernel whether a silent node is still reading the request.
const READ_PROBE_INTERVAL: Duration = Duration::from_secs(5);
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// The head of a response, and its bytes for the client if they are withheld.
type Responded = (ResponseHead, Option<Vec<u8>>);

pub(super) struct Relay<'a> {
    context: &'a ClientContext,
    client: &'a mut Stream,
    pub(super) upstream: Box<UpstreamConnection>,
    pub(super) request: &'a mut Request,
    outcome: &'a AttemptOutcome<'a>,
    /// Skew protection of the request, and the version of the node.
    pub(super) pin: Option<(&'a VersionPin, Side)>,
    is_new_connection: bool,
    /// The time when the head of the request was read.
    began: Instant,
    /// The kernel has accepted part of the request, so the node may process it. Nothing that happens later
    /// proves otherwise: a node that has sent a FIN may still be reading (RFC 9293, section 3.6.1).
    pub(super) may_have_arrived: bool,
    /// False if the node has closed its connection. It may have responded before that.
    node_reads: bool,
    /// The node has read nothing for a [`READ_PROBE_INTERVAL`].
    has_stopped_reading: bool,
    interim_bytes: usize,
}

/// The reason why there is no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoResponse {
    ClientGone,
    Error(ProxyError),
}

/// The side that has failed while a body was forwarded. A malformed body is a failure of its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failed {
    Sender,
    Receiver,
    /// The node has sent nothing for a long time. An event stream may have no events.
    Silent,
}

impl<'a> Relay<'a> {
    pub(super) fn new(
        context: &'a ClientContext,
        client: &'a mut Stream,
        upstream: Box<UpstreamConnection>,
        request: &'a mut Request,
        outcome: &'a AttemptOutcome<'a>,
        is_new_connection: bool,
        began: Instant,
    ) -> Self {
        Self {
            context,
            client,
            upstream,
            request,
            outcome,
            pin: None,
            is_new_connection,
            began,
            may_have_arrived: false,
            node_reads: true,
            has_stopped_reading: false,
            interim_bytes: 0,
        }
    }

    /// Sends the request, and waits for the head of the response. Sends it to the client, with the part of the body that has arrived,
    /// too. If the request `is_shielded`, a 5xx response is withheld instead.
    pub(super) async fn respond(&mut self, is_shielded: bool) -> Result<Responded, NoResponse> {
        self.begin().map_err(|_| NoResponse::Error(ProxyError::Disconnected))?;
        self.may_have_arrived = true;
        let responded = poll_fn(|cx| self.poll_head(cx, is_shielded)).await;
        self.context.timer.set_awaited(Awaited::Other);
        responded
    }

    /// Forwards the rest of both bodies. The client may not have accepted the end of the response yet. An error says which side of the
    /// response has failed.
    pub(super) async fn finish(&mut self, response: &mut ResponseHead) -> Result<(), Failed> {
        // The node may have taken long for the head, and now has time for the body.
        self.context.timer.record_progress();
        let finished = poll_fn(|cx| self.poll_bodies(cx, response)).await;

        let transfer = match finished {
            Ok(()) => Outcome::Success,
            Err(Failed::Receiver) => Outcome::Abandoned,
            Err(Failed::Silent) => Outcome::StalledBody,
            Err(Failed::Sender) => {
                self.upstream.usage.fail();
                Outcome::BrokenBody
            }
        };
        self.outcome.finish(transfer, &self.upstream.usage.endpoint);
        finished
    }

    /// Returns whether the client has sent the whole request.
    pub(super) fn has_whole_request(&self) -> bool {
        self.request.body.is_complete()
    }

    /// Returns whether the node has got the whole request, and has sent nothing after its response.
    pub(super) fn is_finished(&self) -> bool {
        let node = &self.upstream.stream;
        self.request.body.is_complete() && self.node_reads && !node.has_unsent() && node.unused().is_empty()
    }

    /// Returns whether the node has not accepted the end of the request yet.
    pub(super) fn has_unsent(&self) -> bool {
        self.node_reads && self.upstream.stream.has_unsent()
    }

    /// Sends the head of the request and the beginning of its body.
    fn begin(&mut self) -> io::Result<()> {
        let Self { context, client, upstream, request, .. } = self;
        upstream.prepare_for_body(request.body_bytes);
        context.worker.buffers.prepare(|out| {
            out.extend_from_slice(request.head.as_bytes());
            out.extend_from_slice(b"\r\n");
            upstream.stream.send(out, &request.body_start)
        })?;
        // From here on, a request with a body is never retried.
        request.body_start = Vec::new();

        if std::mem::take(&mut request.awaits_continue) && !request.body.is_complete() {
            // If the client is gone, reading from it returns the error.
            let _ = client.send(&mut CONTINUE.to_vec(), &[]);
        }
        Ok(())
    }

    fn poll_head(&mut self, cx: &mut Context<'_>, is_shielded: bool) -> Poll<Result<Responded, NoResponse>> {
        self.outcome.record_silence();
        let error = |error| Poll::Ready(Err(NoResponse::Error(error)));
        // `100 Continue`. If the client is gone, reading from it returns the error.
        let _ = self.client.poll_sent(cx, || ());
        let uploaded = self.poll_upload(cx);
        if uploaded == Poll::Ready(Err(BrokenBody)) {
            return error(ProxyError::ClientBodyBroken);
        }
        while let Poll::Ready(received) = self.poll_response(cx, is_shielded) {
            if let Some(head) = received.map_err(NoResponse::Error)? {
                return Poll::Ready(Ok(head));
            }
        }
        let awaits_client = uploaded.is_pending() && !self.upstream.stream.has_unsent();
        let timer = &self.context.timer;
        timer.set_awaited(if awaits_client { Awaited::RequestBody } else { Awaited::Other });
        if !awaits_client {
            if self.poll_client_gone(cx).is_ready() {
                return Poll::Ready(Err(NoResponse::ClientGone));
            }
            if !self.has_stopped_reading {
                self.has_stopped_reading = self.poll_node_stalled(READ_PROBE_INTERVAL, cx).is_ready();
            }
            self.await_node(cx);
        }
        ready!(self.poll_node_stalled(self.context.timeouts().response, cx));
        error(if awaits_client { ProxyError::ClientBodyTimeout } else { ProxyError::ResponseTimeout })
    }

    /// Reads from the node once. Returns `None` while the head is incomplete.
    fn poll_response(
        &mut self,
        cx: &mut Context<'_>,
        is_shielded: bool,
    ) -> Poll<Result<Option<Responded>, ProxyError>> {
        let Self { context, client, upstream, request, interim_bytes, .. } = self;
        let UpstreamConnection { stream: node, usage, .. } = &mut **upstream;
        let worker = &context.worker;
        let mut rules = request.client;
        rules.is_sending = !request.body.is_complete();
        rules.keeps_connection &= !worker.is_stopping.get();
        let seen_bytes = node.unused().len();
        let mut begin = |bytes: &[u8], out: &mut Vec<u8>| {
            let config = &worker.config.upstream;
            if !should_parse(bytes, seen_bytes, config.header_bytes_max) {
                return Ok((0, None));
            }
            let (used, head) = read_response(bytes, config, rules, request.asks_upgrade, out)?;
            let Some(mut head) = head else {
                *interim_bytes += used;
                return if *interim_bytes > INTERIM_BYTES_MAX { Err(BadResponse) } else { Ok((used, None)) };
            };
            if let Some((pin, side)) = self.pin {
                pin.respond(side, head.status, unix_now, out);
            }
            let (more, unchanged) =
                head.body.forward(&bytes[used..], out).map_err(|BrokenBody| BadResponse)?;

            let now = Instant::now();
            record_at_endpoint(context, &usage.endpoint, &head, self.is_new_connection);
            self.outcome.record_head(head.status, now);
            if head.body.is_complete() && request.body.is_complete() && !head.is_upgrade() {
                usage.end();
            }
            let class = Outcome::of_status(head.status);
            if class == Outcome::Success {
                usage.endpoint.learn_public_origin(&request.head);
            }
            if is_shielded && class == Outcome::ServerError {
                return Ok((used + more, Some((head, Some([out, unchanged].concat())))));
            }

            // A client that has the response finds its request counted.
            context.count_response(head.status, now - self.began);
            if head.body.is_complete() || matches!(class, Outcome::ClientError | Outcome::ServerError) {
                self.outcome.finish(class, &usage.endpoint);
            }
            head.client_keeps_connection &= client.send(out, unchanged).is_ok();
            Ok((used + more, Some((head, None))))
        };
        let received = ready!(node.poll_receive(cx, &worker.buffers, |bytes| {
            match worker.buffers.prepare(|out| begin(bytes, out)) {
                Ok((used, head)) => (used, Ok(head)),
                Err(BadResponse) => (0, Err(ProxyError::BadResponse)),
            }
        }));
        Poll::Ready(received.ok().flatten().unwrap_or(Err(ProxyError::Disconnected)))
    }

    fn poll_bodies(&mut self, cx: &mut Context<'_>, response: &mut ResponseHead) -> Poll<Result<(), Failed>> {
        self.outcome.record_silence();
        let uploaded = self.poll_upload(cx);
        let is_broken = uploaded == Poll::Ready(Err(BrokenBody));
        if !response.body.is_complete() {
            if is_broken {
                return Poll::Ready(Err(Failed::Receiver));
            }
            let node = &mut self.upstream.stream;
            let forwarded = poll_forward(cx, self.context, &mut response.body, node, self.client);
            if let failed @ Poll::Ready(Err(_)) = forwarded {
                return failed;
            }
        }
        let timer = &self.context.timer;
        if response.body.is_complete() {
            if is_broken || !self.node_reads || self.request.body.is_complete() {
                return Poll::Ready(Ok(()));
            }
            let progressed = || timer.record_progress();
            let sent = match response.wants_rest {
                true => self.client.poll_sent(cx, progressed).map(|sent| sent.is_ok()),
                false => self.client.poll_end(cx, progressed),
            };
            if sent == Poll::Ready(false) {
                return Poll::Ready(Ok(()));
            }
        } else if self.poll_client_gone(cx).is_ready() {
            return Poll::Ready(Err(Failed::Receiver));
        }
        let (limit, failed) = if self.client.has_unsent() {
            (self.context.worker.config.client.io_timeout, Failed::Receiver)
        } else if response.body.is_complete() || (uploaded.is_pending() && !self.upstream.stream.has_unsent())
        {
            // The node may be waiting for the rest of the request.
            (self.context.timeouts().response, Failed::Receiver)
        } else {
            self.await_node(cx);
            (self.context.timeouts().response, Failed::Silent)
        };
        timer.poll_stalled(limit, cx).map(|()| if response.body.is_complete() { Ok(()) } else { Err(failed) })
    }

    /// Charges the time until the next poll to the node. During a rollout, schedules a poll for when its silence must be reported.
    fn await_node(&self, cx: &mut Context<'_>) {
        let timer = &self.context.timer;
        let Some(silence) = self.outcome.await_node(timer.last_progress()) else { return };
        if timer.poll_stalled(silence, cx).is_ready() {
            cx.waker().wake_by_ref();
        }

        // Unread bytes hide a close from `poll_client_gone`. They are still forwarded, but nobody waits for the response.
        let has_unread = !self.has_whole_request() || !self.client.unused().is_empty();
        if has_unread
            && timer.last_progress().elapsed() >= SILENCE_TIMER_MIN
            && self.client.is_read_closed(cx)
        {
            self.outcome.finish(Outcome::Abandoned, &self.upstream.usage.endpoint);
        }
    }

    /// Sends more of the request. Ready when the node has got everything, or wants no more.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BrokenBody>> {
        if !self.node_reads {
            return Poll::Ready(Ok(()));
        }
        let Self { context, client, upstream, request, .. } = self;
        match ready!(poll_forward(cx, context, &mut request.body, client, &mut upstream.stream)) {
            Ok(()) => {}
            Err(Failed::Sender) => return Poll::Ready(Err(BrokenBody)),
            Err(_) => self.node_reads = false,
        }
        self.node_reads &=
            ready!(self.upstream.stream.poll_sent(cx, || self.context.timer.record_progress())).is_ok();
        Poll::Ready(Ok(()))
    }

    /// Ready when there was no progress for this time, and the node has not read on, either.
    fn poll_node_stalled(&mut self, limit: Duration, cx: &mut Context<'_>) -> Poll<()> {
        let timer = &self.context.timer;
        loop {
            ready!(timer.poll_stalled(limit, cx));
            if !self.upstream.stream.is_being_read() {
                return Poll::Ready(());
            }
            timer.record_progress();
        }
    }

    /// Ready when the client has closed its connection, after it has sent the whole request.
    fn poll_client_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.request.body.is_complete() {
            return self.client.poll_closed(cx);
        }
        Poll::Pending
    }
}

fn record_at_endpoint(
    context: &ClientContext,
    endpoint: &Arc<Endpoint>,
    head: &ResponseHead,
    is_new_connection: bool,
) {
    endpoint.record_success(is_new_connection);
    endpoint.count_response(context.worker.index, head.status);
    if is_new_connection {
        context.worker.pool.record_first_response(endpoint, head.keep_alive);
    }
}

/// Forwards a body. Ready when the sender has sent everything; the receiver may not have accepted it yet.
fn poll_forward(
    cx: &mut Context<'_>,
    context: &ClientContext,
    body: &mut Body,
    from: &mut Stream,
    to: &mut Stream,
) -> Poll<Result<(), Failed>> {
    let (buffers, timer) = (&context.worker.buffers, &context.timer);
    for _ in 0..READS_PER_TURN {
        if body.is_complete() {
            return Poll::Ready(Ok(()));
        }
        if ready!(to.poll_sent(cx, || timer.record_progress())).is_err() {
            return Poll::Ready(Err(Failed::Receiver));
        }
        let mut forward = |bytes: &[u8]| {
            buffers.prepare(|out| match body.forward(bytes, out) {
                Ok((used, unchanged)) => (used, to.send(out, unchanged).map_err(|_| Failed::Receiver)),
                Err(BrokenBody) => (0, Err(Failed::Sender)),
            })
        };
        let forwarded = if from.unused().is_empty() {
            ready!(from.poll_receive(cx, buffers, forward))
        } else {
            Ok(Some(from.use_bytes(&mut forward)))
        };
        timer.record_progress();
        match forwarded {
            Ok(Some(Ok(()))) => {}
            Ok(Some(Err(failed))) => return Poll::Ready(Err(failed)),
            Ok(None) => {
                let ended = buffers.prepare(|out| {
                    body.end(out).map_err(|BrokenBody| Failed::Sender)?;
                    to.send(out, &[]).map_err(|_| Failed::Receiver)
                });
                return Poll::Ready(ended);
            }
            Err(_) => return Poll::Ready(Err(Failed::Sender)),
        }
    }
    // Other connections have their turn first.
    cx.waker().wake_by_ref();
    Poll::Pending
}
