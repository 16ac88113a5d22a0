//! The headers that tell a node about the client: `X-Real-IP` and `X-Forwarded-*`.

use std::net::IpAddr;

use super::field::elements;
use crate::config::ForwardedTrust;
use crate::head::RequestHead;
use crate::routing::X_REAL_IP;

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
    pub(super) has_real_ip: bool,
}

impl Received {
    pub(super) fn add_forwarded_for(&mut self, value: &[u8]) {
        self.chain.extend_from_slice(value);
        self.chain.extend_from_slice(b", ");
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

    /// Appends the gateway's forwarding headers. Behind another proxy, the scheme, host and port of this connection
    /// are not those that the client used, so they are omitted: applications would build wrong URLs from them.
    pub(super) fn write(&self, head: &mut RequestHead, host: Option<&[u8]>, received: &Received) {
        if self.trust != ForwardedTrust::Keep {
            head.push(self.lines.as_bytes());
            if let Some(host) = host {
                head.push_line(b"x-forwarded-host", host);
            }
        } else if !received.has_real_ip {
            // Splits by client address read this header.
            head.push_line(X_REAL_IP.as_bytes(), received.client().unwrap_or(&self.peer).as_bytes());
        }

        for part in [b"x-forwarded-for: ", &received.chain[..], self.peer.as_bytes(), b"\r\n"] {
            head.push(part);
        }
    }
}
