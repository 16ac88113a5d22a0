//! The tokens in a member's settings. Only their SHA-256 is kept, so that logs and core dumps do not reveal them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER_PERMISSIVE;
pub use kenger_types::token::Role;
use kenger_types::trust::token_secret;
use kenger_types::{NamespaceName, parse};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Maximum number of tokens from each source: settings, `api_tokens`, and issued tokens.
pub const TOKENS_MAX: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, derive_more::Debug)]
#[serde(try_from = "String", into = "String")]
#[debug("TokenHash(…)")]
pub struct TokenHash([u8; 32]);

impl TokenHash {
    pub fn of(token: &[u8]) -> Self {
        Self(Sha256::digest(token).into())
    }

    /// Hashes a token without its pin, which current clients do not send.
    pub fn of_secret(token: &str) -> Self {
        Self::of(token_secret(token).as_bytes())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<String> for TokenHash {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<TokenHash> for String {
    fn from(hash: TokenHash) -> String {
        format!("{hash:x}")
    }
}

impl FromStr for TokenHash {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = HEXLOWER_PERMISSIVE.decode(parse::trim(text).as_bytes()).ok();
        let hash = bytes.and_then(|bytes| bytes.try_into().ok());
        hash.map(Self).ok_or_else(|| "a SHA-256 has 64 hexadecimal digits".to_owned())
    }
}

/// Writes 64 hexadecimal digits.
impl fmt::LowerHex for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// Appears in logs.
    pub name: String,
    pub role: Role,
    /// All namespaces if empty.
    pub namespaces: BTreeSet<NamespaceName>,
    /// Read and write the configuration, whatever the role is. The role `admin` for all namespaces can do it, too.
    pub allows_config: bool,
    /// Fetch the private keys of certificates.
    pub allows_keys: bool,
    pub hash: TokenHash,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn token(name: &str, text: &str) -> Arc<Token> {
        Arc::new(Token {
            name: name.to_owned(),
            role: Role::Read,
            namespaces: BTreeSet::new(),
            allows_config: false,
            allows_keys: false,
            hash: TokenHash::of(text.as_bytes()),
        })
    }

    #[test]
    fn a_hash_has_64_hexadecimal_digits() {
        // echo -n defaultToken | sha256sum
        let digits = "6f1e435592e55331fd008d2214cf001338bd7a3fc5af0b35037599b5a9bf58b7";
        let parsed: TokenHash = digits.parse().unwrap();
        assert_eq!(digits.parse::<TokenHash>().unwrap(), TokenHash::of(b"defaultToken"));
        assert_eq!(digits.to_uppercase().parse::<TokenHash>().unwrap(), parsed);
        for wrong in
            ["", "6f1e", &format!("{digits}00"), &digits.replace('2', "g"), &digits.replace("6f", "+f")]
        {
            assert!(wrong.parse::<TokenHash>().is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn debug_output_has_no_token_and_no_hash() {
        let printed = format!("{:?}", token("ci", "geheim"));
        assert!(printed.contains("ci"));
        assert!(!printed.contains("geheim"));
        assert!(printed.contains("TokenHash(…)"), "{printed}");
    }
}
