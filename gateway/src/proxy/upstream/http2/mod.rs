//! HTTP/2 to nodes. The [`pool`] of a worker multiplexes each [`stream`] over a [`connection`], whose [`liveness`] it watches.

mod connection;
mod liveness;
mod pool;
mod stream;

pub(super) use connection::Connection;
pub(crate) use pool::Http2Pool;
pub(crate) use stream::Http2Stream;
