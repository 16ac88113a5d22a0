//! Decides whether a list of networks admits the client of a request, and notes when it could not see that client.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use kenger_types::address::Network;

use crate::proxy::message::Origin;
use crate::routing::HiddenClients;

const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// The client must be in one of the networks. Anybody may be behind a [bridge](crate::bridge), and may name any client, so each
/// bridge on the way must also be listed by its exact address. An untrusted proxy cannot vouch for a client, but its word is
/// enough to reject one.
pub(super) fn admits(networks: &[Network], origin: Origin, hidden: &HiddenClients) -> bool {
    let contains = |address: IpAddr| networks.iter().any(|network| network.contains(address));
    let names = |address: IpAddr| networks.contains(&address.into());

    let has_client = contains(origin.address);
    let mut bridges = origin.is_bridge.then_some(origin.address).into_iter().chain(origin.via_bridge);
    let unnamed_bridge = bridges.find(|bridge| !names(*bridge));
    if let Some(bridge) = unnamed_bridge.filter(|_| has_client || origin.is_bridge) {
        hidden.rejected_bridge.record(bridge);
    }

    let is_admitted = has_client && unnamed_bridge.is_none();
    // `localhost` may be either of these, and the machine's own programs are no outsiders.
    let is_own_machine = |client: &IpAddr| origin.address.is_loopback() && LOCALHOST.contains(client);
    let named = origin.hearsay.client.filter(|client| !is_own_machine(client));
    if named.is_some_and(|client| contains(client) != is_admitted) {
        // An operator who lists a proxy's exact address admits all its clients on purpose. A bridge or `localhost` may be
        // listed only for the programs on the machine, and tunnels connect from there by default. Another loopback address is
        // one that a proxy was told to bind.
        let is_intended = names(origin.address) && !origin.is_bridge && !LOCALHOST.contains(&origin.address);
        if !is_intended {
            hidden.untrusted_proxy.record(origin.address);
            return false;
        }
    }
    is_admitted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::message::Peer;

    const BRIDGE: &str = "172.18.0.1";
    const OTHER_BRIDGE: &str = "172.19.0.1";
    const TUNNEL: &str = "172.18.0.7";
    const OFFICE: &str = "192.0.2.1";
    const STRANGER: &str = "203.0.113.9";
    const PRIVATE: &str = "172.16.0.0/12";

    fn client(address: &str) -> Origin {
        let origin = Peer { address: address.parse().unwrap(), port: 80, is_tls: false }.origin();
        Origin { is_bridge: [BRIDGE, OTHER_BRIDGE].contains(&address), ..origin }
    }

    /// Returns the verdict, the rejected bridge and the untrusted proxy.
    fn judge(list: &[&str], origin: Origin) -> (bool, Option<IpAddr>, Option<IpAddr>) {
        let networks: Vec<Network> = list.iter().map(|network| network.parse().unwrap()).collect();
        let hidden = HiddenClients::default();
        let is_admitted = admits(&networks, origin, &hidden);
        (is_admitted, hidden.rejected_bridge.recent(), hidden.untrusted_proxy.recent())
    }

    #[test]
    fn both_a_bridge_and_the_client_that_it_names_must_pass() {
        for (list, named, is_admitted, blamed) in [
            (&[OFFICE, BRIDGE][..], OFFICE, true, None),
            (&[OFFICE, BRIDGE], STRANGER, false, None),
            (&[OFFICE, BRIDGE], BRIDGE, true, None),
            (&[OFFICE, PRIVATE], OFFICE, false, Some(BRIDGE)),
            (&[OFFICE, PRIVATE], STRANGER, false, None),
            (&[PRIVATE, BRIDGE], OTHER_BRIDGE, false, Some(OTHER_BRIDGE)),
        ] {
            let origin = Origin { via_bridge: BRIDGE.parse().ok(), ..client(named) };
            let blamed = blamed.map(|bridge: &str| bridge.parse().unwrap());
            assert_eq!(judge(list, origin), (is_admitted, blamed, None), "{named} in {list:?}");
        }
    }

    #[test]
    fn an_untrusted_proxy_is_rejected_and_noted_if_its_client_would_get_another_verdict() {
        for (list, proxy, named, is_admitted, is_noted) in [
            (&[PRIVATE][..], TUNNEL, STRANGER, false, true),
            (&[OFFICE], TUNNEL, OFFICE, false, true),
            (&[OFFICE, BRIDGE], BRIDGE, STRANGER, false, true),
            (&["127.0.0.1"], "127.0.0.1", STRANGER, false, true),
            (&["::1"], "::1", STRANGER, false, true),
            (&["127.0.0.0/8"], "127.0.0.1", "::1", true, false),
            (&["127.0.0.0/8"], "127.0.0.2", STRANGER, false, true),
            (&["127.0.0.1", "127.0.0.2"], "127.0.0.2", STRANGER, true, false),
            (&["127.0.0.1", "127.0.0.2"], "127.0.0.1", STRANGER, false, true),
            (&["127.0.0.2"], "127.0.0.1", "127.0.0.2", false, true),
            (&[PRIVATE, OFFICE], TUNNEL, OFFICE, true, false),
            (&[OFFICE], TUNNEL, STRANGER, false, false),
            (&[TUNNEL], TUNNEL, STRANGER, true, false),
        ] {
            let mut origin = client(proxy);
            origin.hearsay.client = named.parse().ok();
            let noted = is_noted.then_some(origin.address);
            assert_eq!(judge(list, origin), (is_admitted, None, noted), "{named} behind {proxy} in {list:?}");
        }
    }
}
