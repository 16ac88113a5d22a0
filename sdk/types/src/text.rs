//! Formats values for people: ages, sizes, and words of a command line.

use unit_prefix::NumberPrefix;

use crate::Timestamp;

/// Formats an age as `12s`, `5m`, `3h` or `2d`. Uses the largest unit that gives a number of at least 2, so
/// that rounding does not hide much.
pub fn age(seconds: u64) -> String {
    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    match seconds {
        s if s >= 2 * DAY => format!("{}d", s / DAY),
        s if s >= 2 * HOUR => format!("{}h", s / HOUR),
        s if s >= 2 * MINUTE => format!("{}m", s / MINUTE),
        s => format!("{s}s"),
    }
}

/// Formats the time between `time` and `now`; `0s` if this machine's clock is behind the registry's.
pub fn since(time: Timestamp, now: Timestamp) -> String {
    age(now.unix_ms().saturating_sub(time.unix_ms()) / 1_000)
}

/// Formats a size as `512 B` or `3.4 MiB`.
pub fn bytes(count: u64) -> String {
    match NumberPrefix::binary(count as f64) {
        NumberPrefix::Standalone(_) => format!("{count} B"),
        NumberPrefix::Prefixed(prefix, size) => format!("{size:.1} {prefix}B"),
    }
}

/// Replaces the middle of a long text by an ellipsis. The end of a message often says what to do.
pub fn shorten(text: String, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text;
    }
    let head = text.floor_char_boundary(max_bytes / 2);
    let tail = text.ceil_char_boundary(text.len() - max_bytes / 2);
    format!("{}…{}", &text[..head], &text[tail..])
}

/// Quotes a word for a POSIX shell, if it needs quotes.
pub fn shell_word(word: &str) -> String {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_./:=,@%+".contains(char);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_quoted_words_unchanged() {
        for word in ["plain/x:1=a", "", "two words", "it's", "$HOME `x` \"y\" \\ é", "*", "a;b"] {
            let output = std::process::Command::new("sh")
                .args(["-c", &format!("printf %s {}", shell_word(word))])
                .output();
            assert_eq!(String::from_utf8(output.unwrap().stdout).unwrap(), word);
        }
    }

    #[test]
    fn a_long_text_keeps_both_ends() {
        assert_eq!(shorten("键值键值".to_owned(), 12), "键值键值");
        assert_eq!(shorten("键值键值".to_owned(), 11), "键…值");
    }

    #[test]
    fn ages_use_the_largest_unit_with_a_number_of_two_or_more() {
        for (seconds, text) in [
            (0, "0s"),
            (12, "12s"),
            (119, "119s"),
            (120, "2m"),
            (7_199, "119m"),
            (7_200, "2h"),
            (172_800, "2d"),
        ] {
            assert_eq!(age(seconds), text);
        }
        assert_eq!(since(Timestamp::from_unix_ms(5_000), Timestamp::from_unix_ms(1_000)), "0s");
        assert_eq!(since(Timestamp::from_unix_ms(1_000), Timestamp::from_unix_ms(13_999)), "12s");
    }

    #[test]
    fn sizes_have_one_decimal() {
        for (count, text) in
            [(0, "0 B"), (1023, "1023 B"), (1024, "1.0 KiB"), (3_565_158, "3.4 MiB"), (1 << 50, "1.0 PiB")]
        {
            assert_eq!(bytes(count), text);
        }
    }
}
