//! Verifies the certificates of nodes, against the CAs of a policy or those of the system.
//!
//! rustls does all checks. The one addition: a node may present a certificate that the policy itself lists, even if that is
//! marked as a CA. `openssl req -x509` marks self-signed certificates so, and OpenSSL and Go accept them.

use std::io;
use std::sync::Arc;

use kenger_types::policy::CaBundle;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::sync::OnceCell;

/// Loaded on first use: most gateways never need these few hundred files.
static SYSTEM: OnceCell<Arc<NodeVerifier>> = OnceCell::const_new();

#[derive(Debug)]
pub(super) struct NodeVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    /// The certificates of the policy.
    listed: Vec<CertificateDer<'static>>,
}

impl NodeVerifier {
    pub(super) fn of_bundle(ca: &CaBundle) -> io::Result<Arc<Self>> {
        let listed: Vec<_> = CertificateDer::pem_slice_iter(ca.as_str().as_bytes()).flatten().collect();
        Self::new(listed.clone(), listed)
            .ok_or_else(|| io::Error::other("the policy's CA contains no valid certificate; set it again"))
    }

    pub(super) async fn of_system() -> io::Result<Arc<Self>> {
        let load = async || {
            let roots = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await?;
            Self::new(roots.certs, Vec::new()).ok_or_else(|| {
                io::Error::other(
                    "this machine has no trusted CA; install ca-certificates, or set the policy's CA",
                )
            })
        };
        SYSTEM.get_or_try_init(load).await.cloned()
    }

    /// Returns `None` if no root is valid.
    fn new(roots: Vec<CertificateDer<'static>>, listed: Vec<CertificateDer<'static>>) -> Option<Arc<Self>> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots);
        let webpki =
            WebPkiServerVerifier::builder_with_provider(store.into(), kenger_tls::provider()).build().ok()?;
        Some(Arc::new(Self { webpki, listed }))
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.webpki.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // rustls has no variant for this error. It checks the dates first, which a test below pins.
            Err(Error::InvalidCertificate(CertificateError::Other(why)))
                if why.to_string() == "CaUsedAsEndEntity" =>
            {
                if !self.listed.contains(certificate) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    fn self_signed(is_ca: IsCa) -> Certificate {
        let mut params = CertificateParams::new(["node.test".to_owned()]).unwrap();
        params.is_ca = is_ca;
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(2030, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn a_self_signed_certificate_must_be_listed_current_and_for_the_name() {
        for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
            let listed = self_signed(is_ca);
            let verifier = NodeVerifier::of_bundle(&listed.pem().parse().unwrap()).unwrap();
            let accepts = |certificate: &Certificate, name: &str, year: u64| {
                let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
                verifier
                    .verify_server_cert(certificate.der(), &[], &name.try_into().unwrap(), &[], now)
                    .is_ok()
            };

            assert!(accepts(&listed, "node.test", 2025));
            assert!(!accepts(&listed, "other.test", 2025));
            assert!(!accepts(&listed, "node.test", 2015));
            assert!(!accepts(&listed, "node.test", 2035));
            assert!(!accepts(&self_signed(is_ca), "node.test", 2025));
        }
    }
}
