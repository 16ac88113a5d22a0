//! The header fields that the gateway reads, sets or removes.

/// Longer than any name that [`Field::of`] compares.
const NAME_BYTES_MAX: usize = 20;
/// Most headers that the `Connection` headers of a message may name. Each line is compared with each of them.
const NAMED_MAX: usize = 100;
/// The first letters of these names. Most names of other fields begin with other letters.
const FIRST_LETTERS: &[u8] = b"cefhkptux";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    /// It is forwarded as it is.
    Other,
    Host,
    ContentLength,
    TransferEncoding,
    Connection,
    KeepAlive,
    Upgrade,
    Te,
    Expect,
    Cookie,
    CdnLoop,
    Date,
    ForwardedFor,
    /// `X-Real-IP`, `Forwarded` and the other `X-Forwarded-*` headers. Any client can send them, and nodes would trust them.
    Forwarding,
    /// `Proxy-*` and `Proxy`.
    Proxy,
    /// A service may confuse it with one of the fields above. WSGI, CGI and PHP read `X_Real_IP` as `X-Real-IP`, and some programs
    /// read `.` as `-`, too.
    Alias,
}

impl Field {
    #[inline]
    pub(super) fn of(name: &[u8]) -> Self {
        match name.first() {
            Some(first) if FIRST_LETTERS.contains(&first.to_ascii_lowercase()) => Self::of_relevant(name),
            Some(b'd' | b'D') if name.eq_ignore_ascii_case(b"date") => Field::Date,
            _ => Field::Other,
        }
    }

    fn of_relevant(name: &[u8]) -> Self {
        let mut read = [0; NAME_BYTES_MAX];
        let mut is_alias = false;
        for (to, from) in read.iter_mut().zip(name) {
            let has_other_separator = matches!(from, b'_' | b'.');
            is_alias |= has_other_separator;
            *to = if has_other_separator { b'-' } else { from.to_ascii_lowercase() };
        }
        let field = match &read[..name.len().min(NAME_BYTES_MAX)] {
            b"host" => Field::Host,
            b"content-length" => Field::ContentLength,
            b"transfer-encoding" => Field::TransferEncoding,
            b"connection" => Field::Connection,
            b"keep-alive" => Field::KeepAlive,
            b"upgrade" => Field::Upgrade,
            b"te" => Field::Te,
            b"expect" => Field::Expect,
            b"cookie" => Field::Cookie,
            b"cdn-loop" => Field::CdnLoop,
            b"x-forwarded-for" => Field::ForwardedFor,
            b"x-real-ip" | b"forwarded" => Field::Forwarding,
            b"proxy" => Field::Proxy,
            read if read.starts_with(b"x-forwarded-") => Field::Forwarding,
            read if read.starts_with(b"proxy-") => Field::Proxy,
            _ => Field::Other,
        };
        if is_alias && field != Field::Other { Field::Alias } else { field }
    }

    /// Returns whether the field concerns only one connection. Includes `Expect`, which the gateway handles itself.
    pub(super) fn is_hop_by_hop(self) -> bool {
        matches!(
            self,
            Field::TransferEncoding
                | Field::Connection
                | Field::KeepAlive
                | Field::Upgrade
                | Field::Te
                | Field::Expect
                | Field::Proxy
        )
    }
}

/// Returns whether a name that h2 has accepted is a token (RFC 9110, section 5.6.2). The `http` crate also allows quotes.
pub(super) fn is_http1_name(name: &str) -> bool {
    !name.contains('"')
}

/// Returns the elements of a list such as `keep-alive, Upgrade`.
pub(crate) fn elements(value: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii).filter(|element| !element.is_empty())
}

/// The options in the `Connection` headers of a message.
#[derive(Default)]
pub(super) struct ConnectionOptions<'a> {
    pub(super) closes: bool,
    pub(super) keeps_alive: bool,
    /// The names of headers that are not forwarded.
    named: Vec<&'a [u8]>,
}

impl<'a> ConnectionOptions<'a> {
    /// Returns false if there are too many options.
    pub(super) fn add(&mut self, option: &'a [u8]) -> bool {
        match Field::of(option) {
            Field::KeepAlive => self.keeps_alive = true,
            Field::Other if option.eq_ignore_ascii_case(b"close") => self.closes = true,
            field if field.is_hop_by_hop() => {}
            _ if self.named.len() >= NAMED_MAX => return false,
            _ => self.named.push(option),
        }
        true
    }

    pub(super) fn names(&self, header: &str) -> bool {
        self.named.iter().any(|named| named.eq_ignore_ascii_case(header.as_bytes()))
    }
}

/// Returns the length in a `Content-Length` header; `None` if it is not a whole number.
pub(crate) fn content_length(value: &[u8]) -> Option<u64> {
    let is_number = !value.is_empty() && value.iter().all(u8::is_ascii_digit);
    if is_number { str::from_utf8(value).ok()?.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_known_in_any_spelling() {
        for (name, field) in [
            ("HOST", Field::Host),
            ("Date", Field::Date),
            ("Transfer-Encoding", Field::TransferEncoding),
            ("proxy-Anything-at-all-however-long", Field::Proxy),
            ("X-Forwarded-Server", Field::Forwarding),
            ("accept", Field::Other),
            ("x-forwarded", Field::Other),
            ("content-length2", Field::Other),
            ("", Field::Other),
        ] {
            assert_eq!(Field::of(name.as_bytes()), field, "{name}");
        }
    }

    #[test]
    fn names_that_a_service_may_confuse_are_aliases() {
        for name in [
            "x_real_ip",
            "x.forwarded.for",
            "x-forwarded_proto",
            "x_forwarded_for_the_record_and_more",
            "transfer_encoding",
            "content_length",
            "proxy_authorization",
            "keep.alive",
        ] {
            assert_eq!(Field::of(name.as_bytes()), Field::Alias, "{name}");
        }
        for name in ["access_token", "x_real_ip_country", "content_length_of_all_the_parts", "a.b"] {
            assert_eq!(Field::of(name.as_bytes()), Field::Other, "{name}");
        }
    }

    #[test]
    fn a_length_is_a_whole_number() {
        assert_eq!(content_length(b"0012"), Some(12));
        for value in ["", "+5", "5, 5", "-1", "0x5", "99999999999999999999"] {
            assert_eq!(content_length(value.as_bytes()), None, "{value}");
        }
    }
}
