//! Reads the head of a request, refuses requests that must not be forwarded, and writes the head for the node.
//!
//! If two programs in a row can disagree about where a request ends, an attacker can hide a second request in the first (request
//! smuggling). Such ambiguous requests are always refused.

mod http2;

use std::mem::{self, MaybeUninit};
use std::sync::LazyLock;

use http::Version;
use httparse::{EMPTY_HEADER, Header, Status};
use kenger_types::api::PAGE_TOKEN_COOKIE;
use kenger_types::route::PasswordHash;
use memchr::memmem::Finder;

pub(crate) use self::http2::read_http2_request;
use super::body::{Body, Encoding, Framing};
use super::field::{ConnectionOptions, Field, content_length, elements};
use super::forwarded::{Forwarded, Origin};
use super::login::is_login;
use super::path_headers::{PathHeaders, changes_path};
use super::target::{Target, is_host};
use super::{cdn_loop, head_end};
use crate::config::ClientConfig;
use crate::head::RequestHead;
use crate::proxy::error::ProxyError;

/// Header lines for which there is room on the stack. More of them are read into allocated memory.
pub(super) const USUAL_LINES_MAX: usize = 100;
/// Protocols for which no tunnel is opened, because they carry further requests, which the gateway could not check. The request is
/// forwarded without its `Upgrade` header.
const UPGRADES_NOT_FORWARDED: [&[u8]; 2] = [b"h2c", b"tls"];
/// More than the lines that the gateway adds to a request, without the host.
const ADDED_BYTES: usize = 400;

const MALFORMED: ProxyError = ProxyError::BadRequest("the head of the request is malformed");
const IDEMPOTENT: [&str; 5] = ["GET", "HEAD", "OPTIONS", "PUT", "DELETE"];

/// A request that was read from a client and may be forwarded.
#[derive(Debug)]
pub(crate) struct Request {
    /// The head for the node.
    pub(crate) head: RequestHead,
    /// The head before the edits of its route, if there are any.
    unedited: Option<RequestHead>,
    pub(crate) origin: Origin,
    /// That of the client. The head always says HTTP/1.1.
    pub(crate) version: Version,
    pub(crate) body: Body,
    /// `None` if it is not known before the end of the body.
    pub(crate) body_bytes: Option<u64>,
    /// The request may be sent again even if a node has already processed it.
    pub(crate) is_repeatable: bool,
    /// The client has sent a `Host` header or a complete URL.
    pub(crate) has_host: bool,
    /// The client asks for another protocol.
    pub(crate) asks_upgrade: bool,
    /// The head has credentials that authenticate the connection to the node.
    pub(crate) logs_in: bool,
    /// The hashes that the client's password has matched, one for each route that asks for it.
    pub(crate) passwords: Vec<PasswordHash>,
    /// Other clients of the same CDN may be denied the response, so no shared cache may store it.
    pub(crate) is_privileged: bool,
    pub(crate) path_headers: PathHeaders,
    /// The client waits for an interim response before it sends the body.
    pub(crate) awaits_continue: bool,
    pub(crate) client: ResponseRules,
}

impl Request {
    /// Returns the head without the edits of its route.
    pub(crate) fn received(&self) -> &RequestHead {
        self.unedited.as_ref().unwrap_or(&self.head)
    }

    /// Returns the client's value of `Host`, with its port; empty if there is none.
    pub(crate) fn host(&self) -> &[u8] {
        self.received().values("host").next().filter(|_| self.has_host).unwrap_or_default()
    }

    /// Returns whether the client or the route has named a host for the node.
    pub(crate) fn names_host(&self) -> bool {
        self.has_host || (self.unedited.is_some() && self.head.values("host").next().is_some())
    }

    /// Makes `edited` the head for the node; `None` restores the received one. Returns the previous edited head.
    pub(crate) fn set_edited(&mut self, edited: Option<RequestHead>) -> Option<RequestHead> {
        let previous = self.unedited.take().map(|received| mem::replace(&mut self.head, received));
        self.unedited = edited.map(|edited| mem::replace(&mut self.head, edited));
        previous
    }
}

/// The properties of a request and its client that decide how the response is sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResponseRules {
    /// The method is HEAD, so that the response has no body.
    pub(crate) is_head: bool,
    pub(crate) is_http_1_0: bool,
    pub(crate) accepts_trailers: bool,
    /// The connection can be used for further requests.
    pub(crate) keeps_connection: bool,
    /// The client has not sent the whole request yet.
    pub(crate) is_sending: bool,
    /// No other client uses the connection to the node, and closing it would end a login.
    pub(crate) is_private: bool,
}

impl ResponseRules {
    /// For a request that could not be read.
    pub(crate) const OF_UNREADABLE: Self = Self {
        is_head: false,
        is_http_1_0: false,
        accepts_trailers: false,
        keeps_connection: false,
        is_sending: true,
        is_private: false,
    };
}

/// Reads the head at the beginning of `bytes`. Returns it with its length, or `None` if it is not complete. `buffer` is memory for
/// the head for the node.
///
/// # Errors
/// The request must not be forwarded.
pub(crate) fn read_request(
    bytes: &[u8],
    config: &ClientConfig,
    forwarded: &Forwarded,
    buffer: Vec<u8>,
) -> Result<Option<(usize, Request)>, ProxyError> {
    parse(bytes, None, config, forwarded, buffer)
}

/// See [`read_request`]. If `raw_target` is present, it replaces the target in `bytes`.
fn parse(
    bytes: &[u8],
    raw_target: Option<&[u8]>,
    config: &ClientConfig,
    forwarded: &Forwarded,
    buffer: Vec<u8>,
) -> Result<Option<(usize, Request)>, ProxyError> {
    let mut lines = [const { MaybeUninit::uninit() }; USUAL_LINES_MAX];
    let mut parsed = httparse::Request::new(&mut []);
    let mut status = parsed.parse_with_uninit_headers(bytes, &mut lines);
    let mut many_lines;
    if status == Err(httparse::Error::TooManyHeaders) {
        many_lines = vec![EMPTY_HEADER; config.header_lines_max];
        parsed = httparse::Request::new(&mut many_lines);
        status = parsed.parse(bytes);
    }
    let length = match status {
        Ok(Status::Complete(length)) if length <= config.header_bytes_max => length,
        Ok(Status::Partial) if bytes.len() < config.header_bytes_max => return Ok(None),
        Ok(_) | Err(httparse::Error::TooManyHeaders) => return Err(ProxyError::HeadTooLarge),
        Err(httparse::Error::Token) if parsed.method.is_some() && raw_target.is_none() => {
            let (masked, target) = mask_target(bytes).ok_or(MALFORMED)?;
            return parse(&masked, Some(target), config, forwarded, buffer);
        }
        Err(_) => return Err(MALFORMED),
    };
    let (Some(method), Some(target), Some(version)) = (parsed.method, parsed.path, parsed.version) else {
        return Err(MALFORMED);
    };
    let target = Target::new(method, raw_target.unwrap_or(target.as_bytes()))?;
    let version = if version == 0 { Version::HTTP_10 } else { Version::HTTP_11 };
    let mut head = RequestHead::new(buffer);
    head.reserve(length + ADDED_BYTES);
    Ok(Some((length, from_parts(method, &target, version, parsed.headers, config, forwarded, head)?)))
}

/// Checks a parsed head of any HTTP version, and fills the empty `head` for the node.
#[inline]
fn from_parts(
    method: &str,
    target: &Target<'_>,
    version: Version,
    lines: &[Header<'_>],
    config: &ClientConfig,
    forwarded: &Forwarded,
    mut head: RequestHead,
) -> Result<Request, ProxyError> {
    let facts = Facts::collect(lines, version == Version::HTTP_10)?;
    let origin = write_head(&mut head, method, target, lines, &facts, config, forwarded);

    let mut request = facts.into_request(head, method, target, version, origin);
    if lines.iter().any(|line| changes_path(line.name.as_bytes(), line.value)) {
        request.path_headers = if forwarded.is_kept() { PathHeaders::OfProxy } else { PathHeaders::OfClient };
    }
    Ok(request)
}

/// Returns a copy of the head with a letter for each non-ASCII byte of the target, and the original target.
///
/// `httparse` requires UTF-8, but some clients send URLs in GBK or Latin-1 without percent-encoding, and nginx
/// forwards them. The copy has the same length and is subject to all other checks.
#[cold]
fn mask_target(bytes: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut spaces = memchr::memchr_iter(b' ', bytes);
    let start = spaces.next()? + 1;
    let end = spaces.next()?;

    let mut masked = bytes[..head_end::find(bytes, end).unwrap_or(bytes.len())].to_vec();
    masked[start..end].iter_mut().filter(|byte| !byte.is_ascii()).for_each(|byte| *byte = b'x');
    Some((masked, &bytes[start..end]))
}

/// Facts about a request from its header lines.
struct Facts<'a> {
    is_http_1_0: bool,
    framing: Framing,
    host: Option<&'a [u8]>,
    /// The `Upgrade` header, if the client asks for another protocol that may be forwarded.
    upgrade: Option<&'a [u8]>,
    connection: ConnectionOptions<'a>,
    accepts_trailers: bool,
    awaits_continue: bool,
    logs_in: bool,
}

impl<'a> Facts<'a> {
    fn collect(lines: &[Header<'a>], is_http_1_0: bool) -> Result<Self, ProxyError> {
        let mut facts = Self {
            is_http_1_0,
            framing: Framing::Length(0),
            host: None,
            upgrade: None,
            connection: ConnectionOptions::default(),
            accepts_trailers: false,
            awaits_continue: false,
            logs_in: false,
        };
        let (mut length, mut coding, mut asks_upgrade, mut passes) = (None, None, false, 0);
        let set = |field: &mut Option<&'a [u8]>, value, why| match field.replace(value) {
            None => Ok(()),
            Some(_) => Err(ProxyError::BadRequest(why)),
        };
        for Header { name, value } in lines {
            match Field::of(name.as_bytes()) {
                Field::Host => set(&mut facts.host, value, "the request has several Host headers")?,
                Field::ContentLength => {
                    set(&mut length, value, "the request has several Content-Length headers")?;
                }
                Field::TransferEncoding => {
                    set(&mut coding, value, "the request has several Transfer-Encoding headers")?;
                }
                Field::Connection => {
                    for option in elements(value) {
                        asks_upgrade |= option.eq_ignore_ascii_case(b"upgrade");
                        facts.option(option)?;
                    }
                }
                Field::Upgrade if facts.upgrade.is_none() => facts.upgrade = Some(value),
                Field::Te => {
                    facts.accepts_trailers |=
                        elements(value).any(|coding| coding.eq_ignore_ascii_case(b"trailers"));
                }
                Field::Expect => {
                    facts.awaits_continue = !is_http_1_0 && value.eq_ignore_ascii_case(b"100-continue");
                }
                Field::CdnLoop => passes += cdn_loop::passes(value),
                Field::Other => facts.logs_in |= is_login(name.as_bytes(), value),
                _ => {}
            }
        }
        facts.framing = framing(length, coding, is_http_1_0)?;
        check_host(facts.host, is_http_1_0)?;
        if passes >= cdn_loop::PASSES_MAX {
            return Err(ProxyError::Loop);
        }
        facts.upgrade =
            facts.upgrade.filter(|protocols| asks_upgrade && !is_http_1_0 && may_upgrade(protocols));
        Ok(facts)
    }

    /// Reads one element of `Connection`.
    fn option(&mut self, option: &'a [u8]) -> Result<(), ProxyError> {
        match Field::of(option) {
            // Headers that `Connection` names are not forwarded, but the node needs these.
            Field::ContentLength | Field::TransferEncoding | Field::Host => Err(ProxyError::BadRequest(
                "Connection must not name Content-Length, Transfer-Encoding or Host",
            )),
            // Otherwise a client could make its request loop for ever.
            Field::CdnLoop => Ok(()),
            _ if self.connection.add(option) => Ok(()),
            _ => Err(ProxyError::BadRequest("Connection names too many headers")),
        }
    }

    fn into_request(
        self,
        head: RequestHead,
        method: &str,
        target: &Target<'_>,
        version: Version,
        origin: Origin,
    ) -> Request {
        let has_body = self.framing != Framing::Length(0);
        let encoding = match self.framing {
            Framing::Chunked => Encoding::Chunked { sends_trailers: true },
            _ => Encoding::Plain,
        };
        Request {
            head,
            unedited: None,
            passwords: Vec::new(),
            is_privileged: false,
            path_headers: PathHeaders::None,
            origin,
            version,
            body: Body::new(self.framing, encoding),
            body_bytes: if let Framing::Length(bytes) = self.framing { Some(bytes) } else { None },
            is_repeatable: !has_body && IDEMPOTENT.contains(&method),
            has_host: self.host.is_some() || target.authority.is_some(),
            asks_upgrade: self.upgrade.is_some(),
            logs_in: self.logs_in,
            awaits_continue: self.awaits_continue && has_body,
            client: ResponseRules {
                is_head: method == "HEAD",
                is_http_1_0: self.is_http_1_0,
                accepts_trailers: self.accepts_trailers || version == Version::HTTP_2,
                is_sending: false,
                is_private: false,
                keeps_connection: !self.connection.closes
                    && (!self.is_http_1_0 || self.connection.keeps_alive),
            },
        }
    }
}

/// Writes the head of a request for a node. Returns the client that it names.
fn write_head(
    head: &mut RequestHead,
    method: &str,
    target: &Target<'_>,
    lines: &[Header<'_>],
    facts: &Facts<'_>,
    config: &ClientConfig,
    forwarded: &Forwarded,
) -> Origin {
    let separator: &[u8] = if matches!(target.path, [b'/' | b'*', ..]) { b" " } else { b" /" };
    for part in [method.as_bytes(), separator, target.path, b" HTTP/1.1\r\n"] {
        head.push(part);
    }
    let host = target.authority.or(facts.host);
    if let Some(host) = host {
        head.push_line(b"host", host);
    }

    let mut has_forwarding = false;
    for Header { name, value } in lines {
        if facts.connection.names(name) {
            continue;
        }
        match Field::of(name.as_bytes()) {
            Field::Other | Field::Date | Field::ContentLength | Field::TransferEncoding | Field::CdnLoop => {
                head.push_line(name.as_bytes(), value);
            }
            Field::Cookie => push_cookies(head, name, value),
            Field::ForwardedFor => has_forwarding = true,
            Field::Forwarding => {
                has_forwarding = true;
                if forwarded.keeps(name, config) {
                    head.push_line(name.as_bytes(), value);
                }
            }
            _ => {}
        }
    }

    let received = if has_forwarding { lines } else { &[] };
    let received = received.iter().filter(|line| !facts.connection.names(line.name));
    let origin = forwarded.write(head, host, &received, config);

    head.push_line(b"cdn-loop", cdn_loop::own_name().as_bytes());
    if let Some(protocols) = facts.upgrade {
        // Some servers that decline an upgrade would read its body as the next request.
        let has_body = facts.framing != Framing::Length(0);
        head.push_line(b"connection", if has_body { b"upgrade, close" } else { b"upgrade" });
        head.push_line(b"upgrade", protocols);
    } else if facts.accepts_trailers {
        head.push(b"connection: te\r\nte: trailers\r\n");
    }
    origin
}

/// Appends a `Cookie` header without the token of the registry's web page. Browsers send cookies to all ports of a host, so also to
/// services behind this gateway if the page has the same host name.
fn push_cookies(head: &mut RequestHead, name: &str, value: &[u8]) {
    static TOKEN: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(PAGE_TOKEN_COOKIE));
    if TOKEN.find(value).is_none() {
        return head.push_line(name.as_bytes(), value);
    }
    let pairs = value.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
    let is_other = |pair: &&[u8]| !pair.is_empty() && !pair.starts_with(PAGE_TOKEN_COOKIE.as_bytes());
    let others: Vec<_> = pairs.filter(is_other).collect();
    if !others.is_empty() {
        head.push_line(name.as_bytes(), &others.join(&b"; "[..]));
    }
}

fn framing(length: Option<&[u8]>, coding: Option<&[u8]>, is_http_1_0: bool) -> Result<Framing, ProxyError> {
    match (length, coding) {
        (None, None) => Ok(Framing::Length(0)),
        (Some(_), Some(_)) => {
            Err(ProxyError::BadRequest("the request has both Content-Length and Transfer-Encoding"))
        }
        (Some(length), None) => match content_length(length) {
            Some(length) => Ok(Framing::Length(length)),
            None => Err(ProxyError::BadRequest("Content-Length is not a whole number")),
        },
        (None, Some(_)) if is_http_1_0 => {
            Err(ProxyError::BadRequest("Transfer-Encoding is not allowed in HTTP/1.0"))
        }
        (None, Some(coding)) if coding.eq_ignore_ascii_case(b"chunked") => Ok(Framing::Chunked),
        (None, Some(coding)) if is_unambiguous(coding) => Err(ProxyError::UnsupportedCoding),
        (None, Some(_)) => Err(ProxyError::BadRequest("Transfer-Encoding does not end with chunked")),
    }
}

/// Returns whether a body with these transfer codings has a certain end, although the gateway does not support them.
fn is_unambiguous(codings: &[u8]) -> bool {
    elements(codings).last().is_some_and(|last| last.eq_ignore_ascii_case(b"chunked"))
}

fn check_host(host: Option<&[u8]>, is_http_1_0: bool) -> Result<(), ProxyError> {
    match host {
        None if is_http_1_0 => Ok(()),
        None => Err(ProxyError::BadRequest("the request has no Host header")),
        Some(host) if is_host(host) => Ok(()),
        Some(_) => Err(ProxyError::BadRequest("the Host header is not a valid host")),
    }
}

/// Returns whether a tunnel may be opened for these protocols. The node may choose any of them, so that each must be allowed.
fn may_upgrade(protocols: &[u8]) -> bool {
    let name = |protocol: &[u8]| {
        protocol.split(|byte| *byte == b'/').next().unwrap_or_default().trim_ascii().to_ascii_lowercase()
    };
    elements(protocols).all(|protocol| !UPGRADES_NOT_FORWARDED.contains(&&*name(protocol)))
}

#[cfg(test)]
mod tests;
