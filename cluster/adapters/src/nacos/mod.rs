//! Nacos's naming and configuration services, over HTTP and over the gRPC protocol of clients from 2.0 on.
//!
//! Modules import each other in one direction: `clock`, `listing`, `settings` ← `service` ← `config`, `naming` ← `http`, `grpc`.

mod clock;
mod config;
mod grpc;
mod http;
mod listing;
mod naming;
mod service;
mod settings;

pub use grpc::GRPC_PORT_OFFSET;
pub(crate) use grpc::serve as serve_grpc;
pub(crate) use http::Nacos;

const DEFAULT_TENANT: &str = "public";
const DEFAULT_GROUP: &str = "DEFAULT_GROUP";

/// Clients omit a name, or leave it empty, to mean the default.
fn or_default<'a>(name: &'a str, default: &'a str) -> &'a str {
    if name.trim().is_empty() { default } else { name }
}
