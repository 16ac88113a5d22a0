//! Adapts a [`Stream`] to `AsyncRead` and `AsyncWrite`, for the `h2` crate.
//!
//! h2 flushes after each DATA frame that is not tiny, which would cost a system call and a TLS record per frame. So a flush
//! does nothing here. The owner of the connection keeps a clone, and sends the whole batch after each poll of h2.

use std::cell::{Cell, RefCell, RefMut};
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Stream;
use super::buffers::READ_BYTES_MAX;

/// A full batch is sent immediately. This also bounds the memory for a peer that does not read.
const BATCH_BYTES_MAX: usize = READ_BYTES_MAX;

thread_local! {
    /// A batch lasts for one poll, so the connections of a worker share its memory.
    static SPARE_BATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

#[derive(Clone)]
pub(crate) struct BatchedIo(Rc<RefCell<Shared>>);

struct Shared {
    stream: Stream,
    batch: Vec<u8>,
    /// The peer has accepted bytes since the last call of [`BatchedIo::poll_sent`].
    has_progressed: bool,
}

impl BatchedIo {
    /// Reads begin with the unused bytes of the stream.
    pub(crate) fn new(stream: Stream) -> Self {
        Self(Rc::new(RefCell::new(Shared { stream, batch: Vec::new(), has_progressed: false })))
    }

    pub(crate) fn stream(&self) -> RefMut<'_, Stream> {
        RefMut::map(self.0.borrow_mut(), |shared| &mut shared.stream)
    }

    /// Sends the batch; otherwise as [`Stream::poll_sent`]. Must follow each poll of the writer, in the same task.
    pub(crate) fn poll_sent(
        &self,
        cx: &mut Context<'_>,
        mut progressed: impl FnMut(),
    ) -> Poll<io::Result<()>> {
        let mut shared = self.0.borrow_mut();
        let sent = shared.poll_sent(cx);
        if std::mem::take(&mut shared.has_progressed) {
            progressed();
        }
        sent
    }

    /// Runs a future that writes to this connection.
    #[cfg(test)]
    pub(crate) async fn drive<F: Future>(&self, future: F) -> io::Result<F::Output> {
        let mut future = std::pin::pin!(future);
        std::future::poll_fn(|cx| match (future.as_mut().poll(cx), self.poll_sent(cx, || ())) {
            (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
            (polled, _) => polled.map(Ok),
        })
        .await
    }
}

impl Shared {
    fn poll_sent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.batch.is_empty() {
            let mut batch = std::mem::take(&mut self.batch);
            self.stream.send(&mut batch, &[])?;
            batch.clear();
            SPARE_BATCH.set(batch);
        }
        self.stream.poll_sent(cx, || self.has_progressed = true)
    }
}

impl AsyncRead for BatchedIo {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = &mut *self.stream();
        let mut fill = |bytes: &[u8]| {
            let count = bytes.len().min(buffer.remaining());
            buffer.put_slice(&bytes[..count]);
            count
        };
        if !stream.unused.is_empty() {
            return stream.use_bytes(|bytes| (fill(bytes), Poll::Ready(Ok(()))));
        }

        let Some(tls) = &mut stream.tls else {
            return Pin::new(&mut stream.socket.tcp).poll_read(cx, buffer);
        };
        let mut sink = |bytes: &[u8]| stream.unused.extend_from_slice(&bytes[fill(bytes)..]);
        tls.poll_read(cx, &mut stream.socket, READ_BYTES_MAX, &mut sink).map_ok(|_| ())
    }
}

impl AsyncWrite for BatchedIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut shared = self.0.borrow_mut();
        if shared.batch.len() == BATCH_BYTES_MAX || shared.stream.has_unsent() {
            ready!(shared.poll_sent(cx))?;
        }

        let batch = &mut shared.batch;
        if batch.capacity() == 0 {
            *batch = SPARE_BATCH.take();
        }
        let before = batch.len();
        for part in parts {
            batch.extend_from_slice(&part[..part.len().min(BATCH_BYTES_MAX - batch.len())]);
        }
        Poll::Ready(Ok(batch.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = self.0.borrow_mut();
        ready!(shared.poll_sent(cx))?;
        let has_ended = ready!(shared.stream.poll_end(cx, || ()));
        Poll::Ready(if has_ended { Ok(()) } else { Err(ErrorKind::BrokenPipe.into()) })
    }
}
