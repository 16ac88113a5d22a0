//! A TCP connection of a client or to a node.
//!
//! All connections of a worker read into the same buffer, and write from the same buffer. A connection owns memory only for bytes
//! that cannot be processed yet: a part of a head, a further request, or bytes that the other side does not accept yet. An idle
//! connection owns none.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// Most bytes that are read at once.
const READ_BYTES_MAX: usize = 128 << 10;
/// Copying fewer bytes behind a head costs less than a vectored write.
const COPIED_BYTES_MAX: usize = 8 << 10;
/// Size of each further read of an incomplete head. The space is zeroed first, so it must not grow with the head.
const CONTINUED_READ_BYTES: usize = 4 << 10;

/// Most spare buffers for heads.
const SPARE_HEADS_MAX: usize = 1_024;
/// A larger buffer is not kept.
const SPARE_HEAD_BYTES_MAX: usize = 4 << 10;

/// The buffers that all connections of a worker share.
pub(crate) struct Buffers {
    /// Used only while a connection is polled.
    received: RefCell<Box<[u8]>>,
    /// Used only while a connection is polled.
    prepared: RefCell<Vec<u8>>,
    /// Memory for the heads of requests, which must be kept until a node responds.
    heads: RefCell<Vec<Vec<u8>>>,
}

impl Buffers {
    pub(crate) fn new() -> Self {
        let received = RefCell::new(vec![0; READ_BYTES_MAX].into());
        Self { received, prepared: RefCell::default(), heads: RefCell::default() }
    }

    /// Returns a buffer for the head of a request.
    pub(crate) fn take_head(&self) -> Vec<u8> {
        self.heads.borrow_mut().pop().unwrap_or_default()
    }

    /// Must be called when the head is no longer needed.
    pub(crate) fn return_head(&self, head: Vec<u8>) {
        let mut heads = self.heads.borrow_mut();
        if heads.len() < SPARE_HEADS_MAX && head.capacity() <= SPARE_HEAD_BYTES_MAX {
            heads.push(head);
        }
    }

    /// Calls a function with an empty buffer.
    pub(crate) fn prepare<T>(&self, function: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut buffer = self.prepared.borrow_mut();
        buffer.clear();
        function(&mut buffer)
    }
}

#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) tcp: TcpStream,
    /// Bytes that were received and not used yet.
    unused: BytesMut,
    /// Bytes that the other side has not accepted yet.
    unsent: BytesMut,
    /// See [`Stream::is_being_read`].
    unacknowledged: usize,
}

impl Stream {
    pub(crate) fn new(tcp: TcpStream) -> Self {
        Self { tcp, unused: BytesMut::new(), unsent: BytesMut::new(), unacknowledged: 0 }
    }

    pub(crate) fn unused(&self) -> &[u8] {
        &self.unused
    }

    /// Passes the unused bytes to a function, which returns how many of them it uses now.
    pub(crate) fn use_bytes<T>(&mut self, function: impl FnOnce(&[u8]) -> (usize, T)) -> T {
        let (used, result) = function(&self.unused);
        advance(&mut self.unused, used);
        result
    }

    /// Reads once, and passes all unused bytes to a function, which returns how many of them it uses now. Returns `None` at the end
    /// of the stream.
    pub(crate) fn poll_receive<T>(
        &mut self,
        cx: &mut Context<'_>,
        buffers: &Buffers,
        function: impl FnOnce(&[u8]) -> (usize, T),
    ) -> Poll<io::Result<Option<T>>> {
        if !self.unused.is_empty() {
            return self.poll_continue(cx).map_ok(|is_open| is_open.then(|| self.use_bytes(function)));
        }
        let mut buffer = buffers.received.borrow_mut();
        let mut read = ReadBuf::new(&mut buffer);
        ready!(Pin::new(&mut self.tcp).poll_read(cx, &mut read))?;
        let bytes = read.filled();
        if bytes.is_empty() {
            return Poll::Ready(Ok(None));
        }
        let (used, result) = function(bytes);
        self.unused.extend_from_slice(&bytes[used..]);
        Poll::Ready(Ok(Some(result)))
    }

    /// Reads once, and adds the bytes to the unused ones. Returns `false` at the end of the stream.
    fn poll_continue(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        // Allocates no memory before there are bytes.
        ready!(self.tcp.poll_read_ready(cx))?;
        let before = self.unused.len();
        self.unused.resize(before + CONTINUED_READ_BYTES, 0);
        let mut read = ReadBuf::new(&mut self.unused[before..]);
        let polled = Pin::new(&mut self.tcp).poll_read(cx, &mut read);
        let count = read.filled().len();
        self.unused.truncate(before + count);
        advance(&mut self.unused, 0);
        polled.map_ok(|()| count > 0)
    }

    /// Ready when the other side has closed the connection. If it has sent something before that, the close is not noticed.
    pub(crate) fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.unused.is_empty() && !matches!(ready!(self.poll_continue(cx)), Ok(true)) {
            return Poll::Ready(());
        }
        Poll::Pending
    }

    /// Returns whether the other side has closed the connection, even if some of its bytes are still unread.
    pub(crate) fn is_read_closed(&self, cx: &mut Context<'_>) -> bool {
        let ready = pin!(self.tcp.ready(Interest::READABLE)).poll(cx);
        matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
    }

    /// Sends `first` and `then`; may copy the latter into `first`. Keeps the bytes that the other side does not accept yet, for
    /// [`Stream::poll_sent`].
    pub(crate) fn send(&mut self, first: &mut Vec<u8>, then: &[u8]) -> io::Result<()> {
        let then = if then.len() <= COPIED_BYTES_MAX && !first.is_empty() {
            first.extend_from_slice(then);
            &[]
        } else {
            then
        };
        let sent = if !self.unsent.is_empty() {
            0
        } else {
            let written = match (&first[..], then) {
                (first, []) => self.tcp.try_write(first),
                ([], then) => self.tcp.try_write(then),
                (first, then) => self.tcp.try_write_vectored(&[IoSlice::new(first), IoSlice::new(then)]),
            };
            match written {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
                written => written?,
            }
        };
        for (bytes, sent) in [(&first[..], sent), (then, sent.saturating_sub(first.len()))] {
            self.unsent.extend_from_slice(bytes.get(sent..).unwrap_or_default());
        }
        Ok(())
    }

    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Ready when the kernel has accepted all bytes. `progressed` is called whenever it accepts some, or when the other side has read
    /// some: the kernel accepts more only when a third of its buffer is free, which takes minutes with a slow reader.
    pub(crate) fn poll_sent(
        &mut self,
        cx: &mut Context<'_>,
        mut progressed: impl FnMut(),
    ) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let Poll::Ready(sent) = Pin::new(&mut self.tcp).poll_write(cx, &self.unsent) else {
                if self.is_being_read() {
                    progressed();
                }
                return Poll::Pending;
            };
            let sent = sent?;
            advance(&mut self.unsent, sent);
            progressed();
        }
        Poll::Ready(Ok(()))
    }

    /// Returns whether the other side has acknowledged sent bytes since the last call. The first time, it is enough that there are some.
    pub(crate) fn is_being_read(&mut self) -> bool {
        let before = std::mem::replace(&mut self.unacknowledged, unacknowledged(&self.tcp));
        self.unacknowledged < before || (before == 0 && self.unacknowledged > 0)
    }

    /// Closes this direction when the other side has accepted all bytes. Ready with `false` if the connection is broken.
    pub(crate) fn poll_end(&mut self, cx: &mut Context<'_>, progressed: impl FnMut()) -> Poll<bool> {
        let sent = ready!(self.poll_sent(cx, progressed));
        Poll::Ready(sent.is_ok() && ready!(Pin::new(&mut self.tcp).poll_shutdown(cx)).is_ok())
    }

    /// Returns the socket, the unused bytes, and the unsent bytes.
    pub(crate) fn parts(&mut self) -> (&mut TcpStream, BytesMut, BytesMut) {
        (&mut self.tcp, std::mem::take(&mut self.unused), std::mem::take(&mut self.unsent))
    }
}

/// Returns the number of sent bytes that the other machine has not acknowledged.
#[cfg(target_os = "linux")]
fn unacknowledged(tcp: &TcpStream) -> usize {
    let mut count: nix::libc::c_int = 0;
    // SAFETY: the descriptor is open, and the call writes one integer.
    let result = unsafe {
        nix::libc::ioctl(std::os::fd::AsRawFd::as_raw_fd(tcp), nix::libc::TIOCOUTQ, &raw mut count)
    };
    if result == 0 { usize::try_from(count).unwrap_or(0) } else { 0 }
}

/// Other systems cannot report this number.
#[cfg(not(target_os = "linux"))]
fn unacknowledged(_: &TcpStream) -> usize {
    0
}

/// Removes bytes at the beginning of a buffer. If it is empty then, frees its memory.
fn advance(buffer: &mut BytesMut, count: usize) {
    buffer.advance(count);
    if buffer.is_empty() {
        *buffer = BytesMut::new();
    }
}
