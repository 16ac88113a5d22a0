//! The certificates that gateways serve: their entries in the feed, and the bodies of `/api/cert/*` and `/api/acme/*`.
//!
//! Modules import each other in one direction: `acme`, `fingerprint` ← `entry`, `request` ← `status`.

mod acme;
mod entry;
mod fingerprint;
mod request;
mod status;

pub use acme::{AcmeEnable, AcmeSettings, AcmeStatus, ExternalAccount, LETS_ENCRYPT, LETS_ENCRYPT_STAGING};
pub use entry::{ACME_PREFIX, AcmeChallenge, CERTIFICATES_MAX, Certificate, Source, select};
pub use fingerprint::Fingerprint;
pub use request::{CertificateAdd, CertificateKey, CertificateRef, KeyRequest};
pub use status::{CertificateAdded, CertificateList, CertificateState, CertificateStatus};

pub(crate) mod paths {
    /// `GET`: a [`CertificateList`](super::CertificateList).
    pub const CERT_LIST: &str = "/api/cert/list";
    /// `POST` [`CertificateAdd`](super::CertificateAdd).
    pub const CERT_ADD: &str = "/api/cert/add";
    /// `POST` [`CertificateRef`](super::CertificateRef).
    pub const CERT_DELETE: &str = "/api/cert/delete";
    /// `POST` [`CertificateRef`](super::CertificateRef): orders a certificate now.
    pub const CERT_RENEW: &str = "/api/cert/renew";
    /// `POST` [`KeyRequest`](super::KeyRequest): a list of [`CertificateKey`](super::CertificateKey).
    pub const CERT_KEYS: &str = "/api/cert/keys";
    /// `GET`: an [`AcmeStatus`](super::AcmeStatus).
    pub const ACME_STATUS: &str = "/api/acme/status";
    /// `POST` [`AcmeEnable`](super::AcmeEnable).
    pub const ACME_ENABLE: &str = "/api/acme/enable";
    /// `POST` an empty object: stops orders and renewals.
    pub const ACME_DISABLE: &str = "/api/acme/disable";
}
