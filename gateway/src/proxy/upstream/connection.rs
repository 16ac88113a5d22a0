//! One connection to a node.

use std::io;
use std::rc::Rc;
use std::task::Context;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::key::PoolKey;
use crate::proxy::stall_timer::StallTimer;
use crate::proxy::stream::Stream;
use crate::routing::InFlight;
use crate::tcp_keepalive;

/// If a machine acknowledges no data for this long, the connection is closed. Without this limit, requests
/// over idle connections to a dead machine would wait for the whole response timeout.
pub(super) const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);
/// Requests with a larger body have no such limit, because the kernel cannot distinguish a dead machine from
/// a process that reads slowly.
const LIMITED_BODY_BYTES_MAX: u64 = 16 << 10;
/// TCP keepalive is enabled only after a pause of this length, which spares most exchanges its system calls.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(1);

/// Dropping it closes the connection.
pub(crate) struct UpstreamConnection {
    /// Kept while the connection is idle, too, so that the next request need not clone the `Arc` of the endpoint, whose reference
    /// count all workers share.
    pub(crate) usage: InFlight,
    pub(crate) stream: Stream,
    pub(crate) key: PoolKey,
    /// The time when the connection went into the pool.
    idle_since: Option<Instant>,
    /// Sent data must be acknowledged within [`UNACKNOWLEDGED_MAX`].
    has_unacknowledged_limit: bool,
    /// Never together with that limit, under which one lost probe would close the connection.
    has_keepalive: bool,
    /// See `Pool::open`.
    _open: Rc<()>,
}

impl UpstreamConnection {
    /// Sets the options of a new connection.
    pub(super) fn prepare(tcp: &TcpStream) -> io::Result<()> {
        limit_unacknowledged(tcp, Some(UNACKNOWLEDGED_MAX))
    }

    pub(super) fn new(usage: InFlight, key: PoolKey, stream: Stream, open: Rc<()>) -> Self {
        Self {
            usage,
            stream,
            key,
            idle_since: None,
            has_unacknowledged_limit: true,
            has_keepalive: false,
            _open: open,
        }
    }

    /// Must be called before a request is sent. `body_bytes` is `None` if the length of the body is not known.
    pub(crate) fn prepare_for_body(&mut self, body_bytes: Option<u64>) {
        let is_limited = body_bytes.is_some_and(|bytes| bytes <= LIMITED_BODY_BYTES_MAX);
        if self.has_unacknowledged_limit != is_limited {
            // If the connection has just been closed, its next use returns the error.
            let tcp = self.stream.socket();
            let _ = limit_unacknowledged(tcp, is_limited.then_some(UNACKNOWLEDGED_MAX));
            if is_limited && std::mem::take(&mut self.has_keepalive) {
                let _ = SockRef::from(tcp).set_keepalive(false);
            }
            self.has_unacknowledged_limit = is_limited;
        }
    }

    /// Enables TCP keepalive, for a node that may stay silent for a long time.
    pub(crate) fn enable_keepalive(&mut self) {
        if !std::mem::replace(&mut self.has_keepalive, true) {
            self.prepare_for_body(None);
            let _ = tcp_keepalive::enable(self.stream.socket());
        }
    }

    /// Enables TCP keepalive once the exchange pauses. Must precede the other uses of `timer` in a poll, because it may reset it.
    pub(crate) fn keep_alive_in_pause(&mut self, cx: &mut Context<'_>, timer: &StallTimer) {
        if !self.has_keepalive && timer.poll_stalled(KEEPALIVE_AFTER, cx).is_ready() {
            self.enable_keepalive();
        }
    }

    /// Returns the time since the connection went into the pool.
    pub(super) fn idle_for(&self, now: Instant) -> Duration {
        self.idle_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Returns how long the connection had been idle when the node closed it, or an upper bound of that time.
    pub(super) fn idle_until_closed(&self, now: Instant) -> Duration {
        self.idle_for(now).saturating_sub(time_since_fin(self.stream.socket()).unwrap_or_default())
    }

    /// Must be called when the connection goes into the pool.
    pub(super) fn set_idle(&mut self, now: Instant) {
        self.idle_since = Some(now);
        self.usage.end();
    }

    /// Must be called when the connection leaves the pool.
    pub(super) fn set_in_use(&mut self) {
        self.usage.begin();
    }
}

/// Closes the connection when sent data was not acknowledged for this long (`TCP_USER_TIMEOUT`).
pub(super) fn limit_unacknowledged(tcp: &TcpStream, limit: Option<Duration>) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    SockRef::from(tcp).set_tcp_user_timeout(limit)?;
    #[cfg(not(target_os = "linux"))]
    let _ = (tcp, limit);
    Ok(())
}

/// Returns the time since the peer closed an idle connection, or `None` if it is open or was reset. No task
/// waits on idle connections, so only the kernel knows: the FIN is the last segment with an ACK.
#[cfg(target_os = "linux")]
fn time_since_fin(tcp: &TcpStream) -> Option<Duration> {
    use std::os::fd::AsRawFd;

    use nix::libc::{IPPROTO_TCP, TCP_INFO, getsockopt, socklen_t, tcp_info};

    /// From `netinet/tcp.h`.
    const TCP_CLOSE_WAIT: u8 = 8;

    // SAFETY: the structure consists of integers.
    let mut info: tcp_info = unsafe { std::mem::zeroed() };
    let mut length = socklen_t::try_from(size_of::<tcp_info>()).ok()?;
    // SAFETY: the descriptor is open, and the call writes at most `length` bytes.
    let result = unsafe {
        getsockopt(tcp.as_raw_fd(), IPPROTO_TCP, TCP_INFO, (&raw mut info).cast(), &raw mut length)
    };

    (result == 0 && info.tcpi_state == TCP_CLOSE_WAIT)
        .then(|| Duration::from_millis(info.tcpi_last_ack_recv.into()))
}

#[cfg(not(target_os = "linux"))]
fn time_since_fin(_: &TcpStream) -> Option<Duration> {
    None
}
