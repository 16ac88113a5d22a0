//! What a token allows: a role, limited to namespaces and extended by grants.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::invitation::{INVITATION_MAX_NAMESPACES, MachineRole};
use crate::config::API_TOKENS;
use crate::limits::CONFIG_KEY_MAX_BYTES;
use crate::schema::{PRINTABLE, describe, string};
use crate::{ConfigKey, Invalid, NamespaceName, parse};

/// Maximum size of an issued token's [`Rights`] as JSON.
pub const RIGHTS_MAX_BYTES: usize = 8 << 10;

/// A set of operations. `admin` includes all other roles, and all include `read`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[display("{}", self.as_str())]
pub enum Role {
    /// Read nodes, namespaces, the feed, status and metrics.
    Read,
    /// Register, deregister and send heartbeats.
    Register,
    /// Report as a gateway. Services must not have it, because reports decide rollouts.
    Gateway,
    /// All operations.
    Admin,
}

impl Role {
    /// Returns true if a token with this role may do what needs the role `other`.
    pub fn includes(self, other: Role) -> bool {
        self == other || self == Role::Admin || other == Role::Read
    }

    /// Returns the role's name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Read => "read",
            Role::Register => "register",
            Role::Gateway => "gateway",
            Role::Admin => "admin",
        }
    }
}

impl FromStr for Role {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let roles = [Role::Read, Role::Register, Role::Gateway, Role::Admin];
        parse::keyword(text, &roles.map(|role| (role.as_str(), role)))
    }
}

/// What a token allows. Unknown fields are rejected, because a misspelled `namespaces` would allow all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Rights {
    /// The operations that the token allows in its namespaces.
    pub role: Role,
    /// The namespaces in which the role applies; all if empty.
    #[serde(default)]
    pub namespaces: BTreeSet<NamespaceName>,
    /// Other namespaces that the token may read.
    #[serde(default)]
    pub read_namespaces: BTreeSet<NamespaceName>,
    /// Allows reading all other namespaces.
    #[serde(default)]
    pub read_all_namespaces: bool,
    /// Configuration keys that the token may read.
    #[serde(default)]
    pub read_config: BTreeSet<KeyPrefix>,
    /// Configuration keys that the token may read and write, whatever its role is.
    #[serde(default)]
    pub write_config: BTreeSet<KeyPrefix>,
    /// Allows a gateway to fetch the private keys of all certificates, which it needs for HTTPS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keys: bool,
    /// Makes the token an invitation, which a machine exchanges once for the credentials of these roles.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub invites: BTreeSet<MachineRole>,
}

impl Rights {
    /// Returns a role for all namespaces, without grants.
    pub fn new(role: Role) -> Self {
        Self {
            role,
            namespaces: BTreeSet::new(),
            read_namespaces: BTreeSet::new(),
            read_all_namespaces: false,
            read_config: BTreeSet::new(),
            write_config: BTreeSet::new(),
            keys: false,
            invites: BTreeSet::new(),
        }
    }

    /// Returns what a gateway needs to serve all routes over HTTPS.
    pub fn of_gateway() -> Self {
        Self { keys: true, ..Self::new(Role::Gateway) }
    }

    /// Returns what an application needs to register in its namespace.
    pub fn of_application(namespace: NamespaceName) -> Self {
        Self { namespaces: [namespace].into(), ..Self::new(Role::Register) }
    }

    /// Returns true for `admin` in all namespaces, which also covers members, tokens and the configuration.
    pub fn is_cluster_admin(&self) -> bool {
        self.role == Role::Admin && self.namespaces.is_empty()
    }

    /// Checks the rights of a new token.
    ///
    /// # Errors
    /// They are too large, or have a grant that does not fit the role or was probably mistaken for a limit.
    pub fn validate(&self) -> Result<(), Invalid> {
        if !self.invites.is_empty() {
            self.validate_invitation().map_err(Invalid)?;
        }
        if self.role == Role::Gateway && (self.read_all_namespaces || !self.read_namespaces.is_empty()) {
            let message = "a gateway reports on every namespace that it reads, which a read grant does not allow; \
                           list them all as the token's own namespaces";
            return Err(Invalid(message.to_owned()));
        }
        if self.keys && self.role != Role::Gateway {
            return Err(Invalid(format!("the grant keys needs the role gateway, not {}", self.role)));
        }
        if self.namespaces.is_empty() && !self.read_namespaces.is_empty() {
            let message =
                "a token without namespaces reads all of them; to limit it, give its own namespaces";
            return Err(Invalid(message.to_owned()));
        }
        if self.is_cluster_admin() && !(self.read_config.is_empty() && self.write_config.is_empty()) {
            let message = "an admin token without namespaces writes the whole configuration; to limit it to key \
                           prefixes, give it namespaces or another role";
            return Err(Invalid(message.to_owned()));
        }

        let bytes = serde_json::to_vec(self).map_or(usize::MAX, |json| json.len());
        if bytes > RIGHTS_MAX_BYTES {
            return Err(Invalid(format!(
                "namespaces and grants must fit in {RIGHTS_MAX_BYTES} bytes of JSON, not {bytes}"
            )));
        }
        Ok(())
    }

    fn validate_invitation(&self) -> Result<(), String> {
        let is_app = self.invites.contains(&MachineRole::App);
        if self.role != Role::Read {
            return Err(format!("an invitation has the role read, not {}", self.role));
        }
        if is_app && self.invites.contains(&MachineRole::Member) {
            return Err("a member can deploy to all namespaces, so it does not need the role app".to_owned());
        }

        match self.namespaces.len() {
            0 if is_app => Err("the role app needs the namespaces that the machine may deploy to".to_owned()),
            1.. if !is_app => Err("only the role app can be limited to namespaces".to_owned()),
            0..=INVITATION_MAX_NAMESPACES => Ok(()),
            count => {
                Err(format!("an invitation has at most {INVITATION_MAX_NAMESPACES} namespaces, not {count}"))
            }
        }
    }
}

/// The start of configuration keys, written `shop.` or `shop.*`. `*` matches all keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
#[display("{_0}*")]
pub struct KeyPrefix(String);

describe!(
    KeyPrefix,
    "The start of configuration keys, such as `shop.*`. It ends with a separator or `*`, which alone matches all keys.",
    |_| string(1, CONFIG_KEY_MAX_BYTES + 1, PRINTABLE)
);

impl KeyPrefix {
    /// Matches every key.
    pub const ALL: Self = Self(String::new());

    /// Parses a prefix that grants or deletes keys. It must end with a separator or `*`, because `shop` also covers `shopping.password`.
    ///
    /// # Errors
    /// The text is no prefix, or ends with a letter or digit.
    pub fn delimited(text: &str) -> Result<Self, Invalid> {
        let prefix = text.parse()?;
        if text.ends_with(char::is_alphanumeric) {
            return Err(Invalid(format!(
                "end the prefix with a separator, as in \"{text}.\", or write \"{text}*\" for all keys that start like that"
            )));
        }
        Ok(prefix)
    }

    /// Returns the start of the keys, without `*`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns true if the key starts with this prefix. No prefix covers `api_tokens`, which holds admin tokens.
    pub fn covers(&self, key: &str) -> bool {
        key.starts_with(&self.0) && key != API_TOKENS
    }
}

impl FromStr for KeyPrefix {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        match text.strip_suffix('*').unwrap_or(text) {
            // An unset shell variable must not grant everything.
            "" if text.is_empty() => {
                Err(Invalid("a key prefix must not be empty; * matches all keys".to_owned()))
            }
            "" => Ok(Self::ALL),
            start if start.contains('*') => {
                Err(Invalid(format!("the key prefix {text:?} may have * only at its end")))
            }
            start => Ok(Self(start.parse::<ConfigKey>()?.into())),
        }
    }
}

/// A serialized prefix always ends with `*`.
impl TryFrom<String> for KeyPrefix {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        Self::delimited(&text)
    }
}

impl From<KeyPrefix> for String {
    fn from(prefix: KeyPrefix) -> Self {
        prefix.to_string()
    }
}

/// The configuration keys that a token may read. Any other key reads as missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct ReadablePrefixes(BTreeSet<KeyPrefix>);

impl ReadablePrefixes {
    /// Returns true if the token may read the key.
    pub fn covers(&self, key: &str) -> bool {
        self.0.iter().any(|prefix| prefix.covers(key))
    }

    /// Returns true if the token may read every key but `api_tokens`.
    pub fn covers_all(&self) -> bool {
        self.0.contains(&KeyPrefix::ALL)
    }

    /// Says that the token may not read the key, unless it may. The text does not depend on whether the key exists.
    pub fn explain(&self, key: &str) -> Option<String> {
        let text =
            || format!("the token does not cover the configuration key {key:?}; it may read only {self}");
        (!self.covers(key)).then(text)
    }
}

impl FromIterator<KeyPrefix> for ReadablePrefixes {
    fn from_iter<I: IntoIterator<Item = KeyPrefix>>(prefixes: I) -> Self {
        Self(prefixes.into_iter().collect())
    }
}

impl fmt::Display for ReadablePrefixes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefixes: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&prefixes.join(", "))
    }
}
