//! Keywords, booleans, integers and sizes.

use std::str::FromStr;

use crate::Invalid;

pub(super) const BYTE_ORDER_MARK: char = '\u{feff}';

/// Removes surrounding whitespace and byte order marks. `$(cat FILE)` carries both into flags and variables.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == BYTE_ORDER_MARK)
}

/// Returns true if the text is this keyword, in any letter case.
pub fn is_keyword(text: &str, keyword: &str) -> bool {
    trim(text).eq_ignore_ascii_case(keyword)
}

/// Parses one of several keywords, in any letter case.
///
/// # Errors
/// The text is none of the choices. The message lists them.
pub fn keyword<T: Copy>(text: &str, choices: &[(&str, T)]) -> Result<T, Invalid> {
    let found = choices.iter().find(|(name, _)| is_keyword(text, name));
    found.map(|(_, choice)| *choice).ok_or_else(|| {
        let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
        Invalid(format!("{text:?} is not one of {}", names.join(", ")))
    })
}

/// Parses `true`, `yes`, `on` or `1`, and `false`, `no`, `off` or `0`.
///
/// # Errors
/// The text is none of these.
pub fn boolean(text: &str) -> Result<bool, Invalid> {
    match trim(text).to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(Invalid(format!("{text:?} is neither true nor false"))),
    }
}

/// Parses a decimal integer. As in TOML, underscores may group the digits: `10_000`.
///
/// Returns `None` instead of an error, because only the caller knows the allowed range.
pub fn integer<N: FromStr>(text: &str) -> Option<N> {
    let text = trim(text);
    if text.split('_').any(str::is_empty) {
        return None;
    }
    text.replace('_', "").parse().ok()
}

/// Parses a size in bytes: `65536`, `64k`, `64KB` or `64KiB`. As in nginx, all units are powers of 1024.
///
/// # Errors
/// The text is not an integer with an optional unit, or the size overflows.
pub fn size(text: &str) -> Result<u64, Invalid> {
    let invalid = || Invalid(format!("{text:?} is not a size such as 65536, 64KiB or 4MiB"));

    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = match trim(unit).to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kb" | "ki" | "kib" => 1 << 10,
        "m" | "mb" | "mi" | "mib" => 1 << 20,
        "g" | "gb" | "gi" | "gib" => 1 << 30,
        _ => return Err(invalid()),
    };
    integer::<u64>(number).and_then(|number| number.checked_mul(factor)).ok_or_else(invalid)
}
