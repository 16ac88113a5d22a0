//! Tells navigations from the requests that a page makes.
//!
//! Browsers state the purpose in `Sec-Fetch-*` (W3C Fetch Metadata), but only to HTTPS origins and localhost. Otherwise it is inferred
//! from `Accept`, `Referer` and the path.

use super::cookie::{CookieFormat, VersionCookie};
use super::path::{Path, hash};
use crate::fault::AssetKind;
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

/// What kind of request it is.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent")]
pub(super) struct RequestClass {
    pub(super) purpose: Purpose,
    /// GET or HEAD.
    pub(super) is_read: bool,
    /// A Server Action of Next.js: a call, or a form that is submitted without JavaScript.
    pub(super) may_be_action: bool,
    pub(super) is_script_or_style: bool,
    /// Present if a browser has stated it. A request reveals neither a module nor the mode of its page.
    pub(super) asset_kind: Option<AssetKind>,
    pub(super) is_fingerprinted: bool,
    /// An asset whose URL differs between versions only in the query.
    pub(super) is_versioned_by_query: bool,
    pub(super) is_root: bool,
    pub(super) is_from_browser: bool,
    pub(super) is_from_page: bool,
    /// It comes through Varnish without credentials. By Varnish's built-in rules, any cookie would make the client bypass the cache.
    pub(super) uses_cache: bool,
    pub(super) is_https: bool,
}

/// The parts of a request that skew protection reads.
#[derive(Debug)]
pub(super) struct ClientRequest<'a> {
    pub(super) class: RequestClass,
    /// The path with the query.
    pub(super) target: &'a [u8],
    pub(super) path: Path<'a>,
    /// What a route has stripped from the path.
    pub(super) prefix: &'a [u8],
    pub(super) referer: Option<Path<'a>>,
    pub(super) cookie: Option<VersionCookie>,
    pub(super) host_hash: u32,
    /// A page of the same origin has made the request.
    pub(super) is_same_origin: bool,
    pub(super) is_from_varnish: bool,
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

        let purpose = headers.purpose(method, path, is_same_origin);
        let is_asset = purpose == Purpose::Asset;
        let is_from_page = is_same_origin || headers.cookie.is_some_and(|cookie| cookie.page.is_some());
        let is_from_varnish = !headers.varnish.is_empty();
        let is_form =
            purpose == Purpose::Navigation && headers.content_type.starts_with(b"multipart/form-data");
        let class = RequestClass {
            purpose,
            is_read: matches!(method, b"GET" | b"HEAD"),
            may_be_action: method == b"POST" && (is_form || !headers.action.is_empty()),
            is_script_or_style: is_asset && headers.wants_script_or_style(path),
            asset_kind: match headers.destination {
                b"script" => Some(AssetKind::Script),
                b"style" => Some(AssetKind::Style),
                _ => None,
            },
            is_fingerprinted: is_asset && path.is_fingerprinted(),
            is_versioned_by_query: is_asset
                && path.is_versioned_by(&target[path.len()..])
                && !path.has_hash(),
            is_root: path.is_root(),
            is_from_browser: headers.is_from_browser(),
            is_from_page,
            uses_cache: is_from_varnish && !headers.has_credentials,
            is_https: headers.scheme == b"https",
        };
        Self {
            class,
            target,
            path,
            prefix: headers.prefix,
            referer: referer.map(|(_, path)| path),
            cookie: headers.cookie,
            host_hash: host_hash(headers.host, headers.forwarded_host),
            is_same_origin,
            is_from_varnish,
        }
    }
}

/// Identifies the host that the client knows.
pub(super) fn host_hash(host: &[u8], forwarded_host: &[u8]) -> u32 {
    hash(if forwarded_host.is_empty() { host } else { forwarded_host })
}

/// Header values. A missing header is empty.
#[derive(Default)]
struct Headers<'a> {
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
    content_type: &'a [u8],
    action: &'a [u8],
    varnish: &'a [u8],
    has_credentials: bool,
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
                6 if is("cookie") => {
                    headers.has_credentials = true;
                    headers.cookie = headers.cookie.or_else(|| format.find(value));
                }
                7 if is("referer") => headers.referer = value,
                9 if is("x-varnish") => headers.varnish = value,
                10 if is("user-agent") => headers.user_agent = value,
                7 | 11 if is("purpose") || is("sec-purpose") => {
                    headers.is_prefetch = value.starts_with(b"prefetch");
                }
                11 if is("next-action") => headers.action = value,
                12 if is("content-type") => headers.content_type = value,
                13 if is("authorization") => headers.has_credentials = true,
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

    /// A page about a file, such as `/blob/main/app.js`, is rightly HTML.
    fn wants_script_or_style(&self, path: Path<'_>) -> bool {
        match self.destination {
            b"script" | b"style" | b"worker" | b"sharedworker" | b"serviceworker" => true,
            b"" | b"empty" => path.is_script_or_style() && !self.accept.starts_with(b"text/html"),
            _ => false,
        }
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
pub(super) fn split_url(url: &[u8]) -> Option<(&[u8], Path<'_>)> {
    let rest = url.strip_prefix(b"https://").or_else(|| url.strip_prefix(b"http://"))?;
    let (authority, target) = rest.split_at(memchr::memchr(b'/', rest)?);
    Some((authority, Path::new(target)))
}
