//! The client for one health check of a node, over HTTP/1, HTTP/2 or gRPC. The caller connects, and sets the timeout.
//!
//! `kenger run`, deployments, container releases and the adapters use it. Gateways check with the connections and parsers of their
//! proxy, so that a check fails wherever a request would. They share the rules in [`GrpcHealth`] and [`node_verifier`].

mod grpc_health;
mod verifier;

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue, TE, USER_AGENT};
use hyper::{HeaderMap, Request, Response, StatusCode, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kenger_tls::Verifier;
use kenger_types::Host;
use kenger_types::policy::{GRPC_HEALTH_PATH, GrpcService, Policy, Protocol, UpstreamPolicy};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

pub use self::grpc_health::{GrpcHealth, grpc_request_body};
pub use self::verifier::node_verifier;
use crate::network::BoxStream;

/// The usual reply to a gRPC health check has seven bytes.
const GRPC_REPLY_BYTES_MAX: usize = 1 << 10;
const GRPC_STATUS: &str = "grpc-status";
pub(crate) const PROGRAM: HeaderValue =
    HeaderValue::from_static(concat!("kenger/", env!("CARGO_PKG_VERSION")));

pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Makes a TLS handshake with a node.
pub async fn secure(
    stream: BoxStream,
    verifier: Arc<Verifier>,
    name: &Host,
    is_http2: bool,
) -> Result<BoxStream> {
    let mut config = verifier.client_config()?;
    config.alpn_protocols.extend(is_http2.then(|| b"h2".to_vec()));
    let name = name.as_str().to_owned().try_into()?;
    Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, stream).await?))
}

/// One connection to a node. Dropping it closes the connection, also under a response.
#[derive(Debug)]
pub struct Connection {
    sender: Sender,
    _driver: AbortOnDropHandle<hyper::Result<()>>,
}

#[derive(Debug)]
enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// What a node has responded to a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    Status(StatusCode),
    Grpc(GrpcHealth),
}

impl Connection {
    pub async fn open(stream: BoxStream, is_http2: bool) -> Result<Self> {
        let io = TokioIo::new(stream);
        let (sender, driver) = if is_http2 {
            let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await?;
            (Sender::Http2(sender), tokio::spawn(connection))
        } else {
            let (sender, connection) = http1::handshake(io).await?;
            (Sender::Http1(sender), tokio::spawn(connection))
        };
        Ok(Self { sender, _driver: AbortOnDropHandle::new(driver) })
    }

    /// Speaks to the node at `host` as a policy tells gateways to.
    pub async fn to_node(stream: TcpStream, host: &Host, upstream: &UpstreamPolicy) -> Result<Self> {
        let protocol = upstream.protocol.unwrap_or_default();
        let mut stream: BoxStream = Box::new(stream);
        if protocol.is_tls() {
            let name = upstream.server_name.as_ref();
            let verifier = node_verifier(upstream.ca.as_ref(), name.is_some()).await?;
            stream = secure(stream, verifier, name.unwrap_or(host), protocol.is_http2()).await?;
        }
        Self::open(stream, protocol.is_http2()).await
    }

    /// Sends a request with an absolute URL, and reads the head of the response.
    pub async fn send(&mut self, mut request: Request<Bytes>) -> Result<Response<Incoming>> {
        request.headers_mut().entry(USER_AGENT).or_insert(PROGRAM);
        Ok(match &mut self.sender {
            Sender::Http1(sender) => {
                let url = request.uri().clone();
                let authority = url.authority().ok_or("the URL has no host")?;
                request.headers_mut().entry(HOST).or_insert(authority.as_str().parse()?);
                *request.uri_mut() = url.path_and_query().map_or("/", |target| target.as_str()).parse()?;
                sender.send_request(request.map(Full::new)).await?
            }
            Sender::Http2(sender) => sender.send_request(request.map(Full::new)).await?,
        })
    }

    /// Makes the check that a policy describes. `url` has the health path.
    ///
    /// gRPC servers reject a GET request with a `grpc-status` or a reset, and its HTTP status says nothing about their health. The
    /// call then follows on the same connection.
    pub async fn check(&mut self, url: &Uri, policy: &Policy) -> Result<Reply> {
        let is_http2 = matches!(self.sender, Sender::Http2(_));
        if policy.health.grpc.is_none() {
            match self.send(Request::get(url).header("accept", "*/*").body(Bytes::new())?).await {
                Ok(response) if is_http2 && response.headers().contains_key(GRPC_STATUS) => {}
                Err(_) if is_http2 => {}
                response => return Ok(Reply::Status(response?.status())),
            }
        }
        self.call(url, policy.health.grpc.as_ref().map_or("", GrpcService::as_str)).await
    }

    /// Calls `grpc.health.v1.Health/Check` at the origin of `url`.
    pub async fn call(&mut self, url: &Uri, service: &str) -> Result<Reply> {
        let mut url = url.clone().into_parts();
        url.path_and_query = Some(GRPC_HEALTH_PATH.parse()?);
        let request = Request::post(Uri::from_parts(url)?).header(CONTENT_TYPE, "application/grpc");
        let request = request.header(TE, "trailers").body(grpc_request_body(service))?;

        let (head, body) = self.send(request).await?.into_parts();
        // The status may be in the head (gRPC over HTTP/2, "Trailers-Only"), and a reset may follow it.
        if let Some(status) = grpc_status(&head.headers) {
            return Ok(Reply::Grpc(GrpcHealth::of_reply(Some(status), &[])));
        }
        let body = Limited::new(body, GRPC_REPLY_BYTES_MAX).collect().await?;
        let status = body.trailers().and_then(grpc_status);
        Ok(Reply::Grpc(GrpcHealth::of_reply(status, &body.to_bytes())))
    }
}

/// Returns the scheme of the URLs of a policy's nodes.
pub fn scheme(upstream: &UpstreamPolicy) -> &'static str {
    if upstream.protocol.is_some_and(Protocol::is_tls) { "https" } else { "http" }
}

fn grpc_status(fields: &HeaderMap) -> Option<u8> {
    fields.get(GRPC_STATUS)?.to_str().ok()?.parse().ok()
}
