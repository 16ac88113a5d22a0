//! The client side of the data plane: accepts connections and reads requests.

mod accept;
mod connection;
mod open_connections;
mod tunnel;

pub(super) use accept::Acceptor;
pub(super) use open_connections::OpenConnections;
