//! HTTP requests to the outside, and health checks of nodes.
//!
//! Modules import each other in one direction: `network` ← [`check`] ← `client` ← [`webhook`], `prometheus`.

pub mod check;
mod client;
mod network;
mod prometheus;
pub mod webhook;

pub use client::{HttpClient, Truncated, system_roots};
pub use network::{BoxFuture, BoxStream, Network, Stream};
pub use prometheus::Prometheus;
