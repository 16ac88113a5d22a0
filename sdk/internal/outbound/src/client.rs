//! HTTP requests to an ACME CA, a probed host, a webhook or Prometheus. Each uses a new connection,
//! and redirects are not followed.
//!
//! A URL may contain credentials, so no error quotes it. reqwest is not used because it would bypass the [`Network`].

use std::error::Error;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::header::{CONTENT_LENGTH, TRANSFER_ENCODING, USER_AGENT};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use kenger_tls::Verifier;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tower::ServiceExt;
use url::Url;

use crate::check::{Connection, PROGRAM};
use crate::network::{BoxStream, Network, Tcp};

/// The rest of a longer response body is ignored.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 10;
const URL_BYTES_MAX: usize = 4 << 10;
const NO_HOST: &str = "the URL has no host";

type BoxError = Box<dyn Error + Send + Sync>;

/// Speaks either plain HTTP or HTTPS, whatever the scheme of a URL is.
#[derive(Clone)]
pub struct HttpClient {
    network: Arc<dyn Network>,
    tls: Option<TlsConnector>,
    uses_proxy: bool,
}

/// An extension of a response whose connection failed during the body.
#[derive(Debug, Clone, Copy)]
pub struct Truncated;

/// Returns the root certificates of the system. Blocks.
pub fn system_roots() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

pub(crate) fn parse_http_url(text: &str) -> Result<Url, String> {
    if text.len() > URL_BYTES_MAX {
        return Err(format!("must not be longer than {URL_BYTES_MAX} bytes"));
    }
    if let Some(c) = text.chars().find(|c| !c.is_ascii_graphic()) {
        return Err(format!("contains the character U+{:04X}; remove or percent-encode it", u32::from(c)));
    }
    let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    if !matches!(scheme.as_deref(), Some("http" | "https")) {
        return Err("must start with https:// or http://".to_owned());
    }

    let url = Url::parse(text).map_err(|error| format!("is not a valid URL: {error}"))?;
    url.as_str().parse::<Uri>().map_err(|error| format!("is not a valid URL: {error}"))?;
    Ok(url)
}

impl HttpClient {
    /// With HTTPS, trusts the system's root certificates and `roots`, which come from the setting `ca_setting`.
    pub(crate) fn for_url(
        url: &Url,
        roots: Option<Vec<CertificateDer<'static>>>,
        ca_setting: &str,
    ) -> Result<Self, String> {
        if url.scheme() == "http" {
            return Ok(Self::plain(Tcp));
        }

        let verifier = Verifier::new(roots.unwrap_or_default(), system_roots(), true).ok_or_else(|| {
            format!("HTTPS needs root certificates: install ca-certificates, or set {ca_setting}")
        })?;
        Self::https(Tcp, verifier)
    }

    pub fn plain(network: impl Network + 'static) -> Self {
        Self { network: Arc::new(network), tls: None, uses_proxy: false }
    }

    /// Connects as `HTTPS_PROXY` and `NO_PROXY` say.
    pub fn https(network: impl Network + 'static, verifier: Arc<Verifier>) -> Result<Self, String> {
        let config = verifier.client_config().map_err(|error| error.to_string())?;
        Ok(Self { network: Arc::new(network), tls: Some(Arc::new(config).into()), uses_proxy: true })
    }

    pub fn without_proxy(self) -> Self {
        Self { uses_proxy: false, ..self }
    }

    /// Sends a request with an absolute URL. The timeout runs from name resolution to the end of the response.
    pub async fn send(
        &self,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Vec<u8>>, String> {
        let response = tokio::time::timeout(timeout, self.exchange(request)).await;
        response.map_err(|_| format!("no response within {timeout:?}"))?.map_err(|error| {
            let causes = iter::successors(Some(&*error as &dyn Error), |&error| error.source());
            causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
        })
    }

    fn exchange(&self, mut request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Vec<u8>>, BoxError>> {
        Box::pin(async move {
            request.headers_mut().insert(USER_AGENT, PROGRAM);
            let stream = self.connect(request.uri().host().ok_or(NO_HOST)?, request.uri().port_u16()).await?;
            let mut connection = Connection::open(stream, false).await?;
            let (mut head, mut incoming) = connection.send(request).await?.into_parts();

            // An error in the body does not undo the status. If only the end of the connection delimits the body, an error
            // means nothing: many servers close without TLS close_notify (RFC 9112, section 9.8).
            let is_delimited =
                [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| head.headers.contains_key(name));
            let mut body = Vec::new();
            while body.len() < RESPONSE_BYTES_MAX
                && let Some(frame) = incoming.frame().await
            {
                let Ok(frame) = frame else {
                    if is_delimited {
                        head.extensions.insert(Truncated);
                    }
                    break;
                };
                body.extend_from_slice(&frame.into_data().unwrap_or_default());
            }
            Ok(Response::from_parts(head, body))
        })
    }

    async fn connect(&self, host: &str, port: Option<u16>) -> Result<BoxStream, BoxError> {
        let Some(tls) = &self.tls else {
            return Ok(self.network.connect(&format!("{host}:{}", port.unwrap_or(80))).await?);
        };

        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        let stream = self.connect_through_proxy(&format!("{host}:{}", port.unwrap_or(443))).await?;
        Ok(Box::new(tls.connect(name, stream).await?))
    }

    async fn connect_through_proxy(&self, address: &str) -> Result<BoxStream, BoxError> {
        let origin: Uri = format!("https://{address}").parse()?;
        let Some(proxy) = Matcher::from_env().intercept(&origin).filter(|_| self.uses_proxy) else {
            return Ok(self.network.connect(address).await?);
        };

        let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        Ok(Box::new(tunnel.oneshot(origin).await?.into_inner()))
    }
}
