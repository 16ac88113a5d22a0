//! Comma-separated lists and metadata.

use std::fmt::Display;
use std::str::FromStr;

use super::scalar::trim;
use crate::Invalid;
use crate::metadata::VERSION_KEY;

/// Chinese input methods type the full-width comma.
const COMMAS: [char; 2] = [',', '，'];

/// Splits a comma-separated list into trimmed items. A trailing comma is ignored.
///
/// Other empty items are returned, for the caller to reject: an empty list often means "all", which an unset
/// shell variable must not select.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    let text = trim(text);
    text.strip_suffix(COMMAS).unwrap_or(text).split(COMMAS).map(trim)
}

/// Parses the [`items`] of a list.
///
/// # Errors
/// An item is empty or invalid.
pub fn list<T: FromStr<Err: Display>>(text: &str) -> Result<Vec<T>, Invalid> {
    let parse = |item: &str| match item {
        "" => Err(Invalid(format!("the list {text:?} has an empty item"))),
        item => item.parse().map_err(|error: T::Err| Invalid(error.to_string())),
    };
    items(text).map(parse).collect()
}

/// Parses metadata: `KEY=VALUE,KEY=VALUE`.
///
/// A comma separates pairs only if `KEY=` follows it, so `tags=a,b` is one pair. `\,` never separates pairs.
///
/// # Errors
/// The text does not start with `KEY=`, or the version seems to include another pair.
pub fn pairs(text: &str) -> Result<Vec<(String, String)>, Invalid> {
    let text = trim(text);
    let mut pairs = Vec::new();
    let mut start = 0;

    for (index, comma) in text.match_indices(COMMAS) {
        let before = &text[start..index];
        let after = &text[index + comma.len()..];
        let is_trailing = after.is_empty() && !before.ends_with('=');
        if !before.ends_with('\\') && (is_trailing || starts_with_key(after)) {
            pairs.push(pair(before)?);
            start = index + comma.len();
        }
    }

    if start < text.len() || pairs.is_empty() {
        pairs.push(pair(&text[start..])?);
    }
    Ok(pairs)
}

/// Quotes and `?` show that the `=` belongs to JSON or to a URL within a value.
fn starts_with_key(text: &str) -> bool {
    let end = text.find(|c| COMMAS.contains(&c) || matches!(c, '=' | '"' | '?'));
    end.is_some_and(|end| text[end..].starts_with('='))
}

fn pair(text: &str) -> Result<(String, String), Invalid> {
    let parts = text.split_once('=').filter(|(key, _)| !key.contains(COMMAS));
    let (key, value) = parts.ok_or_else(|| Invalid(format!("{text:?} is not KEY=VALUE")))?;
    let key = trim(key);
    let value = trim(value);

    // The version decides which traffic a node gets, so it must not absorb a mistyped pair.
    let has_comma = value.replace("\\,", "").contains(COMMAS);
    let has_pair = value.contains('=') && value.contains([' ', ';', '；', '&']);
    if key == VERSION_KEY && (has_comma || has_pair) {
        return Err(Invalid(format!(
            "{value:?} is not a single version; write several pairs as version=v2,team=a, and a literal comma \
             as \\,"
        )));
    }
    Ok((key.to_owned(), value.replace("\\,", ",")))
}
