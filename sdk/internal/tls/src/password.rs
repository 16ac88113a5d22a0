//! Hashes the passwords of routes by PBKDF2 (RFC 8018, section 5.2), and verifies them, also against the hashes of `htpasswd`.
//! Both block for a noticeable time.

use std::num::NonZeroU32;

use aws_lc_rs::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use kenger_types::Invalid;
use kenger_types::route::{HashScheme, PasswordHash};

use crate::password_field::is_lock;

const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();
const PASSWORD_MAX_BYTES: usize = 256;

/// Hashes a password with a random salt.
///
/// # Errors
/// The password is empty or too long, has control characters, or is the mark of a locked account.
pub fn hash(password: &str) -> Result<PasswordHash, Invalid> {
    if !is_valid(password) {
        return Err(Invalid(format!(
            "a password must have 1 to {PASSWORD_MAX_BYTES} bytes, and no control characters"
        )));
    }

    if is_lock(password) {
        return Err(Invalid("this text marks a locked account; choose another password".to_owned()));
    }

    let mut salt = [0; 18];
    aws_lc_rs::rand::fill(&mut salt).map_err(|_| Invalid("cannot get random numbers".to_owned()))?;
    let salt = BASE64.encode(salt);

    let mut key = [0; 32];
    pbkdf2::derive(PBKDF2_HMAC_SHA256, ITERATIONS, salt.as_bytes(), password.as_bytes(), &mut key);
    format!("pbkdf2_sha256${ITERATIONS}${salt}${}", BASE64.encode(key)).parse()
}

pub fn verify(hash: &PasswordHash, password: &str) -> bool {
    match hash.scheme() {
        _ if !is_valid(password) => false,
        HashScheme::Bcrypt => bcrypt::verify(password, hash.as_str()).unwrap_or(false),
        HashScheme::Apr1 => crypt3_rs::crypt::apr1::verify(password, hash.as_str()),
        // Releases before 0.7 have hashed the locks of a password file as if they were passwords.
        _ => !is_lock(password) && verify_pbkdf2(hash, password),
    }
}

fn verify_pbkdf2(hash: &PasswordHash, password: &str) -> bool {
    let (iterations, salt, key) = hash.parts();
    let matches = |key: Vec<u8>| {
        pbkdf2::verify(PBKDF2_HMAC_SHA256, iterations, salt.as_bytes(), password.as_bytes(), &key).is_ok()
    };
    BASE64.decode(key).is_ok_and(matches)
}

/// RFC 7617, section 2. HMAC would also ignore NUL bytes at the end.
fn is_valid(password: &str) -> bool {
    (1..=PASSWORD_MAX_BYTES).contains(&password.len()) && !password.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by Apache's `htpasswd -B` and `-m`.
    #[test]
    fn a_hash_of_htpasswd_matches_only_its_password() {
        for hash in [
            "$2y$05$pEHVyG3sJ61vJznQ8haIJeJU.JiXkDyuY8u4.JKsw0nCX9j0u4NjW",
            "$apr1$1RoL/es2$4KSfpgGSIJ2SmtDN1hl710",
        ] {
            let matches = |password| verify(&hash.parse().unwrap(), password);
            assert_eq!(
                ["sésame", "sesame", "sésame\0", "", hash].map(matches),
                [true, false, false, false, false]
            );
        }
    }

    #[test]
    fn a_lock_that_was_stored_as_a_password_opens_nothing() {
        for (text, opens) in
            [("*", false), ("!!", false), ("x", false), ("*:has left", false), ("!sesame", true)]
        {
            let mut key = [0; 32];
            pbkdf2::derive(
                PBKDF2_HMAC_SHA256,
                NonZeroU32::new(1_000).unwrap(),
                b"salt",
                text.as_bytes(),
                &mut key,
            );
            let stored = format!("pbkdf2_sha256$1000$salt${}", BASE64.encode(key));
            assert_eq!(verify(&stored.parse().unwrap(), text), opens, "{text}");
        }
    }

    #[test]
    fn a_new_hash_matches_its_password() {
        assert!(verify(&hash("sésame").unwrap(), "sésame"));
    }
}
