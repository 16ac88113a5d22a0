//! Finds the certificates and private keys in PEM text (RFC 7468). Errors never quote the text.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use kenger_types::{Invalid, parse};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Maximum number of sections in one text.
const SECTIONS_MAX: usize = 32;
/// Encodes to the 64 characters of a line (RFC 7468, section 2).
const LINE_BYTES: usize = 48;
const DASHES: &str = "-----";
const CERTIFICATE: &str = "CERTIFICATE";

/// The distinct certificates and keys of a text, in their order.
#[derive(Default)]
pub(crate) struct Sections {
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
}

impl Sections {
    /// Ignores text between sections, such as bag attributes, and other sections, such as EC parameters. Line breaks may be
    /// missing, as after a web form, or escaped, as in the JSON of a cloud's CLI.
    pub(crate) fn parse(text: &str) -> Result<Self, Invalid> {
        let text = parse::pem(&text.replace("\\r", "").replace("\\n", "\n"));
        let mut sections = Self::default();

        for (number, section) in text.split("-----BEGIN ").enumerate().skip(1) {
            if number > SECTIONS_MAX {
                return Err(Invalid(format!(
                    "found more than {SECTIONS_MAX} PEM sections; give one certificate, its intermediates and its key"
                )));
            }
            let corrupt =
                || Invalid(format!("PEM section {number} is truncated or corrupt; copy the file again"));
            let (label, rest) = section.split_once(DASHES).ok_or_else(corrupt)?;
            let (body, _) = rest.split_once(&format!("{DASHES}END {label}{DASHES}")).ok_or_else(corrupt)?;
            if let Some(problem) = unsupported(label, body) {
                return Err(Invalid(problem.to_owned()));
            }

            let decode = || BASE64.decode(body.split_whitespace().collect::<String>()).map_err(|_| corrupt());
            if label == CERTIFICATE {
                push_new(&mut sections.certificates, decode()?.into());
            } else if label.ends_with("PRIVATE KEY") {
                // The content tells PKCS #1, SEC1 and PKCS #8 apart; labels get edited to please other programs.
                push_new(&mut sections.keys, decode()?.try_into().map_err(|_| corrupt())?);
            }
        }
        Ok(sections)
    }
}

fn unsupported(label: &str, body: &str) -> Option<&'static str> {
    // PKCS #8, and the header of OpenSSL's traditional format.
    if label.starts_with("ENCRYPTED") || body.contains("4,ENCRYPTED") {
        return Some(
            "the key is encrypted; remove the passphrase with `openssl pkey -in KEY -out plain-key.pem`",
        );
    }
    match label {
        "PKCS7" => Some(
            "found a PKCS #7 bundle; convert it with `openssl pkcs7 -print_certs -in FILE -out chain.pem`",
        ),
        "OPENSSH PRIVATE KEY" => {
            Some("found an SSH key; give the key with which the certificate was requested")
        }
        _ => None,
    }
}

fn push_new<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}

pub(crate) fn encode_chain(chain: &[CertificateDer<'_>]) -> String {
    chain.iter().map(|certificate| encode(CERTIFICATE, certificate)).collect()
}

pub(crate) fn encode_key(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    encode(label, key.secret_der())
}

fn encode(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(LINE_BYTES).map(|line| BASE64.encode(line) + "\n").collect();
    format!("{DASHES}BEGIN {label}{DASHES}\n{lines}{DASHES}END {label}{DASHES}\n")
}
