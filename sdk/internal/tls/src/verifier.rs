//! Verifies the certificates of other people's servers: nodes, webhook receivers and ACME servers.
//!
//! rustls does all checks. But it rejects what `openssl req` and `openssl x509` create by default, and nginx accepts: a server's
//! certificate that is marked as a CA, has only a common name, or is X.509 v1. Such a certificate needs no path if the operator
//! has listed it, or the CA that signed it.

use std::sync::Arc;
use std::time::Duration;

use kenger_types::Timestamp;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, PeerMisbehaved, RootCertStore,
    SignatureScheme,
};
use webpki::RawPublicKeyEntity;

use crate::provider;
use crate::x509::Parsed;

#[derive(Debug)]
pub struct Verifier {
    /// `None` accepts any certificate.
    webpki: Option<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
    listed: Vec<Parsed>,
    is_name_chosen: bool,
}

impl Verifier {
    /// Trusts the certificates that an operator has `listed`, and the roots of the `system`. Returns `None` if none is valid.
    ///
    /// The common name of a listed certificate is often no host, so it must match only if the operator has chosen the name.
    pub fn new(
        listed: Vec<CertificateDer<'static>>,
        system: Vec<CertificateDer<'static>>,
        is_name_chosen: bool,
    ) -> Option<Arc<Self>> {
        let parsed = listed.iter().filter_map(Parsed::new).collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(listed.into_iter().chain(system));

        let webpki = WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build().ok()?;
        let algorithms = provider().signature_verification_algorithms;
        Some(Arc::new(Self { webpki: Some(webpki), algorithms, listed: parsed, is_name_chosen }))
    }

    /// Checks only that the server has the key of its certificate, for a health check that asks for no more.
    pub fn insecure() -> Arc<Self> {
        let algorithms = provider().signature_verification_algorithms;
        Arc::new(Self { webpki: None, algorithms, listed: Vec::new(), is_name_chosen: false })
    }

    pub fn client_config(self: Arc<Self>) -> Result<ClientConfig, Error> {
        Ok(ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(self)
            .with_no_client_auth())
    }

    /// Only rustls can apply name constraints, so a CA that has them does not count.
    fn has_listed_signer(&self, leaf: &Parsed) -> bool {
        let mut issuers = self.listed.iter().filter(|ca| ca.is_issuer_of(leaf) && !ca.has_name_constraints);
        issuers.any(|ca| is_signed(&ca.public_key, self.algorithms.all, &leaf.signed_part, &leaf.signature))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(webpki) = &self.webpki else { return Ok(ServerCertVerified::assertion()) };
        if let Some(listed) = self.listed.iter().find(|listed| listed.der == *certificate) {
            return verify_without_path(listed, name, self.is_name_chosen, now);
        }

        webpki.verify_server_cert(certificate, intermediates, name, ocsp, now).or_else(|error| {
            match Parsed::new(certificate) {
                Some(leaf) if !leaf.has_unknown_critical_extension && self.has_listed_signer(&leaf) => {
                    verify_without_path(&leaf, name, true, now)
                }
                _ => Err(as_unknown_issuer(error)),
            }
        })
    }

    /// rustls has no such function for a bare key. A scheme of TLS 1.2 names no curve, and so stands for several algorithms.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = bare_key(certificate) else {
            return verify_tls12_signature(message, certificate, signed, &self.algorithms);
        };
        let (_, algorithms) = (self.algorithms.mapping.iter())
            .find(|(scheme, _)| *scheme == signed.scheme)
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;

        if is_signed(&key, algorithms, message, signed.signature()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match bare_key(certificate) {
            Some(key) => verify_tls13_signature_with_raw_key(message, &key.into(), signed, &self.algorithms),
            None => verify_tls13_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Checks dates, purpose and name. The common name counts only without alternative names (RFC 6125, section 6.4.4).
fn verify_without_path(
    leaf: &Parsed,
    name: &ServerName<'_>,
    checks_common_name: bool,
    time: UnixTime,
) -> Result<ServerCertVerified, Error> {
    let unix_time = |date: Timestamp| UnixTime::since_unix_epoch(Duration::from_millis(date.unix_ms()));
    let not_before = unix_time(leaf.not_before);
    let not_after = unix_time(leaf.not_after);
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if not_after < time {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }
    if !leaf.is_for_servers {
        return Err(CertificateError::InvalidPurpose.into());
    }

    if !leaf.hosts.is_empty() {
        verify_server_name(&ParsedCertificate::try_from(&leaf.der)?, name)?;
    } else if checks_common_name && !matches_common_name(name, &leaf.common_name) {
        let presented = vec![leaf.subject.short.clone()];
        return Err(CertificateError::NotValidForNameContext { expected: name.to_owned(), presented }.into());
    }
    Ok(ServerCertVerified::assertion())
}

/// A wildcard stands for exactly one label of a DNS name (RFC 9525, section 6.3).
fn matches_common_name(name: &ServerName<'_>, common_name: &str) -> bool {
    let host = name.to_str();
    match (name, common_name.strip_prefix("*."), host.split_once('.')) {
        (ServerName::DnsName(_), Some(suffix), Some((_, parent))) => suffix.eq_ignore_ascii_case(parent),
        _ => common_name.eq_ignore_ascii_case(&host),
    }
}

/// Renames the errors whose remedy is to list the certificate or its CA. rustls has no variants for them.
fn as_unknown_issuer(error: Error) -> Error {
    match error {
        Error::InvalidCertificate(CertificateError::Other(why))
            if matches!(why.to_string().as_str(), "CaUsedAsEndEntity" | "UnsupportedCertVersion") =>
        {
            CertificateError::UnknownIssuer.into()
        }
        other => other,
    }
}

/// Returns the public key of a certificate that rustls cannot read.
fn bare_key(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    match ParsedCertificate::try_from(certificate) {
        Ok(_) => None,
        Err(_) => Some(Parsed::new(certificate)?.public_key),
    }
}

fn is_signed(
    public_key: &[u8],
    algorithms: &[&'static dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let public_key = SubjectPublicKeyInfoDer::from(public_key);
    let Ok(key) = RawPublicKeyEntity::try_from(&public_key) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
        ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyPair, NameConstraints, date_time_ymd,
    };
    use rustls::pki_types::pem::PemObject;

    use super::*;

    const NAME: &str = "node.test";
    const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

    fn params(common_name: &str, hosts: &[&str], is_ca: IsCa) -> CertificateParams {
        let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = is_ca;
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(2030, 1, 1);
        params
    }

    fn self_signed(params: CertificateParams) -> CertifiedIssuer<'static, KeyPair> {
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn sign(ca: &CertifiedIssuer<'static, KeyPair>, params: &CertificateParams) -> CertificateDer<'static> {
        params.signed_by(&KeyPair::generate().unwrap(), ca).unwrap().der().clone()
    }

    fn listing(certificate: &CertificateDer<'static>) -> Arc<Verifier> {
        Verifier::new(vec![certificate.clone()], Vec::new(), false).unwrap()
    }

    fn accepts(verifier: &Verifier, certificate: &CertificateDer<'_>, name: &str, year: u64) -> bool {
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
        verifier.verify_server_cert(certificate, &[], &name.try_into().unwrap(), &[], now).is_ok()
    }

    fn assert_needs_dates_and_name(verifier: &Verifier, certificate: &CertificateDer<'_>) {
        let verdicts = [(NAME, 2025), ("other.test", 2025), (NAME, 2015), (NAME, 2035)]
            .map(|(name, year)| accepts(verifier, certificate, name, year));
        assert_eq!(verdicts, [true, false, false, false]);
    }

    #[test]
    fn a_self_signed_certificate_must_be_listed_current_and_for_the_name() {
        for is_ca in [IsCa::NoCa, CA] {
            let [listed, other] = [(); 2].map(|()| self_signed(params("other.test", &[NAME], is_ca)));
            let verifier = listing(listed.der());
            assert_needs_dates_and_name(&verifier, listed.der());
            assert!(!accepts(&verifier, other.der(), NAME, 2025));
        }
    }

    #[test]
    fn a_listed_ca_may_sign_a_common_name_but_a_system_root_may_not() {
        let [ca, namesake] = [(); 2].map(|()| self_signed(params("CA", &[], CA)));
        let verifier = listing(ca.der());
        let system = Verifier::new(Vec::new(), vec![ca.der().clone()], true).unwrap();

        for leaf in [params(NAME, &[], IsCa::NoCa), params(NAME, &[], CA), params("other.test", &[NAME], CA)]
        {
            assert_needs_dates_and_name(&verifier, &sign(&ca, &leaf));
            assert!(!accepts(&verifier, &sign(&namesake, &leaf), NAME, 2025));
            assert!(!accepts(&system, &sign(&ca, &leaf), NAME, 2025));
        }
    }

    #[test]
    fn a_listed_ca_may_sign_x509_v1() {
        let mut file = CertificateDer::pem_slice_iter(include_bytes!("signed-v1.pem")).map(Result::unwrap);
        let verifier = listing(&file.next().unwrap());
        assert_needs_dates_and_name(&verifier, &file.next().unwrap());
    }

    #[test]
    fn a_common_name_matches_exactly_or_by_one_label() {
        let ca = self_signed(params("CA", &[], CA));
        for (common_name, name, expected) in [
            ("Node.Test", NAME, true),
            ("127.0.0.1", "127.0.0.1", true),
            ("*.node.test", "a.node.test", true),
            ("*.node.test", "a.b.node.test", false),
            ("*.node.test", NAME, false),
            ("*.0.0.1", "127.0.0.1", false),
            ("node\0.test", NAME, false),
        ] {
            let leaf = sign(&ca, &params(common_name, &[], IsCa::NoCa));
            assert_eq!(accepts(&listing(ca.der()), &leaf, name, 2025), expected, "{common_name:?} {name}");
        }
    }

    #[test]
    fn a_common_name_overrides_no_restriction() {
        let ca = self_signed(params("CA", &[], CA));
        let mut for_clients = params(NAME, &[], IsCa::ExplicitNoCa);
        for_clients.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        extension.set_criticality(true);
        let mut critical = params(NAME, &[], IsCa::ExplicitNoCa);
        critical.custom_extensions.push(extension);
        for leaf in [for_clients, critical] {
            assert!(!accepts(&listing(ca.der()), &sign(&ca, &leaf), NAME, 2025));
        }

        let mut constrained = params("CA", &[], CA);
        let permitted_subtrees = vec![GeneralSubtree::DnsName("other.test".to_owned())];
        constrained.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        let ca = self_signed(constrained);
        let verdicts = [(NAME, &[][..]), (NAME, &[NAME][..]), ("other.test", &["other.test"][..])].map(
            |(name, hosts)| {
                accepts(&listing(ca.der()), &sign(&ca, &params(name, hosts, IsCa::NoCa)), name, 2025)
            },
        );
        assert_eq!(verdicts, [false, false, true]);
    }
}
