//! Durations.

use std::fmt;
use std::time::Duration;

use serde::de::{self, Unexpected, Visitor};

use super::scalar::trim;
use crate::Invalid;

/// About 136 years: adding it to the current time cannot overflow.
const DURATION_MAX: Duration = Duration::from_secs(u32::MAX as u64);

/// Parses a duration such as `500ms`, `1.5s` or `1h 30m`. A number without a unit means seconds.
///
/// # Errors
/// The text is not a duration, or has the unit `M`, which means minutes in some programs and months in others.
pub fn duration(text: &str) -> Result<Duration, Invalid> {
    let invalid = || Invalid(format!("{text:?} is not a duration such as 500ms, 30s or 1h30m"));
    let is_numeric = |c: char| c.is_ascii_digit() || matches!(c, '.' | '_');

    let whole = trim(text);
    let whole = whole.strip_prefix('+').unwrap_or(whole);
    let mut rest = whole;
    let mut total = Duration::ZERO;

    // humantime gets one term at a time: it reads `1 30s` as 130 s, and panics if a sum overflows.
    loop {
        let (number, after_number) = split_while(rest, is_numeric);
        let (unit, after_unit) = split_while(after_number.trim_start(), char::is_alphabetic);
        let unit = match unit {
            "M" if !number.is_empty() => {
                return Err(Invalid(format!(
                    "{text:?} is ambiguous: write {number}m for minutes, or use d for days"
                )));
            }
            "" if number == whole => "s".to_owned(),
            "" => return Err(invalid()),
            unit => unit.to_ascii_lowercase(),
        };

        let term = humantime::parse_duration(&(number.replace('_', "") + &unit)).map_err(|_| invalid())?;
        total = total.saturating_add(term);
        if total > DURATION_MAX {
            return Err(Invalid(format!("{text:?} exceeds the maximum duration of {DURATION_MAX:?}")));
        }

        rest = after_unit.trim_start();
        if rest.is_empty() {
            return Ok(total);
        }
    }
}

fn split_while(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()))
}

/// Parses a [`duration`] that is stored in whole seconds.
///
/// # Errors
/// The text is not a duration, or would have to be rounded.
pub fn seconds(text: &str) -> Result<u32, Invalid> {
    let duration = duration(text)?;
    let seconds = u32::try_from(duration.as_secs()).ok().filter(|_| duration.subsec_nanos() == 0);
    seconds.ok_or_else(|| Invalid(format!("{text:?} is not a whole number of seconds")))
}

/// Deserializes [`seconds`] from a JSON number or string, and `None` from `null`.
pub(crate) struct SecondsVisitor;

impl Visitor<'_> for SecondsVisitor {
    type Value = Option<u32>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0 to {} seconds, or a duration such as \"5m\"", u32::MAX)
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Self::Value, E> {
        u32::try_from(number).map(Some).map_err(|_| E::invalid_value(Unexpected::Unsigned(number), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        seconds(text).map(Some).map_err(E::custom)
    }
}
