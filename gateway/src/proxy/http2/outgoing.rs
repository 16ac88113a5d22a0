//! The body that is sent on an HTTP/2 stream.
//!
//! h2 queues whatever it is given, so a stream hands it one [`Chunk`] at a time, which reports when it has been written.
//! Reserving capacity would not do: it ties up the connection's window, and says nothing about the last frame.

use std::cell::Cell;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use h2::{Reason, SendStream};

use crate::proxy::frame::{Closed, Frame};
use crate::proxy::stall_timer::StallTimer;

/// A last frame up to this size counts as flushed immediately, which saves most requests an allocation and two wake-ups.
const UNTRACKED_BYTES_MAX: usize = 4 << 10;

/// Data in h2's send queue.
pub(crate) struct Chunk {
    data: Bytes,
    progress: Option<Rc<Progress>>,
}

#[derive(Default)]
struct Progress {
    unsent_bytes: Cell<usize>,
    has_advanced: Cell<bool>,
    sender: Cell<Option<Waker>>,
}

impl Progress {
    fn wake(&self) {
        if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.data.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.data
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
        if let Some(progress) = self.progress.as_ref().filter(|_| count > 0) {
            progress.unsent_bytes.set(progress.unsent_bytes.get() - count);
            progress.has_advanced.set(true);
            progress.wake();
        }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.progress.as_ref().inspect(|progress| progress.wake());
    }
}

pub(crate) struct Outgoing {
    stream: SendStream<Chunk>,
    progress: Option<Rc<Progress>>,
    has_ended: bool,
}

impl Outgoing {
    /// Returns whether a head with this first frame ends its stream. gRPC requires that of a response without messages.
    pub(crate) fn ends_with_head(first: &Frame) -> bool {
        first.is_last && first.data.is_empty() && first.trailers.is_none()
    }

    /// Continues a stream whose head was sent according to [`Outgoing::ends_with_head`].
    pub(crate) fn begin(stream: SendStream<Chunk>, first: Frame) -> Result<Self, Closed> {
        let mut outgoing = Self { stream, progress: None, has_ended: Self::ends_with_head(&first) };
        if !outgoing.has_ended {
            outgoing.send(first)?;
        }
        Ok(outgoing)
    }

    pub(crate) fn send(&mut self, frame: Frame) -> Result<(), Closed> {
        let Frame { data, is_last, trailers } = frame;
        let ends_with_data = is_last && trailers.is_none();
        self.has_ended |= is_last;

        if ends_with_data || !data.is_empty() {
            let progress = (!is_last || data.len() > UNTRACKED_BYTES_MAX).then(|| {
                let progress = self.progress.get_or_insert_default();
                progress.unsent_bytes.set(progress.unsent_bytes.get() + data.len());
                Rc::clone(progress)
            });
            self.stream.send_data(Chunk { data, progress }, ends_with_data).map_err(|_| Closed)?;
        }
        trailers.map_or(Ok(()), |trailers| self.stream.send_trailers(trailers).map_err(|_| Closed))
    }

    pub(crate) fn poll_flush(
        &mut self,
        cx: &mut Context<'_>,
        timer: &StallTimer,
    ) -> Poll<Result<(), Closed>> {
        if !self.has_ended && self.poll_reset(cx).is_ready() {
            return Poll::Ready(Err(Closed));
        }
        let Some(progress) = &self.progress else { return Poll::Ready(Ok(())) };
        if progress.has_advanced.take() {
            timer.record_progress();
        }

        if self.is_flushed() {
            return Poll::Ready(Ok(()));
        }
        // h2 has discarded the chunk.
        if Rc::strong_count(progress) == 1 {
            return Poll::Ready(Err(Closed));
        }
        progress.sender.set(Some(cx.waker().clone()));
        Poll::Pending
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.progress.as_ref().is_none_or(|progress| progress.unsent_bytes.get() == 0)
    }

    /// Ready when the stream was reset, or its connection has failed.
    pub(crate) fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.stream.poll_reset(cx).map(|_| ())
    }
}

/// h2 cancels an unfinished stream when it is dropped, but would keep a queued last frame for as long as the peer likes.
impl Drop for Outgoing {
    fn drop(&mut self) {
        if !self.is_flushed() {
            self.stream.send_reset(Reason::CANCEL);
        }
    }
}
