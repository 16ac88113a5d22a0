//! `HOST:PORT` addresses.

use std::net::{Ipv4Addr, SocketAddr};

use super::scalar::{is_keyword, trim};
use crate::{Host, Invalid, Port};

/// Parses `HOST:PORT`, with an IPv6 address in brackets (RFC 3986 section 3.2.2).
///
/// # Errors
/// The host or the port is missing or invalid. The caller adds the address to the message.
pub fn host_port(text: &str) -> Result<(Host, Port), Invalid> {
    let (host, port) = split_host_port(text)?;
    Ok((host, port.parse()?))
}

/// Like [`host_port`], but leaves the port unparsed, for listeners that accept port 0.
///
/// # Errors
/// The port is missing, or the host is invalid.
pub fn split_host_port(text: &str) -> Result<(Host, &str), Invalid> {
    let invalid = |reason: &str| Invalid(reason.to_owned());
    if text.contains("://") {
        return Err(invalid("expected an address, not a URL"));
    }

    let (host, port) = trim(text).rsplit_once(':').ok_or_else(|| invalid("the port is missing"))?;
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(inner) if inner.contains(':') => inner,
        Some(_) => return Err(invalid("brackets are for IPv6 addresses only")),
        None if host.contains(':') => {
            return Err(invalid("an IPv6 address needs brackets, followed by a port"));
        }
        None => host,
    };
    Ok((host.parse()?, port))
}

/// Parses `IP:PORT` without a DNS lookup. `localhost` means 127.0.0.1.
///
/// # Errors
/// The text is not such an address.
pub fn socket_address(text: &str) -> Result<SocketAddr, Invalid> {
    let address = match trim(text).split_once(':') {
        Some((host, port)) if is_keyword(host, "localhost") => {
            port.parse().ok().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        }
        _ => trim(text).parse().ok(),
    };
    address.ok_or_else(|| Invalid(format!("{text:?} is not IP:PORT, such as 127.0.0.1:8081 or [::]:8081")))
}
