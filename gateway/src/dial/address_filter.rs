//! Decides whether the gateway may connect to an address.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use kenger_types::reason::{self, Reason};
use kenger_types::{ForbiddenAddress, Network, check_node_address};
use nix::ifaddrs::getifaddrs;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The addresses of this machine are read again after this time.
const INTERFACES_TTL: Duration = Duration::from_secs(5);

/// The reason why the gateway does not connect to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BarredAddress {
    Forbidden(ForbiddenAddress),
    /// Requests would loop, and clients could reach the admin API.
    Own,
    Network,
}

impl BarredAddress {
    pub(crate) fn describe(self) -> Reason {
        match self {
            Self::Forbidden(address) => address.into(),
            Self::Own => reason::own_address(),
            Self::Network => reason::outside_networks(),
        }
    }
}

#[derive(Debug)]
pub(super) struct AddressFilter {
    /// The addresses of the gateway's listeners and admin API.
    own: Vec<SocketAddr>,
    /// Empty: all networks are allowed.
    networks: Vec<Network>,
    /// The addresses of this machine, with the time of reading them.
    interfaces: Mutex<Option<(Instant, Vec<IpAddr>)>>,
}

impl AddressFilter {
    pub(super) fn new(own: Vec<SocketAddr>, networks: Vec<Network>) -> Self {
        Self { own, networks, interfaces: Mutex::default() }
    }

    pub(super) fn check(&self, address: SocketAddr) -> Result<(), BarredAddress> {
        check_node_address(address.ip()).map_err(BarredAddress::Forbidden)?;
        if !self.networks.is_empty() && !self.networks.iter().any(|network| network.contains(address.ip())) {
            return Err(BarredAddress::Network);
        }
        let ip = address.ip().to_canonical();
        let is_own = |own: &SocketAddr| {
            own.port() == address.port()
                && match own.ip() {
                    // By default, an IPv6 socket accepts IPv4 connections, too.
                    IpAddr::V6(any) if any.is_unspecified() => self.is_of_this_machine(ip),
                    IpAddr::V4(any) if any.is_unspecified() => ip.is_ipv4() && self.is_of_this_machine(ip),
                    own => own.to_canonical() == ip,
                }
        };
        if self.own.iter().any(is_own) { Err(BarredAddress::Own) } else { Ok(()) }
    }

    fn is_of_this_machine(&self, ip: IpAddr) -> bool {
        if ip.is_loopback() {
            return true;
        }
        let mut interfaces = self.interfaces.lock();
        let now = Instant::now();
        match &mut *interfaces {
            Some((read_at, addresses)) if now - *read_at < INTERFACES_TTL => addresses.contains(&ip),
            stale => stale.insert((now, read_interfaces())).1.contains(&ip),
        }
    }
}

fn read_interfaces() -> Vec<IpAddr> {
    let interfaces = match getifaddrs() {
        Ok(interfaces) => interfaces,
        Err(error) => {
            tracing::warn!(%error, "the addresses of this machine cannot be read");
            return Vec::new();
        }
    };
    let ip = |address: nix::sys::socket::SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    };
    interfaces.filter_map(|interface| ip(interface.address?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn barred(own: &[&str], networks: &[&str], address: &str) -> Option<BarredAddress> {
        let own = own.iter().map(|own| own.parse().unwrap()).collect();
        let networks = networks.iter().map(|network| network.parse().unwrap()).collect();
        AddressFilter::new(own, networks).check(address.parse().unwrap()).err()
    }

    #[test]
    fn the_gateways_own_addresses_are_refused() {
        let own = Some(BarredAddress::Own);
        assert_eq!(barred(&["127.0.0.1:80"], &[], "127.0.0.1:80"), own);
        assert_eq!(barred(&["127.0.0.1:80"], &[], "[::ffff:127.0.0.1]:80"), own);
        assert_eq!(barred(&["127.0.0.1:80"], &[], "127.0.0.1:81"), None);
        assert_eq!(barred(&["127.0.0.1:80"], &[], "127.0.0.2:80"), None);
        assert_eq!(barred(&["0.0.0.0:80"], &[], "127.0.0.2:80"), own);
        assert_eq!(barred(&["[::]:80"], &[], "127.0.0.1:80"), own);
        assert_eq!(barred(&["[::]:80"], &[], "[::1]:80"), own);
        // Other machines may listen on the same port.
        assert_eq!(barred(&["0.0.0.0:80", "[::]:80"], &[], "192.0.2.1:80"), None);
        for address in read_interfaces().into_iter().filter(IpAddr::is_ipv4) {
            assert_eq!(barred(&["0.0.0.0:80"], &[], &format!("{address}:80")), own, "{address}");
        }
    }

    #[test]
    fn addresses_outside_the_configured_networks_are_refused() {
        assert_eq!(barred(&[], &["10.0.0.0/8", "::1"], "192.0.2.1:80"), Some(BarredAddress::Network));
        assert_eq!(barred(&[], &["10.0.0.0/8", "::1"], "10.1.2.3:80"), None);
        let forbidden = Some(BarredAddress::Forbidden(ForbiddenAddress::LinkLocal));
        assert_eq!(barred(&[], &["0.0.0.0/0"], "169.254.169.254:80"), forbidden);
    }

    #[test]
    fn link_local_and_unspecified_addresses_are_always_rejected() {
        for address in ["169.254.169.254:80", "[::ffff:169.254.169.254]:80", "0.0.0.0:80", "[::]:80"] {
            assert!(matches!(barred(&[], &[], address), Some(BarredAddress::Forbidden(_))), "{address}");
        }
    }
}
