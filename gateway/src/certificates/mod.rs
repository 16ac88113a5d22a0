//! The certificates that HTTPS listeners serve.
//!
//! The feed only describes certificates. Their keys are fetched separately, so routing, draining and rollouts never wait for a
//! key: reports name the missing ones instead, and `kengerctl cert add --wait` waits until none does.
//!
//! The modules form a strict order: [`fetch`] and [`cache`] fill the [`store`], which publishes an [`index`] for handshakes.

pub(crate) mod cache;
mod fetch;
mod index;
mod store;

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::NoServerSessionStorage;

pub(crate) use fetch::{fetch_keys, wait_for_keys};
pub(crate) use store::CertificateStore;

/// Returns the TLS configuration of all HTTPS listeners: TLS 1.2 and 1.3, without early data.
pub(crate) fn server_config(store: Arc<CertificateStore>) -> Result<Arc<ServerConfig>, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(kenger_tls::provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(store);
    // A client that offers none of these is rejected (RFC 7301, section 3.2), and `curl --http1.0` may offer only the last.
    config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();

    // Tickets need no memory per client, unlike a session cache. rustls rotates their key every six hours.
    config.ticketer = Ticketer::new()?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 1;
    Ok(Arc::new(config))
}
