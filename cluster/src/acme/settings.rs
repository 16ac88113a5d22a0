//! Validates the request of `acme enable` before the CA is contacted.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hyper::Uri;
use instant_acme::ExternalAccountKey;
use kenger_types::certificate::{AcmeEnable, AcmeSettings, ExternalAccount};
use kenger_types::parse;

use crate::error::CertificateError;

/// Maximum length of the directory's URL, and of the email address.
const TEXT_MAX_BYTES: usize = 512;

/// Returns the settings in their canonical spelling, and the decoded key of the external account.
pub(crate) fn check(
    request: &AcmeEnable,
) -> Result<(AcmeSettings, Option<ExternalAccountKey>), CertificateError> {
    if !request.agree_terms {
        let message = "read the CA's terms of service, and accept them with `--agree-terms`";
        return Err(CertificateError::Rejected(message.to_owned()));
    }

    let mut settings = request.settings.clone();
    settings.directory = directory(parse::trim(&settings.directory))?;
    settings.email = settings.email.as_deref().map(parse::trim).map(email).transpose()?;
    settings.probe_address = settings.probe_address.as_deref().map(probe_address).transpose()?;
    Ok((settings, request.eab.as_ref().map(external_key).transpose()?))
}

/// ACME requires HTTPS (RFC 8555, section 6.1).
fn directory(text: &str) -> Result<String, CertificateError> {
    let is_valid = |url: &Uri| {
        url.scheme_str() == Some("https") && url.authority().is_some_and(|it| !it.as_str().contains('@'))
    };
    match text.parse() {
        Ok(url) if is_valid(&url) && text.len() <= TEXT_MAX_BYTES => Ok(url.to_string()),
        _ => Err(CertificateError::invalid(
            "settings.directory",
            format!(
                "{text:?} is not a URL such as https://ca.example/directory, of at most {TEXT_MAX_BYTES} bytes"
            ),
        )),
    }
}

/// A contact is one address without header fields (RFC 8555, section 7.3).
fn email(text: &str) -> Result<String, CertificateError> {
    let address = text.strip_prefix("mailto:").unwrap_or(text);
    let is_part = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_graphic() && !b"@,?<>".contains(&byte))
    };
    match address.split_once('@') {
        Some((user, domain)) if is_part(user) && is_part(domain) && address.len() <= TEXT_MAX_BYTES => {
            Ok(address.to_owned())
        }
        _ => Err(CertificateError::invalid(
            "settings.email",
            format!("{text:?} is not one address such as ops@example.com"),
        )),
    }
}

fn probe_address(text: &str) -> Result<String, CertificateError> {
    let (host, port) =
        parse::host_port(text).map_err(|error| CertificateError::invalid("settings.probe_address", error))?;
    Ok(host.authority(port))
}

/// CAs show the key in either base64 alphabet, with or without padding.
fn external_key(account: &ExternalAccount) -> Result<ExternalAccountKey, CertificateError> {
    let text = parse::trim(&account.hmac_key).trim_end_matches('=').replace('+', "-").replace('/', "_");
    match URL_SAFE_NO_PAD.decode(text) {
        Ok(key) if !key.is_empty() => {
            Ok(ExternalAccountKey::new(parse::trim(&account.key_id).to_owned(), &key))
        }
        _ => {
            Err(CertificateError::invalid("eab.hmac_key", "not base64; copy the HMAC key as the CA shows it"))
        }
    }
}
