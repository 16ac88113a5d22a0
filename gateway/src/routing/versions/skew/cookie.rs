//! The version cookie: `kenger-SCOPE=ROLLOUT.RANK.SIDE[.TIME.PATH[.moved]]`, with hexadecimal numbers.
//!
//! It is not signed: a client can draw ranks until it gets the canary anyway. Gateways of adjacent releases must be able to read
//! each other's cookies.

use kenger_types::rollout::Rollout;
use kenger_types::{ClusterId, NamespaceName, Share};
use sha2::{Digest, Sha256};

use crate::routing::versions::release::Side;

/// The client keeps its rank for a day after its last page.
pub(super) const LIFETIME_SECONDS: u32 = 86_400;
const ATTRIBUTES: &[u8] = b"; Path=/; Max-Age=86400; HttpOnly; SameSite=Lax";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct VersionCookie {
    /// From 0 to 9999. The client moves to the canary when the share exceeds it.
    pub(super) rank: u16,
    /// The version that served the last page, or the last response if there was no page yet.
    pub(super) side: Side,
    pub(super) page: Option<Page>,
}

/// The last page that a client has loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Page {
    /// Unix time in seconds.
    pub(super) loaded_at: u32,
    pub(super) path_hash: u32,
    /// The page before it came from the other version.
    pub(super) has_moved: bool,
}

impl Page {
    /// Returns the `path_hash` that stands for a page to which a form's response has redirected, until that is loaded. A further field
    /// would make the cookie unreadable for gateways that are not upgraded yet.
    pub(super) fn announced(page_hash: u32) -> u32 {
        !page_hash
    }

    /// A time in the future counts as an age too, so that a wrong clock cannot pin a client.
    pub(super) fn age_seconds(self, now: u32) -> u32 {
        now.abs_diff(self.loaded_at)
    }
}

/// Reads and writes the cookies of one rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CookieFormat {
    /// The name, and the value up to the rank.
    prefix: String,
}

impl CookieFormat {
    /// The name depends on the namespace, because all ports of a host share cookies (RFC 6265, section 8.5). The namespaces of one
    /// release use the same cookie. It does not depend on the rollout, so that cookies do not accumulate.
    pub(super) fn new(cluster_id: ClusterId, namespace: &NamespaceName, rollout: &Rollout) -> Self {
        let first = rollout.with.iter().fold(namespace, Ord::min);
        let hash = Sha256::digest(format!("cookie:{cluster_id}:{first}"));
        let scope = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
        Self { prefix: format!("kenger-{scope:08x}={:x}.", rollout.id.0) }
    }

    /// Returns the first valid cookie in the value of a `Cookie` header.
    pub(super) fn find(&self, header: &[u8]) -> Option<VersionCookie> {
        let mut start = 0;
        memchr::memchr_iter(b';', header).chain([header.len()]).find_map(|end| {
            let pair = &header[std::mem::replace(&mut start, end + 1)..end];
            parse(pair.trim_ascii().strip_prefix(self.prefix.as_bytes())?)
        })
    }

    /// Appends a `Set-Cookie` line that removes the cookie (RFC 6265, section 5.2.2).
    pub(super) fn write_removal(&self, out: &mut Vec<u8>) {
        let name = self.prefix.split('=').next().unwrap_or_default();
        out.extend_from_slice(format!("set-cookie: {name}=; Path=/; Max-Age=0\r\n").as_bytes());
    }

    /// Appends a `Set-Cookie` line.
    pub(super) fn write(&self, cookie: VersionCookie, is_https: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(b"set-cookie: ");
        out.extend_from_slice(self.prefix.as_bytes());
        push_hex(out, &cookie.rank.to_be_bytes());
        out.extend_from_slice(if cookie.side == Side::New { b".new" } else { b".old" });
        if let Some(page) = cookie.page {
            for number in [page.loaded_at, page.path_hash] {
                out.push(b'.');
                push_hex(out, &number.to_be_bytes());
            }
            if page.has_moved {
                out.extend_from_slice(b".moved");
            }
        }

        out.extend_from_slice(ATTRIBUTES);
        if is_https {
            out.extend_from_slice(b"; Secure");
        }
        out.extend_from_slice(b"\r\n");
    }
}

fn parse(value: &[u8]) -> Option<VersionCookie> {
    let mut parts = value.split(|byte| *byte == b'.');
    let rank = u16::try_from(parse_hex(parts.next()?)?).ok().filter(|rank| *rank < Share::ALL.get())?;
    let side = match parts.next()? {
        b"new" => Side::New,
        b"old" => Side::Old,
        _ => return None,
    };
    let page = match [(); 4].map(|()| parts.next()) {
        [None, ..] => None,
        [Some(time), Some(path), moved @ (None | Some(b"moved")), None] => Some(Page {
            loaded_at: parse_hex(time)?,
            path_hash: parse_hex(path)?,
            has_moved: moved.is_some(),
        }),
        _ => return None,
    };
    Some(VersionCookie { rank, side, page })
}

fn parse_hex(digits: &[u8]) -> Option<u32> {
    u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

fn push_hex(out: &mut Vec<u8>, bytes: &[u8]) {
    for byte in bytes {
        out.extend_from_slice(&[byte >> 4, byte & 0xf].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
    }
}
