//! Formats the values of configuration entries.

use serde_json::Value;

/// Maximum number of characters in an excerpt.
const EXCERPT_MAX_CHARS: usize = 40;

/// Returns a string unquoted, and any other value as JSON.
pub(crate) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the beginning of a value, on one line.
pub(crate) fn excerpt(value: &Value) -> String {
    let text = text(value);
    let first = text.lines().next().unwrap_or_default();
    let excerpt: String = first.chars().take(EXCERPT_MAX_CHARS).collect();
    if excerpt.len() < text.len() { excerpt + "…" } else { excerpt }
}
