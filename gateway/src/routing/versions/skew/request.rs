//! Tells navigations from the requests that a page makes.
//!
//! Browsers state the purpose in `Sec-Fetch-*` (W3C Fetch Metadata), but only to HTTPS origins and localhost. Otherwise it is inferred
//! from `Accept`, `Referer` and the path.

use super::cookie::{CookieFormat, VersionCookie};
use super::path::{Path, hash};
use crate::head::{RequestHead, fields};

/// The purpose of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Replaces the page.
    Navigation,
    /// HTML that leaves the current page open: a frame, a fragment or a prefetched page.
    Embedded,
    /// A script, stylesheet, image or font.
    Asset,
    /// An API call.
    Call,
    /// A GET request of a program. Only the response tells whether it is a page.
    Unknown,
}

/// The parts of a request that skew protection reads.
#[derive(Debug)]
pub(super) struct ClientRequest<'a> {
    pub(super) purpose: Purpose,
    pub(super) path: Path<'a>,
    /// What a route has stripped from the path.
    pub(super) prefix: &'a [u8],
    pub(super) referer: Option<Path<'a>>,
    pub(super) cookie: Option<VersionCookie>,
    pub(super) address_hash: u32,
    pub(super) is_from_browser: bool,
    /// A page of the same origin has made the request.
    pub(super) is_same_origin: bool,
    pub(super) is_https: bool,
}

impl<'a> ClientRequest<'a> {
    pub(super) fn read(head: &'a RequestHead, format: &CookieFormat) -> Self {
        let (method, target) = head.method_and_target();
        let path = Path::new(target);
        let headers = Headers::read(head, format);

        let referer = split_url(headers.referer);
        let is_same_origin = match headers.site {
            b"" => referer.is_some_and(|(authority, _)| {
                authority.eq_ignore_ascii_case(headers.host)
                    || authority.eq_ignore_ascii_case(headers.forwarded_host)
            }),
            site => site == b"same-origin",
        };
        Self {
            purpose: headers.purpose(method, path, is_same_origin),
            path,
            prefix: headers.prefix,
            referer: referer.map(|(_, path)| path),
            cookie: headers.cookie,
            address_hash: hash(headers.address),
            is_from_browser: headers.is_from_browser(),
            is_same_origin,
            is_https: headers.scheme == b"https",
        }
    }
}

/// Header values. A missing header is empty.
#[derive(Default)]
struct Headers<'a> {
    address: &'a [u8],
    host: &'a [u8],
    /// Differs from `host` if a route has set that.
    forwarded_host: &'a [u8],
    prefix: &'a [u8],
    accept: &'a [u8],
    referer: &'a [u8],
    user_agent: &'a [u8],
    destination: &'a [u8],
    mode: &'a [u8],
    site: &'a [u8],
    scheme: &'a [u8],
    is_prefetch: bool,
    cookie: Option<VersionCookie>,
}

impl<'a> Headers<'a> {
    fn read(head: &'a RequestHead, format: &CookieFormat) -> Self {
        let mut headers = Self::default();
        for (name, value) in fields(head.as_bytes()) {
            let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
            match name.len() {
                4 if is("host") => headers.host = value,
                6 if is("accept") => headers.accept = value,
                6 if is("cookie") => headers.cookie = headers.cookie.or_else(|| format.find(value)),
                7 if is("referer") => headers.referer = value,
                9 if is("x-real-ip") => headers.address = value,
                10 if is("user-agent") => headers.user_agent = value,
                7 | 11 if is("purpose") || is("sec-purpose") => {
                    headers.is_prefetch = value.starts_with(b"prefetch");
                }
                14 if is("sec-fetch-dest") => headers.destination = value,
                14 if is("sec-fetch-mode") => headers.mode = value,
                14 if is("sec-fetch-site") => headers.site = value,
                16 if is("x-forwarded-host") => headers.forwarded_host = value,
                17 if is("x-forwarded-proto") => headers.scheme = value,
                18 if is("x-forwarded-prefix") => headers.prefix = value,
                _ => {}
            }
        }
        headers
    }

    /// `Sec-Fetch-Mode` alone proves nothing, because Node.js sends it too.
    fn is_from_browser(&self) -> bool {
        !self.destination.is_empty() || (!self.referer.is_empty() && self.user_agent.starts_with(b"Mozilla/"))
    }

    fn purpose(&self, method: &[u8], path: Path<'_>, is_same_origin: bool) -> Purpose {
        let is_get = method == b"GET";
        let is_read = is_get || method == b"HEAD";
        let accepts = |media_type: &str| self.accept.starts_with(media_type.as_bytes());
        let accepts_html = || self.accept.windows(b"text/html".len()).any(|part| part == b"text/html");
        let is_background = self.is_prefetch && (is_same_origin || self.cookie.is_some());
        let navigation = if is_background { Purpose::Embedded } else { Purpose::Navigation };

        match self.destination {
            b"iframe" | b"frame" | b"object" | b"embed" if is_same_origin => Purpose::Embedded,
            b"document" => navigation,
            // A frame in another application, or a navigation that a service worker forwards.
            _ if self.mode == b"navigate" => navigation,
            // Some HTTP libraries always prefer HTML, so the path comes first.
            _ if is_read && path.is_asset() => Purpose::Asset,
            b"" if accepts("text/html") => navigation,
            b"" | b"empty" if accepts_html() && self.is_from_browser() => Purpose::Embedded,
            b"empty" | b"websocket" => Purpose::Call,
            _ if !is_get => Purpose::Call,
            b"" if accepts("text/css") || accepts("image/") => Purpose::Asset,
            b"" if self.is_from_browser() || accepts("application/json") && !path.is_root() => Purpose::Call,
            b"" if self.referer.is_empty() || path.is_page() => Purpose::Unknown,
            b"" => Purpose::Call,
            _ => Purpose::Asset,
        }
    }
}

/// Returns the authority and the path of an absolute URL.
fn split_url(url: &[u8]) -> Option<(&[u8], Path<'_>)> {
    let rest = url.strip_prefix(b"https://").or_else(|| url.strip_prefix(b"http://"))?;
    let (authority, target) = rest.split_at(memchr::memchr(b'/', rest)?);
    Some((authority, Path::new(target)))
}
