//! The CA of a cluster's API, and the certificates that members issue to themselves.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use kenger_types::trust::Pin;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};

use crate::{Error, SecretKeys, generate_key, provider};

/// Precedes the certificate in the context of a sealed key.
const SEAL_CONTEXT: &[u8] = b"kenger api ca v1";
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A CA with its private key.
pub struct Authority {
    pem: String,
    certificate: CertificateDer<'static>,
    key: KeyPair,
}

/// A CA as it is replicated and backed up. Only the peer secret opens its private key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedAuthority {
    /// PEM.
    certificate: String,
    /// Base64 of the sealed PKCS #8 key.
    sealed_key: String,
}

impl Authority {
    /// Creates a CA with a random P-256 key.
    pub fn generate() -> Result<Self, Error> {
        let key = generate_key()?;
        let certificate = authority_params(&key).self_signed(&key)?;
        Ok(Self { pem: certificate.pem(), certificate: certificate.into(), key })
    }

    pub fn pin(&self) -> Pin {
        Pin::of(&self.certificate)
    }

    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    pub fn pem(&self) -> String {
        self.pem.clone()
    }

    /// Issues a certificate for the server name of the pin, for loopback, and for those `hosts` that are valid DNS
    /// names or IP addresses. The chain ends with the CA, so that clients can compare it with their pin.
    pub fn issue_server(&self, hosts: &[String]) -> Result<Arc<CertifiedKey>, Error> {
        let server_name = self.pin().server_name();
        let names: BTreeSet<_> = (hosts.iter().map(|host| host.trim_end_matches('.')))
            .filter(|host| ServerName::try_from(*host).is_ok())
            .chain(LOOPBACK_NAMES)
            .chain([server_name.as_str()])
            .map(str::to_owned)
            .collect();

        let mut params = base_params(&server_name);
        params.subject_alt_names = CertificateParams::new(Vec::from_iter(names))?.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

        let key = generate_key()?;
        let leaf = params.signed_by(&key, &Issuer::new(authority_params(&self.key), &self.key))?;
        let chain = vec![leaf.into(), self.certificate.clone()];
        Ok(Arc::new(CertifiedKey::from_der(chain, key.into(), &provider())?))
    }

    pub fn seal(&self, keys: &SecretKeys) -> Result<SealedAuthority, Error> {
        let sealed_key = keys.seal(&[SEAL_CONTEXT, &self.certificate].concat(), self.key.serialized_der())?;
        Ok(SealedAuthority { certificate: self.pem(), sealed_key: BASE64.encode(sealed_key) })
    }
}

/// Leaves out the key.
impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Authority").field(&self.pin()).finish()
    }
}

impl SealedAuthority {
    /// Returns `None` if it was sealed with another secret, or was changed.
    pub fn unseal(&self, keys: &SecretKeys) -> Option<Authority> {
        let certificate = CertificateDer::from_pem_slice(self.certificate.as_bytes()).ok()?;
        let sealed_key = BASE64.decode(&self.sealed_key).ok()?;
        let key = keys.unseal(&[SEAL_CONTEXT, &certificate].concat(), &sealed_key)?;
        Some(Authority { pem: self.certificate.clone(), certificate, key: KeyPair::try_from(key).ok()? })
    }
}

/// Leaves name their issuer by these parameters, so the name and the key identifier of a key must never change.
fn authority_params(key: &KeyPair) -> CertificateParams {
    // Some clients cannot tell two CAs of the same name apart.
    let suffix: String =
        key.public_key_raw().iter().rev().take(4).map(|byte| format!("{byte:02x}")).collect();

    let mut params = base_params(&format!("Kenger API CA {suffix}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_identifier_method = KeyIdMethod::Sha256;
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Certificates are valid at all times. Expiry would protect nothing, as every member holds the CA's key, and would
/// lock out clients with a wrong clock.
fn base_params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
    // Required by RFC 5280, "Authority Key Identifier", and by OpenSSL's strict mode.
    params.use_authority_key_identifier_extension = true;
    params
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::RootCertStore;
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::UnixTime;

    use super::*;

    fn is_valid(leaf: &CertifiedKey, root: &Authority, name: &str, unix_seconds: u64) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(root.certificate().clone()).unwrap();
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build().unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_seconds));
        verifier
            .verify_server_cert(&leaf.cert[0], &leaf.cert[1..], &name.try_into().unwrap(), &[], now)
            .is_ok()
    }

    /// k3s#2550, k3s#5163: a wrong clock locks clients out.
    #[test]
    fn a_leaf_is_valid_for_its_names_and_its_ca_whatever_the_clock_says() {
        let authority = Authority::generate().unwrap();
        let leaf =
            authority.issue_server(&["m1.example.", "127.0.0.7", "nö host"].map(str::to_owned)).unwrap();

        for name in [&authority.pin().server_name(), "m1.example", "127.0.0.7", "localhost", "::1"] {
            assert!(is_valid(&leaf, &authority, name, 0), "{name}");
            assert!(is_valid(&leaf, &authority, name, 1 << 36), "{name}");
        }
        assert!(!is_valid(&leaf, &authority, "m2.example", 0));
        assert!(!is_valid(&leaf, &Authority::generate().unwrap(), "localhost", 0));
    }

    /// cpython#138193: strict verification rejects a leaf that does not identify its issuer's key.
    #[test]
    fn a_leaf_has_an_authority_key_identifier() {
        let chain = Authority::generate().unwrap().issue_server(&[]).unwrap();
        let (_, leaf) = x509_parser::parse_x509_certificate(&chain.cert[0]).unwrap();
        let oid = x509_parser::oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER;
        assert!(leaf.get_extension_unique(&oid).unwrap().is_some());
    }

    #[test]
    fn a_sealed_key_opens_only_with_its_secret_and_its_certificate() {
        let keys = SecretKeys::derive(&[b'a'; 64]);
        let authority = Authority::generate().unwrap();
        let sealed = authority.seal(&keys).unwrap();

        let leaf = sealed.unseal(&keys).unwrap().issue_server(&[]).unwrap();
        assert!(is_valid(&leaf, &authority, &authority.pin().server_name(), 0));

        assert!(sealed.unseal(&SecretKeys::derive(&[b'b'; 64])).is_none());
        let swapped = SealedAuthority { certificate: Authority::generate().unwrap().pem(), ..sealed };
        assert!(swapped.unseal(&keys).is_none());
    }

    #[test]
    fn a_ca_that_release_0_4_has_sealed_still_issues_valid_leaves() {
        let (sealed_key, certificate) = include_str!("sealed-0.4.txt").split_once('\n').unwrap();
        let sealed =
            SealedAuthority { certificate: certificate.to_owned(), sealed_key: sealed_key.to_owned() };

        let authority = sealed.unseal(&SecretKeys::derive(&[b'a'; 64])).unwrap();
        assert!(is_valid(&authority.issue_server(&[]).unwrap(), &authority, "localhost", 0));
    }
}
