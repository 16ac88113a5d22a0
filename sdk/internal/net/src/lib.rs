//! Opens TCP connections to hosts with several addresses, some of which may drop packets.
//!
//! [`TcpStream::connect`] tries the next address only after the kernel has given up on the previous one,
//! which takes minutes. Here the attempts overlap, as in Happy Eyeballs (RFC 8305, section 5).
//!
//! [`proxied`] is for the other end: it tells a server whether a connection is its client's own. [`gateway_mark`] does the
//! same where a gateway cannot add a header. [`port_check`] only finds out whether a server listens.

pub mod gateway_mark;
pub mod port_check;
pub mod proxied;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::sleep;

/// Head start of a connection attempt over the next one. This is the minimum that RFC 8305 recommends,
/// because callers have timeouts of about a second.
pub const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// Maximum number of pending attempts, each of which holds a socket.
const PENDING_ATTEMPTS_MAX: usize = 16;

/// Returns whether an address is one of this machine, of a private network or of a VPN.
pub fn is_private(address: IpAddr) -> bool {
    match address {
        // The last range is that of RFC 6598, which VPNs use.
        IpAddr::V4(v4) => v4.is_private() || v4.is_loopback() || matches!(v4.octets(), [100, 64..128, ..]),
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_loopback(),
    }
}

/// Connects to `HOST:PORT` through the first address that accepts. The caller sets the timeout.
///
/// # Errors
/// The name cannot be resolved, or all attempts fail.
pub async fn connect(authority: &str) -> io::Result<TcpStream> {
    let attempts = lookup_host(authority).await?.map(connect_to);
    let connected = race(attempts, ATTEMPT_DELAY).await;
    connected.unwrap_or_else(|| Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address")))
}

/// As [`TcpStream::connect`], but a closed port of this machine always refuses the connection, and stays free.
///
/// If the port is in the ephemeral range, the kernel may choose it as the attempt's own port. The socket then connects to itself
/// (RFC 9293, section 3.5: simultaneous open). It would pass for the server, and keep the real one from listening for the minute
/// of TIME-WAIT.
///
/// # Errors
/// As [`TcpStream::connect`].
pub async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    connect_socket(socket_for(address)?, address).await
}

async fn connect_socket(socket: TcpSocket, address: SocketAddr) -> io::Result<TcpStream> {
    // While the attempt has a server's port, a server that sets the same option can listen nevertheless.
    socket.set_reuseaddr(true)?;
    let stream = socket.connect(address).await?;

    let local = stream.local_addr()?;
    if local.port() == address.port() && stream.peer_addr()? == local {
        // A reset leaves no TIME-WAIT.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(stream)
}

fn socket_for(address: SocketAddr) -> io::Result<TcpSocket> {
    if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

/// Starts each attempt `delay` after the previous one, or as soon as one fails. Returns the first success,
/// otherwise the last error, or `None` if there are no attempts.
pub async fn race<T, E>(
    attempts: impl IntoIterator<Item = impl Future<Output = Result<T, E>>>,
    delay: Duration,
) -> Option<Result<T, E>> {
    let mut waiting = attempts.into_iter().peekable();
    let mut pending = FuturesUnordered::new();
    let mut last_error = None;
    loop {
        pending.extend(waiting.next());

        let can_start_next = waiting.peek().is_some() && pending.len() < PENDING_ATTEMPTS_MAX;
        tokio::select! {
            biased;
            finished = pending.next() => match finished {
                Some(Ok(connection)) => return Some(Ok(connection)),
                Some(Err(error)) => last_error = Some(error),
                None => return last_error.map(Err),
            },
            () = sleep(delay), if can_start_next => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    type Outcome = Result<u8, u8>;

    const SILENT: (u64, Outcome) = (120_000, Err(0));

    /// Races attempts that take the given milliseconds. Returns the result and the simulated milliseconds.
    async fn run(attempts: &[(u64, Outcome)]) -> (Option<Outcome>, u128) {
        let started = Instant::now();
        let attempts = attempts.iter().map(async |&(ms, outcome)| {
            sleep(Duration::from_millis(ms)).await;
            outcome
        });
        (race(attempts, ATTEMPT_DELAY).await, started.elapsed().as_millis())
    }

    /// Returns a socket that has the port which it will connect to, as if the kernel had chosen that.
    fn unlucky_socket() -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.5:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    fn assert_refused_and_free<T: std::fmt::Debug>(result: io::Result<T>, address: SocketAddr) {
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        // Without SO_REUSEADDR, so that any trace of the attempt is in the way.
        TcpSocket::new_v4().unwrap().bind(address).unwrap();
    }

    #[tokio::test]
    async fn an_attempt_that_reaches_itself_is_refused_and_leaves_the_port_free() {
        let (socket, address) = unlucky_socket();
        assert_refused_and_free(connect_socket(socket, address).await, address);

        let (socket, address) = unlucky_socket();
        assert_refused_and_free(port_check::check_with(socket, address).await, address);
    }

    #[tokio::test]
    async fn a_server_is_reached_from_the_same_port_of_another_address() {
        let (socket, own) = unlucky_socket();
        let server = tokio::net::TcpListener::bind(("127.0.0.6", own.port())).await.unwrap();
        connect_socket(socket, server.local_addr().unwrap()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_costs_one_delay_and_a_closed_one_none() {
        assert_eq!(run(&[SILENT, SILENT, (5, Ok(3))]).await, (Some(Ok(3)), 205));
        assert_eq!(run(&[(5, Err(1)), (5, Ok(2))]).await, (Some(Ok(2)), 10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_attempt_continues_while_later_ones_start() {
        assert_eq!(run(&[(900, Ok(1)), SILENT, (5, Err(3))]).await, (Some(Ok(1)), 900));
    }

    #[tokio::test(start_paused = true)]
    async fn the_race_fails_when_all_attempts_have_failed() {
        assert_eq!(run(&[(300, Err(1)), (5, Err(2))]).await, (Some(Err(1)), 300));
        assert_eq!(run(&[]).await, (None, 0));
    }
}
