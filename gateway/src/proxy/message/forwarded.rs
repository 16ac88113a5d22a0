//! Decides who the client of a request is, and tells the node: `X-Real-IP` and `X-Forwarded-*`.
//!
//! `trusted_proxies` selects the peers that may name a client, and `forwarded` the headers that reach the node.

use std::iter;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use httparse::Header;
use kenger_net::is_private;

use super::cdn_loop;
use super::field::elements;
use super::node_urls::Site;
use crate::bridge::is_bridge;
use crate::config::{ClientConfig, ForwardedTrust};
use crate::head::{RequestHead, X_REAL_IP};

const X_FORWARDED_FOR: &str = "x-forwarded-for";
const X_FORWARDED_HOST: &str = "x-forwarded-host";
const X_FORWARDED_PROTO: &str = "x-forwarded-proto";
/// Servers take the scheme from any of these, and gunicorn rejects a request in which they disagree.
const SCHEME_HEADERS: [&str; 4] =
    [X_FORWARDED_PROTO, "x-forwarded-protocol", "x-forwarded-scheme", "x-forwarded-ssl"];
/// Their values for an encrypted connection. Traefik sends `wss` for WebSockets.
const SECURE_SCHEMES: [&[u8]; 4] = [b"https", b"wss", b"ssl", b"on"];
/// Only so many entries at the end of `X-Forwarded-For` are compared with the trusted networks.
const HOPS_MAX: usize = 32;

/// The other end of a connection, according to the socket or a PROXY header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    /// The port that it has connected to.
    pub(crate) port: u16,
    pub(crate) is_tls: bool,
}

/// The client of a request: the peer, or the client that a trusted peer names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) address: IpAddr,
    pub(crate) is_https: bool,
    /// The address is that of a [bridge](crate::bridge), so anybody may be behind it.
    pub(crate) is_bridge: bool,
    /// The bridge that has named the client, unless `trusted_proxies` has its exact address.
    pub(crate) via_bridge: Option<IpAddr>,
    pub(crate) hearsay: Hearsay,
}

/// What a client with a private address says about its own client, although it is no trusted proxy. An allow list
/// rejects an outsider by it, and the operator learns of a proxy that `trusted_proxies` lacks. Public addresses are ignored, or
/// any stranger could raise that problem.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Hearsay {
    pub(crate) client: Option<IpAddr>,
    pub(crate) is_https: bool,
}

/// Writes the forwarding headers for the requests of one client connection.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) peer: Peer,
    is_trusted: bool,
    is_bridge: bool,
    /// See [`Origin::via_bridge`]. It has sent a PROXY header.
    via_bridge: Option<IpAddr>,
    /// `Keep` only for a trusted peer.
    mode: ForwardedTrust,
    peer_text: Box<str>,
    /// The header lines for requests whose client is the peer, up to the value of `X-Forwarded-Port`.
    direct_lines: Box<str>,
}

/// The header lines of a request. Each lookup iterates over a clone, so nothing is collected.
pub(super) trait Lines<'a>: DoubleEndedIterator<Item = &'a Header<'a>> + Clone {
    fn values(&self, name: &'static str) -> impl DoubleEndedIterator<Item = &'a [u8]> {
        self.clone().filter(move |line| line.name.eq_ignore_ascii_case(name)).map(|line| line.value)
    }

    /// Returns the last element of a list, which is the one that the nearest proxy has added.
    fn last_element(&self, name: &'static str) -> Option<&'a [u8]> {
        self.values(name).next_back().map(|value| elements(value).next_back().unwrap_or_default())
    }

    /// Returns the scheme that any of the usual headers names.
    fn scheme(&self) -> Option<&'a [u8]> {
        let header = SCHEME_HEADERS.into_iter().find_map(|name| self.last_element(name));
        header.or_else(|| self.parameter(b"proto="))
    }

    /// Returns the last parameter of `Forwarded` (RFC 7239, section 4) with a prefix such as `proto=`.
    fn parameter(&self, prefix: &[u8]) -> Option<&'a [u8]> {
        let pairs =
            self.values("forwarded").flat_map(|value| value.split(|byte| matches!(byte, b',' | b';')));
        pairs.rev().find_map(|pair| {
            let (name, value) = pair.trim_ascii().split_at_checked(prefix.len())?;
            let unquoted = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
            name.eq_ignore_ascii_case(prefix).then(|| unquoted.unwrap_or(value))
        })
    }
}

impl<'a, I: DoubleEndedIterator<Item = &'a Header<'a>> + Clone> Lines<'a> for I {}

impl Peer {
    /// Returns whether `trusted_proxies` lists the peer.
    pub(crate) fn is_listed(self, config: &ClientConfig) -> bool {
        is_listed(self.address, config)
    }

    pub(crate) fn origin(self) -> Origin {
        Origin {
            address: self.address,
            is_https: self.is_tls,
            is_bridge: false,
            via_bridge: None,
            hearsay: Hearsay::default(),
        }
    }
}

impl Origin {
    pub(crate) fn scheme(self) -> &'static str {
        scheme(self.is_https)
    }
}

impl Forwarded {
    pub(crate) fn new(config: &ClientConfig, peer: Peer) -> Self {
        let trusts_all = config.forwarded == ForwardedTrust::Keep && config.trusted_proxies.is_empty();
        let is_trusted = trusts_all || peer.is_listed(config);
        let mode = match config.forwarded {
            ForwardedTrust::Keep if !is_trusted => ForwardedTrust::Append,
            mode => mode,
        };

        let peer_text = peer.address.to_string();
        let direct_lines = format!(
            "{X_REAL_IP}: {peer_text}\r\n{X_FORWARDED_PROTO}: {}\r\nx-forwarded-port: ",
            peer.origin().scheme()
        );
        Self {
            peer,
            is_trusted,
            is_bridge: is_bridge(peer.address),
            via_bridge: None,
            mode,
            peer_text: peer_text.into(),
            direct_lines: direct_lines.into(),
        }
    }

    /// Makes the client that a PROXY header names the peer.
    pub(crate) fn for_client(&self, config: &ClientConfig, client: Peer) -> Self {
        let peer = Peer { is_tls: client.is_tls || self.peer.is_tls, ..client };
        Self { via_bridge: self.unlisted_bridge(config), ..Self::new(config, peer) }
    }

    /// Returns the [`Origin::via_bridge`] of a client whom the peer names.
    fn unlisted_bridge(&self, config: &ClientConfig) -> Option<IpAddr> {
        let is_unlisted = self.is_bridge && !config.trusted_proxies.contains(&self.peer.address.into());
        self.via_bridge.or(is_unlisted.then_some(self.peer.address))
    }

    #[cfg(any(test, fuzzing))]
    pub(crate) fn example(config: &ClientConfig) -> Self {
        Self::new(config, Peer { address: [192, 0, 2, 1].into(), port: 18_080, is_tls: false })
    }

    /// Returns whether the peer is a proxy whose forwarding headers reach the node.
    pub(super) fn is_kept(&self) -> bool {
        self.mode == ForwardedTrust::Keep
    }

    /// Returns whether a forwarding header other than `X-Forwarded-For` reaches the node.
    pub(super) fn keeps(&self, name: &str, config: &ClientConfig) -> bool {
        // Cloud load balancers forward whatever `X-Real-IP` the client sends.
        self.is_kept() && (config.trusted_proxies.is_empty() || !name.eq_ignore_ascii_case(X_REAL_IP))
    }

    /// Appends the gateway's forwarding headers, and returns the client that they name. `received` is empty if the
    /// request has no forwarding header.
    pub(super) fn write<'a>(
        &self,
        head: &mut RequestHead,
        host: Option<&[u8]>,
        received: &impl Lines<'a>,
        config: &ClientConfig,
    ) -> Origin {
        let keeps = self.is_kept();
        let has_received = received.clone().next().is_some();
        let origin = if keeps || (self.is_trusted && has_received) {
            // The listener's port is not the one that the client used. Applications would build wrong URLs from it.
            let (address, next) = self.write_address(head, received, config);
            Origin {
                address,
                is_https: self.write_scheme(head, received),
                is_bridge: is_bridge(address),
                via_bridge: self.unlisted_bridge(config),
                hearsay: Hearsay { client: next.filter(|_| is_private(address)), is_https: false },
            }
        } else {
            head.push(self.direct_lines.as_bytes());
            self.write_port(head, host);
            let may_be_proxy = has_received && is_private(self.peer.address);
            Origin {
                is_bridge: self.is_bridge,
                via_bridge: self.via_bridge,
                hearsay: if may_be_proxy { Hearsay::of(received) } else { Hearsay::default() },
                ..self.peer.origin()
            }
        };

        let has_host = keeps
            && received.last_element(X_FORWARDED_HOST).or_else(|| received.parameter(b"host=")).is_some();
        if let Some(host) = host.filter(|_| !has_host) {
            head.push_line(X_FORWARDED_HOST.as_bytes(), host);
        }

        if self.mode == ForwardedTrust::Replace {
            head.push_address(X_FORWARDED_FOR, origin.address);
        } else {
            head.push(b"x-forwarded-for: ");
            for value in received.values(X_FORWARDED_FOR) {
                head.push(value);
                head.push(b", ");
            }
            head.push(self.peer_text.as_bytes());
            head.push(b"\r\n");
        }
        origin
    }

    /// Appends the headers of a forwarded request to one that the gateway itself makes.
    pub(crate) fn write_own(&self, head: &mut RequestHead, host: &[u8], config: &ClientConfig) {
        self.write(head, Some(host), &[].iter(), config);
        head.push_line(b"cdn-loop", cdn_loop::own_name().as_bytes());
    }

    /// Writes the port of the client's URL. That of the listener differs if ports are mapped, as for a container.
    fn write_port(&self, head: &mut RequestHead, host: Option<&[u8]>) {
        // A load balancer that ends TLS may say so only by the port in its PROXY header.
        let is_https = self.peer.is_tls || self.peer.port == 443;
        let named = host.and_then(|authority| Site { is_https, authority }.port());
        head.push(itoa::Buffer::new().format(named.unwrap_or(self.peer.port)).as_bytes());
        head.push(b"\r\n");
    }

    /// Completes `X-Real-IP` behind a trusted proxy. Splits and affinity read this header. Returns the client, and whom
    /// this client names before itself in `X-Forwarded-For`.
    fn write_address<'a>(
        &self,
        head: &mut RequestHead,
        received: &impl Lines<'a>,
        config: &ClientConfig,
    ) -> (IpAddr, Option<IpAddr>) {
        if self.keeps(X_REAL_IP, config)
            && let Some(kept) = received.values(X_REAL_IP).next()
        {
            return (parse_address(kept).unwrap_or(self.peer.address), None);
        }

        // Each trusted proxy vouches for the entry before its own. Anything further left may be forged.
        let mut client = self.peer.address;
        let entries = received.values(X_FORWARDED_FOR).flat_map(elements).rev();
        let mut addresses = entries.take(HOPS_MAX).map_while(parse_address).fuse();
        for address in addresses.by_ref() {
            client = address;
            if !is_listed(address, config) {
                break;
            }
        }
        head.push_address(X_REAL_IP, client);
        (client, Hearsay::client_among(addresses))
    }

    /// Completes `X-Forwarded-Proto` behind a trusted proxy. Only headers that the node sees count, so both agree. Returns
    /// whether the client has used HTTPS.
    fn write_scheme<'a>(&self, head: &mut RequestHead, received: &impl Lines<'a>) -> bool {
        let keeps = self.is_kept();
        let named = if keeps { received.scheme() } else { received.last_element(X_FORWARDED_PROTO) };

        let is_https = named.map_or(self.peer.is_tls, is_secure);
        if !keeps || named.is_none() {
            head.push_line(X_FORWARDED_PROTO.as_bytes(), scheme(is_https).as_bytes());
        }
        is_https
    }
}

impl Hearsay {
    fn of<'a>(received: &impl Lines<'a>) -> Self {
        let entries = received.values(X_FORWARDED_FOR).flat_map(elements).rev();
        let others = received.last_element(X_REAL_IP).into_iter().chain(received.parameter(b"for="));
        Self {
            client: Self::client_among(entries.take(HOPS_MAX).chain(others).filter_map(parse_address)),
            is_https: received.scheme().is_some_and(is_secure),
        }
    }

    /// Returns the nearest public address, or else the nearest one. Private ones may be further proxies, such as a tunnel in
    /// front of nginx.
    fn client_among(mut nearest_first: impl Iterator<Item = IpAddr>) -> Option<IpAddr> {
        let nearest = nearest_first.next()?;
        iter::once(nearest).chain(nearest_first).find(|address| !is_private(*address)).or(Some(nearest))
    }
}

fn scheme(is_https: bool) -> &'static str {
    if is_https { "https" } else { "http" }
}

fn is_secure(scheme: &[u8]) -> bool {
    SECURE_SCHEMES.iter().any(|secure| scheme.eq_ignore_ascii_case(secure))
}

fn is_listed(address: IpAddr, config: &ClientConfig) -> bool {
    config.trusted_proxies.iter().any(|network| network.contains(address))
}

/// Parses an entry of `X-Forwarded-For`. Some proxies add the client's port, and brackets or a zone to an IPv6 address.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let parse = |text: &str| match text.parse::<Ipv4Addr>() {
        Ok(address) => Some(address.into()),
        Err(_) => {
            Some(text.trim_matches(['[', ']']).split('%').next()?.parse::<Ipv6Addr>().ok()?.to_canonical())
        }
    };

    let entry = str::from_utf8(entry).ok()?;
    parse(entry).or_else(|| parse(entry.rsplit_once(':')?.0))
}
