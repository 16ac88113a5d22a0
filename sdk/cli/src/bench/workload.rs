//! The nodes that benchmarks register. Their addresses are derived from numbers.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use kenger_types::api::{NodeAddress, NodeRegister};
use kenger_types::{Host, Invalid, Metadata, NamespaceName, Port};

use crate::error::CommandError;

/// The number of hosts in 127.128.0.0/15. With loopback addresses, no gateway's health checks leave its machine.
const HOSTS: u32 = 1 << 17;
const FIRST_HOST: u32 = u32::from_be_bytes([127, 128, 0, 0]);
/// The first port of each host. Above it there are enough ports to give every 32-bit number an address.
const FIRST_PORT: u32 = 20_000;

/// The first host of 127.64.0.0/10: loopback addresses that no other program is likely to use.
const FIRST_LOOPBACK_HOST: u32 = u32::from_be_bytes([127, 64, 0, 0]);
/// The port of tcpmux, which no current system runs.
const REFUSING_PORT: u32 = 1;

/// Returns the address of the `n`-th node.
pub(super) fn address(ns: &NamespaceName, n: u32) -> Result<NodeAddress, CommandError> {
    let invalid = |Invalid(why)| CommandError::Other(why);
    let host: Host = Ipv4Addr::from(FIRST_HOST + n % HOSTS).to_string().parse().map_err(invalid)?;
    let port: Port = i64::from(FIRST_PORT + n / HOSTS).try_into().map_err(invalid)?;
    Ok(NodeAddress { ns: ns.clone(), host, port })
}

/// Returns the registration of the `n`-th node.
pub(super) fn registration(
    ns: &NamespaceName,
    n: u32,
    ttl_seconds: Option<u32>,
) -> Result<NodeRegister, CommandError> {
    let NodeAddress { ns, host, port } = address(ns, n)?;
    let ttl_seconds = ttl_seconds.map(|ttl| i64::from(ttl).try_into()).transpose();
    let ttl_seconds = ttl_seconds.map_err(|Invalid(why)| CommandError::Usage(why))?;
    Ok(NodeRegister { metadata: metadata(n, None)?, ttl_seconds, ..NodeRegister::new(ns, host, port) })
}

/// Like [`registration`], with a label that no other node has.
pub(super) fn unique_registration(
    ns: &NamespaceName,
    n: u32,
    ttl_seconds: Option<u32>,
) -> Result<NodeRegister, CommandError> {
    let label = ("instance".to_owned(), format!("instance-{n:07}"));
    Ok(NodeRegister { metadata: metadata(n, Some(label))?, ..registration(ns, n, ttl_seconds)? })
}

fn metadata(n: u32, label: Option<(String, String)>) -> Result<Metadata, CommandError> {
    let mut labels = BTreeMap::from([("version".to_owned(), format!("v{}", n % 2 + 1))]);
    labels.extend(label);
    Metadata::try_from(labels).map_err(|Invalid(why)| CommandError::Other(why))
}

/// Returns the `n`-th address on this machine that refuses connections.
pub(super) fn refusing_address(ns: &NamespaceName, n: u32) -> Result<NodeAddress, CommandError> {
    let invalid = |Invalid(why)| CommandError::Other(why);
    let host: Host = Ipv4Addr::from(FIRST_LOOPBACK_HOST + n).to_string().parse().map_err(invalid)?;
    let port: Port = i64::from(REFUSING_PORT).try_into().map_err(invalid)?;
    Ok(NodeAddress { ns: ns.clone(), host, port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_have_different_addresses() {
        let ns = "bench".parse().unwrap();
        let some = (0..100_000).chain((0..64).map(|lane| lane * 67_108_864)).chain([u32::MAX]);
        let all: std::collections::BTreeSet<_> = some.map(|n| address(&ns, n).unwrap()).collect();
        assert_eq!(all.len(), 100_000 + 63 + 1);
    }
}
