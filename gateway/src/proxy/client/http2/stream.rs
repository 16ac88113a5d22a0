//! One stream of a client: its task, and its [`ClientEnd`].

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method, Response, StatusCode};
use tokio::time::Instant;

use super::session::{Permit, Session};
use crate::proxy::exchange::{handle_stream, refuse_stream};
use crate::proxy::frame::{BodySink, BodySource, ClientEnd, Closed, Frame};
use crate::proxy::http2::grpc::{self, Code};
use crate::proxy::http2::{Chunk, Incoming, Outgoing, head};
use crate::proxy::message::{BrokenBody, ERROR_HEADER, ResponseHead, ResponseRules, read_http2_request};
use crate::proxy::stall_timer::StallTimer;

/// After a complete response, the rest of an upload is discarded for at most this long.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

struct ClientStream<'a> {
    session: &'a Session,
    request_body: Incoming,
    responder: SendResponse<Chunk>,
    /// Present once the head is sent.
    response_body: Option<Outgoing>,
    is_grpc: bool,
}

/// Starts the task that forwards a request.
pub(super) fn spawn(permit: Permit, request: http::Request<RecvStream>, mut responder: SendResponse<Chunk>) {
    if responder.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
        return permit.session.resets.borrow_mut().withdraw(Instant::now());
    }

    let context = &permit.session.context;
    let worker = &context.worker;
    let (parts, body) = request.into_parts();
    let is_grpc = head::is_grpc(&parts.headers);
    let rules = ResponseRules { is_head: parts.method == Method::HEAD, ..ResponseRules::OF_UNREADABLE };
    let request_body =
        Incoming::new(body, head::content_length(&parts.headers), Some(&worker.client_streams.quota));
    let mut request = read_http2_request(
        &parts,
        request_body.is_complete(),
        &worker.config.client,
        &context.forwarded,
        worker.buffers.take_head(),
    );

    tokio::task::spawn_local(async move {
        let Permit { session, timer, .. } = &permit;
        let mut client = ClientStream { session, request_body, responder, response_body: None, is_grpc };
        let is_complete = match &mut request {
            Ok(request) => {
                let mut handled = pin!(handle_stream(&session.context, timer, &mut client, request));
                poll_fn(|cx| {
                    let polled = handled.as_mut().poll(cx);
                    permit.publish_awaited();
                    polled
                })
                .await
            }
            Err(error) => Box::pin(refuse_stream(&session.context, timer, &mut client, *error, rules)).await,
        };
        client.end(is_complete);
        if is_complete && !is_grpc && !client.is_complete() {
            Box::pin(client.discard_upload()).await;
        }
    });
}

impl ClientStream<'_> {
    /// Dropping the stream asks the client to stop sending (RFC 9113, section 8.1). curl 7.88 treats that reset as an error and
    /// loses the response, so the client first gets time to stop.
    async fn discard_upload(&mut self) {
        let discarded =
            async { while poll_fn(|cx| self.poll_frame(cx)).await.is_ok_and(|frame| !frame.is_last) {} };
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, discarded).await;
    }

    /// Settles the reset budget, and tells the client if the response is incomplete.
    fn end(&mut self, is_complete: bool) {
        if is_complete {
            return self.session.resets.borrow_mut().deposit();
        }
        // Includes resets that the client has provoked by a protocol error (CVE-2025-8671).
        if self.poll_gone(&mut Context::from_waker(Waker::noop())).is_ready() {
            return self.session.resets.borrow_mut().withdraw(Instant::now());
        }

        // A reset would be INTERNAL, but a client that loses its server expects UNAVAILABLE, and reconnects.
        if let Some(body) = self.response_body.as_mut().filter(|body| self.is_grpc && body.is_flushed()) {
            let trailers = Code::Unavailable.trailers("the stream from the node broke or timed out");
            if body.send(Frame { trailers: Some(trailers), ..Frame::last(Bytes::new()) }).is_ok() {
                return;
            }
        }
        self.responder.send_reset(Reason::INTERNAL_ERROR);
    }
}

/// Turns a gateway error into a trailers-only response, because gRPC clients do not show the body of an HTTP error.
fn translate_error(response: &mut Response<()>, body: &mut Frame) {
    let Some(error) = response.headers().get(ERROR_HEADER).filter(|_| body.is_last) else { return };
    let json: serde_json::Value = serde_json::from_slice(&body.data).unwrap_or_default();
    let code = Code::of_gateway_error(response.status().as_u16(), error.as_bytes());
    let trailers = code.trailers(json["message"].as_str().or(error.to_str().ok()).unwrap_or_default());

    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(grpc::CONTENT_TYPE));
    headers.extend(trailers);
    *body = Frame::last(Bytes::new());
}

impl BodySource for ClientStream<'_> {
    fn is_complete(&self) -> bool {
        self.request_body.is_complete()
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, BrokenBody>> {
        self.request_body.poll_frame(cx).map_err(|_| BrokenBody)
    }
}

impl BodySink for ClientStream<'_> {
    fn poll_flush(&mut self, cx: &mut Context<'_>, timer: &StallTimer) -> Poll<Result<(), Closed>> {
        let Some(body) = &mut self.response_body else { return Poll::Ready(Ok(())) };
        let flushed = body.poll_flush(cx, timer);
        if let Some(progress) = self.session.backlog_progress.get().filter(|_| flushed.is_pending()) {
            timer.record_progress_at(progress.max(timer.last_progress()));
        }
        flushed
    }

    fn send(&mut self, frame: Frame) -> Result<(), Closed> {
        self.response_body.as_mut().ok_or(Closed)?.send(frame)
    }
}

impl ClientEnd for ClientStream<'_> {
    fn send_continue(&mut self) {
        // h2 would send it even on a closed stream.
        if self.poll_gone(&mut Context::from_waker(Waker::noop())).is_pending() {
            let mut interim = Response::new(());
            *interim.status_mut() = StatusCode::CONTINUE;
            let _ = self.responder.send_informational(interim);
        }
    }

    fn send_head(&mut self, head: &ResponseHead, text: &mut Vec<u8>, mut first: Frame) -> Result<(), Closed> {
        let mut response = head::to_response(head.status, text).map_err(|_| Closed)?;
        if self.is_grpc && response.status() != StatusCode::OK {
            translate_error(&mut response, &mut first);
        }
        self.is_grpc = self.is_grpc && head::is_grpc(response.headers());

        let stream =
            self.responder.send_response(response, Outgoing::ends_with_head(&first)).map_err(|_| Closed)?;
        self.response_body = Some(Outgoing::begin(stream, first)?);
        Ok(())
    }

    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.response_body {
            Some(body) => body.poll_reset(cx),
            None => self.responder.poll_reset(cx).map(|_| ()),
        }
    }
}
