//! Decides which trailers are forwarded (RFC 9110, section 6.5).

use http::{HeaderMap, HeaderName, HeaderValue};

use super::field::{Field, is_http1_name};
use super::path_headers::changes_path;

const TRAILER_LINES_MAX: usize = 100;

/// Some programs merge trailers into the headers, so that a client could forge the headers of the gateway.
fn is_forwarded(name: &str) -> bool {
    Field::of(name.as_bytes()) == Field::Other && is_http1_name(name) && !changes_path(name.as_bytes(), b"")
}

/// Returns the forwarded fields of a trailer section, or `None` if it is malformed.
pub(super) fn parse(section: &[u8]) -> Option<Vec<(&str, &[u8])>> {
    if section.is_empty() {
        return Some(Vec::new());
    }

    let mut lines = [httparse::EMPTY_HEADER; TRAILER_LINES_MAX];
    let httparse::Status::Complete((_, lines)) = httparse::parse_headers(section, &mut lines).ok()? else {
        return None;
    };
    Some(lines.iter().filter(|line| is_forwarded(line.name)).map(|line| (line.name, line.value)).collect())
}

/// Returns `None` if there are no fields.
pub(super) fn to_map(fields: Vec<(&str, &[u8])>) -> Option<HeaderMap> {
    let convert = |(name, value)| HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value).ok());
    (!fields.is_empty()).then(|| fields.into_iter().filter_map(convert).collect())
}

/// Removes the trailers that are never forwarded, and those with the name of a header that the route edits.
pub(crate) fn filter_trailers(trailers: &mut Option<HeaderMap>, is_edited: impl Fn(&[u8]) -> bool) {
    let Some(fields) = trailers else { return };
    let removed: Vec<_> = fields
        .keys()
        .filter(|name| !is_forwarded(name.as_str()) || is_edited(name.as_ref()))
        .cloned()
        .collect();
    for name in removed {
        fields.remove(name);
    }
    trailers.take_if(|fields| fields.is_empty());
}
