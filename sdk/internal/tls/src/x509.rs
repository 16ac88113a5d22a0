//! The fields of an X.509 certificate (RFC 5280) that order a chain and describe it. Clients verify the signatures.

use std::net::IpAddr;

use kenger_types::Timestamp;
use rustls::pki_types::{CertificateDer, DnsName};
use x509_parser::prelude::{ASN1Time, GeneralName, X509Name, parse_x509_certificate};

/// The bound of a common name (RFC 5280, appendix A.1).
const NAME_MAX_CHARS: usize = 64;

pub(crate) struct Parsed {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) subject: Name,
    pub(crate) issuer: Name,
    /// The DER of `SubjectPublicKeyInfo`.
    pub(crate) public_key: Vec<u8>,
    /// The subject alternative names that can match a host, the common name first.
    pub(crate) hosts: Vec<String>,
    pub(crate) serial: String,
    pub(crate) not_before: Timestamp,
    pub(crate) not_after: Timestamp,
    /// False if the extended key usage excludes TLS servers (RFC 5280, "Extended Key Usage").
    pub(crate) is_for_servers: bool,
}

/// A distinguished name.
#[derive(PartialEq)]
pub(crate) struct Name {
    /// As text, because equal names may use different string types (section 7.1).
    full: String,
    /// The common name or the organization, safe to print.
    pub(crate) short: String,
}

impl Parsed {
    pub(crate) fn new(der: &CertificateDer<'static>) -> Option<Self> {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let subject = Name::new(certificate.subject());
        let usage = certificate.extended_key_usage().ok()?;

        let alternatives = certificate.subject_alternative_name().ok()?;
        let mut hosts: Vec<_> =
            alternatives.iter().flat_map(|it| &it.value.general_names).filter_map(host).collect();
        hosts.sort_by_key(|host| !host.eq_ignore_ascii_case(&subject.short));
        hosts.dedup();

        Some(Self {
            der: der.clone(),
            subject,
            issuer: Name::new(certificate.issuer()),
            public_key: certificate.public_key().raw.to_vec(),
            hosts,
            serial: certificate.serial.to_bytes_be().iter().map(|byte| format!("{byte:02X}")).collect(),
            not_before: timestamp(certificate.validity().not_before),
            not_after: timestamp(certificate.validity().not_after),
            is_for_servers: usage.is_none_or(|usage| usage.value.server_auth || usage.value.any),
        })
    }

    /// Names the certificate in messages.
    pub(crate) fn title(&self) -> &str {
        self.hosts.first().unwrap_or(&self.subject.short)
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }
}

impl Name {
    fn new(name: &X509Name<'_>) -> Self {
        let short = name.iter_common_name().chain(name.iter_organization()).find_map(|it| it.as_str().ok());
        let printable = short.unwrap_or_default().chars().filter(|c| !c.is_control());
        Self { full: name.to_string(), short: printable.take(NAME_MAX_CHARS).collect() }
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => {
            DnsName::try_from(name.strip_prefix("*.").unwrap_or(name)).ok()?;
            Some(name.trim_end_matches('.').to_ascii_lowercase())
        }
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    }
}

fn timestamp(time: ASN1Time) -> Timestamp {
    Timestamp::from_unix_ms(u64::try_from(time.timestamp()).unwrap_or_default().saturating_mul(1_000))
}
