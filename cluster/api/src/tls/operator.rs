//! The operator's own certificate. Errors never quote a file, which may contain the key.

use std::path::PathBuf;
use std::sync::Arc;

use kenger_cluster::tls::Identity;
use kenger_types::certificate::Source;
use kenger_types::{Invalid, Timestamp, parse};
use rustls::sign::CertifiedKey;

/// PEM files with a certificate chain and its private key. Both may be the same file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    pub chain: PathBuf,
    pub key: PathBuf,
}

#[derive(Debug, Clone)]
pub(super) struct OperatorCertificate {
    pub(super) key: Arc<CertifiedKey>,
    pub(super) expires_at: Timestamp,
}

impl CertificateFiles {
    /// Fails unless the files have a certificate and the key that belongs to it.
    pub fn check(&self) -> Result<(), Invalid> {
        self.load().map(drop)
    }

    pub(super) fn load(&self) -> Result<OperatorCertificate, Invalid> {
        let mut paths = vec![&self.chain, &self.key];
        paths.dedup();
        let pem: Result<String, _> = paths.iter().map(parse::read_pem).collect();
        let pem = pem.map_err(|error| Invalid(format!("cannot read the PEM file {error}")))?;

        let names: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
        let identity =
            Identity::from_pem(&pem).map_err(|error| Invalid(format!("{}: {error}", names.join(" and "))))?;
        Ok(OperatorCertificate {
            key: identity.certified_key(),
            expires_at: identity.describe(Source::Uploaded).not_after,
        })
    }
}
