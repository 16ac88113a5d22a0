//! Chooses the address at which gateways reach a container.

use std::net::{IpAddr, SocketAddr};

use kenger_types::{Host, Port};

use crate::containers::container::Container;

/// Where the gateways are.
pub(super) struct Topology {
    /// The networks that this machine's gateway and agent have joined. Never empty.
    pub(super) networks: Vec<String>,
    /// This machine's address, if there are others.
    pub(super) address: Option<IpAddr>,
}

#[derive(Clone, PartialEq)]
pub(super) struct Placement {
    pub(super) host: Host,
    pub(super) port: Port,
    /// Avoids a published port if it can: Docker's proxy accepts connections there before the server does.
    pub(super) probe: SocketAddr,
    /// There are other machines, and their gateways cannot reach the host.
    pub(super) is_unpublished: bool,
}

impl Placement {
    /// Returns the published address, if the node has one.
    pub(super) fn published(&self) -> Option<SocketAddr> {
        published(&self.host, self.port)
    }
}

pub(super) fn published(host: &Host, port: Port) -> Option<SocketAddr> {
    host.address().map(|ip| SocketAddr::new(ip, port.get()))
}

impl Topology {
    pub(super) fn place(&self, container: &Container, port: Port) -> Option<Placement> {
        let shared = self.networks.iter().filter_map(|name| container.network_settings.networks.get(name));
        let direct =
            shared.flat_map(|endpoint| [&endpoint.ipv4, &endpoint.ipv6]).find_map(|ip| ip.parse().ok());
        let direct = direct.map(|ip| SocketAddr::new(ip, port.get()));

        Some(match self.published(container, port) {
            Some(published) => Placement {
                host: published.ip().to_string().parse().ok()?,
                port: Port::new(published.port()).ok()?,
                probe: direct.unwrap_or(published),
                is_unpublished: false,
            },
            None => Placement {
                host: dns_name(container)?,
                port,
                probe: direct?,
                is_unpublished: self.address.is_some(),
            },
        })
    }

    fn published(&self, container: &Container, port: Port) -> Option<SocketAddr> {
        let machine = self.address?;
        if container.network_settings.networks.contains_key("host") {
            return Some(SocketAddr::new(machine, port.get()));
        }

        let bindings = container.network_settings.ports.get(&format!("{port}/tcp"))?.as_ref()?;
        // Behind NAT, a binding has another address than the machine.
        let fits = |ip: IpAddr| !ip.is_loopback() && ip.is_ipv4() == machine.is_ipv4();
        let exact = bindings.iter().find(|binding| binding.host_ip.parse() == Ok(machine));
        let binding =
            exact.or_else(|| bindings.iter().find(|binding| binding.host_ip.parse().is_ok_and(fits)))?;
        Some(SocketAddr::new(machine, binding.host_port.parse().ok()?))
    }
}

/// Docker's DNS resolves a container's id. Unlike its IP address and its name, that never passes to another container.
fn dns_name(container: &Container) -> Option<Host> {
    // Resolvers read digits alone as an IPv4 address.
    let is_number = container.id().bytes().all(|byte| byte.is_ascii_digit());
    if is_number { container.name() } else { container.id() }.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_published_port_is_used_only_if_other_machines_reach_it() {
        let machine = Some("192.0.2.1");
        for (id, network, bound, address, expected) in [
            ("00000000000aff", "kenger", "0.0.0.0", None, Some("00000000000a:80")),
            ("000000000001ff", "kenger", "0.0.0.0", None, Some("shop_web_1:80")),
            ("a", "other", "0.0.0.0", None, None),
            ("a", "other", "0.0.0.0", machine, Some("192.0.2.1:4000")),
            ("a", "kenger", "10.0.0.1", machine, Some("192.0.2.1:4000")),
            ("a", "kenger", "127.0.0.1", machine, Some("a:80")),
            ("a", "kenger", "::", machine, Some("a:80")),
            ("a", "host", "", machine, Some("192.0.2.1:80")),
        ] {
            let container = json!({"Id": id, "Name": "/shop_web_1", "NetworkSettings": {
                "Networks": {"backend": {"IPAddress": "10.1.0.2"}, network: {"IPAddress": "10.2.0.2"}},
                "Ports": {"80/tcp": [{"HostIp": bound, "HostPort": "4000"}], "81/tcp": null},
            }});
            let topology = Topology {
                networks: vec!["kenger".to_owned()],
                address: address.map(|ip| ip.parse().unwrap()),
            };
            let placement =
                topology.place(&serde_json::from_value(container).unwrap(), "80".parse().unwrap());
            assert_eq!(placement.map(|placed| placed.host.authority(placed.port)).as_deref(), expected);
        }
    }
}
