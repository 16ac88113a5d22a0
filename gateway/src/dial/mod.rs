//! Connects to nodes, for requests and for health checks.
//!
//! Host names are resolved in the background. Each address is checked before each connection, because a name
//! can resolve to any address. The [`Transport`] of a namespace says what runs over the connection.

mod address_filter;
mod resolver;
mod transport;
mod verifier;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kenger_types::{Host, Network, Port};
use tokio::net::TcpStream;
use tokio::time::Instant;

use address_filter::AddressFilter;
pub(crate) use address_filter::BarredAddress;
use resolver::Resolver;
pub(crate) use transport::{HttpVersion, Transport, explain_tls_error};

/// Minimum number of addresses of a name that are tried within the timeout, however short it is.
const ATTEMPTS_MIN: u32 = 4;

/// A failed attempt to connect to a node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("its name has no address")]
    Unresolved,
    #[error("its address {} is not allowed: {}", .0, .1.describe())]
    Barred(IpAddr, BarredAddress),
    #[error("timeout while connecting")]
    Timeout,
    #[error("{0}")]
    Io(io::Error),
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::TimedOut { DialError::Timeout } else { DialError::Io(error) }
    }
}

impl DialError {
    /// Returns the closest error of the operating system. A barred address counts as a refused connection.
    pub(crate) fn kind(&self) -> io::ErrorKind {
        match self {
            DialError::Unresolved => io::ErrorKind::NotFound,
            DialError::Barred(..) => io::ErrorKind::ConnectionRefused,
            DialError::Timeout => io::ErrorKind::TimedOut,
            DialError::Io(error) => error.kind(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Dialer {
    resolver: Resolver,
    filter: AddressFilter,
    /// Counts the attempts to connect by name, so that each begins at another address.
    attempts: AtomicUsize,
}

impl Dialer {
    /// Creates a dialer that refuses the gateway's own addresses and, unless `networks` is empty, all
    /// addresses outside them. Resolves names in the current runtime.
    pub(crate) fn new(own: Vec<SocketAddr>, networks: Vec<Network>) -> Self {
        Self {
            resolver: Resolver::new(resolver::ask_system),
            filter: AddressFilter::new(own, networks),
            attempts: AtomicUsize::new(0),
        }
    }

    pub(crate) async fn connect(
        &self,
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<TcpStream, DialError> {
        self.filter.check(address).map_err(|why| DialError::Barred(address.ip(), why))?;
        let connected = tokio::time::timeout(timeout, TcpStream::connect(address)).await;
        let tcp = connected.map_err(|_| DialError::Timeout)??;
        tcp.set_nodelay(true)?;
        Ok(tcp)
    }

    /// Connects to one of the addresses of a name; `timeout` includes all attempts. Begins at another address
    /// each time, to spread the connections over all of them.
    pub(crate) async fn connect_by_name(
        &self,
        host: &Host,
        port: Port,
        timeout: Duration,
    ) -> Result<TcpStream, DialError> {
        let deadline = Instant::now() + timeout;
        let addresses = self.resolver.resolve(host, timeout).await.ok_or(DialError::Unresolved)?;
        let first = self.attempts.fetch_add(1, Ordering::Relaxed) % addresses.len();
        let (before, from) = addresses.split_at(first);

        let attempt = |ip: IpAddr| async move {
            let time_left = deadline.saturating_duration_since(Instant::now());
            self.connect(SocketAddr::new(ip, port.get()), time_left).await
        };
        let attempts = [from, before].concat().into_iter().map(attempt);
        let delay = kenger_net::ATTEMPT_DELAY.min(timeout / ATTEMPTS_MIN);
        // Boxed, so that the future of every proxied request does not grow by it.
        let connected = Box::pin(kenger_net::race(attempts, delay)).await;
        connected.unwrap_or(Err(DialError::Unresolved)).inspect_err(|_| self.resolver.refresh_soon(host))
    }

    /// Returns whether the last lookup of a name got no response.
    pub(crate) fn is_name_server_down(&self) -> bool {
        self.resolver.is_server_down()
    }

    /// Returns the recent addresses of a name, or `None` if it had none; see [`Resolver::recent`].
    pub(crate) fn recent_addresses(&self, host: &Host) -> Option<Arc<[IpAddr]>> {
        self.resolver.recent(host)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use socket2::{Domain, Socket, Type};

    use super::*;

    #[tokio::test]
    async fn a_connection_does_not_wait_for_the_timeout_of_a_silent_address() {
        let live = TcpListener::bind("127.0.0.2:0").unwrap();
        let dead = SocketAddr::from(([127, 0, 0, 3], live.local_addr().unwrap().port()));
        let socket = || Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        let listener = socket();
        listener.bind(&dead.into()).unwrap();
        listener.listen(0).unwrap();
        // These connections fill its queue until they are dropped.
        let waiting = [(); 4].map(|()| socket());
        for socket in &waiting {
            socket.set_nonblocking(true).unwrap();
            let _ = socket.connect(&dead.into());
        }
        let addresses = vec![dead.ip(), live.local_addr().unwrap().ip()];
        let dialer = Dialer {
            resolver: Resolver::new(move |_| Some(addresses.clone())),
            filter: AddressFilter::new(Vec::new(), Vec::new()),
            attempts: AtomicUsize::new(0),
        };
        let (host, port) = ("web".parse().unwrap(), i64::from(dead.port()).try_into().unwrap());
        let connecting = dialer.connect_by_name(&host, port, Duration::from_secs(3_600));
        let stream = tokio::time::timeout(Duration::from_secs(30), connecting).await.unwrap().unwrap();
        assert_eq!(stream.peer_addr().unwrap(), live.local_addr().unwrap());
    }
}
