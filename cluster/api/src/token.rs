//! Tokens of the API, with their roles. A token is stored as its SHA-256, so that logs and core dumps do not
//! reveal it.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use kenger_types::{NamespaceName, parse};
use sha2::{Digest, Sha256};
use subtle::{Choice, ConditionallySelectable, ConstantTimeEq};

/// Each request is compared with all tokens.
pub const TOKENS_MAX: usize = 1_000;

/// The rights of a token. `admin` includes all others, and all others include `read`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Read nodes, namespaces, the feed, status and metrics.
    Read,
    /// Register, deregister and send heartbeats.
    Register,
    /// Report as a gateway. Services do not need it, and a report can make a release continue.
    Gateway,
    Admin,
}

impl Role {
    /// Returns true if a token with this role may do what needs the role `other`.
    pub fn includes(self, other: Role) -> bool {
        self == other || self == Role::Admin || other == Role::Read
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Read => "read",
            Role::Register => "register",
            Role::Gateway => "gateway",
            Role::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let roles = [Role::Read, Role::Register, Role::Gateway, Role::Admin];
        Ok(parse::keyword(text, &roles.map(|role| (role.as_str(), role)))?)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TokenHash([u8; 32]);

impl TokenHash {
    pub fn of(token: &[u8]) -> Self {
        Self(Sha256::digest(token).into())
    }
}

impl FromStr for TokenHash {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || "a SHA-256 has 64 hexadecimal digits".to_owned();
        let text = parse::trim(text);
        if text.len() != 64 || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(wrong());
        }
        let mut hash = [0; 32];
        for (i, byte) in hash.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&text[2 * i..2 * i + 2], 16).map_err(|_| wrong())?;
        }
        Ok(Self(hash))
    }
}

/// Writes 64 hexadecimal digits.
impl fmt::LowerHex for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(…)")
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
    pub hash: TokenHash,
}

/// Returns the token with which members that know the peer secret ask to join. They may do anything anyway.
pub fn of_members(peer_secret: &[u8]) -> String {
    let mut digest = Sha256::new_with_prefix(b"kenger: the token of members");
    digest.update(peer_secret);
    format!("{:x}", TokenHash(digest.finalize().into()))
}

impl Token {
    /// Returns the token of [`of_members`].
    pub fn for_members(peer_secret: &[u8]) -> Self {
        Self {
            name: "members".to_owned(),
            role: Role::Admin,
            namespaces: BTreeSet::new(),
            allows_config: false,
            hash: TokenHash::of(of_members(peer_secret).as_bytes()),
        }
    }

    pub fn allows(&self, namespace: &NamespaceName) -> bool {
        self.namespaces.is_empty() || self.namespaces.contains(namespace)
    }
}

/// Finds a presented token. Takes the same time for every input, so that its duration reveals nothing about the
/// tokens.
pub(crate) fn find<'a, T: AsRef<Token>>(tokens: &'a [T], presented: &[u8]) -> Option<&'a T> {
    let presented = TokenHash::of(presented);
    let mut found = Choice::from(0);
    let mut index = 0;
    for (i, token) in (0u64..).zip(tokens) {
        let same = token.as_ref().hash.0.ct_eq(&presented.0);
        index.conditional_assign(&i, same);
        found |= same;
    }
    if !bool::from(found) {
        return None;
    }
    tokens.get(usize::try_from(index).ok()?)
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
            hash: TokenHash::of(text.as_bytes()),
        })
    }

    #[test]
    fn only_the_exact_text_finds_a_token() {
        let tokens = [token("first", "aaaa"), token("middle", "bbbb"), token("last", "cccc")];
        for (name, text) in [("first", "aaaa"), ("middle", "bbbb"), ("last", "cccc")] {
            assert_eq!(find(&tokens, text.as_bytes()).unwrap().name, name);
        }
        for text in ["", "aaa", "aaaaa", "AAAA", "bbbb ", "\0"] {
            assert!(find(&tokens, text.as_bytes()).is_none(), "{text:?}");
        }
        assert!(find::<Arc<Token>>(&[], b"aaaa").is_none());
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
