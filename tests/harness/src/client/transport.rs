//! Carries HTTP requests to a member: over real sockets, or over those of the simulation.

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use http::{HeaderMap, Request};

use super::tls::Tls;

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

pub trait Transport: Send + Sync + fmt::Debug {
    /// Sends a request and waits for the status and the headers of the response, without a time limit.
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<TransportResponse, TransportError>>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransportError {
    /// No connection could be opened, so the request was not sent.
    NotConnected,
    /// The connection broke; the member may have received the request.
    Lost(String),
}

/// A response whose body may still be arriving.
pub struct TransportResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Box<dyn Chunks>,
}

pub trait Chunks: Send {
    /// Returns the next chunk; `None` at the end.
    fn next(&mut self) -> BoxFuture<'_, Option<Result<Bytes, String>>>;
}

impl fmt::Debug for TransportResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransportResponse").field("status", &self.status).finish_non_exhaustive()
    }
}

impl TransportResponse {
    /// Reads the whole body.
    ///
    /// # Errors
    /// The connection broke before the end of the body.
    pub async fn text(mut self) -> Result<String, String> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.body.next().await {
            bytes.extend_from_slice(&chunk?);
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// Returns a client builder without proxies and without the system's roots, which are slow to load.
pub fn http_client() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}

/// Sends requests over TCP. With a CA, it uses TLS whatever the URL says, as pinned clients do.
#[derive(Debug)]
pub(crate) struct TcpTransport {
    client: reqwest::Client,
    scheme: &'static str,
}

impl TcpTransport {
    pub(crate) fn new(tls: Option<&Tls>) -> Self {
        let (builder, scheme) = match tls {
            Some(tls) => (http_client().tls_backend_preconfigured(tls.config.clone()), "https"),
            None => (http_client(), "http"),
        };
        Self { client: builder.build().unwrap(), scheme }
    }
}

impl Transport for TcpTransport {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<TransportResponse, TransportError>> {
        Box::pin(async move {
            let mut request = reqwest::Request::try_from(request).expect("a valid request");
            request.url_mut().set_scheme(self.scheme).expect("an HTTP URL");
            match self.client.execute(request).await {
                Ok(response) => Ok(TransportResponse {
                    status: response.status().as_u16(),
                    headers: response.headers().clone(),
                    body: Box::new(response),
                }),
                Err(error) if error.is_connect() => Err(TransportError::NotConnected),
                Err(error) => Err(TransportError::Lost(with_causes(&error))),
            }
        })
    }
}

impl Chunks for reqwest::Response {
    fn next(&mut self) -> BoxFuture<'_, Option<Result<Bytes, String>>> {
        Box::pin(async { self.chunk().await.map_err(|error| with_causes(&error)).transpose() })
    }
}

/// Formats an error with its sources: `reqwest` gives the reason only there.
fn with_causes(error: &reqwest::Error) -> String {
    let causes = std::iter::successors(error.source(), |&error| error.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
