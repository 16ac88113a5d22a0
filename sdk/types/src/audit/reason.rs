//! The reason that an operator gives for a change.

use std::str::FromStr;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

use crate::{Invalid, parse};

/// The request header that carries a [`Reason`], as percent-encoded UTF-8 (RFC 3986, section 2.1).
pub const REASON_HEADER: &str = "x-kenger-reason";

/// Maximum length of a [`Reason`] in UTF-8.
pub const REASON_MAX_BYTES: usize = 1_024;

/// One line of text in any language. Line breaks and tabs become spaces, so a commit message is a valid reason.
///
/// The empty reason only marks a request as an operator's rather than a service's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reason(String);

impl Reason {
    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the value for [`REASON_HEADER`], which is printable ASCII.
    pub fn to_header(&self) -> String {
        utf8_percent_encode(&self.0, NON_ALPHANUMERIC).to_string()
    }

    /// Parses the value of [`REASON_HEADER`]. Also accepts UTF-8 that is not percent-encoded.
    ///
    /// # Errors
    /// The value is not UTF-8, or not a valid reason.
    pub fn from_header(value: &[u8]) -> Result<Self, Invalid> {
        percent_decode(value)
            .decode_utf8()
            .map_err(|_| Invalid("a reason must be percent-encoded UTF-8; write % as %25".to_owned()))?
            .parse()
    }
}

impl FromStr for Reason {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let line = parse::trim(text).split_ascii_whitespace().collect::<Vec<_>>().join(" ");

        if line.len() > REASON_MAX_BYTES {
            let bytes = line.len();
            return Err(Invalid(format!("a reason must have at most {REASON_MAX_BYTES} bytes, not {bytes}")));
        }
        if let Some(control) = line.chars().find(|c| c.is_control()) {
            let code = u32::from(control);
            return Err(Invalid(format!("a reason must not contain the control character U+{code:04X}")));
        }
        Ok(Self(line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_language_survives_the_header() {
        for text in ["", "降低流量：磁盘告警", "50%25 + C++ & a=b", "تجربة 👩‍💻"] {
            let header = text.parse::<Reason>().unwrap().to_header();
            assert!(header.bytes().all(|byte| byte.is_ascii_graphic()), "{header}");
            assert_eq!(Reason::from_header(header.as_bytes()).unwrap().as_str(), text);
        }
        assert_eq!(Reason::from_header("降到 50% now".as_bytes()).unwrap().as_str(), "降到 50% now");
    }

    #[test]
    fn a_reason_is_one_bounded_line() {
        assert_eq!("fix\r\n\r\n\tdisk\n".parse::<Reason>().unwrap().as_str(), "fix disk");
        assert!("x".repeat(REASON_MAX_BYTES).parse::<Reason>().is_ok());
        for header in ["%1B[2J", "%FF", &"x".repeat(REASON_MAX_BYTES + 1)] {
            assert!(Reason::from_header(header.as_bytes()).is_err(), "{header}");
        }
    }
}
