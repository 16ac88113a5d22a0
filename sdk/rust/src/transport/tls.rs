//! Verifies members: by a pinned CA, a CA file or the system's roots.

use std::io;
use std::sync::Arc;

use kenger_types::Invalid;
use kenger_types::trust::Pin;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, OtherError, RootCertStore,
    SignatureScheme,
};
use thiserror::Error;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::error::{SendError, describe};
use crate::credentials::Loaded;

/// One way to verify a member. Each needs its own handshake, because the member selects its certificate by SNI.
pub(super) struct Verification {
    connector: TlsConnector,
    anchor: Anchor,
}

#[derive(Clone, Copy)]
enum Anchor {
    Pin(Pin),
    CaFile,
    System,
}

impl Verification {
    /// Returns the verifications to try, in order; none for a plaintext client.
    pub(super) fn all(credentials: &Loaded, is_https: bool) -> Result<Vec<Self>, Invalid> {
        let mut anchors: Vec<_> = credentials.pins().iter().copied().map(Anchor::Pin).collect();
        if !credentials.roots.is_empty() {
            anchors.push(Anchor::CaFile);
        }
        if anchors.is_empty() && is_https {
            anchors.push(Anchor::System);
        }
        anchors.into_iter().map(|anchor| Self::new(anchor, credentials)).collect()
    }

    fn new(anchor: Anchor, credentials: &Loaded) -> Result<Self, Invalid> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| Invalid(format!("cannot configure TLS: {error}")))?;
        let builder = match anchor {
            Anchor::Pin(pin) => {
                builder.dangerous().with_custom_certificate_verifier(Arc::new(PinVerifier { pin, provider }))
            }
            Anchor::CaFile => {
                builder.with_root_certificates(RootCertStore { roots: credentials.roots.clone() })
            }
            Anchor::System => builder.with_root_certificates(system_roots()?),
        };

        let mut config = builder.with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Self { connector: Arc::new(config).into(), anchor })
    }

    pub(super) async fn handshake(
        &self,
        host: &str,
        tcp: TcpStream,
    ) -> Result<TlsStream<TcpStream>, SendError> {
        let name = match self.anchor {
            Anchor::Pin(pin) => pin.server_name(),
            Anchor::CaFile | Anchor::System => host.trim_matches(['[', ']']).to_owned(),
        };
        let name = ServerName::try_from(name).map_err(|_| {
            SendError::Untrusted(format!("no certificate can name the host {host:?}; use a pin"))
        })?;
        self.connector.connect(name, tcp).await.map_err(|error| self.explain(&error))
    }

    fn explain(&self, error: &io::Error) -> SendError {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(error)) => SendError::Untrusted(self.explain_certificate(error)),
            Some(rustls::Error::InvalidMessage(_)) => SendError::Untrusted(
                "the server does not speak TLS, and this client never falls back to plaintext; check the port, \
                 or upgrade the member to 0.4"
                    .to_owned(),
            ),
            // What rustls sends if it has no certificate.
            Some(rustls::Error::AlertReceived(AlertDescription::AccessDenied)) => SendError::NotConnected(
                "the member has no certificate yet: it is starting, or it cannot unseal the CA (see its log)"
                    .to_owned(),
            ),
            _ => SendError::NotConnected(format!("the TLS handshake failed: {}", describe(error))),
        }
    }

    fn explain_certificate(&self, error: &CertificateError) -> String {
        use CertificateError::{BadSignature, Other, UnknownIssuer};

        match (error, self.anchor) {
            (Other(OtherError(cause)), _) if cause.is::<WrongPin>() => cause.to_string(),
            // What `openssl req -x509` creates by default. rustls does not export the type of this error.
            (Other(cause), _) if format!("{cause:?}").contains("CaUsedAsEndEntity") => {
                "the server's certificate is marked as a CA; create it with basicConstraints=CA:FALSE, or use a pin".to_owned()
            }
            (UnknownIssuer | BadSignature, Anchor::Pin(_)) => {
                "the server's certificate was not issued by the pinned CA".to_owned()
            }
            (UnknownIssuer | BadSignature, Anchor::CaFile) => {
                "the server's certificate was not issued by a CA in the CA file".to_owned()
            }
            (UnknownIssuer | BadSignature, Anchor::System) => {
                "the server's certificate was not issued by a CA that this system trusts; use a pinned token, a \
                 pin or a CA file"
                    .to_owned()
            }
            // The error can quote names from the certificate.
            _ => format!("the server's certificate is invalid: {error}").replace(char::is_control, " "),
        }
    }
}

fn system_roots() -> Result<RootCertStore, Invalid> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        let message =
            "this system has no root certificates for https://; use a pinned token, a pin or a CA file";
        return Err(Invalid(message.to_owned()));
    }
    Ok(roots)
}

/// The server's pin is left out, so that nobody copies it from an unverified connection.
#[derive(Debug, Error)]
#[error(
    "the server's CA does not match the pin {0}: it belongs to another cluster, or that CA was retired; \
     `kenger pin` on a member prints the current pin. For a proxy that terminates TLS, give its CA with --ca-file"
)]
struct WrongPin(Pin);

/// Finds the pinned CA in the server's chain, and makes it the only root of rustls's own verifier. That the chain
/// contains the CA proves nothing, because its certificate is public.
#[derive(Debug)]
struct PinVerifier {
    pin: Pin,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PinVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(authority) = chain.iter().find(|certificate| Pin::of(certificate) == self.pin) else {
            return Err(CertificateError::Other(OtherError(Arc::new(WrongPin(self.pin)))).into());
        };
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;

        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider))
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?
            .verify_server_cert(leaf, &[], name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, leaf, signature, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, leaf, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
