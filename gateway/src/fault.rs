//! Failures that the status of a response hides. Client requests and synthetic checks recognize them in the same way.

use kenger_types::{Reason, reason};

/// The JavaScript MIME types (WHATWG MIME Sniffing, section 4.6).
const SCRIPT_TYPES: &str = "text/javascript application/javascript application/x-javascript application/ecmascript \
                            application/x-ecmascript text/ecmascript text/javascript1.0 text/javascript1.1 \
                            text/javascript1.2 text/javascript1.3 text/javascript1.4 text/javascript1.5 text/jscript \
                            text/livescript text/x-ecmascript text/x-javascript";

/// Returns whether the response to a request for a script or stylesheet is a page instead. The server of a single-page
/// application responds to unknown paths with its `index.html`.
pub(crate) fn is_html_for_asset(status: u16, content_type: &[u8]) -> bool {
    let media_type = content_type.split(|byte| *byte == b';').next().unwrap_or_default();
    status == 200 && media_type.trim_ascii().eq_ignore_ascii_case(b"text/html")
}

/// Why a browser cannot use a script or stylesheet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AssetDefect {
    Missing,
    Html,
    BlockedType,
}

impl AssetDefect {
    /// `kind` is absent if the client has not said how it uses the asset.
    pub(crate) fn of(
        kind: Option<AssetKind>,
        status: u16,
        content_type: &[u8],
        type_options: &[u8],
    ) -> Option<Self> {
        match status {
            404 | 410 => Some(Self::Missing),
            _ if is_html_for_asset(status, content_type) => Some(Self::Html),
            200 => kind?.is_blocked(content_type, type_options).then_some(Self::BlockedType),
            _ => None,
        }
    }

    pub(crate) fn reason(self) -> Reason {
        match self {
            Self::Missing => reason::own_asset_missing(),
            Self::Html => reason::html_for_asset(),
            Self::BlockedType => reason::blocked_type(),
        }
    }
}

/// How a page uses an asset. The stricter use of a script or stylesheet is the greater one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AssetKind {
    Script,
    Module,
    /// A stylesheet of a page that may be in quirks mode.
    Style,
    StandardsModeStyle,
}

impl AssetKind {
    /// Returns whether browsers block a response, given its last `Content-Type` and its first `X-Content-Type-Options`.
    ///
    /// See WHATWG Fetch ("blocked due to its MIME type", "blocked due to nosniff") and HTML ("fetch a single module script",
    /// link type "stylesheet").
    fn is_blocked(self, content_type: &[u8], type_options: &[u8]) -> bool {
        let option = type_options.split(|byte| *byte == b',').next().unwrap_or_default();
        let is_nosniff = option.trim_ascii().eq_ignore_ascii_case(b"nosniff");
        let content_type = String::from_utf8_lossy(content_type).to_ascii_lowercase();
        let mut parts = content_type.rsplit([',', ';']).map(str::trim);
        let essence = parts.find(|part| part.contains('/') && !part.contains('=')).unwrap_or_default();

        match self {
            Self::Script if !is_nosniff => {
                matches!(essence.split_once('/'), Some(("audio" | "image" | "video", _) | ("text", "csv")))
            }
            Self::Script | Self::Module => !SCRIPT_TYPES.split(' ').any(|known| known == essence),
            Self::Style => essence != "text/css" && is_nosniff,
            Self::StandardsModeStyle => essence != "text/css" && (is_nosniff || !essence.is_empty()),
        }
    }
}
