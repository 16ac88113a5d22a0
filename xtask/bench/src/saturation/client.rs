//! The kinds of load, and a client connection that sends one of them.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use rustls::ClientConfig;

use super::socket::{Socket, tls_config};
use super::{http1, http2};

const PATH: &str = "/products?page=3";
const BROWSER_HEADERS: [(&str, &str); 5] = [
    ("User-Agent", "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"),
    ("Accept", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"),
    ("Accept-Language", "en-US,en;q=0.5"),
    ("Accept-Encoding", "gzip, deflate, br"),
    ("Cookie", "session=0123456789abcdef0123456789abcdef; theme=dark"),
];
const GRPC_PATH: &str = "/shop.Products/Get";
const GRPC_HEADERS: [(&str, &str); 4] = [
    ("content-type", "application/grpc"),
    ("te", "trailers"),
    ("grpc-accept-encoding", "identity, deflate, gzip"),
    ("user-agent", "grpc-go/1.75.0"),
];

/// One kind of load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Case {
    pub(crate) connections: usize,
    /// The size of a response body, or of a gRPC message in both directions.
    pub(crate) answer_bytes: usize,
    pub(crate) protocol: Protocol,
    pub(crate) security: Security,
    /// HTTP/1 requests rotate through this many [`host`]s.
    pub(crate) hosts: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2 {
        streams: usize,
    },
    /// Unary calls.
    Grpc {
        streams: usize,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Security {
    Plain,
    Tls,
    /// A new connection with a full handshake for every HTTP/1 request.
    TlsPerRequest,
}

impl Case {
    /// Returns a load of plain HTTP/1.1 for one host.
    pub(crate) const fn plain(connections: usize, answer_bytes: usize) -> Self {
        Self { connections, answer_bytes, protocol: Protocol::Http1, security: Security::Plain, hosts: 1 }
    }
}

/// Returns the host name with this index.
pub(crate) fn host(index: usize) -> String {
    format!("shop{index}.example.com")
}

/// A case, with everything that its connections share.
pub(crate) struct Traffic {
    pub(super) case: Case,
    tls: Option<Arc<ClientConfig>>,
    /// One for each host.
    http1_requests: Vec<Vec<u8>>,
}

impl Traffic {
    /// `certificate` is the proxies' own. Cases with TLS need it.
    pub(crate) fn new(case: Case, certificate: Option<&Path>) -> Result<Self, String> {
        let alpn: &[u8] = if case.protocol == Protocol::Http1 { b"http/1.1" } else { b"h2" };
        let tls = certificate
            .filter(|_| case.security != Security::Plain)
            .map(|file| tls_config(file, alpn).map_err(|error| format!("{}: {error}", file.display())))
            .transpose()?;
        let request = |index| http1::request(&host(index), PATH, &BROWSER_HEADERS);
        Ok(Self { case, tls, http1_requests: (0..case.hosts).map(request).collect() })
    }
}

/// A connection from a client to a proxy. Any response except the node's is an error.
pub(super) struct Client<'a> {
    traffic: &'a Traffic,
    proxy: SocketAddr,
    socket: Socket,
    session: Session,
    next_host: usize,
}

enum Session {
    Http1(http1::Client),
    Http2(http2::Client),
}

impl<'a> Client<'a> {
    /// Opens the connection with this index.
    pub(super) fn connect(proxy: SocketAddr, traffic: &'a Traffic, index: usize) -> io::Result<Self> {
        let Case { connections, answer_bytes, protocol, hosts, .. } = traffic.case;
        let host = host(0);
        let session = match protocol {
            Protocol::Http1 => Session::Http1(http1::Client::new(answer_bytes)),
            Protocol::Http2 { streams } => {
                let request = http2::Request::get(&host, PATH, &BROWSER_HEADERS);
                Session::Http2(http2::Client::new(request, streams, answer_bytes))
            }
            Protocol::Grpc { streams } => {
                let request = http2::Request::call(&host, GRPC_PATH, &GRPC_HEADERS, answer_bytes);
                Session::Http2(http2::Client::new(request, streams, answer_bytes))
            }
        };

        let socket = Socket::connect(proxy, traffic.tls.as_ref(), &host)?;
        Ok(Self { traffic, proxy, socket, session, next_host: index * hosts / connections })
    }

    /// Sends a request on every free stream, and returns their number.
    pub(super) fn fill(&mut self) -> io::Result<usize> {
        match &mut self.session {
            Session::Http1(client) => {
                let requests = &self.traffic.http1_requests;
                self.next_host = (self.next_host + 1) % requests.len();
                client.send(&requests[self.next_host], &mut self.socket).map(|()| 1)
            }
            Session::Http2(client) => client.fill(&mut self.socket),
        }
    }

    /// Reads what has arrived. For each complete response, adds the time of its request to `completed`.
    pub(super) fn receive(&mut self, buffer: &mut [u8], completed: &mut Vec<Instant>) -> io::Result<()> {
        match &mut self.session {
            Session::Http1(client) => client.receive(&mut self.socket, buffer, completed),
            Session::Http2(client) => client.receive(&mut self.socket, buffer, completed),
        }
    }

    /// Replaces the socket after a response, if the case asks for that. Returns whether it has.
    pub(super) fn reconnect_if_due(&mut self) -> io::Result<bool> {
        let is_due = self.traffic.case.security == Security::TlsPerRequest;
        if is_due {
            self.socket.close()?;
            self.socket = Socket::connect(self.proxy, self.traffic.tls.as_ref(), &host(0))?;
        }
        Ok(is_due)
    }

    /// Fails if the proxy has closed the connection.
    pub(super) fn check_idle(&mut self) -> io::Result<()> {
        while self.socket.read(&mut [0; 256])?.is_some() {}
        Ok(())
    }
}

impl AsFd for Client<'_> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.tcp.as_fd()
    }
}
