//! The operator's own certificate. Errors never quote a file, which may contain the key.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kenger_cluster::tls::provider;
use kenger_types::{Invalid, Timestamp, parse};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

/// PEM files with a certificate chain, leaf first, and its private key. Both may be the same file.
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
        let (chain, expires_at) = read(&self.chain, parse_chain)?;
        let key = read(&self.key, parse_key)?;

        let key = CertifiedKey::from_der(chain, key, &provider()).map_err(|error| {
            let chain = self.chain.display();
            let key = self.key.display();
            Invalid(match error {
                rustls::Error::InconsistentKeys(_) => {
                    format!("the key in {key} does not belong to the first certificate in {chain}")
                }
                rustls::Error::InvalidCertificate(error) => {
                    format!("{chain}: not a valid X.509 v3 certificate: {error}")
                }
                _ => format!("{key}: unsupported key; use ECDSA, Ed25519, or RSA with at least 2048 bits"),
            })
        })?;
        Ok(OperatorCertificate { key: Arc::new(key), expires_at })
    }
}

fn read<T>(path: &Path, parse_pem: fn(&str) -> Result<T, &'static str>) -> Result<T, Invalid> {
    let text =
        parse::read_text(path).map_err(|error| Invalid(format!("cannot read the PEM file {error}")))?;
    parse_pem(&parse::pem(&text)).map_err(|why| Invalid(format!("{}: {why}", path.display())))
}

fn parse_chain(pem: &str) -> Result<(Vec<CertificateDer<'static>>, Timestamp), &'static str> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let chain = chain.map_err(|_| "a PEM section is truncated or corrupt")?;

    let leaf = chain.first().ok_or("found no certificate (-----BEGIN CERTIFICATE-----)")?;
    let (_, leaf) = x509_parser::parse_x509_certificate(leaf).map_err(|_| "the certificate is corrupt")?;
    let expiry_seconds = u64::try_from(leaf.validity().not_after.timestamp()).unwrap_or_default();
    Ok((chain, Timestamp::from_unix_ms(expiry_seconds * 1_000)))
}

fn parse_key(pem: &str) -> Result<PrivateKeyDer<'static>, &'static str> {
    // PKCS #8, and the header of OpenSSL's traditional format.
    if pem.contains("BEGIN ENCRYPTED") || pem.contains("4,ENCRYPTED") {
        return Err("the key is encrypted; remove the passphrase with `openssl pkey`");
    }
    PrivateKeyDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| "found no complete private key (-----BEGIN PRIVATE KEY-----)")
}
