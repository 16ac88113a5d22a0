//! A TCP socket, and the bytes that its peer has not accepted yet.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::buffers::advance;

pub(super) struct Socket {
    pub(super) tcp: TcpStream,
    /// Ciphertext, if the connection uses TLS.
    unsent: BytesMut,
    /// The size of the kernel's send queue at the last call of [`Socket::is_being_read`].
    unacknowledged: usize,
}

impl Socket {
    pub(super) fn new(tcp: TcpStream) -> Self {
        Self { tcp, unsent: BytesMut::new(), unacknowledged: 0 }
    }

    /// Writes once, and keeps the rest for [`Socket::poll_sent`].
    #[inline]
    pub(super) fn send(&mut self, first: &[u8], then: &[u8]) -> io::Result<()> {
        let sent = if !self.unsent.is_empty() {
            0
        } else {
            let written = match (first, then) {
                (first, []) => self.tcp.try_write(first),
                ([], then) => self.tcp.try_write(then),
                (first, then) => self.tcp.try_write_vectored(&[IoSlice::new(first), IoSlice::new(then)]),
            };
            match written {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
                written => written?,
            }
        };
        for (bytes, sent) in [(first, sent), (then, sent.saturating_sub(first.len()))] {
            self.unsent.extend_from_slice(bytes.get(sent..).unwrap_or_default());
        }
        Ok(())
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn poll_sent(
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

    pub(super) fn is_being_read(&mut self) -> bool {
        let before = std::mem::replace(&mut self.unacknowledged, unacknowledged(&self.tcp));
        self.unacknowledged < before || (before == 0 && self.unacknowledged > 0)
    }
}

/// Reads once. Unlike `try_read`, a short read clears the readiness, which saves the read that would block.
#[inline]
pub(super) fn poll_read(
    tcp: &mut TcpStream,
    cx: &mut Context<'_>,
    buffer: &mut [u8],
) -> Poll<io::Result<usize>> {
    let mut read = ReadBuf::new(buffer);
    Pin::new(tcp).poll_read(cx, &mut read).map_ok(|()| read.filled().len())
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
