//! HTTP requests of members and gateways to the outside.
//!
//! Modules import each other in one direction: `network` ← `client` ← [`webhook`], `prometheus`.

mod client;
mod network;
mod prometheus;
pub mod webhook;

pub use client::{HttpClient, Truncated, system_roots};
pub use network::{BoxFuture, BoxStream, Network, Stream};
pub use prometheus::Prometheus;
