//! The listeners of a gateway: `listen`, `http`, `https` and `tcp`, and their options.

use std::net::{Ipv4Addr, SocketAddr};

use kenger_gateway::Config;
use kenger_gateway::config::{ListenerConfig, ListenerKind};
use kenger_types::NamespaceName;
use kenger_types::limits::FILTER_MAX_NAMESPACES;
use kenger_types::parse::{socket_address, trim};
use serde::Deserialize;

use crate::settings::reader::{Reader, parse};

/// A listener in the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListenerTable {
    address: String,
    namespace: String,
}

pub(super) fn read(r: &mut Reader, config: &mut Config) {
    config.listeners = listeners(r);
    check(r, &config.listeners);

    config.group = r.setting("group").help("Group of routes that the http and https listeners serve").or(
        config.group.clone(),
        "NAME",
        parse,
    );
    if !config.group.is_default() && !config.has_routes() {
        r.warnings.push("group has no effect without an http or https listener".to_owned());
    }

    config.proxy.client.trusted_proxies = r
        .setting("trusted_proxies")
        .help("Networks of the proxies that may name the client address and scheme, comma-separated, such as 10.0.0.0/8")
        .list("LIST", parse);
    proxy_protocol(r, config);
}

/// `listen` comes first, because the first listener names the cache file.
fn listeners(r: &mut Reader) -> Vec<ListenerConfig> {
    let table = |ListenerTable { address, namespace }| format!("{address}={namespace}");
    let listen = r
        .setting("listen")
        .help(
            "Address to listen on, and the namespace that serves its requests. The flag can be repeated. \
             The file also accepts [[listen]] tables with address and namespace",
        )
        .tables(table)
        .list("IP:PORT=NAMESPACE", |text| fixed(text, ListenerKind::Namespace, "0.0.0.0:18080=web"));
    let http = r
        .setting("http")
        .help("Address that serves routes over HTTP, such as :80 for all IPv4 and IPv6 addresses. The flag can be repeated")
        .list("[IP]:PORT", |text| routed(text, ListenerKind::Http));
    let https = r
        .setting("https")
        .help("Address that serves routes over HTTPS, such as :443. The http listeners then redirect to it. The flag can be repeated")
        .list("[IP]:PORT", |text| routed(text, ListenerKind::Https));
    let tcp = r
        .setting("tcp")
        .help("Address whose TCP connections are forwarded to a namespace, such as :5432=db. The flag can be repeated")
        .tables(table)
        .list("[IP]:PORT=NAMESPACE", |text| fixed(text, ListenerKind::Tcp, ":5432=db"));
    [listen, http, https, tcp].concat()
}

fn fixed(
    text: &str,
    kind: fn(NamespaceName) -> ListenerKind,
    example: &str,
) -> Result<ListenerConfig, String> {
    let (address, namespace) = text
        .rsplit_once('=')
        .ok_or_else(|| format!("{text:?} is not IP:PORT=NAMESPACE, such as {example}"))?;
    let namespace = namespace.trim().parse().map_err(|error| format!("{text:?}: {error}"))?;
    listener(address, kind(namespace))
}

fn routed(text: &str, kind: ListenerKind) -> Result<ListenerConfig, String> {
    if text.contains('=') {
        return Err(format!(
            "{text:?} names a namespace, but routes select it: write only the address, and see `kengerctl route set`"
        ));
    }
    listener(text, kind)
}

fn listener(text: &str, kind: ListenerKind) -> Result<ListenerConfig, String> {
    Ok(match port_only(text) {
        Some(port) => ListenerConfig {
            dual_stack: true,
            ..ListenerConfig::new((Ipv4Addr::UNSPECIFIED, port).into(), kind)
        },
        None => ListenerConfig::new(socket_address(text)?, kind),
    })
}

/// Parses `:80` as in Caddy, and `80` and `*:80` as in nginx.
fn port_only(text: &str) -> Option<u16> {
    let text = trim(text);
    text.strip_prefix("*:").or_else(|| text.strip_prefix(':')).unwrap_or(text).parse().ok()
}

fn check(r: &mut Reader, listeners: &[ListenerConfig]) {
    if listeners.is_empty() && !is_any_wrong(r) {
        r.wrong(
            "listen",
            "at least one listener is needed, such as 0.0.0.0:18080=web, or --http :80 for routes",
        );
    }
    if let Some(excess) = listeners.get(FILTER_MAX_NAMESPACES) {
        let what = format!("{} are more than the {FILTER_MAX_NAMESPACES} allowed", listeners.len());
        return r.wrong(excess.kind.setting(), &what);
    }

    for (index, listener) in listeners.iter().enumerate() {
        let Some(earlier) = listeners[..index].iter().find(|earlier| overlaps(earlier, listener)) else {
            continue;
        };
        let setting = listener.kind.setting();
        let what = match earlier.kind.setting() {
            other if other == setting => format!("{} is listed twice", listener.address),
            other => format!("{} is already used by {other}; choose another port", listener.address),
        };
        r.wrong(setting, &what);
    }
}

fn overlaps(a: &ListenerConfig, b: &ListenerConfig) -> bool {
    let is_same_port = a.address.port() != 0 && a.address.port() == b.address.port();
    is_same_port && (a.address == b.address || a.dual_stack || b.dual_stack)
}

fn is_any_wrong(r: &Reader) -> bool {
    ["listen", "http", "https", "tcp"].iter().any(|key| r.is_wrong(key))
}

fn proxy_protocol(r: &mut Reader, config: &mut Config) {
    let addresses: Vec<SocketAddr> = config.listeners.iter().map(|listener| listener.address).collect();
    let are_all_known = !is_any_wrong(r);
    let select = |text: &str| {
        let is_named = |address: &SocketAddr| {
            port_only(text) == Some(address.port())
                || socket_address(text).is_ok_and(|named| named == *address)
        };
        let selected: Vec<_> = addresses.iter().copied().filter(is_named).collect();
        if selected.is_empty() && are_all_known {
            return Err(format!(
                "{text:?} is not the port or address of a listener; list them, such as 80,443"
            ));
        }
        Ok(selected)
    };
    let selected = r
        .setting("proxy_protocol")
        .help("Ports or addresses of the listeners that require the PROXY protocol, such as 80,443. They accept only trusted_proxies")
        .list("LIST", select)
        .concat();

    for listener in &mut config.listeners {
        listener.proxy_protocol = selected.contains(&listener.address);
    }
    if !selected.is_empty() && config.proxy.client.trusted_proxies.is_empty() {
        r.conflict(
            "proxy_protocol",
            "trusted_proxies",
            "would reject all connections: set trusted_proxies to the networks of the load balancer",
        );
    }
}
