//! Connects to nodes, for requests and for health checks.
//!
//! A new connection to a host name needs a current lookup. Each address is checked before each connection, because a name
//! can resolve to any address. The [`Transport`] of a namespace says what runs over the connection.

mod address_filter;
mod lookup;
mod name_server;
mod resolver;
mod transport;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kenger_net::{gateway_mark, port_check};
use kenger_types::{Host, Network};
use tokio::net::TcpStream;

use address_filter::AddressFilter;
pub(crate) use address_filter::BarredAddress;
pub(crate) use resolver::Freshness;
use resolver::{AddressListener, Resolver};
pub(crate) use transport::{HttpVersion, Transport, explain_tls_error};

/// A failed attempt to connect to a node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("its name has no address, or another one")]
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
    resolver: Arc<Resolver>,
    filter: AddressFilter,
}

impl Dialer {
    /// Creates a dialer that refuses the gateway's own addresses and, unless `networks` is empty, all
    /// addresses outside them. Resolves names in the current runtime.
    pub(crate) fn new(own: Vec<SocketAddr>, networks: Vec<Network>, listener: AddressListener) -> Self {
        Self { resolver: Resolver::of_system(listener), filter: AddressFilter::new(own, networks) }
    }

    /// `open` is [`open_stream`] or [`check_port`].
    pub(crate) async fn connect<T, F: Future<Output = io::Result<T>>>(
        &self,
        address: SocketAddr,
        timeout: Duration,
        open: impl FnOnce(SocketAddr) -> F,
    ) -> Result<T, DialError> {
        self.filter.check(address).map_err(|why| DialError::Barred(address.ip(), why))?;
        let connected = tokio::time::timeout(timeout, open(address)).await;
        Ok(connected.map_err(|_| DialError::Timeout)??)
    }

    /// Connects to an address if it belongs to the name. Otherwise the listener has got the right ones, and the caller may try those.
    pub(crate) async fn connect_by_name<T, F: Future<Output = io::Result<T>>>(
        &self,
        host: &Host,
        address: Option<SocketAddr>,
        freshness: Freshness,
        timeout: Duration,
        open: impl FnOnce(SocketAddr) -> F,
    ) -> Result<T, DialError> {
        self.resolver.update(host, Freshness::Current, timeout).await;
        let address =
            address.filter(|address| self.resolver.has(host, *address)).ok_or(DialError::Unresolved)?;
        let tcp = self.connect(address, timeout, open).await.map_err(|error| match error {
            DialError::Io(error) if address.is_ipv6() && lacks_ipv6(&error) => {
                DialError::Io(io::ErrorKind::NetworkUnreachable.into())
            }
            error => error,
        })?;

        // The kernel repeats a SYN, so the address may have had a new owner when one was accepted.
        self.resolver.update(host, freshness, timeout).await;
        self.resolver.await_claims(host).await;
        self.resolver.has(host, address).then_some(tcp).ok_or(DialError::Unresolved)
    }

    /// Returns whether the last lookup of a name got no response.
    pub(crate) fn is_name_server_down(&self) -> bool {
        self.resolver.is_server_down()
    }

    /// Returns the name servers if they fail to resolve a name that is in use.
    pub(crate) fn failing_name_servers(&self) -> Vec<IpAddr> {
        self.resolver.failing_servers()
    }

    /// Returns whether Docker has no running container with this name, although its response looks like an outage.
    pub(crate) fn is_stopped_container(&self, host: &Host) -> bool {
        self.resolver.is_stopped_container(host)
    }

    /// Keeps the addresses of a name up to date while it needs no new connections.
    pub(crate) fn refresh(&self, host: &Host) {
        self.resolver.refresh(host);
    }
}

pub(crate) async fn open_stream(address: SocketAddr) -> io::Result<TcpStream> {
    let tcp = gateway_mark::connect(address).await?;
    tcp.set_nodelay(true)?;
    Ok(tcp)
}

pub(crate) async fn check_port(address: SocketAddr) -> io::Result<()> {
    port_check::check_with(gateway_mark::socket(address)?, address).await
}

/// Names such as `localhost` have an IPv6 address even on a machine that cannot use one.
fn lacks_ipv6(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(nix::libc::EADDRNOTAVAIL | nix::libc::EAFNOSUPPORT))
}
