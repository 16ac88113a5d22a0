//! Decides whether a response is compressed, and edits its head accordingly.

use crate::head::{RequestHead, push_line, remove_fields, values};
use crate::proxy::message::{MediaType, content_length, elements};

/// A smaller body fits into one packet anyway.
const BODY_BYTES_MIN: u64 = 1 << 10;
/// These describe the uncompressed bytes.
const INVALIDATED: [&str; 7] = [
    "content-length",
    "transfer-encoding",
    "accept-ranges",
    "content-digest",
    "repr-digest",
    "digest",
    "content-md5",
];

/// Returns whether to compress a response. Adds `Vary` to the `text` of its head if that depends on the client. `length` is
/// present if the whole body has arrived.
pub(crate) fn negotiate(request: &RequestHead, status: u16, length: Option<u64>, text: &mut Vec<u8>) -> bool {
    if status == 304 {
        confirm_compressed(request, text);
        return false;
    }

    let length = length.or_else(|| content_length(values(text, "content-length").next()?));
    let is_eligible = !matches!(status, ..200 | 204..=206)
        && length.is_none_or(|bytes| bytes >= BODY_BYTES_MIN)
        && MediaType::of(text).is_compressible()
        && values(text, "content-encoding").chain(values(text, "content-range")).next().is_none()
        // RFC 9110, section 7.7.
        && !has_element(text, "cache-control", "no-transform");
    if is_eligible {
        add_vary(text);
    }
    is_eligible && accepts_gzip(request) && !has_element(request.as_bytes(), "cache-control", "no-transform")
}

/// Edits the head of a response that is compressed. The caller frames the new body as `length` says; a response to HEAD has none.
pub(crate) fn announce(text: &mut Vec<u8>, length: Option<u64>, is_head: bool) {
    remove_fields(text, |name| {
        INVALIDATED.iter().any(|invalid| name.eq_ignore_ascii_case(invalid.as_bytes()))
    });
    weaken_etag(text);
    append(text, "content-encoding", b"gzip");
    match length {
        _ if is_head => {}
        Some(bytes) => append(text, "content-length", itoa::Buffer::new().format(bytes).as_bytes()),
        None => append(text, "transfer-encoding", b"chunked"),
    }
}

/// RFC 9110, section 12.5.3. It would allow any coding without the header, but such clients rarely decode one.
fn accepts_gzip(request: &RequestHead) -> bool {
    let weight_of = |names: &[&str]| {
        request.values("accept-encoding").flat_map(elements).find_map(|element| {
            let mut parts = element.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
            let coding = parts.next()?;
            let is_named = names.iter().any(|name| coding.eq_ignore_ascii_case(name.as_bytes()));
            is_named.then(|| parts.next().map_or(Some(1.0), weight).unwrap_or(0.0))
        })
    };

    let gzip = weight_of(&["gzip", "x-gzip"]).or_else(|| weight_of(&["*"]));
    gzip.is_some_and(|gzip| gzip > 0.0 && gzip >= weight_of(&["identity"]).unwrap_or(0.0))
}

/// Parses a parameter such as `q=0.5`.
fn weight(parameter: &[u8]) -> Option<f32> {
    let (name, value) = str::from_utf8(parameter).ok()?.split_once('=')?;
    let weight = value.trim_ascii().parse().ok().filter(|weight| (0.0..=1.0).contains(weight));
    weight.filter(|_| name.trim_ascii().eq_ignore_ascii_case("q"))
}

/// A 304 must repeat `ETag` and `Vary` of the response that it confirms (RFC 9110, section 15.4.5), because a cache replaces its
/// stored ones. The client holds a compressed response if it has sent the weak form of the node's tag.
fn confirm_compressed(request: &RequestHead, text: &mut Vec<u8>) {
    let holds_weak = values(text, "etag").any(|tag| {
        request.values("if-none-match").flat_map(elements).any(|held| held.strip_prefix(b"W/") == Some(tag))
    });
    if holds_weak {
        weaken_etag(text);
    }
    // A `Vary` with only this name would replace a stored one with more.
    if values(text, "vary").next().is_some() {
        add_vary(text);
    }
}

/// A strong tag promises identical bytes (RFC 9110, section 8.8.1).
fn weaken_etag(text: &mut Vec<u8>) {
    let Some(weak) =
        values(text, "etag").find(|tag| !tag.starts_with(b"W/")).map(|tag| [b"W/", tag].concat())
    else {
        return;
    };
    remove_fields(text, |name| name.eq_ignore_ascii_case(b"etag"));
    append(text, "etag", &weak);
}

fn add_vary(text: &mut Vec<u8>) {
    if !has_element(text, "vary", "accept-encoding") && !has_element(text, "vary", "*") {
        append(text, "vary", b"Accept-Encoding");
    }
}

fn has_element(head: &[u8], name: &str, wanted: &str) -> bool {
    values(head, name).flat_map(elements).any(|element| element.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Inserts a header line before the empty line.
fn append(text: &mut Vec<u8>, name: &str, value: &[u8]) {
    text.truncate(text.len() - b"\r\n".len());
    push_line(text, name.as_bytes(), value);
    text.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_decide_whether_a_client_accepts_gzip() {
        let accepts = |value: &str| {
            let mut head = RequestHead::default();
            head.push(format!("GET / HTTP/1.1\r\nAccept-Encoding: {value}\r\n").as_bytes());
            accepts_gzip(&head)
        };
        for value in [
            "gzip",
            "br, GZip ; Q=0.001",
            "x-gzip",
            "*",
            "*;q=0, gzip",
            "identity, gzip",
            "br\r\naccept-encoding: gzip",
        ] {
            assert!(accepts(value), "{value}");
        }
        for value in [
            "",
            "br",
            "gzipped",
            "gzip;q=0",
            "*, gzip;q=0.000",
            "gzip;q=nan",
            "gzip;q=2",
            "gzip;q=0.5, identity",
        ] {
            assert!(!accepts(value), "{value}");
        }
    }
}
