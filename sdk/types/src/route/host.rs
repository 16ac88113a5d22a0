//! The hosts of routes and requests.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::Invalid;
use crate::name::{is_host_label, text};
use crate::schema::string;

/// RFC 1035, section 2.3.4, without the final dot.
pub(super) const DOMAIN_MAX_BYTES: usize = 253;

text!(
    /// The host of a route, in lower case: a domain, an IP address (IPv6 in brackets), `*.example.com` for subdomains
    /// of any depth, or `*` for all hosts.
    HostPattern,
    read_pattern,
    string(1, DOMAIN_MAX_BYTES, "^[!-~]+$")
);

impl HostPattern {
    /// Returns the domain; `None` for a wildcard or an IP address.
    pub fn dns_name(&self) -> Option<&str> {
        Some(self.as_str()).filter(|host| !host.starts_with('*') && ip_literal(host).is_none())
    }

    /// Returns what follows the `*` of a wildcard, such as `.example.com`.
    pub fn wildcard_suffix(&self) -> Option<&str> {
        self.as_str().strip_prefix('*')
    }
}

fn read_pattern(text: &str) -> Result<String, Invalid> {
    let pattern = match text.strip_prefix("*.") {
        Some(suffix) => domain(suffix).map(|suffix| format!("*.{suffix}")),
        None if text == "*" => Some(text.to_owned()),
        None if text == "_" => {
            return Err(Invalid("\"_\" is not a host; write '*' for all hosts".to_owned()));
        }
        None => canonical_host(text),
    };

    pattern.filter(|pattern| pattern.len() <= DOMAIN_MAX_BYTES).ok_or_else(|| {
        Invalid(if !text.is_ascii() {
            format!("the host {text:?} is not ASCII; write it in Punycode (xn--…)")
        } else if split_port(text.as_bytes()).1.is_some() {
            format!("the host {text:?} has a port; omit it, because a route applies to all ports")
        } else {
            format!("{text:?} is not a host such as shop.example.com, *.example.com or *")
        })
    })
}

/// Returns a domain or an IP address as URLs spell it.
pub(super) fn canonical_host(text: &str) -> Option<String> {
    ip_literal(text).or_else(|| domain(text))
}

fn domain(text: &str) -> Option<String> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let is_numeric = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let is_valid = !is_numeric && text.len() <= DOMAIN_MAX_BYTES && text.split('.').all(is_host_label);
    is_valid.then(|| text.to_ascii_lowercase())
}

fn ip_literal(text: &str) -> Option<String> {
    match text.strip_prefix('[') {
        Some(rest) => Some(format!("[{}]", rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?)),
        None => Some(text.parse::<Ipv4Addr>().ok()?.to_string()),
    }
}

/// Splits `host[:port]` (RFC 3986, section 3.2.3).
pub(super) fn split_port(authority: &[u8]) -> (&[u8], Option<&[u8]>) {
    match authority.iter().rposition(|byte| !byte.is_ascii_digit()) {
        Some(colon) if authority[colon] == b':' => (&authority[..colon], Some(&authority[colon + 1..])),
        _ => (authority, None),
    }
}

/// Returns the host of a request without its port and final dots.
pub(super) fn request_host(authority: &[u8]) -> &[u8] {
    let (mut host, _) = split_port(authority);
    while let [rest @ .., b'.'] = host {
        host = rest;
    }
    host
}
