//! Trust in a cluster's CA. The tests verify members with plain rustls, independently of the SDK.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kenger_types::trust::Pin;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// A client configuration whose only root is the cluster's CA.
#[derive(Debug, Clone)]
pub struct Tls {
    pub(crate) pin: Pin,
    pub(super) config: ClientConfig,
}

impl Tls {
    /// Returns `None` until the member has written the CA into its data directory.
    pub(crate) fn read(data_dir: &Path) -> Option<Self> {
        let certificate = CertificateDer::from_pem_file(data_dir.join("ca.pem")).ok()?;
        let pin = Pin::of(&certificate);

        let mut roots = RootCertStore::empty();
        roots.add(certificate).expect("a valid CA certificate");
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        Some(Self { pin, config })
    }

    pub async fn connect(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = self.pin.server_name().try_into().expect("a valid server name");
        TlsConnector::from(Arc::new(self.config.clone())).connect(name, stream).await
    }
}
