//! Invitations: short-lived tokens that a new machine exchanges, once, for its own credentials.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Invalid, NamespaceName, parse};

/// Maximum lifetime of an invitation.
pub const INVITATION_MAX_SECONDS: u32 = 24 * 3_600;
/// Maximum number of namespaces in the invitation of an application host. Each becomes a token.
pub const INVITATION_MAX_NAMESPACES: usize = 32;

/// What an invited machine may become.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, Display)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[display("{}", self.as_str())]
pub enum MachineRole {
    /// Gets the peer secret and the token of a cluster admin.
    Member,
    /// Gets a gateway token with the grant `keys`.
    Gateway,
    /// An application host. Gets an admin token for the invitation's namespaces, and a `register` token for each.
    App,
}

impl MachineRole {
    /// Returns the role's name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Gateway => "gateway",
            Self::App => "app",
        }
    }
}

impl FromStr for MachineRole {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        parse::keyword(text, &[Self::Member, Self::Gateway, Self::App].map(|role| (role.as_str(), role)))
    }
}

/// Body of `token/redeem`. The request's token is the invitation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TokenRedeem {
    /// The machine's host name, which becomes part of its tokens' names.
    #[schemars(length(max = 255))]
    pub machine: String,
    /// Only describe the invitation, which stays valid.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl TokenRedeem {
    /// Requests the credentials for a machine.
    pub fn new(machine: String) -> Self {
        Self { machine, dry_run: false }
    }
}

/// Response of `token/redeem`. After a dry run, it has no secrets. `Debug` omits them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Enrollment {
    /// What the machine becomes.
    pub roles: BTreeSet<MachineRole>,
    /// The API addresses of all members.
    pub members: Vec<String>,
    /// The cluster has certificates or orders them, so its gateways serve HTTPS.
    pub https: bool,
    /// For a member.
    pub peer_secret: Option<String>,
    /// For a member or an application host.
    pub admin_token: Option<String>,
    /// For a gateway.
    pub gateway_token: Option<String>,
    /// For an application host.
    pub register_tokens: BTreeMap<NamespaceName, String>,
}

impl fmt::Debug for Enrollment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Enrollment").field("roles", &self.roles).finish_non_exhaustive()
    }
}
