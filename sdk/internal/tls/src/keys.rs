//! The keys that are derived from a peer secret. Members of all releases must derive the same ones.

use std::num::NonZeroU32;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::{hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::peer::ChannelBinding;

/// The same in all clusters, because members need the keys before they know their cluster.
const SALT: &[u8] = b"kenger peer secret v1";
/// Makes each guess at a passphrase cost as much as it costs a member at its start.
const PASSPHRASE_ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();
/// A secret of this many hexadecimal digits is a random 256-bit key, which stretching would not improve.
const RAW_KEY_DIGITS: usize = 64;

/// Shows that one side of one TLS connection knows the secret.
pub type Proof = [u8; 32];

/// The sender of a [`Proof`]. Neither side can send back the proof of the other.
#[derive(Debug, Clone, Copy)]
pub enum Side {
    Caller,
    Callee,
}

impl Side {
    fn message(self, binding: &ChannelBinding) -> Vec<u8> {
        let label: &[u8] = match self {
            Side::Caller => b"caller",
            Side::Callee => b"callee",
        };
        [label, binding].concat()
    }
}

/// Tells secrets apart. It lets a reader test guesses, so it is only sent to authenticated members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretId([u8; 32]);

/// One key for each use of a secret. Has no `Debug`, so that it is never logged.
pub struct SecretKeys {
    proof: hmac::Key,
    seal: [u8; 32],
    id: SecretId,
}

impl SecretKeys {
    /// Derives the keys by PBKDF2 (RFC 8018, section 5.2). For a passphrase this blocks for a noticeable time.
    pub fn derive(secret: &[u8]) -> Self {
        let is_raw_key = secret.len() == RAW_KEY_DIGITS && secret.iter().all(u8::is_ascii_hexdigit);
        let iterations = if is_raw_key { NonZeroU32::MIN } else { PASSPHRASE_ITERATIONS };
        let mut master = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, SALT, secret, &mut master);

        let master = hmac::Key::new(hmac::HMAC_SHA256, &master);
        Self {
            proof: hmac::Key::new(hmac::HMAC_SHA256, &sign(&master, b"proof")),
            seal: sign(&master, b"seal"),
            id: SecretId(sign(&master, b"id")),
        }
    }

    pub fn id(&self) -> SecretId {
        self.id
    }

    pub fn prove(&self, side: Side, binding: &ChannelBinding) -> Proof {
        sign(&self.proof, &side.message(binding))
    }

    /// Checks a proof in constant time.
    pub fn verify(&self, side: Side, binding: &ChannelBinding, proof: &[u8]) -> bool {
        hmac::verify(&self.proof, &side.message(binding), proof).is_ok()
    }

    /// Encrypts with AES-256-GCM and a random nonce, which precedes the ciphertext. `context` is authenticated.
    pub(crate) fn seal(&self, context: &[u8], plaintext: &[u8]) -> Result<Vec<u8>, Error> {
        let mut ciphertext = plaintext.to_vec();
        let nonce = RandomizedNonceKey::new(&AES_256_GCM, &self.seal)
            .and_then(|key| key.seal_in_place_append_tag(Aad::from(context), &mut ciphertext))
            .map_err(|_| Error::Seal)?;
        Ok([nonce.as_ref().as_slice(), &ciphertext].concat())
    }

    /// Returns `None` if the secret, the context or any byte differs.
    pub(crate) fn unseal(&self, context: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, ciphertext) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let key = RandomizedNonceKey::new(&AES_256_GCM, &self.seal).ok()?;

        let mut buffer = ciphertext.to_vec();
        let plaintext = key.open_in_place(Nonce::from(nonce), Aad::from(context), &mut buffer).ok()?;
        Some(plaintext.to_vec())
    }
}

/// A private key or other text as it is replicated and backed up, in base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedText(pub String);

impl SealedText {
    /// The name is authenticated, so that one key cannot be passed off as another.
    pub fn new(keys: &SecretKeys, name: &str, text: &str) -> Result<Self, Error> {
        Ok(Self(BASE64.encode(keys.seal(&Self::context(name), text.as_bytes())?)))
    }

    /// Returns `None` if it was sealed with another secret or name, or was changed.
    pub fn unseal(&self, keys: &SecretKeys, name: &str) -> Option<String> {
        String::from_utf8(keys.unseal(&Self::context(name), &BASE64.decode(&self.0).ok()?)?).ok()
    }

    fn context(name: &str) -> Vec<u8> {
        format!("kenger sealed text v1 {name}").into_bytes()
    }
}

fn sign(key: &hmac::Key, message: &[u8]) -> [u8; 32] {
    let mut tag = [0; 32];
    tag.copy_from_slice(hmac::sign(key, message).as_ref());
    tag
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: [u8; 32]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The expected values were computed with Python's `hashlib` and `hmac`.
    #[test]
    fn derived_keys_and_proofs_never_change() {
        let keys = SecretKeys::derive(b"correct horse battery staple");
        assert_eq!(hex(keys.id.0), "b08b43fdea2d91245e37a6653d686fc3cb5bea855e68b316e873178fd1a5b9c2");
        assert_eq!(hex(keys.seal), "f44b57117a5887fb81f09c62c86ddb9f784a3602add1ab6b91a2a84966d77ba5");
        assert_eq!(
            hex(keys.prove(Side::Caller, &[7; 32])),
            "c1a46767dbefb58c84b8fe91fdb8e7d49ef6f2c4246bcab86a6408d06f53abef"
        );
        assert_eq!(
            hex(keys.prove(Side::Callee, &[7; 32])),
            "0e6293666f6592f2402f0fc6657c475a41884fc0b7ec5fbe22c0f5583ed89522"
        );

        let raw = SecretKeys::derive(&[b'a'; RAW_KEY_DIGITS]);
        assert_eq!(hex(raw.id.0), "3c973bdba1c43a6c393db8ae85ec57463e40ced7a332a958b346e43faaeac2e5");
    }

    #[test]
    fn sealed_text_opens_only_with_its_secret_and_name() {
        let [keys, other] = [b'a', b'b'].map(|digit| SecretKeys::derive(&[digit; RAW_KEY_DIGITS]));
        let sealed = SealedText::new(&keys, "shop", "private").unwrap();

        assert_eq!(sealed.unseal(&keys, "shop").unwrap(), "private");
        assert_eq!(sealed.unseal(&keys, "bank"), None);
        assert_eq!(sealed.unseal(&other, "shop"), None);
    }

    #[test]
    fn a_changed_or_truncated_seal_does_not_open() {
        let keys = SecretKeys::derive(&[b'a'; RAW_KEY_DIGITS]);
        let sealed = keys.seal(b"context", b"private").unwrap();
        assert_eq!(keys.unseal(b"context", &sealed).unwrap(), b"private");
        assert_ne!(keys.seal(b"context", b"private").unwrap(), sealed, "the nonce was used again");

        for index in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[index] ^= 1;
            assert_eq!(keys.unseal(b"context", &changed), None);
            assert_eq!(keys.unseal(b"context", &sealed[..index]), None);
        }
    }
}
