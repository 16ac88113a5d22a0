//! Opens connections to members. Only the client's settings decide about TLS, never the scheme of an address:
//! so no redirect and no leader hint can cause a downgrade.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::{self, Connected, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tower::{Service, ServiceExt};

use super::error::SendError;
use super::resolver::Resolver;
use super::tls::Verification;
use crate::error::root_cause;

/// Unlike a TCP handshake, a TLS handshake waits for a busy member. A longer connect timeout also applies here.
const HANDSHAKE_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// Idle time before the first TCP keepalive probe, and between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 3;
/// Sent data that is not acknowledged within this time breaks the connection.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) struct Connector {
    tcp: HttpConnector<Resolver>,
    connect_timeout: Duration,
    /// Empty for a plaintext client.
    verifications: Arc<[Verification]>,
}

impl Connector {
    pub(super) fn new(
        resolver: Resolver,
        connect_timeout: Duration,
        verifications: Vec<Verification>,
    ) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(resolver);
        tcp.enforce_http(false);
        tcp.set_connect_timeout(Some(connect_timeout));
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(KEEPALIVE_INTERVAL));
        tcp.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
        tcp.set_keepalive_retries(Some(KEEPALIVE_PROBES));
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX));
        Self { tcp, connect_timeout, verifications: verifications.into() }
    }

    pub(super) fn handshakes_max(&self) -> u32 {
        self.verifications.len() as u32
    }

    pub(super) async fn connect(&self, uri: &Uri) -> Result<Connection, SendError> {
        let Some((last, others)) = self.verifications.split_last() else {
            return Ok(Connection(Either::Left(self.connect_tcp(uri).await?)));
        };
        for verification in others {
            match self.connect_tls(uri, verification).await {
                Err(SendError::Untrusted(_)) => {}
                outcome => return outcome,
            }
        }
        self.connect_tls(uri, last).await
    }

    async fn connect_tls(&self, uri: &Uri, verification: &Verification) -> Result<Connection, SendError> {
        let tcp = self.connect_tcp(uri).await?;

        let limit = self.connect_timeout.max(HANDSHAKE_TIMEOUT_MIN);
        let handshake = Box::pin(verification.handshake(uri.host().unwrap_or_default(), tcp));
        let late = |_| SendError::ConnectTimeout(format!("no TLS handshake within {limit:?}"));
        let stream = timeout(limit, handshake).await.map_err(late)??;
        Ok(Connection(Either::Right(Box::new(stream))))
    }

    async fn connect_tcp(&self, uri: &Uri) -> Result<TcpStream, SendError> {
        // The timeout of `HttpConnector` does not include the DNS lookup.
        match timeout(self.connect_timeout, self.tcp.clone().oneshot(uri.clone())).await {
            Ok(Ok(stream)) => reject_self_connection(stream.into_inner()),
            Ok(Err(error)) if !is_timeout(&error) => Err(SendError::NotConnected(root_cause(&error))),
            _ => Err(SendError::ConnectTimeout(format!("no connection within {:?}", self.connect_timeout))),
        }
    }
}

/// An attempt on a closed local port can get that port as its own, and connect to itself (RFC 9293, section 3.5). Its TIME-WAIT would
/// keep the member from listening for a minute, so it is reset.
fn reject_self_connection(stream: TcpStream) -> Result<TcpStream, SendError> {
    if stream.local_addr().is_ok_and(|local| stream.peer_addr().is_ok_and(|peer| peer == local)) {
        let _ = stream.set_zero_linger();
        return Err(SendError::NotConnected(io::ErrorKind::ConnectionRefused.to_string()));
    }
    Ok(stream)
}

fn is_timeout(error: &dyn Error) -> bool {
    error.source().and_then(|cause| cause.downcast_ref()).map(io::Error::kind)
        == Some(io::ErrorKind::TimedOut)
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = SendError;
    type Future = BoxFuture<'static, Result<Self::Response, SendError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect(&uri).await.map(TokioIo::new) })
    }
}

/// A byte stream to a member, from [`Client::connect`](crate::Client::connect).
#[derive(Debug)]
pub struct Connection(Either<TcpStream, Box<TlsStream<TcpStream>>>);

impl Connection {
    pub(super) fn tcp(&self) -> &TcpStream {
        match &self.0 {
            Either::Left(tcp) => tcp,
            Either::Right(tls) => tls.get_ref().0,
        }
    }
}

impl connect::Connection for Connection {
    fn connected(&self) -> Connected {
        self.tcp().connected()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn a_connection_to_itself_is_refused_and_leaves_the_port_free() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.5:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();

        let result = reject_self_connection(socket.connect(address).await.unwrap());
        assert!(matches!(result, Err(SendError::NotConnected(_))));
        TcpSocket::new_v4().unwrap().bind(address).unwrap();
    }
}
