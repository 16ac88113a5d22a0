//! The transport of a namespace: the protocol of its nodes, and the TLS settings for them.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use kenger_outbound::check::node_verifier;
use kenger_types::Host;
use kenger_types::policy::{CaBundle, Protocol, UpstreamPolicy};
use kenger_types::reason::{self, Reason};
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig, InvalidMessage};
use tokio::sync::OnceCell;

/// A node chooses the names in its certificate, and the cause of a failure appears in logs and reports.
const CAUSE_CHARS_MAX: usize = 200;

/// The HTTP version of a connection, which TLS negotiates by ALPN (RFC 7301).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HttpVersion {
    Http1,
    Http2,
}

impl HttpVersion {
    fn alpn_id(self) -> &'static [u8] {
        match self {
            Self::Http1 => b"http/1.1",
            Self::Http2 => b"h2",
        }
    }

    /// A server without ALPN speaks HTTP/1.1, but HTTP/2 must be negotiated (RFC 9113, section 3.2).
    pub(crate) fn check_negotiated(self, negotiated: Option<&[u8]>) -> io::Result<()> {
        if self == Self::Http1 || negotiated == Some(self.alpn_id()) {
            return Ok(());
        }
        Err(io::Error::other(rustls::Error::NoApplicationProtocol))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Transport {
    pub(crate) protocol: Protocol,
    pub(crate) server_name: Option<Host>,
    ca: Option<CaBundle>,
    /// By [`HttpVersion`]. Built by the first connection, so that no file is read under the router's lock.
    tls_configs: [OnceCell<Arc<ClientConfig>>; 2],
}

impl PartialEq for Transport {
    fn eq(&self, other: &Self) -> bool {
        self.protocol == other.protocol && self.server_name == other.server_name && self.ca == other.ca
    }
}

impl Transport {
    /// `default` applies if the policy names no protocol.
    pub(crate) fn new(policy: &UpstreamPolicy, default: Protocol) -> Self {
        Self {
            protocol: policy.protocol.unwrap_or(default),
            server_name: policy.server_name.clone(),
            ca: policy.ca.clone(),
            ..Self::default()
        }
    }

    pub(crate) fn http_version(&self) -> HttpVersion {
        if self.protocol.is_http2() { HttpVersion::Http2 } else { HttpVersion::Http1 }
    }

    /// Returns what a TLS handshake with the node at `host` needs.
    pub(crate) async fn tls_client(
        &self,
        host: &Host,
        version: HttpVersion,
    ) -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> {
        let name = self.server_name.as_ref().unwrap_or(host);
        let name = ServerName::try_from(name.to_string()).map_err(|_| {
            io::Error::other(format!("no certificate can have the name {name}; set the policy's server name"))
        })?;

        let config = self.tls_configs[version as usize].get_or_try_init(|| self.tls_config(version)).await?;
        Ok((Arc::clone(config), name))
    }

    async fn tls_config(&self, version: HttpVersion) -> io::Result<Arc<ClientConfig>> {
        let verifier = node_verifier(self.ca.as_ref(), self.server_name.is_some()).await?;
        let mut config = verifier.client_config().map_err(io::Error::other)?;

        config.alpn_protocols = vec![version.alpn_id().to_vec()];
        // A resumed session skips verification, so health checks would miss an expired certificate.
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

/// Returns the cause of a failed TLS handshake, with the remedy if there is a usual one.
pub(crate) fn explain_tls_error(error: &io::Error) -> Reason {
    use rustls::Error::{AlertReceived, InvalidCertificate, NoApplicationProtocol};

    let cause = |error: &dyn std::fmt::Display| {
        let text = error.to_string();
        reason::verbatim(
            text.chars().filter(|char| !char.is_control()).take(CAUSE_CHARS_MAX).collect::<String>(),
        )
    };
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            reason::tls_untrusted()
        }
        Some(InvalidCertificate(why @ CertificateError::NotValidForNameContext { .. })) => {
            reason::tls_wrong_name(cause(why))
        }
        Some(NoApplicationProtocol | AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            reason::tls_no_alpn()
        }
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => reason::tls_not_spoken(),
        None if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
            reason::tls_closed()
        }
        _ => cause(error),
    }
}
