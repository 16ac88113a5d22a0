//! The peer secret.
//!
//! A byte order mark, surrounding whitespace and the kind of line ending are not part of the secret.

use std::sync::{Arc, OnceLock};

use kenger_tls::SecretKeys;
use kenger_types::parse;

use crate::env::Env;

/// The same in all releases, and not empty, because a member rejects an empty secret.
const INSECURE: &[u8] = b"told to trust every peer";
/// The placeholders in the project's examples begin like this.
const PLACEHOLDER_PREFIX: &[u8] = b"change-me";

/// Authenticates members to each other, and seals the key of the CA. Has no `Debug`, so that it is never logged.
#[derive(Clone)]
pub struct PeerSecret {
    normalized: Arc<[u8]>,
    keys: Arc<OnceLock<SecretKeys>>,
    is_generated: bool,
}

impl PeerSecret {
    pub fn new(verbatim: &[u8]) -> Self {
        let normalized = match str::from_utf8(verbatim).map(parse::trim) {
            Ok(text) if !text.is_empty() => text.replace("\r\n", "\n").into_bytes().into(),
            _ => verbatim.into(),
        };
        Self { normalized, keys: Arc::default(), is_generated: false }
    }

    /// Returns a random secret for a single member that has none configured, so that no process can pass for a peer.
    pub fn generate(env: &Env) -> Self {
        let digits = format!("{:032x}{:032x}", env.random_u128(), env.random_u128());
        Self { is_generated: true, ..Self::new(digits.as_bytes()) }
    }

    /// Returns the secret of members that trust every peer.
    pub fn insecure() -> Self {
        Self::new(INSECURE)
    }

    pub fn normalized(&self) -> &[u8] {
        &self.normalized
    }

    pub fn is_generated(&self) -> bool {
        self.is_generated
    }

    /// Returns true if anyone can look the secret up.
    pub(crate) fn is_public(&self) -> bool {
        self.normalized() == INSECURE || self.normalized.starts_with(PLACEHOLDER_PREFIX)
    }

    /// Returns the keys, which clones share. The first call blocks, see [`SecretKeys::derive`].
    pub(crate) fn keys(&self) -> &SecretKeys {
        self.keys.get_or_init(|| SecretKeys::derive(&self.normalized))
    }
}

/// Compares settings, not in constant time.
impl PartialEq for PeerSecret {
    fn eq(&self, other: &Self) -> bool {
        self.normalized == other.normalized
    }
}
