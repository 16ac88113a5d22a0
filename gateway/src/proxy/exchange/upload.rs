//! The request body on its way from the client to the nodes of all attempts.

use std::mem;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use super::request_context::RequestContext;
use crate::proxy::error::ProxyError;
use crate::proxy::frame::{ClientEnd, Frame};
use crate::proxy::message::{BrokenBody, Request, filter_trailers};

/// Sent frames are kept within these bounds until the response head, in case the node has not processed them. The first frame
/// is kept whatever its size.
const REPLAY_BYTES_MAX: usize = 64 << 10;
const REPLAY_FRAMES_MAX: usize = 64;

pub(super) struct Upload {
    /// The beginning of the body. The first `sent` of these frames went to the current node.
    kept: Vec<Frame>,
    sent: usize,
    /// No sent frame has been dropped.
    is_replayable: bool,
    awaits_continue: bool,
}

impl Upload {
    pub(super) fn new(request: &Request) -> Self {
        Self { kept: Vec::new(), sent: 0, is_replayable: true, awaits_continue: request.awaits_continue }
    }

    /// Returns whether the body is either entirely unread, or entirely [received](Upload::received).
    pub(super) fn is_contiguous(&self) -> bool {
        self.kept.first().is_none_or(|frame| frame.is_last)
    }

    pub(super) fn received(&self) -> &[u8] {
        self.kept.first().map_or(&[], |frame| &frame.data)
    }

    /// Returns whether there are frames to send that the client has already delivered.
    pub(super) fn has_backlog(&self) -> bool {
        self.sent < self.kept.len()
    }

    /// Sends `100 Continue` if the client waits for it (RFC 9110, section 10.1.1).
    pub(super) fn invite(&mut self, client: &mut dyn ClientEnd) {
        if mem::take(&mut self.awaits_continue) && !client.is_complete() {
            client.send_continue();
        }
    }

    /// Returns the next frame for the node.
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        context: &RequestContext<'_>,
        client: &mut dyn ClientEnd,
    ) -> Poll<Result<Frame, ProxyError>> {
        if let Some(frame) = self.kept.get(self.sent) {
            self.sent += 1;
            return Poll::Ready(Ok(frame.clone()));
        }
        if client.is_complete() {
            return Poll::Ready(Ok(Frame::last(Bytes::new())));
        }

        let mut frame = ready!(client.poll_frame(cx)).map_err(|BrokenBody| ProxyError::ClientBodyBroken)?;
        filter_trailers(&mut frame.trailers);
        context.timer.record_progress();
        context.record.request_bytes.update(|bytes| bytes + frame.data.len() as u64);
        self.keep(&frame);
        Poll::Ready(Ok(frame))
    }

    fn keep(&mut self, frame: &Frame) {
        let bytes: usize = self.kept.iter().chain([frame]).map(|frame| frame.data.len()).sum();
        let fits = self.kept.is_empty() || (bytes <= REPLAY_BYTES_MAX && self.kept.len() < REPLAY_FRAMES_MAX);
        if self.is_replayable && fits {
            self.kept.push(frame.clone());
            self.sent += 1;
        } else {
            self.forget_sent();
        }
    }

    /// Frees the sent frames. There can be no retry afterwards.
    pub(super) fn forget_sent(&mut self) {
        self.kept.drain(..mem::take(&mut self.sent));
        self.is_replayable = false;
    }

    /// Prepares a retry. Returns false if the beginning of the body is lost.
    pub(super) fn rewind(&mut self) -> bool {
        self.sent = 0;
        self.is_replayable
    }
}
