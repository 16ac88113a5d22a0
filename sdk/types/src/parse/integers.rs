//! Finds integers in JSON that would silently be rounded.

use crate::Invalid;

/// Shorter integers, with their sign, always fit into 64 bits.
const WIDE_CHARS_MIN: usize = 20;
const EXCERPT_CHARS_MAX: usize = 40;

/// Checks that each integer in a JSON text can be read without loss. One beyond 64 bits is read as a float, which keeps about
/// 16 digits. That loses nothing of a power of two, or of 100000000000000000000, which is how JavaScript and Go write 1e20.
///
/// # Errors
/// An integer would change. The message quotes it.
pub(super) fn check_integers(json: &str) -> Result<(), Invalid> {
    let mut rest = json;
    while let Some(start) = rest.find(|it: char| matches!(it, '"' | '-' | '0'..='9')) {
        rest = &rest[start..];
        if let Some(string) = rest.strip_prefix('"') {
            rest = after_string(string);
            continue;
        }

        let end = rest.find(|it| !matches!(it, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'));
        let (number, after) = rest.split_at(end.unwrap_or(rest.len()));
        if is_rounded(number) {
            let ellipsis = if number.len() > EXCERPT_CHARS_MAX { "…" } else { "" };
            return Err(Invalid(format!(
                "the integer {number:.EXCERPT_CHARS_MAX$}{ellipsis} has more than 64 bits and would be rounded; write it as a string"
            )));
        }
        rest = after;
    }
    Ok(())
}

/// Skips the content of a string and its closing quote.
pub(super) fn after_string(text: &str) -> &str {
    let mut is_escaped = false;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or("", |end| &text[end + 1..])
}

fn is_rounded(number: &str) -> bool {
    number.len() >= WIDE_CHARS_MIN
        && !number.contains(['.', 'e', 'E'])
        && number.parse::<i64>().is_err()
        && number.parse::<u64>().is_err()
        && number
            .parse::<f64>()
            .is_ok_and(|float| float.to_string() != number && format!("{float:.0}") != number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_integers_that_would_change_are_rejected() {
        for json in [
            "[18446744073709551615, -9223372036854775808, 0, -0, 1e300]",
            "[100000000000000000000, -123456789012345680000, 18446744073709551616, 1180591620717411303424]",
            "[0.123456789012345678901234567890, 18446744073709551617.0, 18446744073709551617e0]",
            r#"{"18446744073709551617": "灰度\" 18446744073709551617"}"#,
            r#""18446744073709551617"#,
        ] {
            assert_eq!(check_integers(json), Ok(()), "{json}");
        }

        for (json, quoted) in [
            ("18446744073709551617", "18446744073709551617 "),
            (r#"{"a\\": [1.5, {"b": -9223372036854775809}]}"#, "-9223372036854775809 "),
            (&"7".repeat(50), &format!("{}… ", "7".repeat(40))),
        ] {
            assert!(check_integers(json).unwrap_err().0.contains(&format!("integer {quoted}")), "{json}");
        }
    }
}
