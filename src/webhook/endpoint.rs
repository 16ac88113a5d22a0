//! Sends a POST request to the webhook's URL, over a new connection and without following redirects.
//!
//! The path and query of the URL are credentials, so no error contains them. reqwest is not used because its TLS
//! feature would apply to every client in the program, each of which would then need root certificates.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, iter};

use http_body_util::BodyExt;
use hyper::header::{CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use kenger_types::parse;
use reqwest::Url;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tokio_util::task::AbortOnDropHandle;
use tower::ServiceExt;

/// Timeout of one request, from name resolution to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The rest of a longer response body is ignored.
const RESPONSE_BYTES_MAX: usize = 16 << 10;
const URL_BYTES_MAX: usize = 4 << 10;

type BoxError = Box<dyn Error + Send + Sync>;

/// Parses the URL of a webhook. Errors do not quote it.
pub(crate) fn parse_url(text: &str) -> Result<Url, String> {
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
    if !url.username().is_empty() || url.password().is_some() {
        return Err("must not contain a user or password; use a token in the query, or webhook_secret".into());
    }
    url.as_str().parse::<Uri>().map_err(|error| format!("is not a valid URL: {error}"))?;
    Ok(url)
}

/// Reads CA certificates from a PEM file.
pub(crate) fn read_ca_file(path: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(parse::read_text(path)?.as_bytes()) {
        let certificate = certificate.map_err(|_| format!("{path} is not a valid PEM file"))?;
        roots.add(certificate).map_err(|_| format!("{path} contains an invalid certificate"))?;
    }
    if roots.is_empty() {
        return Err(format!("{path} contains no PEM certificate"));
    }
    Ok(roots)
}

/// A JSON body, with additional headers and query parameters.
#[derive(Debug, Default)]
pub(super) struct Post {
    pub(super) query: Vec<(&'static str, String)>,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

/// The URL of a webhook. It is displayed without path and query.
pub(crate) struct Endpoint {
    url: Url,
    tls: Option<TlsConnector>,
}

impl Endpoint {
    /// An HTTPS endpoint trusts `roots` and the root certificates of the system.
    pub(crate) fn new(url: Url, roots: Option<RootCertStore>) -> Result<Self, String> {
        if url.scheme() == "http" {
            return Ok(Self { url, tls: None });
        }

        let mut roots = roots.unwrap_or_else(RootCertStore::empty);
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            return Err(
                "HTTPS needs root certificates: install ca-certificates, or set webhook_ca_file".into()
            );
        }

        let provider = Arc::new(aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { url, tls: Some(Arc::new(config).into()) })
    }

    pub(super) async fn post(&self, post: Post) -> Result<Response<Vec<u8>>, String> {
        let response = tokio::time::timeout(TIMEOUT, Box::pin(self.send(post))).await;
        response.map_err(|_| format!("no response within {TIMEOUT:?}"))?.map_err(|error| {
            let causes = iter::successors(Some(&*error as &dyn Error), |&error| error.source());
            causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
        })
    }

    async fn send(&self, post: Post) -> Result<Response<Vec<u8>>, BoxError> {
        let request = self.request(post)?;
        let stream = self.connect().await?;
        let Some(tls) = &self.tls else { return exchange(stream, request).await };

        let name = ServerName::try_from(self.host().trim_matches(['[', ']']).to_owned())?;
        exchange(tls.connect(name, stream).await?, request).await
    }

    fn request(&self, post: Post) -> Result<Request<String>, BoxError> {
        let mut url = self.url.clone();
        for (name, value) in &post.query {
            url.query_pairs_mut().append_pair(name, value);
        }
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();

        let mut request = Request::post(format!("{}{query}", url.path()))
            .header(HOST, url.authority())
            .header(USER_AGENT, concat!("kenger/", env!("CARGO_PKG_VERSION")))
            .header(CONTENT_TYPE, "application/json; charset=utf-8");
        for (name, value) in post.headers {
            request = request.header(name, value);
        }
        Ok(request.body(post.body)?)
    }

    /// Connects directly, or for HTTPS as `HTTPS_PROXY` and `NO_PROXY` say.
    async fn connect(&self) -> Result<TcpStream, BoxError> {
        let origin: Uri = self.to_string().parse()?;
        let Some(proxy) = Matcher::from_env().intercept(&origin).filter(|_| self.tls.is_some()) else {
            let port = self.url.port_or_known_default().unwrap_or_default();
            return Ok(kenger_net::connect(&format!("{}:{port}", self.host())).await?);
        };

        let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        Ok(tunnel.oneshot(origin).await?.into_inner())
    }

    fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default()
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.url.scheme(), self.url.authority())
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<String>,
) -> Result<Response<Vec<u8>>, BoxError> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let (head, mut incoming) = sender.send_request(request).await?.into_parts();

    // An error in the body does not undo the status. Many servers close without TLS close_notify, for example.
    let mut body = Vec::new();
    while body.len() < RESPONSE_BYTES_MAX
        && let Some(Ok(frame)) = incoming.frame().await
    {
        body.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    Ok(Response::from_parts(head, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_percent_encoded_and_appended_to_the_query() {
        let endpoint = Endpoint::new(parse_url("http://[::1]:81/send?token=a#b").unwrap(), None).unwrap();
        let post = Post { query: vec![("sign", "+/=".to_owned())], ..Post::default() };
        let request = endpoint.request(post).unwrap();

        assert_eq!(request.uri(), "/send?token=a&sign=%2B%2F%3D");
        assert_eq!(request.headers()[HOST], "[::1]:81");
        assert_eq!(endpoint.to_string(), "http://[::1]:81");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_receiver_times_out() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = parse_url(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let error = Endpoint::new(url, None).unwrap().post(Post::default()).await.unwrap_err();
        assert_eq!(error, "no response within 10s");
    }
}
