//! The headers that tell a node about the client: `X-Real-IP` and `X-Forwarded-*`.

use std::net::IpAddr;

use super::field::elements;
use crate::config::ForwardedTrust;
use crate::head::RequestHead;
use crate::routing::X_REAL_IP;

/// Servers take the scheme from any of these, and gunicorn rejects a request in which they disagree.
const SCHEME_HEADERS: [&str; 4] =
    ["x-forwarded-proto", "x-forwarded-protocol", "x-forwarded-scheme", "x-forwarded-ssl"];

/// Writes the forwarding headers for the requests of one client connection.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(super) trust: ForwardedTrust,
    /// The address of the client, or of another proxy before this gateway.
    peer: String,
    /// The header lines that describe this connection.
    lines: String,
}

/// The forwarding headers that were accepted from a request.
#[derive(Default)]
pub(super) struct Received {
    /// The values of `X-Forwarded-For`, each followed by a separator.
    chain: Vec<u8>,
    has_real_ip: bool,
    has_scheme: bool,
    has_host: bool,
}

impl Received {
    pub(super) fn add_forwarded_for(&mut self, value: &[u8]) {
        self.chain.extend_from_slice(value);
        self.chain.extend_from_slice(b", ");
    }

    /// Notes what a header of a trusted proxy says about the client's request.
    pub(super) fn note(&mut self, name: &str, value: &[u8]) {
        let is = |other: &str| name.eq_ignore_ascii_case(other);
        // RFC 7239, section 5.
        let has_parameter = |parameter: &[u8]| {
            is("forwarded") && value.windows(parameter.len()).any(|part| part.eq_ignore_ascii_case(parameter))
        };

        self.has_real_ip |= is(X_REAL_IP);
        self.has_scheme |= SCHEME_HEADERS.into_iter().any(is) || has_parameter(b"proto=");
        self.has_host |= is("x-forwarded-host") || has_parameter(b"host=");
    }

    /// Returns the client address that the previous proxy saw. Earlier entries may be forged by that client.
    fn client(&self) -> Option<&str> {
        let entry = str::from_utf8(elements(&self.chain).last()?).ok()?;
        let is_address = |text: &&str| text.parse::<IpAddr>().is_ok();
        let without_port = || Some(entry.rsplit_once(':')?.0.trim_matches(['[', ']']));
        Some(entry).filter(is_address).or_else(|| without_port().filter(is_address))
    }
}

impl Forwarded {
    /// The client has connected to `port`.
    pub(crate) fn new(trust: ForwardedTrust, peer: String, port: u16) -> Self {
        let lines = format!("{X_REAL_IP}: {peer}\r\nx-forwarded-proto: http\r\nx-forwarded-port: {port}\r\n");
        Self { trust, peer, lines }
    }

    /// Appends the gateway's forwarding headers. Behind another proxy, the listener's port is not the one that the
    /// client used, so it is omitted: applications would build wrong URLs from it.
    pub(super) fn write(&self, head: &mut RequestHead, host: Option<&[u8]>, received: &Received) {
        if self.trust == ForwardedTrust::Keep {
            if !received.has_real_ip {
                // Splits by client address read this header.
                head.push_line(X_REAL_IP.as_bytes(), received.client().unwrap_or(&self.peer).as_bytes());
            }
            if !received.has_scheme {
                head.push_line(b"x-forwarded-proto", b"http");
            }
        } else {
            head.push(self.lines.as_bytes());
        }
        if let Some(host) = host.filter(|_| !received.has_host) {
            head.push_line(b"x-forwarded-host", host);
        }

        for part in [b"x-forwarded-for: ", &received.chain[..], self.peer.as_bytes(), b"\r\n"] {
            head.push(part);
        }
    }
}
