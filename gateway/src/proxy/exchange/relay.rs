//! Forwards a request and its response between two HTTP/1 connections, without filters, copies or allocations. Both bodies are
//! forwarded at the same time. If the client of a buffered response falls behind, the [`FrameRelay`] takes over.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use tokio::time::Instant;

use super::attempt::{Attempt, Failed, FailedAttempt, Failure, NoResponse, READS_PER_TURN};
use super::client::{After, Http1Client};
use super::download::ReadAhead;
use super::frame_relay::FrameRelay;
use super::node::{self, Node};
use super::request_context::RequestContext;
use super::upload::Upload;
use crate::proxy::error::ProxyError;
use crate::proxy::frame::{BodySource, ClientEnd};
use crate::proxy::message::{BadResponse, Body, BrokenBody, MediaType, ResponseHead, ResponseReader};
use crate::proxy::stall_timer::Awaited;
use crate::proxy::stream::Stream;
use crate::proxy::upstream::UpstreamConnection;
use crate::routing::VersionPin;

pub(super) struct Relay<'a, 'c> {
    attempt: Attempt<'a>,
    client: &'a mut Http1Client<'c>,
    upload: &'a mut Upload,
    upstream: Box<UpstreamConnection>,
    reader: ResponseReader,
    read_ahead: Option<ReadAhead>,
    /// False if the node has closed its connection. It may have responded before that.
    node_reads: bool,
}

enum Stop {
    Ended(Result<(), Failed>),
    ClientBehind(ReadAhead),
}

impl<'a, 'c> Relay<'a, 'c> {
    /// Returns whether a request needs no filter.
    pub(super) fn serves(attempt: &Attempt<'_>, upload: &Upload) -> bool {
        let Attempt { request, attempts, .. } = attempt;
        // This relay gives up a connection whose node has responded before it has accepted the whole body.
        let may_lose_login = attempt.is_private && request.body_bytes != Some(0);
        !may_lose_login
            && request.body_bytes.is_some()
            && upload.is_contiguous()
            && !attempts.destination.compress
            && !attempts.pin.as_ref().is_some_and(VersionPin::needs_bodies)
    }

    pub(super) fn new(
        attempt: Attempt<'a>,
        client: &'a mut Http1Client<'c>,
        upload: &'a mut Upload,
        upstream: Box<UpstreamConnection>,
    ) -> Self {
        Self {
            attempt,
            client,
            upload,
            upstream,
            reader: ResponseReader::default(),
            read_ahead: None,
            node_reads: true,
        }
    }

    /// Forwards both messages. The client may not have accepted the end of the response yet.
    pub(super) async fn run(mut self) -> Result<After, Box<FailedAttempt>> {
        if !self.send_head() {
            return Err(self.fail(Failure::Unprocessed));
        }

        let responded = poll_fn(|cx| self.poll_head(cx)).await;
        self.attempt.context.timer.set_awaited(Awaited::Other);
        let rest = match responded {
            Ok(head) if head.body.is_complete() && self.client.is_complete() => return Ok(self.end(&head)),
            // Few connections have to wait for more, so that they allocate the memory for it only then.
            Ok(head) => Box::pin(self.forward_rest(head)),
            Err(failure) => return Err(self.fail(failure)),
        };
        Ok(rest.await)
    }

    #[cold]
    fn fail(self, failure: Failure) -> Box<FailedAttempt> {
        let body = if let Failure::Withheld(response) = &failure {
            response.0.body.clone()
        } else {
            Body::default()
        };
        Box::new(FailedAttempt {
            failure,
            node: Node::http1(&self.attempt.context.client.worker, self.upstream, body),
        })
    }

    /// Forwards what remains of both bodies after the response head.
    async fn forward_rest(mut self, mut head: ResponseHead) -> After {
        let context = self.attempt.context;
        // The node may have taken long for the head, and now has time for the body.
        context.timer.record_progress();
        self.upload.discard();
        let stop = poll_fn(|cx| match self.poll_bodies(cx, &mut head) {
            Poll::Ready(transferred) => Poll::Ready(Stop::Ended(transferred)),
            Poll::Pending => self.poll_client_behind(cx).map(Stop::ClientBehind),
        });
        let stop = stop.await;
        context.record.response_bytes.set(head.body.data_bytes());

        match stop {
            Stop::Ended(transferred) => {
                self.attempt.finish(&self.upstream.usage, transferred);
                if transferred.is_ok() { self.end(&head) } else { After::Abort }
            }
            Stop::ClientBehind(read_ahead) => {
                self.client.writer = head.body.writer();
                head.node_keeps_connection &= self.node_reads;
                let node = Node::http1(&context.client.worker, self.upstream, head.body.clone());
                let relay = FrameRelay::new(self.attempt, self.client, self.upload, node);
                Box::pin(relay.resume_in_body(&head, read_ahead)).await
            }
        }
    }

    /// Ready when the rest of the response should be spooled.
    fn poll_client_behind(&self, cx: &mut Context<'_>) -> Poll<ReadAhead> {
        match self.read_ahead {
            Some(read_ahead) if self.client.stream.has_unsent() && self.client.is_complete() => {
                self.attempt.context.poll_deadline(read_ahead.from, cx).map(|()| read_ahead)
            }
            _ => Poll::Pending,
        }
    }

    /// Releases the node after a complete response.
    fn end(self, head: &ResponseHead) -> After {
        if head.is_upgrade() {
            return self.attempt.tunnel(self.upstream);
        }

        let has_whole_request = self.client.is_complete();
        let is_reusable = self.attempt.node_keeps_connection(head) && has_whole_request && self.node_reads;
        node::release(self.attempt.context, self.attempt.request, self.upstream, is_reusable);
        After::complete(head.client_keeps_connection && has_whole_request)
    }

    /// Sends the request head, and the part of the body that has arrived. If that fails, both are kept for a retry.
    fn send_head(&mut self) -> bool {
        let Self { attempt: Attempt { context, request, .. }, client, upload, upstream, .. } = self;
        upstream.prepare_for_body(request.body_bytes);
        let mut send = |body: &[u8]| {
            context.client.worker.buffers.prepare(|out| {
                out.extend_from_slice(request.head.as_bytes());
                out.extend_from_slice(b"\r\n");
                upstream.stream.send(out, body).is_ok()
            })
        };
        if client.is_complete() {
            return send(upload.received());
        }

        let mut rest = client.body.clone();
        let is_sent = client.stream.use_bytes(|bytes| match rest.forward(bytes, &mut Vec::new()) {
            Ok((used, data)) if send(data) => (used, true),
            _ => (0, false),
        });
        if is_sent {
            client.body = rest;
            upload.invite(*client);
        }
        is_sent
    }

    fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<ResponseHead, Failure>> {
        self.attempt.outcome.record_silence();
        // `100 Continue`. If the client is gone, reading from it returns the error.
        let _ = self.client.stream.poll_sent(cx, || ());
        let uploaded = self.poll_upload(cx).map_err(|BrokenBody| ProxyError::ClientBodyBroken)?;
        while let Poll::Ready(received) = self.poll_response(cx)? {
            if let Some(head) = received {
                return Poll::Ready(Ok(head));
            }
        }

        if self.client.poll_gone(cx).is_ready() {
            return Poll::Ready(Err(Failure::NoResponse(NoResponse::ClientGone)));
        }
        let UpstreamConnection { stream: node, usage, .. } = &mut *self.upstream;
        let awaits_client = uploaded.is_pending() && !node.has_unsent();
        let timeout = self.attempt.poll_head_timeout(cx, awaits_client, || node.is_being_read());
        if !awaits_client {
            self.attempt.await_node(cx, self.client, &usage.endpoint);
        }
        if self.attempt.has_stopped_reading && self.attempt.needs_keepalive() {
            self.upstream.enable_keepalive();
        }
        timeout.map(|error| Err(error.into()))
    }

    /// Reads from the node once. If the head is complete, sends it to the client, with the part of the body that has arrived.
    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<ResponseHead>, Failure>> {
        let Self { attempt, client, upstream, reader, read_ahead, .. } = self;
        let UpstreamConnection { stream: node, usage, .. } = &mut **upstream;
        let worker = &attempt.context.client.worker;

        let mut respond = |bytes: &[u8], out: &mut Vec<u8>| {
            let rules = attempt.rules(client.is_complete());
            let (used, head) =
                reader.read(bytes, &worker.config.upstream, rules, attempt.request.asks_upgrade, out)?;
            let Some(mut head) = head else { return Ok((used, Ok(None))) };

            let now = Instant::now();
            let is_withheld = attempt.withholds(head.status, out);
            let record = |head: &ResponseHead| {
                attempt.record_head(&usage.endpoint, head, now);
                attempt.record_status(&usage.endpoint, head.status);
            };
            if is_withheld {
                record(&head);
                return Ok((used, Err(attempt.withhold(head, out))));
            }

            attempt.edit_head(&usage.endpoint, &head, out);
            let head_bytes = out.len();
            let (more, unchanged) =
                head.body.forward(&bytes[used..], out).map_err(|BrokenBody| BadResponse)?;
            record(&head);
            attempt.commit(&usage.endpoint, head.status, now);
            if head.body.is_complete() {
                attempt.context.record.response_bytes.set(head.body.data_bytes());
                attempt.finish(usage, Ok(()));
                if client.is_complete() && !head.is_upgrade() {
                    usage.end();
                }
            } else {
                let text = &out[..head_bytes];
                if head.body.remaining_bytes().is_none() && MediaType::of(text).is_stream() {
                    usage.mark_as_stream();
                }
                *read_ahead = ReadAhead::of(attempt, &head, text);
            }

            head.client_keeps_connection &= client.stream.send(out, unchanged).is_ok();
            Ok((used + more, Ok(Some(head))))
        };
        let received = ready!(node.poll_receive(cx, &worker.buffers, |bytes| {
            let responded = worker.buffers.prepare(|out| respond(bytes, out));
            responded.unwrap_or_else(|BadResponse| (0, Err(ProxyError::BadResponse.into())))
        }));
        Poll::Ready(received.ok().flatten().unwrap_or_else(|| Err(ProxyError::Disconnected.into())))
    }

    fn poll_bodies(&mut self, cx: &mut Context<'_>, response: &mut ResponseHead) -> Poll<Result<(), Failed>> {
        let context = self.attempt.context;
        self.attempt.outcome.record_silence();
        if self.attempt.needs_keepalive() {
            self.upstream.keep_alive_in_pause(cx, context.timer);
        }

        let uploaded = self.poll_upload(cx);
        let is_broken = uploaded == Poll::Ready(Err(BrokenBody));
        if !response.body.is_complete() {
            if is_broken {
                return Poll::Ready(Err(Failed::Receiver));
            }
            let _ =
                poll_forward(cx, context, &mut response.body, &mut self.upstream.stream, self.client.stream)?;
        }

        if response.body.is_complete() {
            if is_broken || !self.node_reads || self.client.is_complete() {
                return Poll::Ready(Ok(()));
            }
            let progressed = || context.timer.record_progress();
            let sent = match response.wants_rest {
                true => self.client.stream.poll_sent(cx, progressed).map(|sent| sent.is_ok()),
                false => self.client.stream.poll_end(cx, progressed),
            };
            if sent == Poll::Ready(false) {
                return Poll::Ready(Ok(()));
            }
        } else if self.client.poll_gone(cx).is_ready() {
            return Poll::Ready(Err(Failed::Receiver));
        }

        let (limit, failed) = if self.client.stream.has_unsent() {
            (context.client_timeout(), Failed::Receiver)
        } else if response.body.is_complete() || (uploaded.is_pending() && !self.upstream.stream.has_unsent())
        {
            // The node may be waiting for the rest of the request.
            (context.response_timeout.get(), Failed::Receiver)
        } else {
            self.attempt.await_node(cx, self.client, &self.upstream.usage.endpoint);
            (context.response_timeout.get(), Failed::Silent)
        };
        ready!(context.timer.poll_stalled(limit, cx));
        Poll::Ready(if response.body.is_complete() { Ok(()) } else { Err(failed) })
    }

    /// Sends more of the request. Ready when the node has got everything, or wants no more.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BrokenBody>> {
        let Self { attempt: Attempt { context, .. }, client, upstream, .. } = self;
        if !self.node_reads || (client.is_complete() && !upstream.stream.has_unsent()) {
            return Poll::Ready(Ok(()));
        }

        match ready!(poll_forward(cx, context, &mut client.body, client.stream, &mut upstream.stream)) {
            Ok(()) => {}
            Err(Failed::Sender) => return Poll::Ready(Err(BrokenBody)),
            Err(_) => self.node_reads = false,
        }
        self.node_reads &= ready!(upstream.stream.poll_sent(cx, || context.timer.record_progress())).is_ok();
        Poll::Ready(Ok(()))
    }
}

/// Forwards a body. Ready when the sender has sent everything; the receiver may not have accepted it yet.
fn poll_forward(
    cx: &mut Context<'_>,
    context: &RequestContext<'_>,
    body: &mut Body,
    from: &mut Stream,
    to: &mut Stream,
) -> Poll<Result<(), Failed>> {
    let buffers = &context.client.worker.buffers;
    let timer = context.timer;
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
