//! Sends requests over TCP or TLS, or over a transport that a test provides.
//!
//! Modules import each other in one direction: `error`, `request`, `resolver` ← `tls` ← `connector` ← `pool`.

mod connector;
mod error;
mod pool;
mod request;
mod resolver;
mod tls;

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use kenger_types::Invalid;

use crate::{Credentials, Endpoint};
pub use connector::Connection;
pub(crate) use error::SendError;
pub use error::TransportError;
pub(crate) use pool::PoolOptions;
use pool::{Pool, ReloadingPool};
pub(crate) use request::RequestBuilder;

/// A boxed future, so that [`Transport`] can be a trait object.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Replaces TCP connections, for tests in a simulated network. Set it with
/// [`ClientBuilder::transport`](crate::ClientBuilder::transport).
pub trait Transport: Send + Sync {
    /// Sends a request and waits for the head of the response. The client sets the time limit.
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<TransportResponse, TransportError>>;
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

/// For a [`Transport`] that is built on `reqwest`.
impl Chunks for reqwest::Response {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async { self.chunk().await.map_err(|error| TransportError::lost(&error)) })
    }
}

/// The transport of a client.
#[derive(Clone)]
pub(crate) struct AnyTransport {
    pool: Arc<ReloadingPool>,
    /// Replaces the connections of the pool.
    custom: Option<Arc<dyn Transport>>,
}

impl AnyTransport {
    pub(crate) fn new(
        credentials: &Credentials,
        options: PoolOptions,
        custom: Option<Arc<dyn Transport>>,
    ) -> Result<Self, Invalid> {
        Ok(Self { pool: Arc::new(ReloadingPool::new(credentials, options)?), custom })
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.handshakes_max() > 0
    }

    /// Returns how many TLS handshakes a new connection may need: one for each pin, and one for other roots.
    pub(crate) fn handshakes_max(&self) -> u32 {
        self.pool.current().handshakes_max()
    }

    pub(crate) fn authorization(&self) -> Option<HeaderValue> {
        self.pool.current().credentials.authorization.clone()
    }

    pub(crate) async fn credentials_generation(&self) -> u64 {
        self.pool.refreshed().await.generation
    }

    pub(crate) fn connect<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let uri = endpoint.url("/").parse().map_err(io::Error::other)?;
            self.pool.refreshed().await.connect(&uri).await.map_err(io::Error::other)
        })
    }

    /// Like [`send`](Self::send), for a response without an end. It breaks when the credentials change, so that no
    /// stream stays on plaintext, an old pin or an old token.
    pub(crate) async fn subscribe(&self, request: RequestBuilder) -> Result<TransportResponse, SendError> {
        let opened_with = Arc::downgrade(&self.pool.refreshed().await);
        let response = self.send(request).await?;
        let body = Subscription { body: response.body, pool: Arc::clone(&self.pool), opened_with };
        Ok(TransportResponse { body: Box::new(body), ..response })
    }

    /// Sends a request with the client's token.
    pub(crate) fn send(
        &self,
        request: RequestBuilder,
    ) -> BoxFuture<'_, Result<TransportResponse, SendError>> {
        Box::pin(async move {
            let pool = self.pool.refreshed().await;
            let mut request = request.build().map_err(|error| SendError::NotConnected(error.to_string()))?;
            if let Some(value) = &pool.credentials.authorization {
                request.headers_mut().insert(AUTHORIZATION, value.clone());
            }

            if let Some(transport) = &self.custom {
                return Ok(transport.send(request).await?);
            }
            let (head, body) = pool.send(request).await?.into_parts();
            Ok(TransportResponse {
                status: head.status,
                headers: head.headers,
                body: Box::new(ResponseBody(body)),
            })
        })
    }
}

struct Subscription {
    body: Box<dyn Chunks>,
    pool: Arc<ReloadingPool>,
    opened_with: Weak<Pool>,
}

impl Chunks for Subscription {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async {
            let current = Arc::downgrade(&self.pool.refreshed().await);
            if !current.ptr_eq(&self.opened_with) {
                return Err(TransportError::Lost(
                    "reconnecting with the new token, pin or CA file".to_owned(),
                ));
            }
            self.body.next().await
        })
    }
}

struct ResponseBody(Incoming);

impl Chunks for ResponseBody {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async {
            let frame = self.0.frame().await.transpose().map_err(|error| TransportError::lost(&error))?;
            // A frame without data has the trailers, which end the body.
            Ok(frame.and_then(|frame| frame.into_data().ok()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_of_reqwest_is_a_body_as_in_release_0_3() {
        let mut body: Box<dyn Chunks> = Box::new(reqwest::Response::from(http::Response::new("text")));
        assert_eq!(body.next().await, Ok(Some("text".into())));
        assert_eq!(body.next().await, Ok(None));
    }
}
