//! The users of a route, and the hashes of their passwords. Errors omit the text, which may be a password.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use crate::Invalid;
use crate::name::text;
use crate::schema::{PRINTABLE, string};

/// The limit of Apache's `htpasswd`.
const USER_MAX_BYTES: usize = 255;
const HASH_MAX_BYTES: usize = 160;
/// From the minimum of RFC 8018, section 4.2. The maximum bounds the CPU time of a check.
const ITERATIONS: RangeInclusive<u32> = 1_000..=2_000_000;
/// 32 bytes in Base64, without the padding.
const KEY_DIGITS: usize = 43;
/// Each step doubles the CPU time of a check, which is about a second at the maximum.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=14;
/// Salt and key together.
const BCRYPT_DIGITS: usize = 53;
const APR1_SALT_DIGITS: RangeInclusive<usize> = 1..=8;
const APR1_KEY_DIGITS: usize = 22;

text!(
    /// The name with which a visitor logs in to a route.
    UserName,
    read_user,
    string(1, USER_MAX_BYTES, PRINTABLE)
);
text!(
    /// `pbkdf2_sha256$ITERATIONS$SALT$KEY` with the key in Base64, as Django writes it. Since release 0.6, also a bcrypt or
    /// apr1 hash of `htpasswd`.
    PasswordHash,
    read_hash,
    string(1, HASH_MAX_BYTES, PRINTABLE)
);

/// The algorithm of a [`PasswordHash`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HashScheme {
    /// PBKDF2 with SHA-256.
    Pbkdf2,
    /// That of `htpasswd -B`.
    Bcrypt,
    /// Apache's iterated MD5, the default of `htpasswd`.
    Apr1,
}

impl HashScheme {
    /// Returns the scheme that the start of a text names.
    pub fn of(text: &str) -> Option<Self> {
        match text.split('$').collect::<Vec<_>>()[..] {
            ["pbkdf2_sha256", _, ..] => Some(Self::Pbkdf2),
            ["", "2a" | "2b" | "2y", _, ..] => Some(Self::Bcrypt),
            ["", "apr1", _, ..] => Some(Self::Apr1),
            _ => None,
        }
    }
}

impl PasswordHash {
    /// Returns the algorithm.
    pub fn scheme(&self) -> HashScheme {
        HashScheme::of(self.as_str()).unwrap_or(HashScheme::Pbkdf2)
    }

    /// Returns the iterations, the salt and the key of PBKDF2. For another scheme, the key is empty.
    pub fn parts(&self) -> (NonZeroU32, &str, &str) {
        // The constructor has checked the text, and an empty key matches no password.
        split(self.as_str()).unwrap_or((NonZeroU32::MIN, "", ""))
    }
}

fn split(hash: &str) -> Option<(NonZeroU32, &str, &str)> {
    let (iterations, rest) = hash.strip_prefix("pbkdf2_sha256$")?.split_once('$')?;
    let (salt, key) = rest.split_once('$')?;
    Some((iterations.parse().ok()?, salt, key))
}

fn read_hash(text: &str) -> Result<&str, Invalid> {
    let Some(scheme) = HashScheme::of(text).filter(|scheme| *scheme != HashScheme::Pbkdf2) else {
        return read_pbkdf2(text);
    };

    let is_valid = match (scheme, &text.split('$').collect::<Vec<_>>()[..]) {
        (HashScheme::Bcrypt, [_, _, cost, digits]) => {
            cost.len() == 2
                && cost.parse().is_ok_and(|cost| BCRYPT_COSTS.contains(&cost))
                && digits.len() == BCRYPT_DIGITS
        }
        (HashScheme::Apr1, [_, _, salt, key]) => {
            APR1_SALT_DIGITS.contains(&salt.len()) && key.len() == APR1_KEY_DIGITS
        }
        _ => false,
    };
    if is_valid && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"$./".contains(&byte)) {
        return Ok(text);
    }
    Err(Invalid(format!(
        "expected a complete hash of htpasswd: apr1, or bcrypt with a cost of {} to {}",
        BCRYPT_COSTS.start(),
        BCRYPT_COSTS.end()
    )))
}

fn read_pbkdf2(text: &str) -> Result<&str, Invalid> {
    let is_key = |digits: &str| {
        digits.len() == KEY_DIGITS
            && digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
    };
    let is_valid = split(text).is_some_and(|(iterations, salt, key)| {
        ITERATIONS.contains(&iterations.get())
            && !salt.is_empty()
            && key.strip_suffix('=').is_some_and(is_key)
    });
    if is_valid && text.len() <= HASH_MAX_BYTES && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(text);
    }
    Err(Invalid(format!(
        "expected a hash, pbkdf2_sha256$ITERATIONS$SALT$KEY with {} to {} iterations; \
         `kengerctl route set --password-file` creates one",
        ITERATIONS.start(),
        ITERATIONS.end()
    )))
}

/// RFC 7617, section 2.
fn read_user(text: &str) -> Result<&str, Invalid> {
    if (1..=USER_MAX_BYTES).contains(&text.len()) && !text.contains(|c: char| c == ':' || c.is_control()) {
        return Ok(text);
    }
    Err(Invalid(format!(
        "a user name must have 1 to {USER_MAX_BYTES} bytes, and no colon or control characters"
    )))
}
