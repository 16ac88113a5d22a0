//! The addresses of the bridges through which a container engine forwards published ports.
//!
//! The engine replaces the address of some clients with that of the bridge: clients on the host, IPv6 clients of an IPv4 network, and
//! all clients of a rootless engine. Tailscale does the same to its peers. It is a private address, so allowing the private networks
//! would allow all of them.
//!
//! The bridges are the next hops of the container's routes. Those belong to the process, and so does this state.

use std::fs::read_to_string;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// `docker network connect` can move the published ports to another bridge.
const REREAD_AFTER: Duration = Duration::from_secs(1);

static BRIDGES: OnceLock<Mutex<Bridges>> = OnceLock::new();

#[derive(Default)]
struct Bridges {
    addresses: Vec<IpAddr>,
    read_at: Option<Instant>,
}

/// Declares that this process runs in a container with published ports.
pub fn set_behind_bridge() {
    BRIDGES.get_or_init(Mutex::default);
}

fn bridges() -> Option<MutexGuard<'static, Bridges>> {
    Some(BRIDGES.get()?.lock())
}

pub(crate) fn is_bridge(address: IpAddr) -> bool {
    let Some(mut bridges) = bridges() else { return false };
    if bridges.read_at.is_none_or(|at| at.elapsed() >= REREAD_AFTER)
        && let Ok(addresses) = read_next_hops()
    {
        bridges.addresses = addresses;
        bridges.read_at = Some(Instant::now());
    }
    bridges.addresses.contains(&address)
}

fn read_next_hops() -> io::Result<Vec<IpAddr>> {
    let ipv6 = match read_to_string("/proc/net/ipv6_route") {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        table => table?,
    };
    Ok(next_hops(&read_to_string("/proc/net/route")?, &ipv6))
}

/// Both tables are hexadecimal. That of IPv4 is in the machine's byte order.
fn next_hops(ipv4: &str, ipv6: &str) -> Vec<IpAddr> {
    let ipv4 = ipv4.lines().filter_map(|line| u32::from_str_radix(line.split_whitespace().nth(2)?, 16).ok());
    let ipv6 = ipv6.lines().filter_map(|line| u128::from_str_radix(line.split_whitespace().nth(4)?, 16).ok());
    ipv4.map(|hop| IpAddr::from(hop.to_ne_bytes()))
        .chain(ipv6.map(|hop| Ipv6Addr::from(hop).into()))
        .filter(|hop| !hop.is_unspecified())
        .collect()
}

#[cfg(test)]
#[cfg(target_endian = "little")]
mod tests {
    use super::*;

    #[test]
    fn only_next_hops_are_bridges() {
        let ipv4 =
            "Iface\tDestination\tGateway\neth0\t00000000\t010012AC\t0003\neth0\t000012AC\t00000000\t0001\n";
        let none = "0".repeat(32);
        let ipv6 =
            format!("{none} 00 {none} 00 fd{:030x} 00000400\n{none} 00 {none} 00 {none} ffffffff\n", 1);
        assert_eq!(format!("{:?}", next_hops(ipv4, &ipv6)), "[172.18.0.1, fd00::1]");
    }
}
