//! Reads the header of the PROXY protocol, versions 1 and 2, by which a load balancer names the client of a connection.
//!
//! Section numbers are those of HAProxy's `proxy-protocol.txt`.

use std::net::IpAddr;

use ppp::{PartialResult, v1, v2};

use super::forwarded::Peer;

/// Section 2.1.
const TEXT_BYTES_MAX: usize = 107;
/// Version 2 allows 64 KiB, but load balancers send a few hundred bytes.
const BYTES_MAX: usize = 4 << 10;
/// `PP2_CLIENT_SSL` in section 2.2.6.
const CLIENT_USES_TLS: u8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BadProxyHeader;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProxyHeader {
    pub(crate) bytes: usize,
    /// `None` if the load balancer speaks for itself, as in a health check.
    pub(crate) client: Option<Peer>,
}

/// Reads the header at the beginning of `bytes`. Returns `None` if it is not complete.
pub(crate) fn read_proxy_header(bytes: &[u8]) -> Result<Option<ProxyHeader>, BadProxyHeader> {
    if bytes.starts_with(b"P") { read_text(bytes) } else { read_binary(bytes) }
}

/// `ppp` reports some truncated lines as malformed, so it only gets a whole one.
fn read_text(bytes: &[u8]) -> Result<Option<ProxyHeader>, BadProxyHeader> {
    let Some(end) = memchr::memchr(b'\n', bytes) else {
        let may_become_valid =
            bytes.len() < TEXT_BYTES_MAX && bytes.iter().zip(b"PROXY ").all(|(got, want)| got == want);
        return if may_become_valid { Ok(None) } else { Err(BadProxyHeader) };
    };

    let line = str::from_utf8(&bytes[..=end]).ok().filter(|line| line.is_ascii()).ok_or(BadProxyHeader)?;
    let header =
        v1::Header::try_from(line).ok().filter(|header| header.header == line).ok_or(BadProxyHeader)?;
    let client = match header.addresses {
        v1::Addresses::Tcp4(it) => Some(peer(it.source_address.into(), it.destination_port, false)),
        v1::Addresses::Tcp6(it) => Some(peer(it.source_address.into(), it.destination_port, false)),
        v1::Addresses::Unknown => None,
    };
    Ok(Some(ProxyHeader { bytes: line.len(), client }))
}

fn read_binary(bytes: &[u8]) -> Result<Option<ProxyHeader>, BadProxyHeader> {
    let header = match v2::Header::try_from(&bytes[..bytes.len().min(BYTES_MAX)]) {
        Ok(header) => header,
        Err(error) if error.is_incomplete() && bytes.len() < BYTES_MAX => return Ok(None),
        Err(_) => return Err(BadProxyHeader),
    };

    let is_tls = header.tlvs().map_while(Result::ok).any(|field| {
        field.kind == v2::Type::SSL as u8
            && field.value.first().is_some_and(|client| client & CLIENT_USES_TLS != 0)
    });
    let client = match header.addresses {
        _ if header.command == v2::Command::Local => None,
        v2::Addresses::IPv4(it) => Some(peer(it.source_address.into(), it.destination_port, is_tls)),
        v2::Addresses::IPv6(it) => Some(peer(it.source_address.into(), it.destination_port, is_tls)),
        v2::Addresses::Unix(_) | v2::Addresses::Unspecified => None,
    };
    Ok(Some(ProxyHeader { bytes: header.len(), client }))
}

fn peer(address: IpAddr, port: u16, is_tls: bool) -> Peer {
    Peer { address: address.to_canonical(), port, is_tls }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binary(command: u8, rest: &[u8]) -> Vec<u8> {
        let addresses = [192, 0, 2, 7, 192, 0, 2, 1, 0xc3, 0x50, 1, 0xbb];
        let length = u16::try_from(addresses.len() + rest.len()).unwrap().to_be_bytes();
        [v2::PROTOCOL_PREFIX, &[0x20 | command, 0x11], &length, &addresses, rest].concat()
    }

    #[test]
    fn a_header_is_incomplete_until_its_last_byte() {
        let client = |address: &str, is_tls| Some(peer(address.parse().unwrap(), 443, is_tls));
        for (header, client) in [
            (b"PROXY TCP4 192.0.2.7 192.0.2.1 50000 443\r\n".to_vec(), client("192.0.2.7", false)),
            (b"PROXY TCP6 2001:db8::7 2001:db8::1 50000 443\r\n".to_vec(), client("2001:db8::7", false)),
            (b"PROXY TCP6 ::ffff:192.0.2.7 ::1 50000 443\r\n".to_vec(), client("192.0.2.7", false)),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (binary(1, &[4, 0, 2, 0, 0]), client("192.0.2.7", false)),
            (binary(1, &[0x20, 0, 5, 1, 0, 0, 0, 0]), client("192.0.2.7", true)),
            (binary(0, &[]), None),
        ] {
            for length in 0..header.len() {
                assert_eq!(
                    read_proxy_header(&header[..length]),
                    Ok(None),
                    "{}",
                    header[..length].escape_ascii()
                );
            }
            let followed = [&header[..], b"GET / HTTP/1.1\r\n"].concat();
            assert_eq!(read_proxy_header(&followed), Ok(Some(ProxyHeader { bytes: header.len(), client })));
        }
    }

    #[test]
    fn anything_else_is_rejected() {
        for bytes in [
            b"GET / HTTP/1.1\r\n".to_vec(),
            b"POST".to_vec(),
            vec![0x16, 3, 1],
            b"PROXY TCP4 192.0.2.7 192.0.2.1 50000 443\n".to_vec(),
            b"PROXY TCP4 192.0.2.7 192.0.2.1 50000\r\n".to_vec(),
            b"PROXY TCP4 2001:db8::7 192.0.2.1 50000 443\r\n".to_vec(),
            "PROXY UNKNOWN\r\u{e9}\n".into(),
            [b"PROXY UNKNOWN ", &[b'x'; TEXT_BYTES_MAX][..]].concat(),
            binary(2, &[]),
            binary(1, &[0; BYTES_MAX]),
        ] {
            assert_eq!(read_proxy_header(&bytes), Err(BadProxyHeader), "{}", bytes.escape_ascii());
        }
    }
}
