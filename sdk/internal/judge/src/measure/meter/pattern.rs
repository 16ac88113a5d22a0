//! Reduces a request to a pattern such as `GET /orders/*`, without allocating.
//!
//! Patterns appear in verdicts, logs and chat messages. Clients choose the path, so only short segments of plain characters are
//! kept, and never the query.

use crate::measure::word::Word;

const BYTES_MAX: usize = 96;
const SEGMENTS_MAX: usize = 5;
const SEGMENT_BYTES_MAX: usize = 24;
const EXTENSION_BYTES_MAX: usize = 5;
/// Stands for the rest of a path.
const REST: &[u8] = b"/**";

#[derive(Debug, Clone)]
pub struct Pattern {
    bytes: [u8; BYTES_MAX],
    length: usize,
}

impl Pattern {
    pub fn new(method: &[u8], target: &[u8]) -> Self {
        let mut pattern = Self { bytes: [0; BYTES_MAX], length: 0 };
        pattern.push(match method {
            b"GET" | b"HEAD" | b"POST" | b"PUT" | b"PATCH" | b"DELETE" | b"OPTIONS" => method,
            _ => b"OTHER",
        });
        pattern.push(b" ");

        let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
        let path = path.strip_prefix(b"/").unwrap_or(path);
        for (depth, segment) in path.split(|byte| *byte == b'/').enumerate() {
            if depth == SEGMENTS_MAX || pattern.length + 1 + SEGMENT_BYTES_MAX + REST.len() > BYTES_MAX {
                pattern.push(REST);
                break;
            }
            pattern.push_segment(segment);
        }
        pattern
    }

    pub fn as_str(&self) -> &str {
        str::from_utf8(self.as_bytes()).unwrap_or_default()
    }

    /// Returns whether a gateway may have counted this pattern under a name.
    pub fn belongs_to(&self, name: &str) -> bool {
        name.as_bytes() == self.as_bytes() || name.as_bytes().strip_suffix(REST) == Some(self.parent())
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    /// Returns the pattern without its last segment. A trailing slash belongs to that segment.
    pub fn parent(&self) -> &[u8] {
        let bytes = self.as_bytes();
        let bytes = bytes.strip_suffix(b"/").unwrap_or(bytes);
        &bytes[..bytes.iter().rposition(|byte| *byte == b'/').unwrap_or(bytes.len())]
    }

    /// Returns the pattern that this one shares with its siblings if there are too many.
    pub(super) fn overflow(&self) -> Self {
        let mut pattern = Self { bytes: self.bytes, length: self.parent().len() };
        pattern.push(REST);
        pattern
    }

    fn push_segment(&mut self, segment: &[u8]) {
        self.push(b"/");
        let dot =
            segment.iter().rposition(|byte| *byte == b'.').filter(|dot| is_extension(&segment[dot + 1..]));
        let (stem, extension) = segment.split_at(dot.unwrap_or(segment.len()));

        // A version is part of an API's name, but changes with each build of a file.
        let is_name = segment.len() <= SEGMENT_BYTES_MAX
            && !Word::is_any(&[Word::Number, Word::ShortHash, Word::Hash], stem)
            && (extension.is_empty() || !Word::is_any(&[Word::Version], stem))
            && stem.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
        self.push(if is_name { stem } else { b"*" });
        self.push(extension);
    }

    fn push(&mut self, bytes: &[u8]) {
        if let Some(free) = self.bytes.get_mut(self.length..self.length + bytes.len()) {
            free.copy_from_slice(bytes);
            self.length += bytes.len();
        }
    }
}

/// Returns the path of a request target, or of the name of a check.
pub fn without_query(target: &str) -> &str {
    // Servlet containers append `;jsessionid=…` for clients without cookies.
    target.split(['?', ';']).next().unwrap_or_default()
}

fn is_extension(text: &[u8]) -> bool {
    text.len() <= EXTENSION_BYTES_MAX
        && text.first().is_some_and(u8::is_ascii_lowercase)
        && text.iter().all(u8::is_ascii_alphanumeric)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_queries_and_markup_are_removed() {
        for (method, target, expected) in [
            ("GET", "/", "GET /"),
            ("POST", "/checkout?card=4111", "POST /checkout"),
            ("GET", "/api/v1/orders/7/items/", "GET /api/v1/orders/*/items/**"),
            ("PUT", "/users/0b9f2c1e-77aa-4c1d-9a55-3f0e8d1b2c3d/", "PUT /users/*/"),
            ("GET", "/static/main.v2.js", "GET /static/*.js"),
            ("GET", "/s/BxKeAZqw/abcdefg7/Xk3f/aBcD", "GET /s/*/*/*/*"),
            ("POST", "/oauth2/shop.v1.Users/GetUserById", "POST /oauth2/shop.v1.Users/GetUserById"),
            ("GET", "/index.php", "GET /index.php"),
            ("GET", "/<script>/%1b/ann@home/文", "GET /*/*/*/*"),
            ("<b>", "*", "OTHER /*"),
        ] {
            let pattern = Pattern::new(method.as_bytes(), target.as_bytes());
            assert_eq!(str::from_utf8(pattern.as_bytes()), Ok(expected));
        }
    }

    #[test]
    fn a_long_path_is_cut_at_a_segment() {
        let target = format!("/{}", "a".repeat(SEGMENT_BYTES_MAX)).repeat(100);
        assert!(Pattern::new(b"OPTIONS", target.as_bytes()).as_bytes().ends_with(b"a/**"));
    }
}
