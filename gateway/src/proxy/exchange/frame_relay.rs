//! Forwards a request and its response as [frames](crate::proxy::frame): between any two protocols, through filters, and in both
//! directions at the same time.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::time::Instant;

use super::attempt::{Attempt, Failed, FailedAttempt, Failure, NoResponse, READS_PER_TURN};
use super::client::After;
use super::download::{Download, ReadAhead};
use super::grpc_call::GrpcCall;
use super::node::{self, Node};
use super::upload::Upload;
use crate::proxy::frame::{ClientEnd, Closed, Frame};
use crate::proxy::message::{BrokenBody, MediaType, ResponseHead, filter_trailers};
use crate::proxy::stall_timer::Awaited;
use crate::routing::PageScanner;

/// The part of a response body that arrives together with its head.
type First = Result<Frame, BrokenBody>;

pub(super) struct FrameRelay<'a> {
    attempt: Attempt<'a>,
    upload: &'a mut Upload,
    download: Download<'a>,
    node: Node,
    sending: Sending,
    /// Present until the status of a gRPC call is known.
    grpc: Option<GrpcCall>,
    scanner: Option<PageScanner>,
}

/// The progress of the request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sending {
    AwaitsNode,
    AwaitsClient,
    /// The node has not accepted the last frame yet.
    Flushing,
    Complete,
    /// The node reads no more. It may have responded before that.
    Rejected,
}

impl<'a> FrameRelay<'a> {
    pub(super) fn new(
        attempt: Attempt<'a>,
        client: &'a mut dyn ClientEnd,
        upload: &'a mut Upload,
        node: Node,
    ) -> Self {
        let download = Download::new(attempt.context, client);
        Self { attempt, upload, download, node, sending: Sending::Flushing, grpc: None, scanner: None }
    }

    /// Forwards both messages.
    pub(super) async fn run(mut self) -> Result<After, Box<FailedAttempt>> {
        if let Err(failure) = poll_fn(|cx| Poll::Ready(self.send_head(cx))).await {
            return Err(Box::new(FailedAttempt { failure, node: self.node }));
        }

        let mut text = self.attempt.context.client.worker.buffers.take_head();
        text.clear();
        let responded = poll_fn(|cx| self.poll_head(cx, &mut text)).await;
        self.attempt.context.timer.set_awaited(Awaited::Other);
        match responded {
            Ok((head, first)) => Ok(self.respond(head, text, first).await),
            Err(failure) => Err(Box::new(FailedAttempt { failure, node: self.node })),
        }
    }

    /// Forwards a response that was withheld.
    pub(super) async fn resume_at_head(mut self, head: ResponseHead, text: Vec<u8>) -> After {
        let first = Frame { is_last: self.node.end().is_complete(), ..Frame::default() };
        self.respond(head, text, Ok(first)).await
    }

    /// Takes over from the byte relay, after the whole request and within the response body.
    pub(super) async fn resume_in_body(mut self, head: &ResponseHead, read_ahead: ReadAhead) -> After {
        self.download.read_ahead = Some(read_ahead);
        self.forward_rest(head, Ok(())).await
    }

    /// Sends the request head, and the part of the body that has arrived.
    fn send_head(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        let first = match self.upload.poll_frame(cx, self.attempt.context, self.download.client) {
            Poll::Ready(frame) => frame.map_err(Failure::NoResponse)?,
            Poll::Pending => Frame::default(),
        };
        self.sending = if first.is_last { Sending::Flushing } else { Sending::AwaitsNode };

        self.node.end().send_head(self.attempt.request, first)?;
        self.upload.invite(self.download.client);
        Ok(())
    }

    /// Sends as much of the request body as possible, and updates `sending`.
    fn advance_upload(&mut self, cx: &mut Context<'_>) -> Result<(), NoResponse> {
        let context = self.attempt.context;
        let node = self.node.end();
        for _ in 0..READS_PER_TURN {
            if matches!(self.sending, Sending::Complete | Sending::Rejected) {
                return Ok(());
            }

            self.sending = match node.poll_flush(cx, context.timer) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(Closed)) => Sending::Rejected,
                Poll::Ready(Ok(())) if self.sending == Sending::Flushing => Sending::Complete,
                Poll::Ready(Ok(())) => {
                    let Poll::Ready(frame) = self.upload.poll_frame(cx, context, self.download.client)?
                    else {
                        self.sending = Sending::AwaitsClient;
                        return Ok(());
                    };
                    let next = if frame.is_last { Sending::Flushing } else { Sending::AwaitsNode };
                    node.send(frame).map_or(Sending::Rejected, |()| next)
                }
            };
        }
        // Other connections have their turn first.
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Waits for the response head. Returns it with the part of the body that has arrived.
    fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        text: &mut Vec<u8>,
    ) -> Poll<Result<(ResponseHead, First), Failure>> {
        self.attempt.outcome.record_silence();
        // `100 Continue`. If the client is gone, reading from it returns the error.
        let _ = self.download.poll_flush(cx);
        self.advance_upload(cx).map_err(Failure::NoResponse)?;

        let client = &mut *self.download.client;
        let node = self.node.end();
        if let Poll::Ready(head) = node.poll_head(cx, self.attempt.rules(client.is_complete()), text)? {
            return Poll::Ready(self.accept_head(cx, head, text));
        }

        if client.poll_gone(cx).is_ready() {
            return Poll::Ready(Err(Failure::NoResponse(NoResponse::ClientGone)));
        }
        let awaits_client = self.sending == Sending::AwaitsClient;
        let timeout = self.attempt.poll_head_timeout(cx, awaits_client, || node.is_reading());
        if !awaits_client {
            self.attempt.await_node(cx, client, &node.usage().endpoint);
        }
        if self.attempt.has_stopped_reading
            && self.attempt.needs_keepalive()
            && let Node::Http1(node) = &mut self.node
        {
            node.upstream.enable_keepalive();
        }
        timeout.map(|error| Err(error.into()))
    }

    fn accept_head(
        &mut self,
        cx: &mut Context<'_>,
        mut head: ResponseHead,
        text: &[u8],
    ) -> Result<(ResponseHead, First), Failure> {
        let node = self.node.end();
        let endpoint = &node.usage().endpoint;
        let now = Instant::now();
        self.attempt.record_head(endpoint, &head, now);
        let is_withheld = self.attempt.withholds(head.status, text);
        self.grpc = GrpcCall::begin(&self.attempt, &head, text, now);
        match self.grpc {
            // The status ends the call, even if the client is still streaming.
            Some(_) => head.wants_rest = false,
            None => self.attempt.record_status(endpoint, head.status),
        }

        // While the node reads the rest of a request, the next one would have to wait.
        head.node_keeps_connection &= self.sending == Sending::Complete || self.attempt.is_private;
        if is_withheld {
            return Err(self.attempt.withhold(head, text));
        }

        if node.is_complete() {
            return Ok((head, Ok(Frame::last(Bytes::new()))));
        }
        match node.poll_frame(cx) {
            Poll::Ready(first) => Ok((head, first)),
            Poll::Pending => Ok((head, Ok(Frame::default()))),
        }
    }

    /// Sends the response head, and forwards the rest of both bodies.
    async fn respond(mut self, mut head: ResponseHead, mut text: Vec<u8>, first: First) -> After {
        let context = self.attempt.context;
        let now = Instant::now();
        // The node may have taken long for the head, and now has time for the body.
        context.timer.record_progress_at(now);
        self.upload.forget_sent();
        self.scanner = self.attempt.page_scanner(&text);
        self.attempt.edit_head(&self.node.end().usage().endpoint, &head, &mut text);
        self.attempt.commit(&self.node.end().usage().endpoint, head.status, now);
        if !first.as_ref().is_ok_and(|first| first.is_last) && MediaType::of(&text).is_stream() {
            self.node.end().usage().mark_as_stream();
        }

        let is_broken = first.is_err();
        let first = self.inspect(first.unwrap_or_default());
        let sent = self.download.send_head(&self.attempt, &mut head, &mut text, first);
        context.client.worker.buffers.return_head(text);

        let begun = if is_broken { Err(Failed::Sender) } else { sent.map_err(|Closed| Failed::Receiver) };
        self.forward_rest(&head, begun).await
    }

    /// Learns from a frame, and counts the end of the response, before the client gets it.
    fn inspect(&mut self, mut frame: Frame) -> Frame {
        self.scanner.take_if(|scanner| !scanner.scan(&frame.data));
        if frame.is_last {
            filter_trailers(&mut frame.trailers, |_| false);
            let usage = self.node.end().usage();
            match self.grpc.take() {
                Some(call) => call.finish(&self.attempt, &usage.endpoint, &frame),
                None => self.attempt.finish(usage, Ok(())),
            }
            // A tunnel stays in flight.
            if self.sending == Sending::Complete && !self.attempt.request.asks_upgrade {
                usage.end();
            }
        }
        frame
    }

    async fn forward_rest(mut self, head: &ResponseHead, begun: Result<(), Failed>) -> After {
        let transferred = match begun {
            Ok(()) => poll_fn(|cx| self.poll_bodies(cx, head.wants_rest)).await,
            failed => failed,
        };

        if head.is_upgrade() {
            return self.into_tunnel(transferred);
        }

        let mut download = self.release_node(head, transferred);
        // The client also gets what has arrived before a failure of the node.
        let is_delivered = transferred != Err(Failed::Receiver) && download.drain().await.is_ok();
        if is_delivered && transferred.is_ok() {
            After::complete(head.client_keeps_connection && download.client.is_complete())
        } else {
            After::Abort
        }
    }

    /// The tunnel begins where the request ends.
    fn into_tunnel(mut self, transferred: Result<(), Failed>) -> After {
        self.attempt.finish(self.node.end().usage(), transferred);
        match (self.node, transferred, self.sending) {
            (Node::Http1(node), Ok(()), Sending::Complete | Sending::Rejected) => {
                self.attempt.tunnel(node.upstream)
            }
            _ => After::Abort,
        }
    }

    fn release_node(self, head: &ResponseHead, transferred: Result<(), Failed>) -> Download<'a> {
        let Self { attempt, upload, download, mut node, sending, grpc, .. } = self;
        upload.discard();
        if grpc.is_some() {
            attempt.outcome.record_status(head.status);
        }
        attempt.finish(node.end().usage(), transferred);

        if let (Node::Http1(node), Ok(())) = (node, transferred) {
            let is_reusable = attempt.node_keeps_connection(head) && sending == Sending::Complete;
            node::release(attempt.context, attempt.request, node.upstream, is_reusable);
        }
        download
    }

    /// Ready when the node is no longer needed. `wants_rest` if it may read the request after its complete response.
    fn poll_bodies(&mut self, cx: &mut Context<'_>, wants_rest: bool) -> Poll<Result<(), Failed>> {
        let context = self.attempt.context;
        self.attempt.outcome.record_silence();
        // HTTP/2 connections always have TCP keepalive.
        if self.attempt.needs_keepalive()
            && let Node::Http1(node) = &mut self.node
        {
            node.upstream.keep_alive_in_pause(cx, context.timer);
        }

        let is_upload_broken = self.advance_upload(cx).is_err();
        let is_complete = self.poll_download(cx)?.is_ready();

        let end = |failed| Poll::Ready(if is_complete { Ok(()) } else { Err(failed) });
        if is_complete {
            if !wants_rest || matches!(self.sending, Sending::Complete | Sending::Rejected) {
                return Poll::Ready(Ok(()));
            }
            let _ = self.download.poll_flush(cx).map_err(|Closed| Failed::Receiver)?;
        }
        if is_upload_broken || (!is_complete && self.download.client.poll_gone(cx).is_ready()) {
            return end(Failed::Receiver);
        }

        if let Some(call) = &mut self.grpc {
            call.await_end(cx, &self.attempt);
        }
        let (limit, failed) = if self.download.is_behind {
            (context.client_timeout(), Failed::Receiver)
        } else if is_complete || self.sending == Sending::AwaitsClient {
            // The node may be waiting for the rest of the request.
            (context.response_timeout.get(), Failed::Receiver)
        } else {
            self.attempt.await_node(cx, self.download.client, &self.node.end().usage().endpoint);
            (context.response_timeout.get(), Failed::Silent)
        };
        ready!(context.timer.poll_stalled(limit, cx));
        end(failed)
    }

    /// Ready when the whole response has been read.
    fn poll_download(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failed>> {
        for _ in 0..READS_PER_TURN {
            if self.node.end().is_complete() {
                return Poll::Ready(Ok(()));
            }
            ready!(self.download.poll_room(cx)).map_err(|Closed| Failed::Receiver)?;

            let Poll::Ready(frame) = self.node.end().poll_frame(cx) else {
                if self.download.pause().map_err(|Closed| Failed::Receiver)? {
                    continue;
                }
                return Poll::Pending;
            };
            let frame = self.inspect(frame.map_err(|BrokenBody| Failed::Sender)?);
            self.attempt.context.timer.record_progress();
            self.download.push(frame).map_err(|Closed| Failed::Receiver)?;
        }
        // Other connections have their turn first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
