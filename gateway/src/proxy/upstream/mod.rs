//! The node side of the data plane: connections to nodes, and the pool that keeps them.

mod connection;
mod keep_alive;
mod pool;

pub(super) use connection::UpstreamConnection;
pub(super) use pool::{Pool, SWEEP_INTERVAL};
