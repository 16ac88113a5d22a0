//! The paths of routes, and the ways in which servers read the path of a request.
//!
//! The gateway forwards a path as it was sent. A node may decode it, merge its slashes, treat `\` as `/`, drop
//! `;parameters` or resolve dot segments, in any combination. If that led to another route, a client could evade that
//! route's limits and headers.

use std::iter;
use std::ops::Range;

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

    /// Returns the undecoded segments that are not empty.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.as_str().split('/').filter(|segment| !segment.is_empty())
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
        if matches!(PieceKind::of(segment.as_bytes()), PieceKind::Current | PieceKind::Parent) {
            return invalid("has a dot segment; write the path that it stands for");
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

/// Which escapes of a path are decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// Only those of bytes that need one: `%c3%a9` equals `%C3%A9`, but `%61` is not `a`.
    Literal,
    Decoded,
}

impl Reading {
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

/// Returns the undecoded segments of a path, which is empty or starts with `/`.
pub(super) fn segments(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.get(1..).unwrap_or_default().split(|byte| *byte == b'/')
}

/// A part of a path that some server takes for a segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Piece<'a> {
    /// Undecoded, and without parameters.
    pub(super) name: &'a [u8],
    pub(super) kind: PieceKind,
    /// Some servers drop it as part of a parameter.
    pub(super) is_parameter: bool,
    /// The fewest segments that precede it in any reading.
    pub(super) depth_before: isize,
    /// The same for what follows it. Negative if the path may lead above the root.
    pub(super) depth_after: isize,
}

/// RFC 3986, section 5.2.4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PieceKind {
    Name,
    Empty,
    Current,
    Parent,
}

impl PieceKind {
    fn of(name: &[u8]) -> Self {
        let mut decoded = Reading::Decoded.decode(name);
        match [decoded.next(), decoded.next(), decoded.next()] {
            [None, ..] => Self::Empty,
            [Some(b'.'), None, _] => Self::Current,
            [Some(b'.'), Some(b'.'), None] => Self::Parent,
            _ => Self::Name,
        }
    }
}

/// Splits a path at every `/` and `\`, encoded or not.
pub(super) fn pieces(path: &[u8]) -> impl Iterator<Item = Piece<'_>> {
    let mut rest = path.get(1..);
    let mut depth = 0;
    // Only a literal slash separates for all servers. Up to it, further names may belong to a counted one, or to a
    // parameter.
    let mut is_counted = false;
    let mut is_parameter = false;

    iter::from_fn(move || {
        let text = rest?;
        let (name, separator) = split_piece(text);
        let kind = PieceKind::of(name);
        let depth_before = depth;
        if kind == PieceKind::Parent {
            depth -= 1;
            is_counted = false;
        } else if kind == PieceKind::Name && !is_counted && !is_parameter {
            depth += 1;
            is_counted = true;
        }
        let piece = Piece { name, kind, is_parameter, depth_before, depth_after: depth };

        rest = separator.as_ref().map(|separator| &text[separator.end..]);
        if let Some(Range { start, .. }) = separator {
            let continues_segment = text[start] != b'/';
            is_counted &= continues_segment;
            is_parameter = continues_segment && (is_parameter || name.len() < start);
        }
        Some(piece)
    })
}

/// Returns the name of the first piece, and the position of the separator that ends the piece.
fn split_piece(text: &[u8]) -> (&[u8], Option<Range<usize>>) {
    let mut name = None;
    let mut rest = text;
    while let Some((byte, after)) = Reading::Decoded.split_byte(rest) {
        let start = text.len() - rest.len();
        match byte {
            b'/' | b'\\' => return (name.unwrap_or(&text[..start]), Some(start..text.len() - after.len())),
            b';' => name = name.or(Some(&text[..start])),
            _ => {}
        }
        rest = after;
    }
    (name.unwrap_or(text), None)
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
