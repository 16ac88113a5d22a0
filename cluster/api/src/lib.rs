//! The HTTP API of a registry member.
//!
//! `server` accepts connections, `routes` declares every endpoint, and `admission` checks a request (host, token,
//! limits). `endpoint` then parses it, calls one of the `operations` and renders the result. Operations authorize,
//! validate and call the [`Member`](kenger_cluster::Member), whatever the protocol. Only `error` chooses HTTP statuses.
//! [`adapter`] offers the same operations to the protocols of other registries.
//!
//! Modules import each other in one direction: `token`, `fold`, `figures`, `tls` ← `error` ← `access`, `wire` ← `registration`,
//! `renderings`, `restore`, `metrics` ← `api` ← `problems` ← `admission`, `operations` ← `adapter`, `endpoint` ←
//! `handlers`, `dashboard` ← `routes` ← `server`.

mod access;
pub mod adapter;
mod admission;
mod api;
mod dashboard;
mod endpoint;
mod error;
mod failing_nodes;
mod figures;
mod fold;
mod handlers;
mod metrics;
mod operations;
mod problems;
mod registration;
mod renderings;
pub mod restore;
mod routes;
mod server;
mod tls;
pub mod token;
mod wire;

pub use api::{AnonymousAccess, Api, ApiConfig};
pub use metrics::WebhookMetrics;
pub use problems::watch_problems;
pub use registration::{HostPattern, RegistrationLimits};
pub use routes::endpoints;
pub use server::{Listener, serve, serve_http2, serve_with_adapters};
pub use tls::CertificateFiles;
