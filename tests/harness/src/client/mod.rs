//! A client of one member's HTTP API, over real or simulated connections.

mod api;
mod sse;
mod tls;
mod transport;

pub use api::{Api, Reply, Response, parse_response};
pub use sse::{SseEvent, SseParser, SseStream};
pub use tls::Tls;
pub(super) use transport::TcpTransport;
pub use transport::{BoxFuture, Chunks, Transport, TransportError, TransportResponse, http_client};
