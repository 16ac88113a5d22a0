//! The request body on its way from the client to the nodes of all attempts.

use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use super::attempt::NoResponse;
use super::request_context::RequestContext;
use crate::proxy::error::ProxyError;
use crate::proxy::frame::{ClientEnd, Frame};
use crate::proxy::message::{BrokenBody, Request, filter_trailers};
use crate::proxy::spool::{Full, Lost, Purpose, Reservation, Spool, Storage};

/// Sent frames are kept within these bounds until the response head, in case the node has not processed them. The first frame
/// is kept whatever its size.
const REPLAY_BYTES_MAX: usize = 64 << 10;
const REPLAY_FRAMES_MAX: usize = 64;
/// The bounds for a request that the other version of a rollout may have to serve. Next.js accepts 1 MiB by default.
const EXTENDED_REPLAY_BYTES_MAX: usize = 1 << 20;
const EXTENDED_REPLAY_FRAMES_MAX: usize = 1_024;

pub(super) struct Upload {
    /// The beginning of the body. The first `sent` of these frames went to the current node.
    kept: Vec<Frame>,
    sent: usize,
    /// Covers `kept` if the extended bounds apply.
    memory: Option<Box<Reservation>>,
    /// The buffered part that follows. The rest is still with the client.
    spool: Option<Box<Spool>>,
    purpose: Purpose,
    bytes_max: u64,
    /// No sent frame has been dropped.
    is_replayable: bool,
    awaits_continue: bool,
}

impl Upload {
    pub(super) fn new(request: &Request) -> Self {
        Self {
            kept: Vec::new(),
            sent: 0,
            memory: None,
            spool: None,
            purpose: if request.body_bytes.is_some() { Purpose::Upload } else { Purpose::LearnLength },
            bytes_max: u64::MAX,
            is_replayable: true,
            awaits_continue: request.awaits_continue,
        }
    }

    /// Applies the limit of a route. A body of unknown length is checked while it arrives.
    pub(super) fn limit(&mut self, request: &Request, bytes_max: Option<u64>) -> Result<(), ProxyError> {
        self.bytes_max = bytes_max.unwrap_or(u64::MAX);
        self.check(request.body_bytes.unwrap_or(0))
    }

    fn check(&self, bytes: u64) -> Result<(), ProxyError> {
        if bytes > self.bytes_max { Err(ProxyError::BodyTooLarge) } else { Ok(()) }
    }

    /// Returns whether the body is either entirely unread, or entirely [received](Upload::received).
    pub(super) fn is_contiguous(&self) -> bool {
        self.spool.is_none() && self.kept.first().is_none_or(|frame| frame.is_last)
    }

    pub(super) fn received(&self) -> &[u8] {
        self.kept.first().map_or(&[], |frame| &frame.data)
    }

    /// Ready when [`Upload::store`] accepts another frame.
    pub(super) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Full>> {
        self.spool.as_mut().map_or(Poll::Ready(Ok(())), |spool| spool.poll_room(cx))
    }

    /// Buffers a frame before the first attempt.
    pub(super) fn store(&mut self, frame: Frame, storage: &Arc<Storage>) {
        let is_last = frame.is_last;
        if is_last && self.spool.is_none() {
            return self.kept.push(frame);
        }

        let spool = self.spool.get_or_insert_with(|| Box::new(Spool::new(storage, self.purpose, u64::MAX)));
        spool.push(frame);
        if is_last && let Some(whole) = spool.pop_all() {
            self.kept.push(whole);
            self.spool = None;
        }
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
    ) -> Poll<Result<Frame, NoResponse>> {
        if let Some(frame) = self.kept.get(self.sent) {
            self.sent += 1;
            return Poll::Ready(Ok(frame.clone()));
        }

        let frame =
            match ready!(self.poll_spool(cx)).map_err(|Lost| NoResponse::Error(ProxyError::BufferFull))? {
                Some(frame) => {
                    context.timer.record_progress();
                    frame
                }
                None if client.is_complete() => return Poll::Ready(Ok(Frame::last(Bytes::new()))),
                None => ready!(self.poll_client(cx, context, client))?,
            };
        self.keep(&frame);
        Poll::Ready(Ok(frame))
    }

    fn poll_spool(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame>, Lost>> {
        let Some(spool) = &mut self.spool else { return Poll::Ready(Ok(None)) };
        let frame = ready!(spool.poll_pop(cx))?;
        self.spool.take_if(|_| frame.as_ref().is_none_or(|frame| frame.is_last));
        Poll::Ready(Ok(frame))
    }

    /// Reads from the client, within the limit.
    pub(super) fn poll_client(
        &self,
        cx: &mut Context<'_>,
        context: &RequestContext<'_>,
        client: &mut dyn ClientEnd,
    ) -> Poll<Result<Frame, NoResponse>> {
        // A client that resets its stream breaks its body, too, but wants no response.
        let mut frame = ready!(client.poll_frame(cx)).map_err(|BrokenBody| match client.poll_gone(cx) {
            Poll::Ready(()) => NoResponse::ClientGone,
            Poll::Pending => NoResponse::Error(ProxyError::ClientBodyBroken),
        })?;
        if frame.trailers.is_some() {
            let route = context.destination().and_then(|destination| destination.route.clone());
            filter_trailers(&mut frame.trailers, |name| {
                route.as_ref().is_some_and(|route| route.spec.request_headers.drops(name))
            });
        }
        context.timer.record_progress();

        let received_bytes = &context.record.request_bytes;
        received_bytes.update(|bytes| bytes + frame.data.len() as u64);
        Poll::Ready(self.check(received_bytes.get()).map(|()| frame).map_err(NoResponse::Error))
    }

    /// Keeps more of the body for a retry, as far as the memory quota allows.
    pub(super) fn extend_replay(&mut self, storage: &Storage) {
        self.memory = Some(Box::new(Reservation::new(&storage.memory, Purpose::Upload)));
    }

    fn keep(&mut self, frame: &Frame) {
        let bytes: usize = self.kept.iter().chain([frame]).map(|frame| frame.data.len()).sum();
        let fits = self.kept.is_empty() || (bytes <= REPLAY_BYTES_MAX && self.kept.len() < REPLAY_FRAMES_MAX);
        if self.is_replayable && fits {
            self.kept.push(frame.clone());
            self.sent += 1;
        } else if self.is_replayable
            && bytes <= EXTENDED_REPLAY_BYTES_MAX
            && self.kept.len() < EXTENDED_REPLAY_FRAMES_MAX
            && self.memory.as_mut().is_some_and(|memory| memory.resize(bytes as u64))
        {
            // The data may be a slice of a larger buffer, which the reservation does not cover.
            self.kept.push(Frame { data: Bytes::copy_from_slice(&frame.data), ..frame.clone() });
            self.sent += 1;
        } else {
            self.forget_sent();
        }
    }

    /// Frees the sent frames. There can be no retry afterwards.
    pub(super) fn forget_sent(&mut self) {
        self.kept.drain(..mem::take(&mut self.sent));
        self.memory = None;
        self.is_replayable = false;
    }

    /// Frees everything, because the node needs no more.
    pub(super) fn discard(&mut self) {
        self.kept.clear();
        self.memory = None;
        self.sent = 0;
        self.spool = None;
        self.is_replayable = false;
    }

    /// Prepares a retry. Returns false if the beginning of the body is lost.
    pub(super) fn rewind(&mut self) -> bool {
        self.sent = 0;
        self.is_replayable
    }
}
