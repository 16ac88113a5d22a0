//! Converts heads between h2's types and HTTP/1 text, the form that the rest of the gateway works on.

use std::cell::RefCell;
use std::io::Write;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use httparse::{EMPTY_HEADER, Header};

use super::grpc;
use crate::head::{RequestHead, fields};
use crate::proxy::message::request_id::REQUEST_ID;

/// Header lines for which there is room on the stack.
const USUAL_LINES_MAX: usize = 32;
/// The values of a head up to this size share one allocation. A value in an HPACK table keeps all of it alive.
const SHARED_HEAD_BYTES_MAX: usize = 2 << 10;
const CACHED_NAMES: usize = 256;
const CACHED_NAME_BYTES_MAX: usize = 64;
/// RFC 9113, section 8.2.2.
const CONNECTION_SPECIFIC: [&[u8]; 5] =
    [b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"];

/// Their values rarely repeat. In an HPACK table they would evict useful entries, and be searched for each message.
const NEVER_INDEXED: [&str; 2] = [REQUEST_ID, "grpc-timeout"];

thread_local! {
    /// Recent names, by hash. The `http` crate allocates for each name that is not standard, such as `x-forwarded-for`.
    static NAMES: RefCell<[Option<HeaderName>; CACHED_NAMES]> = const { RefCell::new([const { None }; CACHED_NAMES]) };
}

/// Calls a function with the fields as an HTTP/1 parser would return them.
pub(crate) fn with_lines<T>(headers: &HeaderMap, function: impl FnOnce(&[Header<'_>]) -> T) -> T {
    let lines = headers
        .iter()
        .map(|(name, value)| Header { name: name.as_str(), value: value.as_bytes().trim_ascii() });
    if headers.len() > USUAL_LINES_MAX {
        return function(&lines.collect::<Vec<_>>());
    }

    let mut array = [EMPTY_HEADER; USUAL_LINES_MAX];
    array.iter_mut().zip(lines).for_each(|(slot, line)| *slot = line);
    function(&array[..headers.len()])
}

/// Returns the announced length of a body. h2 has rejected conflicting values.
pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|content_type| grpc::is_grpc(content_type.as_bytes()))
}

/// Converts a response head that the gateway has written.
pub(crate) fn to_response(status: u16, text: &[u8]) -> http::Result<http::Response<()>> {
    let mut response = http::Response::new(());
    *response.status_mut() = StatusCode::from_u16(status)?;
    *response.headers_mut() = to_headers(&Bytes::copy_from_slice(text), |_| true)?;
    Ok(response)
}

/// Converts the head for a node. `Host` becomes `:authority` (RFC 9113, section 8.3.1).
pub(crate) fn to_request(head: &RequestHead, scheme: Scheme) -> http::Result<http::Request<()>> {
    let text = Bytes::copy_from_slice(head.as_bytes());
    let (method, target) = head.method_and_target();
    let target_start = method.len() + 1;

    let mut uri = http::uri::Parts::default();
    let headers = to_headers(&text, |host| {
        uri.authority = Authority::from_maybe_shared(text.slice_ref(host)).ok();
        uri.authority.is_none()
    })?;
    uri.scheme = uri.authority.is_some().then_some(scheme);
    let path = PathAndQuery::from_maybe_shared(text.slice(target_start..target_start + target.len()));
    uri.path_and_query = Some(path.or_else(|_| PathAndQuery::try_from(percent_encoded(target)))?);

    let mut request = http::Request::new(());
    *request.method_mut() = Method::from_bytes(method)?;
    *request.uri_mut() = Uri::from_parts(uri)?;
    *request.headers_mut() = headers;
    Ok(request)
}

fn to_headers(text: &Bytes, mut keeps_host: impl FnMut(&[u8]) -> bool) -> http::Result<HeaderMap> {
    let mut headers =
        HeaderMap::try_with_capacity(memchr::memchr_iter(b'\n', text).count().saturating_sub(2))?;
    for (name, value) in fields(text) {
        if CONNECTION_SPECIFIC.iter().any(|specific| name.eq_ignore_ascii_case(specific)) {
            continue;
        }
        let name = to_name(name)?;
        if name == HOST && !keeps_host(value) {
            continue;
        }

        // RFC 9113, section 8.2.1.
        let value = value.trim_ascii();
        let is_shared = text.len() <= SHARED_HEAD_BYTES_MAX;
        let value = if is_shared { text.slice_ref(value) } else { Bytes::copy_from_slice(value) };
        let mut value = HeaderValue::from_maybe_shared(value)?;
        value.set_sensitive(NEVER_INDEXED.contains(&name.as_str()));
        headers.try_append(name, value)?;
    }
    Ok(headers)
}

fn to_name(name: &[u8]) -> http::Result<HeaderName> {
    if name.len() > CACHED_NAME_BYTES_MAX {
        return Ok(HeaderName::from_bytes(name)?);
    }

    let hash = name.iter().fold(0_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(usize::from(*byte)));
    NAMES.with_borrow_mut(|names| match &mut names[hash % CACHED_NAMES] {
        Some(cached) if cached.as_str().as_bytes().eq_ignore_ascii_case(name) => Ok(cached.clone()),
        slot => Ok(slot.insert(HeaderName::from_bytes(name)?).clone()),
    })
}

/// Encodes the bytes that RFC 3986 does not allow. HTTP/1 clients may send them, but h2 cannot.
#[cold]
fn percent_encoded(target: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for byte in target {
        if byte.is_ascii_alphanumeric() || b"-._~:/?[]@!$&'()*+,;=%".contains(byte) {
            encoded.push(*byte);
        } else {
            // Writing to a vector cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(text: &[u8]) -> http::Request<()> {
        let mut head = RequestHead::default();
        head.push(text);
        to_request(&head, Scheme::HTTPS).unwrap()
    }

    #[test]
    fn fields_of_the_connection_are_dropped() {
        let request = converted(
            b"PUT /a?b HTTP/1.1\r\nhost: h:1\r\nTransfer-Encoding: chunked\r\nX-A: 1\r\nx-a: \r\n\
              connection: te\r\nte: trailers\r\n",
        );
        assert_eq!(format!("{} {}", request.method(), request.uri()), "PUT https://h:1/a?b");
        assert_eq!(format!("{:?}", request.headers()), r#"{"x-a": "1", "x-a": "", "te": "trailers"}"#);
    }

    #[test]
    fn what_only_http_1_can_express_is_still_forwarded() {
        let request = converted(b"GET /\xD6\xD0%2F?a=<b> HTTP/1.1\r\nhost: a%20b\r\n");
        assert_eq!(request.uri(), "/%D6%D0%2F?a=%3Cb%3E");
        assert_eq!(request.headers()[HOST], "a%20b");
        assert_eq!(converted(b"OPTIONS * HTTP/1.1\r\nhost: a\r\n").uri().path(), "*");
    }
}
