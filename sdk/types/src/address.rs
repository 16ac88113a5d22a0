//! Checks of node addresses. Without them, a registration could make gateways send requests to addresses that
//! are not a service, such as a cloud's metadata service (server-side request forgery).
//!
//! The registry checks the host of each registration. Gateways check the address again before each
//! connection, because a host name may resolve to any address.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use derive_more::Display;
use ipnet::IpNet;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::reason::{self, Reason};
use crate::{Host, Invalid};

/// Metadata services of clouds that are not link-local: Alibaba Cloud, Oracle Cloud, Azure. They give
/// credentials to anyone who can connect.
const METADATA_V4: [Ipv4Addr; 3] =
    [Ipv4Addr::new(100, 100, 100, 200), Ipv4Addr::new(192, 0, 0, 192), Ipv4Addr::new(168, 63, 129, 16)];
/// The same over IPv6: AWS for instances and for containers, Google Cloud.
const METADATA_V6: [Ipv6Addr; 3] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
];
/// Host names of metadata services.
const METADATA_NAMES: [&str; 3] = ["metadata.google.internal", "metadata.goog", "instance-data.ec2.internal"];

/// The reason why an address is never allowed for a node, whatever the configuration says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForbiddenAddress {
    /// `0.0.0.0/8` or `::`. A connection to it reaches the connecting machine itself.
    Unspecified,
    /// `169.254.0.0/16` or `fe80::/10`. Most clouds have their metadata service there.
    LinkLocal,
    /// `224.0.0.0/4` or `ff00::/8`.
    Multicast,
    /// `255.255.255.255`.
    Broadcast,
    /// A cloud's metadata service, which gives credentials to machines.
    Metadata,
}

impl From<ForbiddenAddress> for Reason {
    fn from(address: ForbiddenAddress) -> Self {
        match address {
            ForbiddenAddress::Unspecified => reason::unspecified_address(),
            ForbiddenAddress::LinkLocal => reason::link_local_address(),
            ForbiddenAddress::Multicast => reason::multicast_address(),
            ForbiddenAddress::Broadcast => reason::broadcast_address(),
            ForbiddenAddress::Metadata => reason::metadata_address(),
        }
    }
}

impl fmt::Display for ForbiddenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Reason::from(*self).fmt(f)
    }
}

/// Returns true if the value of a `Host` header is an IP address or a name that no stranger can own; also if it is empty.
///
/// An API that listens on loopback must refuse all others if it trusts the programs of its machine. Otherwise a web page
/// that is open there could resolve its own name to the loopback address, and use the API (DNS rebinding).
pub fn is_local_host(host: &str) -> bool {
    if host.starts_with('[') {
        return true;
    }
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name).to_ascii_lowercase();
    name.is_empty() || name == "localhost" || name.ends_with(".localhost") || name.parse::<Ipv4Addr>().is_ok()
}

/// Checks that a node may have this address. Loopback and private addresses are allowed.
///
/// # Errors
/// The address is forbidden, or it is an IPv6 form (such as `::ffff:169.254.169.254`) of a forbidden IPv4
/// address.
pub fn check_node_address(address: IpAddr) -> Result<(), ForbiddenAddress> {
    let forbidden = match address {
        IpAddr::V4(address) => forbidden_v4(address),
        IpAddr::V6(address) => embedded_v4(address).map_or_else(|| forbidden_v6(address), forbidden_v4),
    };
    forbidden.map_or(Ok(()), Err)
}

fn forbidden_v4(address: Ipv4Addr) -> Option<ForbiddenAddress> {
    match address {
        // RFC 1122: the whole of 0.0.0.0/8 means "this network".
        _ if address.octets()[0] == 0 => Some(ForbiddenAddress::Unspecified),
        _ if address.is_link_local() => Some(ForbiddenAddress::LinkLocal),
        _ if address.is_multicast() => Some(ForbiddenAddress::Multicast),
        _ if address.is_broadcast() => Some(ForbiddenAddress::Broadcast),
        _ if METADATA_V4.contains(&address) => Some(ForbiddenAddress::Metadata),
        _ => None,
    }
}

fn forbidden_v6(address: Ipv6Addr) -> Option<ForbiddenAddress> {
    match address {
        _ if address.is_unspecified() => Some(ForbiddenAddress::Unspecified),
        _ if address.is_unicast_link_local() => Some(ForbiddenAddress::LinkLocal),
        _ if address.is_multicast() => Some(ForbiddenAddress::Multicast),
        _ if METADATA_V6.contains(&address) => Some(ForbiddenAddress::Metadata),
        _ => None,
    }
}

/// Extracts the IPv4 address from an IPv6 address that contains one: IPv4-mapped, IPv4-compatible (except
/// `::` and `::1`), NAT64 (RFC 6052) and 6to4.
fn embedded_v4(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let from = |high: u16, low: u16| Some(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)));
    match address.segments() {
        [0, 0, 0, 0, 0, 0xffff, high, low] | [0x64, 0xff9b, 0, 0, 0, 0, high, low] => from(high, low),
        [0, 0, 0, 0, 0, 0, high, low] if high != 0 => from(high, low),
        [0x2002, high, low, ..] => from(high, low),
        _ => None,
    }
}

impl Host {
    /// Returns the IP address; `None` for a host name.
    pub fn address(&self) -> Option<IpAddr> {
        self.as_str().parse().ok()
    }

    /// Checks that a node may register with this host. Does not resolve host names.
    ///
    /// # Errors
    /// The host is a forbidden address, the name of a metadata service, or a number that C programs read as
    /// an address, such as `0xa9fea9fe`.
    pub fn check_node(&self) -> Result<(), Invalid> {
        if let Some(address) = self.address() {
            return check_node_address(address)
                .map_err(|why| Invalid(format!("{self} is {why}, which a node cannot have")));
        }
        let name = self.as_str();
        if METADATA_NAMES.contains(&name) {
            return Err(Invalid(format!(
                "{self} is {}, which a node cannot have",
                ForbiddenAddress::Metadata
            )));
        }
        if name.split('.').all(is_c_number) {
            return Err(Invalid(format!("{self} is a number; write the address as 192.0.2.1")));
        }
        Ok(())
    }
}

/// Returns true if `inet_aton` accepts this as a part of an address.
fn is_c_number(label: &str) -> bool {
    match label.strip_prefix("0x") {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => label.bytes().all(|byte| byte.is_ascii_digit()),
    }
}

/// An IP network: parsed from `10.0.0.0/8`, or from a single address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Display)]
pub struct Network(IpNet);

impl Network {
    /// Returns true if the address is in the network. IPv4-mapped IPv6 addresses count as IPv4 addresses.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// Returns true if each address of the other network is in this one.
    pub fn includes(&self, other: &Self) -> bool {
        self.0.contains(&other.0)
    }
}

/// The network that has only this address.
impl From<IpAddr> for Network {
    fn from(address: IpAddr) -> Self {
        Self(address.into())
    }
}

impl FromStr for Network {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let invalid = || Invalid(format!("{text:?} is not a network such as 10.0.0.0/8 or fd00::/8"));
        let Some((address, prefix)) = text.split_once('/') else {
            return text.parse::<IpAddr>().map(Self::from).map_err(|_| invalid());
        };

        // `IpNet::from_str` would reject the prefixes `/008` and `/+8`, which released settings may have. It would also
        // accept `010.0.0.0/8`, which other programs read as octal.
        let address = address.parse().map_err(|_| invalid())?;
        let prefix_bits = prefix.parse().map_err(|_| invalid())?;
        IpNet::new(address, prefix_bits).map(|network| Self(network.trunc())).map_err(|_| invalid())
    }
}

impl Serialize for Network {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Network {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(crate::name::Parsed::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(address: &str) -> Option<ForbiddenAddress> {
        check_node_address(address.parse().unwrap()).err()
    }

    #[test]
    fn nodes_cannot_have_addresses_of_other_things() {
        use ForbiddenAddress::{Broadcast, LinkLocal, Metadata, Multicast, Unspecified};
        for (address, expected) in [
            ("0.0.0.0", Unspecified),
            ("::ffff:1:203", Unspecified),
            ("::", Unspecified),
            ("::ffff:0.0.0.0", Unspecified),
            ("169.254.169.254", LinkLocal),
            ("::ffff:169.254.169.254", LinkLocal),
            ("::169.254.169.254", LinkLocal),
            ("64:ff9b::a9fe:a9fe", LinkLocal),
            ("2002:a9fe:a9fe::1", LinkLocal),
            ("fe80::1", LinkLocal),
            ("224.0.0.1", Multicast),
            ("ff02::1", Multicast),
            ("255.255.255.255", Broadcast),
            ("::ffff:6464:64c8", Metadata),
            ("fd00:ec2::254", Metadata),
        ] {
            assert_eq!(why(address), Some(expected), "{address}");
        }
        for address in ["127.0.0.1", "::1", "::ffff:127.0.0.1", "10.0.0.1", "fd00::1", "2001:db8::1"] {
            assert_eq!(why(address), None, "{address}");
        }
    }

    #[test]
    fn forbidden_hosts_are_refused_with_a_reason() {
        let check = |host: &str| host.parse::<Host>().unwrap().check_node();
        for host in ["127.0.0.1", "localhost", "web", "web.1", "0x1f.example", "3f2a1b", "metadata", "::1"] {
            assert_eq!(check(host), Ok(()), "{host}");
        }
        for host in
            ["0xa9fea9fe", "169.254.0xa9fe", "0XA9.0xfe.0xa9.0xfe", "metadata.google.internal", "fe80::1"]
        {
            assert!(check(host).unwrap_err().0.contains(&host.to_ascii_lowercase()), "{host}");
        }
    }

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        let contains = |network: &str, address: &str| {
            network.parse::<Network>().unwrap().contains(address.parse().unwrap())
        };
        assert!(contains("10.0.0.0/8", "10.255.0.1") && !contains("10.0.0.0/8", "192.0.2.1"));
        assert!(contains("10.0.0.0/8", "::ffff:10.0.0.1") && !contains("10.0.0.0/8", "a00::1"));
        assert!(contains("192.0.2.1", "192.0.2.1") && !contains("192.0.2.1", "192.0.2.2"));
        assert!(contains("0.0.0.0/0", "192.0.2.1") && !contains("0.0.0.0/0", "::1"));
        assert!(contains("::/0", "::1") && contains("fd00::/8", "fdff::1"));
        assert!(!contains("::/0", "::ffff:10.0.0.1") && !contains("::ffff:10.0.0.0/104", "10.0.0.1"));
    }

    #[test]
    fn a_network_is_parsed_and_printed_as_in_release_0_4() {
        for (text, printed) in [
            ("10.1.2.3/8", "10.0.0.0/8"),
            ("10.0.0.0/008", "10.0.0.0/8"),
            ("10.0.0.0/+8", "10.0.0.0/8"),
            ("192.0.2.1", "192.0.2.1/32"),
            ("192.0.2.1/0", "0.0.0.0/0"),
            ("FD00:0::1", "fd00::1/128"),
            ("fd00::1/8", "fd00::/8"),
            ("::ffff:10.1.2.3/104", "::ffff:10.0.0.0/104"),
        ] {
            let network: Network = text.parse().unwrap();
            assert_eq!(network.to_string(), printed);
            assert_eq!(printed.parse(), Ok(network));
        }
        for text in ["", "010.0.0.0/8", "10.0.0.0/33", "::/129", "10.0.0.0/", "10.0.0.0/-1", "10/8", "a/8"] {
            assert!(text.parse::<Network>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn only_names_that_no_stranger_can_own_are_local() {
        for host in ["localhost:5000", "LOCALHOST", "kenger.localhost", "127.0.0.1:5000", "[::1]:5000", ""] {
            assert!(is_local_host(host), "{host:?}");
        }
        for host in ["evil.example:5000", "localhost.evil.example", "notlocalhost", "127.0.0.1.evil.example"]
        {
            assert!(!is_local_host(host), "{host:?}");
        }
    }
}
