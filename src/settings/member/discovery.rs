//! The settings of the adapters for other registries' clients.

use std::collections::BTreeSet;

use kenger_adapters::{Adapter, GRPC_PORT_OFFSET, dns};
use kenger_api::AnonymousAccess;

use super::address;
use crate::settings::reader::{Reader, is_off, parse};

#[derive(Debug)]
pub(crate) struct Discovery {
    pub(crate) adapters: BTreeSet<Adapter>,
    pub(crate) consul_datacenter: Option<String>,
    /// `HOST:PORT` for Nacos clients from 2.0 on.
    pub(crate) listen_nacos_grpc: Option<String>,
    pub(crate) dns: Option<dns::Config>,
}

pub(super) fn read(r: &mut Reader, listen_api: &str) -> Discovery {
    r.group("Service discovery");
    let adapters = r
        .setting("adapters")
        .help("Protocols to serve on the API port, comma-separated: consul, envoy, nacos, prometheus, traefik. Give all members the same")
        .default_text("off")
        .list("LIST", |text| if is_off(text) { Ok(None) } else { parse(text).map(Some) });
    let adapters: BTreeSet<_> = adapters.into_iter().flatten().collect();
    let consul_datacenter = r
        .setting("consul_datacenter")
        .help("Name of this data center for Consul clients. Requests for another one are rejected. Give all members the same")
        .default_text("dc1, but reads may name any")
        .optional("NAME", |name| Ok(name.to_ascii_lowercase()));
    let grpc = r
        .setting("listen_nacos_grpc")
        .help("Address for Nacos clients from 2.0 on, if the nacos adapter is on")
        .default_text("listen_api with its port + 1000, where clients expect it")
        .optional("HOST:PORT", address::listen);

    let has_nacos = adapters.contains(&Adapter::Nacos);
    let listen_nacos_grpc = grpc.or_else(|| grpc_address(listen_api)).filter(|_| has_nacos);
    if has_nacos && listen_nacos_grpc.is_none() {
        r.conflict(
            "listen_nacos_grpc",
            "listen_api",
            &format!("is needed, because {listen_api} has no port {GRPC_PORT_OFFSET} above it"),
        );
    }
    let dns = crate::settings::dns::read(r, "listen_dns");
    Discovery { adapters, consul_datacenter, listen_nacos_grpc, dns }
}

pub(super) fn anonymous_access(r: &mut Reader) -> Option<AnonymousAccess> {
    let token_name = r
        .setting("anonymous_token_name")
        .help("Name of the token whose rights the adapters give to clients without credentials")
        .default_text("none")
        .reloaded()
        .optional("NAME", |name| Ok(name.to_owned()));
    let networks = r
        .setting("anonymous_networks")
        .help("Networks from which clients get those rights, comma-separated")
        .default_text("none")
        .reloaded()
        .list("LIST", parse);

    if token_name.is_some() == networks.is_empty() {
        r.wrong("anonymous_networks", "set both anonymous_token_name and anonymous_networks, or neither");
    }
    Some(AnonymousAccess { token_name: token_name?, networks })
}

fn grpc_address(listen_api: &str) -> Option<String> {
    let (host, port) = listen_api.rsplit_once(':')?;
    let port = match port.parse::<u16>().ok()? {
        0 => 0,
        port => port.checked_add(GRPC_PORT_OFFSET)?,
    };
    Some(format!("{host}:{port}"))
}
