//! The client side of the data plane: accepts connections and reads requests.
//!
//! The modules form a strict order: [`accept`] starts the [`preamble`], which may run a [`handshake`], and continues with
//! [`connection`] (HTTP/1), [`http2`] or [`tcp`]. The first and the last can become a [`tunnel`].

mod accept;
mod connection;
mod handshake;
mod http2;
mod open_connections;
mod preamble;
mod tcp;
mod tunnel;

pub(super) use accept::Acceptor;
pub(super) use handshake::TlsAcceptor;
pub(super) use open_connections::OpenConnections;
