//! Sends requests over TCP, or over a transport that a test provides.

mod resolver;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};

use crate::error::root_cause;
pub(crate) use resolver::Resolver;

/// A boxed future, so that [`Transport`] can be a trait object.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Replaces TCP connections, for tests in a simulated network. Set it with
/// [`ClientBuilder::transport`](crate::ClientBuilder::transport).
pub trait Transport: Send + Sync {
    /// Sends a request and waits for the head of the response. The client sets the time limit.
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<TransportResponse, TransportError>>;
}

/// The reason why there is no response, or only a part of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransportError {
    /// No connection was made, so nothing was sent.
    NotConnected(String),
    /// The connection broke after the request may have been received.
    Lost(String),
}

impl TransportError {
    /// Returns the reason, for people.
    pub(crate) fn into_reason(self) -> String {
        match self {
            TransportError::NotConnected(reason) | TransportError::Lost(reason) => reason,
        }
    }
}

/// A response whose body is still arriving.
pub struct TransportResponse {
    /// The HTTP status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The rest of the response.
    pub body: Box<dyn Chunks>,
}

/// A body that arrives in chunks.
pub trait Chunks: Send {
    /// Waits for the next chunk; `None` at the end. Cancel-safe.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>>;
}

/// The transport of a client.
#[derive(Clone)]
pub(crate) enum AnyTransport {
    Tcp(reqwest::Client, Resolver),
    Custom(Arc<dyn Transport>),
}

impl AnyTransport {
    pub(crate) async fn send(
        &self,
        request: reqwest::RequestBuilder,
    ) -> Result<TransportResponse, TransportError> {
        let request = request.build().map_err(|error| TransportError::NotConnected(root_cause(&error)))?;
        match self {
            AnyTransport::Tcp(http, resolver) => {
                let response = http.execute(request).await.map_err(failed)?;
                if let Some((host, address)) = response.url().domain().zip(response.remote_addr()) {
                    resolver.prefer(host, address.ip());
                }
                let (status, headers) = (response.status(), response.headers().clone());
                Ok(TransportResponse { status, headers, body: Box::new(response) })
            }
            AnyTransport::Custom(transport) => {
                let request: Request<reqwest::Body> =
                    request.try_into().map_err(|error| TransportError::NotConnected(root_cause(&error)))?;
                let whole = |body: reqwest::Body| Bytes::copy_from_slice(body.as_bytes().unwrap_or_default());
                transport.send(request.map(whole)).await
            }
        }
    }
}

impl Chunks for reqwest::Response {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async { self.chunk().await.map_err(failed) })
    }
}

#[expect(clippy::needless_pass_by_value, reason = "the signature for `map_err`")]
fn failed(error: reqwest::Error) -> TransportError {
    let reason = root_cause(&error);
    if error.is_connect() { TransportError::NotConnected(reason) } else { TransportError::Lost(reason) }
}
