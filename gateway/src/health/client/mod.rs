//! The client of all checks: health checks, synthetic checks of rollouts, and the readiness probe of `kenger run`.
//!
//! Each check has a new connection, because a process that is shutting down still responds over old ones. Checks run outside of
//! the workers, so they share the transport and the parsers with the data plane, but not its pools. Callers set the timeouts.

mod http1;
mod http2;

use std::io;

use bytes::Bytes;
use kenger_types::policy::HostHeader;
use kenger_types::{HealthPath, Host};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::config::UpstreamConfig;
use crate::dial::Transport;
use crate::head::RequestHead;

trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub(super) struct Request {
    pub(super) head: RequestHead,
    /// Replaces the request if the node turns out to serve only gRPC.
    pub(super) call: Option<Call>,
}

/// A unary gRPC call. It has the headers of its [`Request`].
#[derive(Clone)]
pub(super) struct Call {
    pub(super) path: HealthPath,
    pub(super) body: Bytes,
    /// The node is known to serve gRPC.
    pub(super) is_required: bool,
}

/// Returns the head of a check. `product` is the name in `User-Agent`.
pub(super) fn request_head(path: &str, host: &str, product: &str) -> RequestHead {
    let lines = format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {product}/{}\r\nAccept: */*\r\nConnection: close\r\n",
        env!("CARGO_PKG_VERSION"),
    );
    let mut head = RequestHead::default();
    head.push(lines.as_bytes());
    head
}

/// Returns the `Host` of a check. Servers may reject one that differs from the TLS server name (RFC 6066, section 11.1).
pub(super) fn host_header<'a>(
    configured: Option<&'a HostHeader>,
    transport: &'a Transport,
    authority: &'a str,
) -> &'a str {
    let is_dns_name = |name: &&str| name.parse::<std::net::IpAddr>().is_err();
    let server_name = transport.server_name.as_ref().map(Host::as_str).filter(is_dns_name);
    configured.map(HostHeader::as_str).or(server_name).unwrap_or(authority)
}

pub(super) struct Connection<'a> {
    io: Box<dyn Io>,
    transport: &'a Transport,
}

impl<'a> Connection<'a> {
    /// # Errors
    /// The TLS handshake has failed.
    pub(super) async fn open(tcp: TcpStream, transport: &'a Transport, host: &Host) -> io::Result<Self> {
        if !transport.protocol.is_tls() {
            return Ok(Self { io: Box::new(tcp), transport });
        }

        let version = transport.http_version();
        let (config, name) = transport.tls_client(host, version).await?;
        let tls = Box::pin(TlsConnector::from(config).connect(name, tcp)).await?;
        version.check_negotiated(tls.get_ref().1.alpn_protocol())?;
        Ok(Self { io: Box::new(tls), transport })
    }

    /// Returns the final response, which interim ones may precede (RFC 9110, section 15.2).
    ///
    /// # Errors
    /// `InvalidData` if the node speaks another protocol.
    pub(super) async fn send(self, request: &Request, limits: &UpstreamConfig) -> io::Result<Response> {
        let protocol = self.transport.protocol;
        if protocol.is_http2() {
            Box::pin(http2::send(self.io, request, protocol.is_tls(), limits)).await
        } else {
            http1::send(self.io, &request.head, limits).await
        }
    }
}

/// Dropping it closes the connection.
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) is_marked_failed: bool,
    /// It responds to the request's [`Call`].
    pub(super) is_of_call: bool,
    /// Known once the body has ended.
    pub(super) grpc_status: Option<u8>,
    headers: Vec<(Vec<u8>, Vec<u8>)>,
    body: BodyReader,
}

enum BodyReader {
    Http1(http1::Reader),
    Http2(http2::Reader),
}

impl Response {
    /// Returns the values of a header.
    pub(super) fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        let matching = self.headers.iter().filter(move |(own, _)| own.eq_ignore_ascii_case(name.as_bytes()));
        matching.map(|(_, value)| value.as_slice())
    }

    /// Appends the next part of the body to `data`. Returns `false` once the body is complete.
    pub(super) async fn read(&mut self, data: &mut Vec<u8>) -> io::Result<bool> {
        match &mut self.body {
            BodyReader::Http1(reader) => reader.read(data).await,
            BodyReader::Http2(reader) => reader.read(data, &mut self.grpc_status).await,
        }
    }
}
