//! Determines the address at which gateways reach this machine.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use kenger_sdk::Endpoint;
use kenger_types::{Host, parse};
use tokio::net::{UdpSocket, lookup_host};

/// Reads a file that contains a host, such as that of the setting `host_file`.
pub fn read_host(path: impl AsRef<Path>) -> Result<Host, String> {
    let text = parse::read_text(&path)?;
    parse::trim(&text).parse().map_err(|error| format!("{}: {error}", path.as_ref().display()))
}

/// Returns the addresses from which this machine reaches the registry, the preferred one first. A name can resolve to IPv4 and
/// IPv6, while the program listens on only one of them. Loopback addresses are returned only if all members have one: then
/// everything runs on this machine.
///
/// # Errors
/// A member has no route yet or its name does not resolve, and no other member yields an address.
pub(crate) async fn towards(registry: &[Endpoint]) -> Result<Vec<IpAddr>, String> {
    let mut otherwise = None;
    for member in registry {
        match source_addresses(member).await {
            Ok(addresses) if addresses.iter().all(IpAddr::is_loopback) => {
                let mut loopback = vec![IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
                loopback.sort_by_key(|address| addresses.first() != Some(address));
                otherwise.get_or_insert(Ok(loopback));
            }
            Ok(addresses) => return Ok(addresses.into_iter().filter(|ip| !ip.is_loopback()).collect()),
            Err(error) => otherwise = Some(Err(format!("{member}: {error}"))),
        }
    }
    otherwise.unwrap_or_else(|| Err("the registry has no members".to_owned()))
}

/// Returns at least one address.
pub async fn source_addresses(member: &Endpoint) -> io::Result<Vec<IpAddr>> {
    let mut sources = Vec::new();
    let mut last_error = io::ErrorKind::NotFound.into();
    for address in lookup_host(member.authority()).await? {
        match source_address_for(address).await {
            Ok(source) if sources.contains(&source) => {}
            Ok(source) => sources.push(source),
            Err(error) => last_error = error,
        }
    }
    if sources.is_empty() { Err(last_error) } else { Ok(sources) }
}

/// Connecting a UDP socket selects a route and sends no packet.
pub(crate) async fn source_address_for(member: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr =
        if member.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(member).await?;
    Ok(socket.local_addr()?.ip())
}
