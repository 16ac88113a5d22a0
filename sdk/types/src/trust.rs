//! How a client recognizes its cluster: by the pin of the cluster's certificate authority (CA), which a token
//! can carry.
//!
//! ```
//! use kenger_types::trust::{Pin, split_token};
//!
//! let pin = Pin::of(b"the CA certificate");
//! assert_eq!(split_token(&pin.token("secret")), Ok((Some(pin), "secret")));
//! assert_eq!(split_token("secret"), Ok((None, "secret")));
//! ```

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{Invalid, parse};

/// The start of a pinned token, `kenger1.PIN.SECRET`.
pub const TOKEN_PREFIX: &str = "kenger1.";
/// The end of every [`Pin::server_name`].
pub const SERVER_NAME_SUFFIX: &str = ".kenger.internal";
/// Maximum number of pins in a list. A client may need a handshake for each.
pub const PINS_MAX: usize = 8;

/// The environment variables that all client programs read.
pub mod variable {
    /// The token.
    pub const TOKEN: &str = "KENGER_TOKEN";
    /// A file with the token.
    pub const TOKEN_FILE: &str = "KENGER_TOKEN_FILE";
    /// The members that `kenger run` registers its program with. Only `kengerctl config exec` reads it.
    pub const RUN_REGISTRY: &str = "KENGER_RUN_REGISTRY";
    /// Comma-separated pins.
    pub const PIN: &str = "KENGER_PIN";
    /// A file with pins.
    pub const PIN_FILE: &str = "KENGER_PIN_FILE";
    /// A PEM file with trusted CAs.
    pub const CA_FILE: &str = "KENGER_CA_FILE";
}

const PIN_BYTES: usize = 32;
const SERVER_NAME_DIGITS: usize = 16;
/// This many hexadecimal digits after [`TOKEN_PREFIX`] mark a token as pinned.
const PINNED_DIGITS_MIN: usize = 16;
/// So does the start of a secret that a cluster has issued.
const ISSUED_SECRET_START: &str = ".kgt_";

/// The SHA-256 of a CA certificate, as 64 hexadecimal digits. It is not secret.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema, derive_more::Debug,
)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("pattern" = "^[0-9a-fA-F]{64}$"))]
#[debug("{}", self)]
pub struct Pin([u8; PIN_BYTES]);

impl Pin {
    /// Returns the pin of a DER-encoded certificate.
    pub fn of(certificate: &[u8]) -> Self {
        Self(Sha256::digest(certificate).into())
    }

    /// Returns the name that a pinned client sends as SNI and verifies, whatever the member's address is.
    pub fn server_name(&self) -> String {
        format!("{:.SERVER_NAME_DIGITS$}{SERVER_NAME_SUFFIX}", self.to_string())
    }

    /// Returns the pinned form of a token.
    pub fn token(&self, secret: &str) -> String {
        format!("{TOKEN_PREFIX}{self}.{secret}")
    }
}

impl FromStr for Pin {
    type Err = Invalid;

    /// Also accepts upper case and colons, as `openssl x509 -fingerprint -sha256` prints them. The error does
    /// not quote the text, which may be a misplaced token.
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let invalid = |found: &str| {
            Invalid(format!(
                "a pin has 64 hexadecimal digits, as `kenger pin` prints them; this one has {found}"
            ))
        };
        let digits = parse::trim(text).chars().filter(|c| *c != ':').map(|c| c.to_digit(16));
        let digits: Vec<u32> = digits.collect::<Option<_>>().ok_or_else(|| invalid("other characters"))?;
        if digits.len() != 2 * PIN_BYTES {
            return Err(invalid(&digits.len().to_string()));
        }
        Ok(Self(std::array::from_fn(|index| (digits[2 * index] * 16 + digits[2 * index + 1]) as u8)))
    }
}

parse::json_string!(Pin);

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Parses pins that are separated by commas or whitespace.
///
/// # Errors
/// A pin is invalid, or there are none or more than [`PINS_MAX`].
pub fn pins(text: &str) -> Result<Vec<Pin>, Invalid> {
    let words = parse::trim(text).split(|c: char| c == ',' || c.is_whitespace());
    let pins = words.filter(|word| !word.is_empty()).map(str::parse).collect::<Result<Vec<Pin>, _>>()?;
    match pins.len() {
        1..=PINS_MAX => Ok(pins),
        count => Err(Invalid(format!("expected 1 to {PINS_MAX} pins, found {count}"))),
    }
}

/// Reads [`pins`] from a file.
///
/// # Errors
/// The file is unreadable or invalid. The message starts with the path.
pub fn pin_file(path: impl AsRef<Path>) -> Result<Vec<Pin>, Invalid> {
    let path = path.as_ref();
    pins(&parse::read_text(path)?).map_err(|error| Invalid(format!("{}: {error}", path.display())))
}

/// Splits a token into its pin, if it has one, and the secret that the client sends.
///
/// # Errors
/// The token is clearly a pinned one, but malformed. Treating it as unpinned would send it in plaintext.
pub fn split_token(token: &str) -> Result<(Option<Pin>, &str), Invalid> {
    let Some(rest) = token.strip_prefix(TOKEN_PREFIX).filter(|rest| is_pinned(rest)) else {
        return Ok((None, token));
    };
    let invalid = |why: &str| Invalid(format!("a pinned token is {TOKEN_PREFIX}PIN.SECRET: {why}"));

    let parts = rest.split_once('.').filter(|(_, secret)| !secret.is_empty());
    let (pin, secret) = parts.ok_or_else(|| invalid("the secret is missing"))?;
    Ok((Some(pin.parse().map_err(|Invalid(why)| invalid(&why))?), secret))
}

/// The prefix alone does not tell: a token in the settings may be `kenger1.prod.abc`.
fn is_pinned(after_prefix: &str) -> bool {
    let digits = after_prefix.chars().filter(|c| *c != ':').take_while(char::is_ascii_hexdigit);
    digits.count() >= PINNED_DIGITS_MIN || after_prefix.contains(ISSUED_SECRET_START)
}

/// Returns the part of a token that a member compares: the secret of a pinned token, or else all of it.
pub fn token_secret(token: &str) -> &str {
    split_token(token).map_or(token, |(_, secret)| secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The SHA-256 of "abc".
    const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn a_pin_is_the_sha_256_and_names_the_server() {
        let pin = Pin::of(b"abc");
        assert_eq!(pin.to_string(), ABC);
        assert_eq!(pin.server_name(), "ba7816bf8f01cfea.kenger.internal");
    }

    #[test]
    fn lists_of_pins_are_read_as_people_save_them() {
        let openssl = format!("BA:78:{}", ABC[4..].to_uppercase());
        assert_eq!(pins(&format!("\u{feff}{ABC}, {openssl}\r\n{ABC}\r\n")), Ok(vec![Pin::of(b"abc"); 3]));

        let too_many = [ABC; PINS_MAX + 1].join(",");
        for (text, why) in [("\n", "found 0"), (&ABC[1..], "has 63"), ("é", "other"), (&too_many, "found 9")]
        {
            assert!(pins(text).unwrap_err().0.contains(why), "{text}");
        }
    }

    #[test]
    fn a_token_of_release_0_3_may_have_the_prefix() {
        for token in ["kenger1.prod.abc", "kenger1.abc", "kenger1."] {
            assert_eq!(split_token(token), Ok((None, token)));
        }
    }

    #[test]
    fn a_malformed_pinned_token_is_rejected_without_being_quoted() {
        for rest in [
            format!("{}.hidden", &ABC[1..]),
            format!("{ABC}hidden"),
            format!("{ABC}."),
            "x.kgt_hidden".to_owned(),
        ] {
            let token = format!("{TOKEN_PREFIX}{rest}");
            assert!(!split_token(&token).unwrap_err().0.contains("hidden"));
            assert_eq!(token_secret(&token), token);
        }
        assert_eq!(token_secret(&format!("kenger1.{ABC}.a.b")), "a.b");
    }
}
