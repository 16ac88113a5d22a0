//! Finds the end of a head that arrives in pieces. The parser always starts at the first byte, so calling it after
//! every read would take quadratic time.

/// Up to this size, a head is parsed after every read, so that other protocols are rejected immediately.
const ALWAYS_PARSED_BYTES: usize = 512;

/// Returns whether to parse `bytes`, of which the first `seen_bytes` are known to contain no complete head.
#[inline]
pub(crate) fn should_parse(bytes: &[u8], seen_bytes: usize, head_bytes_max: usize) -> bool {
    seen_bytes < ALWAYS_PARSED_BYTES || bytes.len() >= head_bytes_max || find(bytes, seen_bytes).is_some()
}

/// Returns the length of the head, if it ends after the offset `from`. Empty lines before the start line do not end
/// it, and a line may end with a bare LF (RFC 9112, section 2.2).
pub(super) fn find(bytes: &[u8], from: usize) -> Option<usize> {
    let mut line_ends = memchr::memchr_iter(b'\n', &bytes[from..]).map(|offset| from + offset + 1);
    line_ends.find(|end| {
        let before_empty_line = strip_line_end(&bytes[..*end]).and_then(strip_line_end);
        before_empty_line.and_then(<[u8]>::last).is_some_and(|last| *last != b'\n')
    })
}

fn strip_line_end(bytes: &[u8]) -> Option<&[u8]> {
    bytes.strip_suffix(b"\r\n").or_else(|| bytes.strip_suffix(b"\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_head_that_arrives_byte_by_byte_is_parsed_only_at_its_end_or_the_limit() {
        for (line_end, empty_line) in [("\r\n", "\r\n"), ("\n", "\n"), ("\r\n", "\n"), ("\n", "\r\n")] {
            let leading = empty_line.repeat(1_000);
            let lines = format!("a: b{line_end}").repeat(500);
            let head = format!("{leading}GET / HTTP/1.1{line_end}{lines}{empty_line}").into_bytes();
            let first_parsed = |limit| {
                (ALWAYS_PARSED_BYTES + 1..=head.len())
                    .find(|length| should_parse(&head[..*length], length - 1, limit))
            };

            assert_eq!(first_parsed(usize::MAX), Some(head.len()));
            assert_eq!(first_parsed(3_000), Some(3_000));
        }
    }
}
