//! One request to a node over HTTP/2: the [`NodeEnd`] of an attempt. Dropping it resets the stream.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::Reason;
use h2::client::ResponseFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use tokio::time::Instant;

use super::connection::Connection;
use crate::proxy::frame::{BodySink, BodySource, Closed, Frame, NodeEnd, NodeError};
use crate::proxy::http2::grpc::{self, Code};
use crate::proxy::http2::{Aborted, Incoming, Outgoing, head};
use crate::proxy::message::{BrokenBody, Request, ResponseHead, ResponseRules, response_from_parts};
use crate::proxy::stall_timer::StallTimer;
use crate::routing::InFlight;

pub(crate) struct Http2Stream {
    pub(crate) usage: InFlight,
    request_body: Option<Outgoing>,
    /// Present between the request head and the response head.
    response: Option<ResponseFuture>,
    response_body: Incoming,
    is_grpc: bool,
    grpc_deadline: Option<Instant>,
    /// Dropped last: h2 closes a retired connection only if the streams are gone by then.
    connection: Rc<Connection>,
}

impl Http2Stream {
    pub(super) fn new(connection: Rc<Connection>, usage: InFlight) -> Self {
        Self {
            usage,
            request_body: None,
            response: None,
            response_body: Incoming::default(),
            is_grpc: false,
            grpc_deadline: None,
            connection,
        }
    }

    /// A gRPC server cancels a call by a reset, which is a status of that call and no failure of the node.
    fn status_of_reset(&self, aborted: Aborted) -> Option<HeaderMap> {
        let reason = aborted.reset.filter(|_| self.is_grpc)?;
        let is_past_deadline = self.grpc_deadline.is_some_and(|deadline| deadline <= Instant::now());
        Some(
            Code::of_reset(reason, is_past_deadline)
                .trailers(&format!("the node reset the stream with {reason:?}")),
        )
    }

    /// Returns the headers of a trailers-only response if the error is a gRPC status.
    fn classify(&self, error: h2::Error) -> Result<HeaderMap, NodeError> {
        // h2 reports the node's GOAWAY only to streams beyond its last stream id.
        if error.is_remote() && (error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM)) {
            return Err(NodeError::Unprocessed);
        }
        if error.is_library() {
            return Err(NodeError::BadResponse);
        }

        let aborted = Aborted::from(error);
        let failure = if aborted.reset.is_some() { NodeError::Reset } else { NodeError::Disconnected };
        let mut headers = self.status_of_reset(aborted).ok_or(failure)?;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(grpc::CONTENT_TYPE));
        Ok(headers)
    }
}

impl BodySource for Http2Stream {
    fn is_complete(&self) -> bool {
        self.response.is_none() && self.response_body.is_complete()
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, BrokenBody>> {
        Poll::Ready(ready!(self.response_body.poll_frame(cx)).or_else(|aborted| {
            let trailers = self.status_of_reset(aborted).ok_or(BrokenBody)?;
            self.response_body = Incoming::default();
            Ok(Frame { trailers: Some(trailers), ..Frame::last(Bytes::new()) })
        }))
    }
}

impl BodySink for Http2Stream {
    fn poll_flush(&mut self, cx: &mut Context<'_>, timer: &StallTimer) -> Poll<Result<(), Closed>> {
        self.request_body.as_mut().map_or(Poll::Ready(Ok(())), |body| body.poll_flush(cx, timer))
    }

    fn send(&mut self, frame: Frame) -> Result<(), Closed> {
        self.request_body.as_mut().ok_or(Closed)?.send(frame)
    }
}

impl NodeEnd for Http2Stream {
    fn usage(&mut self) -> &mut InFlight {
        &mut self.usage
    }

    fn send_head(&mut self, request: &Request, first: Frame) -> Result<(), NodeError> {
        let scheme = self.connection.scheme.clone();
        let request = head::to_request(&request.head, scheme).map_err(|_| NodeError::Unsendable)?;
        self.is_grpc = head::is_grpc(request.headers());
        let timeout = request.headers().get(grpc::TIMEOUT).and_then(|value| grpc::timeout(value.as_bytes()));
        self.grpc_deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));

        let sent = self.connection.send_request(request, Outgoing::ends_with_head(&first));
        let (response, stream) = sent.map_err(|_| NodeError::Unprocessed)?;
        self.response = Some(response);
        self.request_body = Some(Outgoing::begin(stream, first).map_err(|Closed| NodeError::Disconnected)?);
        Ok(())
    }

    fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        rules: ResponseRules,
        text: &mut Vec<u8>,
    ) -> Poll<Result<ResponseHead, NodeError>> {
        let response = ready!(Pin::new(self.response.as_mut().ok_or(NodeError::Disconnected)?).poll(cx));
        self.response = None;

        let (status, headers) = match response.map(http::Response::into_parts) {
            Ok((parts, body)) => {
                self.connection.liveness.borrow_mut().record_response();
                let length = head::content_length(&parts.headers);
                // Trailers cannot end a body before its announced length.
                self.is_grpc = self.is_grpc && length.is_none() && head::is_grpc(&parts.headers);
                // An HTTP/1 client would read data of these responses as the next response.
                if !rules.is_head
                    && !matches!(parts.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
                {
                    self.response_body = Incoming::new(body, length, None);
                }
                (parts.status, parts.headers)
            }
            Err(error) => (StatusCode::OK, self.classify(error)?),
        };

        let is_end = self.response_body.is_complete();
        let head = head::with_lines(&headers, |lines| {
            response_from_parts(status.as_u16(), lines, is_end, rules, text)
        });
        Poll::Ready(head.map_err(|_| NodeError::BadResponse))
    }
}
