//! Bodies of `/api/acme/*`.

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::policy::CaBundle;
use crate::route::GroupName;

/// The directory of Let's Encrypt.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// The directory of its staging environment, whose certificates no browser trusts.
pub const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";

/// Where and how the leader orders certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AcmeSettings {
    /// The HTTPS URL of the CA's directory (RFC 8555, section 7.1.1).
    pub directory: String,
    /// PEM certificates that verify the directory's server. Default: the system's roots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<CaBundle>,
    /// The account's contact address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// A certificate profile that the CA offers, such as `shortlived`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// The `HOST:PORT` to which the leader sends its probe before an order. Default: port 80 of the ordered host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_address: Option<String>,
    /// Only the routes of these gateway groups get certificates; all if empty.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub groups: BTreeSet<GroupName>,
}

impl AcmeSettings {
    /// Returns the defaults for a CA.
    pub fn new(directory: String) -> Self {
        Self { directory, ca: None, email: None, profile: None, probe_address: None, groups: BTreeSet::new() }
    }
}

/// Body of `acme/enable`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AcmeEnable {
    /// Replace all earlier settings.
    pub settings: AcmeSettings,
    /// Must be true: you agree to the CA's terms of service.
    pub agree_terms: bool,
    /// Only used to create the account, and not stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eab: Option<ExternalAccount>,
}

impl AcmeEnable {
    /// Returns a request without an external account.
    pub fn new(settings: AcmeSettings, agree_terms: bool) -> Self {
        Self { settings, agree_terms, eab: None }
    }
}

/// The credentials of an external account binding (RFC 8555, section 7.3.4). `Debug` omits the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ExternalAccount {
    /// The key identifier.
    pub key_id: String,
    /// The MAC key in base64url or base64.
    pub hmac_key: String,
}

impl ExternalAccount {
    /// Combines the two values that a CA provides.
    pub fn new(key_id: String, hmac_key: String) -> Self {
        Self { key_id, hmac_key }
    }
}

impl fmt::Debug for ExternalAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalAccount").field("key_id", &self.key_id).finish_non_exhaustive()
    }
}

/// Response of all `/api/acme/*` endpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AcmeStatus {
    /// True if the leader orders and renews certificates.
    pub enabled: bool,
    /// Those of the last `acme/enable`.
    pub settings: Option<AcmeSettings>,
    /// The URL of the account, as the `accounturi` of a CAA record names it.
    pub account: Option<String>,
}
