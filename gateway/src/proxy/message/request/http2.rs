//! Builds a [`Request`] from an HTTP/2 head, by the same rules as for HTTP/1 (RFC 9113, section 8).
//!
//! h2 has already rejected control characters, connection-specific fields and misplaced pseudo-headers.

use http::header::{CONTENT_LENGTH, COOKIE, HOST};
use http::request::Parts;
use http::{Method, Version};
use httparse::Header;

use super::{MALFORMED, Request, from_parts};
use crate::config::ClientConfig;
use crate::head::RequestHead;
use crate::proxy::error::ProxyError;
use crate::proxy::message::field::is_http1_name;
use crate::proxy::message::forwarded::Forwarded;
use crate::proxy::message::target::Target;

/// `is_end_stream` if the request has no body. `buffer` is memory for the head for the node.
pub(crate) fn read_http2_request(
    parts: &Parts,
    is_end_stream: bool,
    config: &ClientConfig,
    forwarded: &Forwarded,
    buffer: Vec<u8>,
) -> Result<Request, ProxyError> {
    let Parts { method, uri, headers, .. } = parts;
    if headers.len() > config.header_lines_max {
        return Err(ProxyError::HeadTooLarge);
    }
    let target =
        Target::new(method.as_str(), uri.path_and_query().map_or("", |path| path.as_str()).as_bytes())?;
    if target.authority.is_some() {
        return Err(ProxyError::BadRequest(":path must be a path, not a URL"));
    }

    let authority = uri.authority().map(|authority| authority.as_str().as_bytes());
    let mut lines = Vec::with_capacity(headers.len() + 2);
    let mut cookies = Vec::new();
    for (name, value) in headers {
        let value = value.as_bytes().trim_ascii();
        if name == COOKIE {
            cookies.push(value);
        } else if let Some(authority) = authority.filter(|_| name == HOST) {
            // Section 8.3.1.
            if !authority.eq_ignore_ascii_case(value) {
                return Err(ProxyError::BadRequest("the Host header differs from :authority"));
            }
        } else if is_http1_name(name.as_str()) {
            lines.push(Header { name: name.as_str(), value });
        } else {
            return Err(MALFORMED);
        }
    }

    // Section 8.2.3.
    let cookie = cookies.join(&b"; "[..]);
    lines.extend((!cookie.is_empty()).then_some(Header { name: "cookie", value: &cookie }));
    lines.extend(authority.map(|value| Header { name: "host", value }));
    if !headers.contains_key(CONTENT_LENGTH) {
        lines.extend(framing_line(method, is_end_stream));
    }

    from_parts(method.as_str(), &target, Version::HTTP_2, &lines, config, forwarded, RequestHead::new(buffer))
}

/// Returns the line that tells an HTTP/1 node where a body without `Content-Length` ends.
fn framing_line(method: &Method, is_end_stream: bool) -> Option<Header<'static>> {
    if !is_end_stream {
        return Some(Header { name: "transfer-encoding", value: b"chunked" });
    }
    // Some servers respond with 411 otherwise (RFC 9110, section 8.6).
    matches!(*method, Method::POST | Method::PUT | Method::PATCH)
        .then_some(Header { name: "content-length", value: b"0" })
}
