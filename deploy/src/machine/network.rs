//! The addresses and ports of a machine.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;

use kenger_types::parse;

use super::layout::{Access, Layout};
use crate::machine::address::{read_host, source_address_for};
use crate::{CommandError, Result};

/// The address of a machine that no other one may reach.
pub const CLOSED: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// The ports of `--port auto`. They are below Linux's ephemeral range, so no outgoing connection takes one.
pub const AUTO_PORTS: RangeInclusive<u16> = 29_000..=29_999;
/// The program that loads the firewall's rules.
pub const NFT: &str = "/usr/sbin/nft";

/// The ports of Kenger's own traffic, at the same distances as those of `kenger dev`.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    pub api: u16,
}

impl Ports {
    pub const DEFAULT_BASE: u16 = 5_000;
    pub const MAX_BASE: i64 = 60_000;

    pub const fn peer(self) -> u16 {
        self.api + 1
    }

    pub const fn admin(self) -> u16 {
        self.api + 3_081
    }
}

/// Parses an address that other machines could use.
pub fn routable_address(text: &str) -> Result<IpAddr, String> {
    let address: IpAddr = parse::trim(text).parse().map_err(|_| "must be an IP address, without a port")?;
    if address.is_unspecified()
        || address.is_multicast()
        || [CLOSED, Ipv6Addr::LOCALHOST.into()].contains(&address)
    {
        return Err("other machines cannot reach this address".to_owned());
    }
    Ok(address)
}

/// As [`routable_address`], for an address of this machine's interfaces.
pub fn reachable_address(text: &str) -> Result<IpAddr, String> {
    let address = routable_address(text)?;
    if UdpSocket::bind((address, 0)).is_err() {
        return Err("this machine does not have that address; `ip address` lists its own".to_owned());
    }
    Ok(address)
}

/// Returns the address at which other machines reach this one, or [`CLOSED`].
pub fn address(layout: &Layout) -> IpAddr {
    read_host(layout.address()).ok().and_then(|host| host.address()).unwrap_or(CLOSED)
}

pub fn set_address(layout: &Layout, address: IpAddr) -> Result<()> {
    layout.write(&layout.address(), &format!("{address}\n"), Access::Everyone)
}

/// Returns the source address of the default route. No packet is sent.
pub async fn default_address() -> Result<IpAddr> {
    // Addresses for documentation (RFC 5737, RFC 3849), which no local network has.
    let outside: [IpAddr; 2] =
        [Ipv4Addr::new(192, 0, 2, 1).into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into()];
    for destination in outside {
        if let Ok(source) = source_address_for(SocketAddr::new(destination, 9)).await {
            return Ok(source);
        }
    }
    Err(CommandError::Usage("this machine has no default route; name its address with --address".to_owned()))
}

/// Returns the address to listen on so that `address` and loopback both work.
pub fn listen_address(address: IpAddr, port: u16) -> SocketAddr {
    let host = match address {
        CLOSED => CLOSED,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    SocketAddr::new(host, port)
}

/// Fails if a service could not listen on the address. `flag` chooses another one.
pub fn check_free(address: SocketAddr, flag: &str) -> Result<()> {
    let port = address.port();
    match TcpListener::bind(address).map_err(|error| (error.kind(), error)) {
        Ok(_) => Ok(()),
        Err((io::ErrorKind::AddrInUse, _)) => Err(CommandError::Unavailable(format!(
            "port {port} is in use (`ss -ltnp sport = {port}` shows by what); stop that program, or use {flag}"
        ))),
        Err((_, error)) => {
            Err(CommandError::Unavailable(format!("cannot listen on {address}: {error}; use {flag}")))
        }
    }
}
