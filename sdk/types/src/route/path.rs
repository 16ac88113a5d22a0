//! The paths of routes, and the ways in which servers read the path of a request.
//!
//! The gateway forwards a path as it was sent. A node may decode it, merge its slashes, treat `\` as `/` or drop
//! `;parameters`. If that led to another route, a client could evade that route's limits and headers.

use std::iter;

use percent_encoding::{percent_decode_str, percent_encode_byte};

use crate::Invalid;
use crate::limits::RESOURCE_NAME_MAX_BYTES;
use crate::name::text;
use crate::schema::string;

text!(
    /// The path of a route. It starts with `/`, and exactly the bytes that a URL cannot contain are percent-encoded.
    RoutePath,
    read_path,
    string(1, RESOURCE_NAME_MAX_BYTES, "^/[!-~]*$")
);

impl RoutePath {
    /// Returns the decoded segments. After a final slash, the last one is empty.
    pub(super) fn segments(&self) -> impl Iterator<Item = Box<[u8]>> {
        self.as_str().split('/').skip(1).map(|segment| percent_decode_str(segment).collect())
    }
}

fn read_path(text: &str) -> Result<String, Invalid> {
    let invalid = |problem: &str| Err(Invalid(format!("the path {text:?} {problem}")));
    let Some(segments) = text.strip_prefix('/') else { return invalid("must start with /") };
    if text.contains("//") {
        return invalid("has an empty segment; remove the second slash");
    }

    let mut path = String::new();
    for segment in segments.split('/') {
        if is_dot_segment(segment.as_bytes()) {
            return invalid("has a dot segment, which no request may have");
        }

        path.push('/');
        for byte in percent_decode_str(segment) {
            match byte {
                b'*' | b'{' | b'^' => return invalid("is a pattern; write a prefix such as /api"),
                b'?' | b'#' => return invalid("has a query or fragment; routes match only host and path"),
                b'/' | b'\\' | b';' | b'%' | ..b' ' | 0x7f => {
                    return invalid(&format!("must not have {:?} in a segment", char::from(byte)));
                }
                _ if is_path_character(byte) => path.push(byte.into()),
                _ => path.push_str(percent_encode_byte(byte)),
            }
        }
    }
    Ok(path)
}

/// `pchar` of RFC 3986, section 3.3.
fn is_path_character(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@".contains(&byte)
}

/// A way to split a path into segments and decode them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// Only `/` separates, and only bytes that need an escape are decoded: `%c3%a9` equals `%C3%A9`, but `%61` is not `a`.
    Literal,
    /// Decodes the path, splits it at `/` and `\`, and drops parameters and empty segments.
    DecodeFirst,
    /// The same, but parameters extend to the next literal `/`, as in servlet containers.
    ParametersFirst,
}

impl Reading {
    /// Returns the undecoded segments of a path, which is empty or starts with `/`.
    pub(super) fn segments(self, path: &[u8]) -> impl Iterator<Item = &[u8]> {
        let mut rest = Some(path.get(1..).unwrap_or_default());
        iter::from_fn(move || {
            loop {
                let (segment, after) = self.split_segment(rest?);
                rest = after;
                if self == Self::Literal || !segment.is_empty() || rest.is_none() {
                    return Some(segment);
                }
            }
        })
    }

    /// Returns the first segment, and what follows its separator.
    fn split_segment(self, path: &[u8]) -> (&[u8], Option<&[u8]>) {
        if self == Self::Literal {
            let slash = path.iter().position(|byte| *byte == b'/');
            return slash.map_or((path, None), |slash| (&path[..slash], Some(&path[slash + 1..])));
        }

        let mut name = None;
        let mut rest = path;
        while let Some((byte, after)) = self.split_byte(rest) {
            let before = &path[..path.len() - rest.len()];
            let is_parameter = self == Self::ParametersFirst && name.is_some() && rest[0] != b'/';
            match byte {
                b'/' | b'\\' if !is_parameter => return (name.unwrap_or(before), Some(after)),
                b';' => name = name.or(Some(before)),
                _ => {}
            }
            rest = after;
        }
        (name.unwrap_or(path), None)
    }

    pub(super) fn decode(self, mut text: &[u8]) -> impl Iterator<Item = u8> {
        iter::from_fn(move || {
            let (byte, rest) = self.split_byte(text)?;
            text = rest;
            Some(byte)
        })
    }

    #[inline]
    fn split_byte(self, text: &[u8]) -> Option<(u8, &[u8])> {
        if let [b'%', high, low, rest @ ..] = text
            && let Some(byte) = hex_byte(*high, *low)
            && (self != Self::Literal || !is_path_character(byte))
        {
            return Some((byte, rest));
        }
        text.split_first().map(|(byte, rest)| (*byte, rest))
    }
}

fn hex_byte(high: u8, low: u8) -> Option<u8> {
    u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
}

/// RFC 3986, section 5.2.4.
pub(super) fn is_dot_segment(segment: &[u8]) -> bool {
    let decoded = || Reading::DecodeFirst.decode(segment);
    decoded().eq(*b".") || decoded().eq(*b"..")
}

/// Returns the path of a request target, and whether it is plain: without dot segments, and the same in all readings.
pub(super) fn scan(target: &[u8]) -> (&[u8], bool) {
    let mut is_plain = true;
    let mut previous = 0;
    for (index, &byte) in target.iter().enumerate() {
        match byte {
            b'?' | b'#' => return (&target[..index], is_plain),
            b'%' | b';' | b'\\' | 0 => is_plain = false,
            b'/' | b'.' if previous == b'/' => is_plain = false,
            _ => {}
        }
        previous = byte;
    }
    (target, is_plain)
}
