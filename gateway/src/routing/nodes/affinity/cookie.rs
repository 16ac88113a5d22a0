//! The affinity cookie: `kenger-node-SCOPE=OFFSET.NODE`, with hexadecimal numbers. It ends with the browser's session.
//!
//! It is not signed: a client can only name a node that some client was given, and only while that node serves its version.
//! Gateways of adjacent releases must be able to read each other's cookies.

use std::io::Write;

use super::{NodeKey, PLACES};
use crate::head::RequestHead;

const PREFIX: &str = "kenger-node-";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeCookie {
    pub(super) offset: u16,
    pub(super) node: NodeKey,
}

/// The name depends on the namespace, because all ports and routes of a host share cookies (RFC 6265, section 8.5).
#[derive(Debug, Clone, Copy)]
pub(super) struct CookieName {
    scope: u32,
}

impl CookieName {
    pub(super) fn new(namespace_hash: u64) -> Self {
        Self { scope: (namespace_hash >> 32) as u32 }
    }

    /// Returns the first valid cookie of a request.
    pub(super) fn find(self, head: &RequestHead) -> Option<NodeCookie> {
        head.cookies().find_map(|pair| self.parse(pair))
    }

    fn parse(self, pair: &[u8]) -> Option<NodeCookie> {
        let (scope, value) = str::from_utf8(pair.strip_prefix(PREFIX.as_bytes())?).ok()?.split_once('=')?;
        let (offset, node) =
            value.split_once('.').filter(|_| u32::from_str_radix(scope, 16) == Ok(self.scope))?;
        Some(NodeCookie {
            offset: u16::from_str_radix(offset, 16).ok().filter(|offset| *offset < PLACES)?,
            node: NodeKey(u64::from_str_radix(node, 16).ok()?),
        })
    }

    /// Appends a `Set-Cookie` line. The cookie grants nothing, so pages of other sites may send it too, which browsers allow only
    /// with `Secure`.
    pub(super) fn write(self, cookie: NodeCookie, is_https: bool, out: &mut Vec<u8>) {
        let same_site = if is_https { "None; Secure" } else { "Lax" };
        // Writing to a vector cannot fail.
        let _ = write!(
            out,
            "set-cookie: {PREFIX}{:08x}={:04x}.{:016x}; Path=/; HttpOnly; SameSite={same_site}\r\n",
            self.scope, cookie.offset, cookie.node.0
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable_and_anything_else_is_ignored() {
        let name = CookieName::new(0xab << 32);
        let cookie = NodeCookie { offset: 9_999, node: NodeKey(0xc0ffee) };
        let mut line = Vec::new();
        name.write(cookie, true, &mut line);
        assert_eq!(
            String::from_utf8(line).unwrap(),
            "set-cookie: kenger-node-000000ab=270f.0000000000c0ffee; Path=/; HttpOnly; SameSite=None; Secure\r\n"
        );
        assert_eq!(name.parse(b"kenger-node-000000ab=270f.0000000000c0ffee"), Some(cookie));

        for rest in ["ac=1.1", "ab=2710.1", "ab=1", "ab=1.", "ab=1.1.1", "ab=1.10000000000000000", "ab=节.点"]
        {
            assert_eq!(name.parse(format!("kenger-node-000000{rest}").as_bytes()), None, "{rest}");
        }
    }
}
