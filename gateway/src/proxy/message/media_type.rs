//! Classifies a `Content-Type` for buffering and compression.

use crate::head::fields;

/// Prefixes of the types whose messages are events or calls, and may never end.
const STREAMS: [&str; 4] =
    ["text/event-stream", "application/grpc", "application/connect+", "multipart/x-mixed-replace"];
/// Besides `text/*` and these suffixes (RFC 6838, section 4.2.8).
const COMPRESSIBLE: [&str; 12] = [
    "application/json",
    "application/javascript",
    "application/x-javascript",
    "application/x-ndjson",
    "application/xml",
    "application/yaml",
    "application/wasm",
    "font/otf",
    "font/ttf",
    "image/bmp",
    "image/vnd.microsoft.icon",
    "image/x-icon",
];
const COMPRESSIBLE_SUFFIXES: [&str; 2] = ["+json", "+xml"];

/// Type and subtype, without parameters. Empty if a message has no `Content-Type`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MediaType<'a>(&'a [u8]);

impl<'a> MediaType<'a> {
    /// Reads it from the text of a request or response head.
    pub(crate) fn of(head: &'a [u8]) -> Self {
        let field = fields(head).find(|(name, _)| name.eq_ignore_ascii_case(b"content-type"));
        Self(
            field
                .and_then(|(_, value)| value.split(|byte| *byte == b';').next())
                .unwrap_or_default()
                .trim_ascii(),
        )
    }

    pub(crate) fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    pub(crate) fn is_stream(self) -> bool {
        STREAMS.iter().any(|prefix| self.has_at(0, prefix))
    }

    pub(crate) fn is_compressible(self) -> bool {
        let is_listed = self.has_at(0, "text/")
            || COMPRESSIBLE.iter().any(|name| self.0.eq_ignore_ascii_case(name.as_bytes()))
            || COMPRESSIBLE_SUFFIXES
                .iter()
                .any(|suffix| self.has_at(self.0.len().saturating_sub(suffix.len()), suffix));
        is_listed && !self.is_stream()
    }

    fn has_at(self, offset: usize, part: &str) -> bool {
        self.0
            .get(offset..offset + part.len())
            .is_some_and(|bytes| bytes.eq_ignore_ascii_case(part.as_bytes()))
    }
}
