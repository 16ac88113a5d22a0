//! API tokens: their [`Rights`], and the bodies of `/api/token/*`.

mod invitation;
mod rights;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::Timestamp;
pub use crate::name::TokenName;
use crate::parse::SecondsVisitor;
pub use invitation::{
    Enrollment, INVITATION_MAX_NAMESPACES, INVITATION_MAX_SECONDS, MachineRole, TokenRedeem,
};
pub use rights::{KeyPrefix, RIGHTS_MAX_BYTES, ReadablePrefixes, Rights, Role};

pub(crate) mod paths {
    /// `GET`: a list of [`TokenInfo`](super::TokenInfo).
    pub const TOKEN_LIST: &str = "/api/token/list";
    /// `POST` [`TokenCreate`](super::TokenCreate).
    pub const TOKEN_CREATE: &str = "/api/token/create";
    /// `POST` [`TokenRevoke`](super::TokenRevoke).
    pub const TOKEN_REVOKE: &str = "/api/token/revoke";
    /// `POST` [`TokenRedeem`](super::TokenRedeem), responds with an [`Enrollment`](super::Enrollment).
    pub const TOKEN_REDEEM: &str = "/api/token/redeem";
}

/// Body of `token/create`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TokenCreate {
    /// Must differ from the names of all active tokens.
    pub name: TokenName,
    /// What the token allows.
    pub rights: Rights,
    /// The token's lifetime. By default it never expires.
    #[serde(default, deserialize_with = "seconds", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = u32::MAX))]
    pub ttl_seconds: Option<u32>,
}

impl TokenCreate {
    /// Requests a token that never expires.
    pub fn new(name: TokenName, rights: Rights) -> Self {
        Self { name, rights, ttl_seconds: None }
    }
}

fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    from.deserialize_any(SecondsVisitor)
}

/// Body of `token/revoke`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TokenRevoke {
    /// The token's name.
    pub name: TokenName,
}

impl TokenRevoke {
    /// Requests the revocation of this token.
    pub fn new(name: TokenName) -> Self {
        Self { name }
    }
}

/// Response of `token/create`, the only one that contains the token. `Debug` omits it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CreatedToken {
    /// `kenger1.PIN.SECRET`
    pub token: String,
    /// The token as `token/list` shows it.
    #[serde(flatten)]
    pub info: TokenInfo,
}

impl CreatedToken {
    /// Combines a token with its description.
    pub fn new(token: String, info: TokenInfo) -> Self {
        Self { token, info }
    }
}

impl fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreatedToken").field("info", &self.info).finish_non_exhaustive()
    }
}

/// Describes a token without its secret or hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TokenInfo {
    /// Identifies the token in logs and in the audit log.
    pub name: String,
    /// Where the token is defined.
    pub source: TokenSource,
    /// By the median of the members' clocks.
    pub status: TokenStatus,
    /// What the token allows while it is active.
    pub rights: Rights,
    /// Known for issued tokens only.
    pub created_at: Option<Timestamp>,
    /// The name of the token that created this one.
    pub created_by: Option<String>,
    /// Null if the token never expires.
    pub expires_at: Option<Timestamp>,
    /// Null unless the token was revoked.
    pub revoked_at: Option<Timestamp>,
}

impl TokenInfo {
    /// Describes an active token that never expires.
    pub fn new(name: String, source: TokenSource, rights: Rights) -> Self {
        Self {
            name,
            source,
            status: TokenStatus::Active,
            rights,
            created_at: None,
            created_by: None,
            expires_at: None,
            revoked_at: None,
        }
    }
}

/// Where a token is defined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TokenSource {
    /// Created by `token/create`.
    Issued,
    /// A flag, variable or file of the responding member.
    Settings,
    /// The configuration entry `api_tokens`.
    ApiTokens,
}

impl fmt::Display for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Issued => "issued",
            Self::Settings => "settings",
            Self::ApiTokens => "api_tokens",
        })
    }
}

/// Whether members accept a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TokenStatus {
    /// Accepted.
    Active,
    /// Rejected since `expires_at`.
    Expired,
    /// Rejected since `revoked_at`.
    Revoked,
}

impl fmt::Display for TokenStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Active => "active",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
        })
    }
}
