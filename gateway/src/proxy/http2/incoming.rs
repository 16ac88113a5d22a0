//! The body that arrives on an HTTP/2 stream.
//!
//! Flow control counts only payload, but each frame in h2's queue costs 256 bytes and pins a read buffer. So frames are merged
//! as soon as they arrive, by a small task, whether or not the body is being read. The window reopens only as data is forwarded.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use h2::{Reason, RecvStream};
use http::HeaderMap;
use tokio::task::JoinHandle;

use super::quota::ReceiveQuota;
use crate::proxy::frame::Frame;

/// Frames are merged up to this size.
const MERGED_BYTES_MAX: usize = 64 << 10;

/// The body is incomplete or has the wrong length.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Aborted {
    /// Present if the peer has reset the stream.
    pub(crate) reset: Option<Reason>,
}

impl From<h2::Error> for Aborted {
    fn from(error: h2::Error) -> Self {
        Self { reset: error.reason().filter(|_| error.is_reset() && error.is_remote()) }
    }
}

/// The default value is a message without a body.
#[derive(Default)]
pub(crate) struct Incoming(State);

#[derive(Default)]
#[expect(clippy::large_enum_variant, reason = "a small body needs no allocation")]
enum State {
    #[default]
    Complete,
    /// The end has arrived together with the head, so no task is needed.
    Arrived(Queue),
    Arriving(SharedQueue),
}

struct SharedQueue {
    queue: Rc<RefCell<Queue>>,
    filler: JoinHandle<()>,
}

struct Queue {
    stream: RecvStream,
    /// The data, as long as it is a single frame, which need not be copied.
    first: Bytes,
    merged: VecDeque<BytesMut>,
    held_bytes: usize,
    /// What remains of `Content-Length`.
    missing_bytes: Option<u64>,
    /// Contains the trailers.
    end: Option<Result<Option<HeaderMap>, Aborted>>,
    quota: Option<Rc<ReceiveQuota>>,
    reader: Option<Waker>,
}

impl Incoming {
    /// The body must have exactly `length` bytes, if that is present. h2 checks it too, but an HTTP/1 connection that depends on
    /// it is shared with other clients (invariant 31).
    pub(crate) fn new(stream: RecvStream, length: Option<u64>, quota: Option<&Rc<ReceiveQuota>>) -> Self {
        if length.unwrap_or(0) == 0 && stream.is_end_stream() {
            return Self::default();
        }

        let mut queue = Queue {
            stream,
            first: Bytes::new(),
            merged: VecDeque::new(),
            held_bytes: 0,
            missing_bytes: length,
            end: None,
            quota: quota.cloned(),
            reader: None,
        };
        if queue.poll_fill(&mut Context::from_waker(Waker::noop())).is_ready() {
            let is_empty = queue.held_bytes == 0 && matches!(queue.end, Some(Ok(None)));
            return Self(if is_empty { State::Complete } else { State::Arrived(queue) });
        }

        let queue = Rc::new(RefCell::new(queue));
        let weak = Rc::downgrade(&queue);
        let filler = tokio::task::spawn_local(poll_fn(move |cx| {
            weak.upgrade().map_or(Poll::Ready(()), |queue| queue.borrow_mut().poll_fill(cx))
        }));
        Self(State::Arriving(SharedQueue { queue, filler }))
    }

    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.0, State::Complete)
    }

    pub(crate) fn poll_frame(&mut self, cx: &Context<'_>) -> Poll<Result<Frame, Aborted>> {
        let frame = match &mut self.0 {
            State::Complete => Frame::last(Bytes::new()),
            State::Arrived(queue) => ready!(queue.poll_pop(cx))?,
            State::Arriving(shared) => ready!(shared.queue.borrow_mut().poll_pop(cx))?,
        };
        if frame.is_last {
            self.0 = State::Complete;
        }
        Poll::Ready(Ok(frame))
    }
}

impl Queue {
    /// Takes all frames from h2. Ready at the end of the body.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let polled = self.poll_end(cx).map(|end| self.end = Some(end));
        if let Some(reader) = self.reader.take_if(|_| self.held_bytes > 0 || polled.is_ready()) {
            reader.wake();
        }
        if matches!(self.end, Some(Err(_))) {
            // The peer may send until the reader has noticed the error.
            while let Some(Ok(_)) = ready!(self.stream.poll_data(cx)) {}
        }
        polled
    }

    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<HeaderMap>, Aborted>> {
        if let Some(Err(aborted)) = self.end {
            return Poll::Ready(Err(aborted));
        }
        while let Some(data) = ready!(self.stream.poll_data(cx)) {
            self.push(data?)?;
        }

        let trailers = ready!(self.stream.poll_trailers(cx))?;
        Poll::Ready(if self.missing_bytes.unwrap_or(0) == 0 { Ok(trailers) } else { Err(Aborted::default()) })
    }

    fn push(&mut self, data: Bytes) -> Result<(), Aborted> {
        let bytes = data.len();
        if let Some(missing) = &mut self.missing_bytes {
            *missing = missing.checked_sub(bytes as u64).ok_or_else(Aborted::default)?;
        }
        if self.quota.as_ref().is_some_and(|quota| !quota.acquire(bytes, self.held_bytes)) {
            return Err(Aborted::default());
        }

        if self.held_bytes == 0 {
            self.first = data;
        } else if let Some(last) =
            self.merged.back_mut().filter(|last| last.len() + bytes <= MERGED_BYTES_MAX)
        {
            last.extend_from_slice(&data);
        } else if bytes > 0 {
            let mut merged = BytesMut::with_capacity(self.first.len() + bytes);
            merged.extend_from_slice(&std::mem::take(&mut self.first));
            merged.extend_from_slice(&data);
            self.merged.push_back(merged);
        }
        self.held_bytes += bytes;
        Ok(())
    }

    fn poll_pop(&mut self, cx: &Context<'_>) -> Poll<Result<Frame, Aborted>> {
        match self.end {
            // With its announced length complete, a broken body would look intact to an HTTP/1 receiver.
            Some(Err(aborted)) if self.held_bytes == 0 || self.missing_bytes == Some(0) => {
                return Poll::Ready(Err(aborted));
            }
            None if self.held_bytes == 0 => {
                self.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
            _ => {}
        }

        let data = self.merged.pop_front().map_or_else(|| std::mem::take(&mut self.first), BytesMut::freeze);
        self.release(data.len());
        Poll::Ready(Ok(match &mut self.end {
            Some(Ok(trailers)) if self.held_bytes == 0 => {
                Frame { data, is_last: true, trailers: trailers.take() }
            }
            _ => Frame::data(data),
        }))
    }

    fn release(&mut self, bytes: usize) {
        if bytes == 0 {
            return;
        }

        self.held_bytes -= bytes;
        self.quota.as_ref().inspect(|quota| quota.release(bytes));
        // Fails only for more than was received.
        let _ = self.stream.flow_control().release_capacity(bytes);
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.release(self.held_bytes);
    }
}

impl Drop for SharedQueue {
    fn drop(&mut self) {
        self.filler.abort();
    }
}
