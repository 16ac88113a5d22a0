//! Measures the adapters for other registries' clients, each on a dedicated cluster.

pub(crate) mod dns;
pub(crate) mod nacos;

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use crate::cluster::{Addresses, Product};
use crate::http::Server;
use crate::lab::Lab;
use crate::members::Kenger;

/// Members with the adapters. Their other ports have the API's number, on other loopback addresses.
pub(crate) struct WithAdapters;

pub(crate) fn grpc_address(api: SocketAddr) -> SocketAddr {
    (Ipv4Addr::new(127, 0, 0, 2), api.port()).into()
}

pub(crate) fn dns_address(api: SocketAddr) -> SocketAddr {
    (Ipv4Addr::new(127, 0, 0, 3), api.port()).into()
}

impl Product for WithAdapters {
    const NAME: &'static str = Kenger::NAME;
    const TOKEN: Option<&'static str> = Kenger::TOKEN;

    fn command(lab: &Lab, members: &[Addresses], place: usize, name: &str) -> Command {
        let api = members[place].api;
        let mut command = Kenger::command(lab, members, place, name);
        command.args(["--adapters=consul,nacos,prometheus", "--dns-zones=consul"]);
        command.arg(format!("--listen-nacos-grpc={}", grpc_address(api)));
        command.arg(format!("--listen-dns={}", dns_address(api)));
        command
    }

    fn leader(servers: &[Server]) -> Option<usize> {
        Kenger::leader(servers)
    }

    fn is_ready(server: &Server) -> bool {
        Kenger::is_ready(server)
    }

    fn write(server: &Server, n: u64) -> bool {
        Kenger::write(server, n)
    }
}
