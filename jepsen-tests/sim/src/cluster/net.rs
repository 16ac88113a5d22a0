//! Adapts turmoil's sockets for the members, their API and its clients.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use jepsen_tests::harness::{BoxFuture, Chunks, Transport, TransportError, TransportResponse};
use kenger_cluster::env::{BoxStream, Listener, Network};
use tokio::task::JoinHandle;
use turmoil::net::{TcpListener, TcpStream};

use super::links::Links;

pub(crate) const PEER_PORT: u16 = 5001;
pub(crate) const API_PORT: u16 = 5000;

pub(crate) fn host(member: u64) -> String {
    format!("member-{member}")
}

/// Opens connections between members.
pub(crate) struct Connector {
    pub(super) member: u64,
    pub(super) links: Links,
}

impl Network for Connector {
    fn connect<'a>(
        &'a self,
        address: &'a str,
    ) -> Pin<Box<dyn Future<Output = io::Result<BoxStream>> + Send + 'a>> {
        Box::pin(self.links.connect(host(self.member), address))
    }
}

/// Accepts connections of other members, or of clients.
pub(crate) struct SimListener(TcpListener);

impl SimListener {
    /// Listens on the current host.
    pub(crate) async fn open(port: u16) -> io::Result<Self> {
        TcpListener::bind(("0.0.0.0", port)).await.map(Self)
    }
}

impl Listener for SimListener {
    fn accept(&mut self) -> Pin<Box<dyn Future<Output = io::Result<(BoxStream, SocketAddr)>> + Send + '_>> {
        Box::pin(async {
            let (stream, address) = self.0.accept().await?;
            Ok((Box::new(stream) as BoxStream, address))
        })
    }
}

impl kenger_api::Listener for SimListener {
    type Stream = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        self.0.accept().await
    }
}

/// Sends the requests of the harness's clients.
#[derive(Debug)]
pub(crate) struct Requests;

impl Transport for Requests {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<TransportResponse, TransportError>> {
        Box::pin(send(request))
    }
}

/// A response body. Dropping it closes the connection.
struct Body {
    incoming: Incoming,
    connection: JoinHandle<()>,
}

impl Drop for Body {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

/// Closes the connection if the request is cancelled before its response arrives.
struct AbortOnDrop(Option<JoinHandle<()>>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take() {
            connection.abort();
        }
    }
}

impl Chunks for Body {
    fn next(&mut self) -> BoxFuture<'_, Option<Result<Bytes, String>>> {
        Box::pin(async {
            loop {
                match self.incoming.frame().await? {
                    Ok(frame) => {
                        if let Ok(data) = frame.into_data() {
                            return Some(Ok(data));
                        }
                    }
                    Err(error) => return Some(Err(error.to_string())),
                }
            }
        })
    }
}

/// Sends one request over a new connection.
pub(crate) async fn send(request: Request<Bytes>) -> Result<TransportResponse, TransportError> {
    let authority = request.uri().authority().map(ToString::to_string).ok_or(TransportError::NotConnected)?;
    let stream = TcpStream::connect(authority.as_str()).await.map_err(|_| TransportError::NotConnected)?;
    let lost = |error: hyper::Error| TransportError::Lost(error.to_string());
    let (mut sender, connection) =
        http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream)).await.map_err(lost)?;
    let mut connection = AbortOnDrop(Some(tokio::spawn(async move {
        // The pending request gets the error.
        let _ = connection.await;
    })));
    let (mut parts, body) = request.into_parts();
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
    parts.uri = path.parse().map_err(|_| TransportError::NotConnected)?;
    parts.headers.insert(header::HOST, authority.parse().map_err(|_| TransportError::NotConnected)?);
    let answer = sender.send_request(Request::from_parts(parts, Full::new(body))).await.map_err(lost)?;
    let (head, incoming) = answer.into_parts();
    let connection = connection.0.take().expect("taken once");
    let body = Box::new(Body { incoming, connection });
    Ok(TransportResponse { status: head.status.as_u16(), headers: head.headers, body })
}
