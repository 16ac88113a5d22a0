//! Requests of `/api/cert/*`, and the keys that gateways receive. `Debug` omits all keys.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::fingerprint::Fingerprint;
use crate::resource::ResourceName;

/// Body of `cert/add`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CertificateAdd {
    /// The certificate, its intermediates and its unencrypted private key, in any order.
    pub pem: String,
    /// An upload replaces the one with the same name. Default: that of the upload with the same hosts, or else the first host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<ResourceName>,
    /// Whether this is the default certificate. If absent, a replacement keeps the setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<bool>,
}

impl CertificateAdd {
    /// Uploads the certificates and the key in this text.
    pub fn new(pem: String) -> Self {
        Self { pem, name: None, default: None }
    }
}

impl fmt::Debug for CertificateAdd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateAdd").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Body of `cert/delete` and `cert/renew`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CertificateRef {
    /// The name in `cert/list`, or the host of an ACME certificate.
    pub name: ResourceName,
}

impl CertificateRef {
    /// Names a certificate.
    pub fn new(name: ResourceName) -> Self {
        Self { name }
    }
}

/// Body of `cert/keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KeyRequest {
    /// The response leaves out those that the cluster does not have.
    #[schemars(length(max = KeyRequest::FINGERPRINTS_MAX))]
    pub fingerprints: Vec<Fingerprint>,
}

impl KeyRequest {
    /// Maximum number of fingerprints in one request.
    pub const FINGERPRINTS_MAX: usize = 100;

    /// Requests these chains and their keys.
    pub fn new(fingerprints: Vec<Fingerprint>) -> Self {
        Self { fingerprints }
    }
}

/// A chain with its private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CertificateKey {
    /// Identifies the chain.
    pub fingerprint: Fingerprint,
    /// PEM, leaf first.
    pub chain: String,
    /// PEM.
    pub key: String,
}

impl CertificateKey {
    /// Combines a chain with its key.
    pub fn new(fingerprint: Fingerprint, chain: String, key: String) -> Self {
        Self { fingerprint, chain, key }
    }
}

impl fmt::Debug for CertificateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateKey").field("fingerprint", &self.fingerprint).finish_non_exhaustive()
    }
}
