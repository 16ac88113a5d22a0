//! Responses of `/api/cert/*`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::entry::{ACME_PREFIX, Certificate, Source};
use crate::{GatewayName, Timestamp};

/// Response of `cert/list`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CertificateList {
    /// Sorted by name. While ACME is enabled, it includes the routed hosts that have no certificate yet.
    pub certificates: Vec<CertificateStatus>,
    /// What an operator should attend to, such as the reason why a gateway cannot fetch keys.
    pub warnings: Vec<String>,
}

impl CertificateList {
    /// Looks up a name, or else the host of an ACME certificate.
    pub fn find(&self, name: &str) -> Option<&CertificateStatus> {
        let named = |name: &str| self.certificates.iter().find(|status| status.name == name);
        named(name).or_else(|| named(&format!("{ACME_PREFIX}{}", name.to_ascii_lowercase())))
    }
}

/// A certificate, or a host that waits for one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CertificateStatus {
    /// The name of an upload, or `acme:HOST`.
    pub name: String,
    /// Where the certificate comes from.
    pub source: Source,
    /// By the clock of the responding member.
    pub state: CertificateState,
    /// Explains the state.
    pub detail: Option<String>,
    /// Null until one is issued.
    pub certificate: Option<Certificate>,
    /// When the leader renews the certificate, or retries a failed order.
    pub next_order_at: Option<Timestamp>,
    /// The number of consecutive failed attempts.
    pub failures: u32,
    /// Why the last attempt failed. A success clears it.
    pub last_error: Option<String>,
    /// The HTTPS gateways that report that they lack the key.
    pub missing_on: Vec<GatewayName>,
}

impl CertificateStatus {
    /// Returns an entry without a certificate or problems.
    pub fn new(name: String, source: Source, state: CertificateState) -> Self {
        Self {
            name,
            source,
            state,
            detail: None,
            certificate: None,
            next_order_at: None,
            failures: 0,
            last_error: None,
            missing_on: Vec::new(),
        }
    }
}

/// Summarizes a [`CertificateStatus`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CertificateState {
    /// Needs no attention.
    Valid,
    /// The first order is queued or in progress.
    Pending,
    /// Valid, and its renewal is queued or in progress.
    Renewing,
    /// The last order failed. An earlier certificate is still served.
    Failing,
    /// Expires soon, and nothing will renew it.
    Expiring,
    /// Clients reject it.
    Expired,
    /// An ACME certificate that no route needs. It is deleted when it expires.
    Unused,
    /// ACME cannot provide a certificate for this host; upload one.
    Ineligible,
}

impl fmt::Display for CertificateState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Valid => "valid",
            Self::Pending => "pending",
            Self::Renewing => "renewing",
            Self::Failing => "failing",
            Self::Expiring => "expiring",
            Self::Expired => "expired",
            Self::Unused => "unused",
            Self::Ineligible => "ineligible",
        })
    }
}

/// Response of `cert/add`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CertificateAdded {
    /// The name in `cert/list`.
    pub name: String,
    /// The stored certificate.
    pub certificate: Certificate,
    /// True if there was an upload with this name.
    pub replaced: bool,
    /// Problems that some clients may have with the chain.
    pub warnings: Vec<String>,
}

impl CertificateAdded {
    /// Describes an upload.
    pub fn new(name: String, certificate: Certificate, replaced: bool, warnings: Vec<String>) -> Self {
        Self { name, certificate, replaced, warnings }
    }
}
