//! A client of one member's HTTP API, over real or simulated connections.

mod api;
mod sse;
mod tls;
mod transport;

pub(crate) use api::parse_response;
pub use api::{Api, Reply, Response};
pub use sse::{SseEvent, SseParser, SseStream};
pub(super) use tls::Tls;
pub(super) use transport::TcpTransport;
pub use transport::{BoxFuture, Chunks, Transport, TransportError, TransportResponse, http_client};
