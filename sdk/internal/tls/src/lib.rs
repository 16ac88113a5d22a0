//! Certificates, keys and TLS configurations of members. There is no I/O here, and all cryptography is that of
//! aws-lc-rs and rustls, with the operating system's random numbers.
//!
//! - [`SecretKeys`]: the keys that are derived from a peer secret.
//! - [`Authority`]: the CA that clients pin. It is replicated as a [`SealedAuthority`].
//! - [`Identity`]: a server's chain and key, from PEM as people save it.
//! - [`Verifier`]: checks the certificates of nodes, webhook receivers and ACME servers.
//! - [`peer`]: TLS between members, which needs no CA.
//! - [`password`]: the hashes of routes' passwords.

mod authority;
mod identity;
mod keys;
mod order_key;
pub mod password;
pub mod password_field;
pub mod peer;
mod pem;
mod verifier;
mod x509;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use authority::{Authority, SealedAuthority};
pub use identity::{Identity, certified_key};
pub use keys::{Proof, SealedText, SecretId, SecretKeys, Side};
pub use order_key::OrderKey;
pub use verifier::Verifier;

/// The first byte of every TLS connection (RFC 8446, section 5.1). No plaintext protocol of Kenger begins with it.
pub const HANDSHAKE_RECORD: u8 = 0x16;

/// A key, certificate or configuration could not be created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("cannot configure TLS: {0}")]
    Config(#[from] rustls::Error),
    #[error("cannot seal a private key")]
    Seal,
}

/// Returns the cipher suites and key exchanges of all listeners and connections.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Returns a random P-256 key. rcgen's default, P-384, makes every handshake slower.
fn generate_key() -> Result<rcgen::KeyPair, Error> {
    Ok(rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}
