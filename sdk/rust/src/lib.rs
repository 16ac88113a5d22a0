//! Rust client of the Kenger service registry.
//!
//! - [`Client`] sends requests to the registry's members and fails over between them. With
//!   [`ClientBuilder::members_file`], it also learns the members that join later.
//! - [`Client::register_and_keep`] keeps a node registered while its service runs.
//! - [`Client::discover`] keeps a live view of a namespace, and picks nodes by weight and split. A rollout judges its
//!   [calls](Discovery::call).
//! - [`Client::watch`] follows the change feed, and continues where it was after a failover.
//!
//! A service registers itself when it starts, and deregisters when it stops:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use kenger_sdk::{Client, KeepOptions};
//! use kenger_sdk::types::api::NodeRegister;
//!
//! let client = Client::builder()
//!     .endpoints(["http://192.0.2.1:5000", "http://192.0.2.2:5000", "http://192.0.2.3:5000"])
//!     .token("…")
//!     .build()?;
//! // The address at which gateways reach this service.
//! let node = NodeRegister::new("payments".parse()?, "192.0.2.17".parse()?, 8080.try_into()?);
//! let registration = client.register_and_keep(node, KeepOptions::default());
//! registration.registered().await?;
//! // … serve requests …
//! registration.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! - The client sends a request again only if that is safe: reads, heartbeats, and `register` and
//!   `deregister` without `if_revision`. If the outcome of another request is unknown, the call returns
//!   [`Error::OutcomeUnknown`].
//! - Every call has a time limit ([`ClientBuilder::timeout`]), and every response a size limit.
//! - Connections are direct: proxy settings of the environment are ignored. Only a watch follows redirects,
//!   from a member to the leader.
//! - With a pinned token, a pin, a CA file ([`Credentials`]) or an `https://` endpoint, every connection uses TLS.
//!   The token is sent only to a verified member, and there is no fallback to plaintext.

#![warn(missing_docs)]

mod backoff;
mod client;
mod credentials;
mod discovery;
mod endpoint;
mod error;
mod registration;
mod sse;
mod transport;
mod watch;

pub use client::{
    ATTEMPT_TIMEOUT_DEFAULT, Answer, BackupDownload, CONNECT_TIMEOUT_DEFAULT, Client, ClientBuilder,
    ConfigQuery, Consistency, GatewayFeed, GatewayNode, HistoryQuery, NodeQuery, RESPONSE_MAX_BYTES,
    ResourceQuery, SyncAnswer, SyncQuery, TIMEOUT_DEFAULT,
};
pub use credentials::Credentials;
pub use discovery::{Call, Discovery, NamespaceView};
pub use endpoint::Endpoint;
pub use error::{EndpointError, Error};
pub use kenger_types as types;
pub use registration::{KeepOptions, Registration, RegistrationPhase, RegistrationStatus};
pub use transport::{BoxFuture, Chunks, Connection, Transport, TransportError, TransportResponse};
pub use watch::{Connected, DisconnectReason, Disconnected, Watch, WatchEvent, WatchOptions};
