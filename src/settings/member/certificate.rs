//! The operator's certificate for the API.

use kenger_api::CertificateFiles;

use crate::settings::reader::{Reader, non_empty};

pub(super) fn read(r: &mut Reader) -> Option<CertificateFiles> {
    let chain = r
        .setting("tls_cert_file")
        .help(
            "PEM certificate chain for API clients without a pin, such as browsers. It is reloaded when the file \
             changes",
        )
        .default_text("a certificate from the cluster's CA")
        .reloaded()
        .optional("FILE", non_empty);
    let key = r
        .setting("tls_key_file")
        .help("PEM private key of that certificate")
        .default_text("tls_cert_file")
        .reloaded()
        .optional("FILE", non_empty);

    let Some(chain) = chain else {
        if key.is_some() {
            r.conflict("tls_key_file", "tls_cert_file", "needs tls_cert_file");
        }
        return None;
    };
    let files = CertificateFiles { key: key.as_ref().unwrap_or(&chain).into(), chain: chain.into() };
    files.check().map_err(|error| r.wrong("tls_cert_file", &error.0)).ok()?;
    Some(files)
}
