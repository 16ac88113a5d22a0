//! The client and its calls, grouped by subject.

mod answer;
mod audit;
mod backup;
mod builder;
mod call;
mod certificates;
mod cluster;
mod config;
mod endpoints;
mod failover;
mod failures;
mod files;
mod gateway;
mod inventory;
mod members;
mod namespaces;
mod nodes;
mod probe;
mod progress;
mod resources;
mod review;
mod rollouts;
mod sync;
mod tls;
mod token;
mod webhook;

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use http::header::HeaderValue;

pub use answer::RESPONSE_MAX_BYTES;
pub(crate) use answer::{AttemptError, check_response};
pub use audit::HistoryQuery;
pub use backup::BackupDownload;
pub use builder::{ATTEMPT_TIMEOUT_DEFAULT, CONNECT_TIMEOUT_DEFAULT, ClientBuilder, TIMEOUT_DEFAULT};
pub use config::ConfigQuery;
pub use gateway::{GatewayFeed, GatewayNode};
pub use nodes::NodeQuery;
pub use resources::ResourceQuery;
pub use sync::{SyncAnswer, SyncQuery};

use crate::Endpoint;
use crate::transport::{AnyTransport, Connection};

/// A client of the registry. It knows several members and starts each call with the member that answered
/// last.
///
/// Clones are cheap and share their connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    attempt_timeout: Duration,
    /// The caller retries soon after an error. If false, the last endpoint of a call gets all the time that is
    /// left, because there is no other endpoint to try.
    retries_soon: bool,
    /// See [`Client::with_reason`].
    reason: Option<HeaderValue>,
    /// See [`Client::reviewed`].
    negotiation: Option<Arc<review::Negotiation>>,
}

struct Inner {
    transport: AnyTransport,
    endpoints: endpoints::Endpoints,
    timeout: Duration,
}

impl Client {
    /// Starts building a client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Returns the configured endpoints, in their order.
    pub fn endpoints(&self) -> &[Endpoint] {
        self.inner.endpoints.configured()
    }

    /// Returns the configured endpoints, and then those learned because of [`ClientBuilder::members_file`].
    pub fn known_endpoints(&self) -> Vec<Endpoint> {
        self.inner.endpoints.all()
    }

    /// Returns the time limit of a call.
    pub fn timeout(&self) -> Duration {
        self.inner.timeout
    }

    /// Returns the configured endpoint that the next call tries before the other configured ones.
    pub fn preferred(&self) -> &Endpoint {
        self.inner.endpoints.preferred_configured()
    }

    /// Returns true if connections use TLS. Once true, it stays true.
    pub fn uses_tls(&self) -> bool {
        self.transport().uses_tls()
    }

    /// Opens a connection that is verified like the client's own, for a caller that writes requests itself.
    ///
    /// # Errors
    /// The member cannot be reached or verified.
    pub async fn connect(&self, endpoint: &Endpoint) -> io::Result<Connection> {
        self.transport().connect(endpoint).await
    }

    /// Returns a number that increases whenever the token file, the pin file or the CA file changes. To reuse a
    /// [`Connection`], read the number before [`connect`](Self::connect), and close the connection once it differs.
    pub async fn credentials_generation(&self) -> u64 {
        self.transport().credentials_generation().await
    }

    /// Returns the `Authorization` header for requests on a [`Connection`].
    pub fn authorization(&self) -> Option<HeaderValue> {
        self.transport().authorization()
    }

    /// Returns a client that gives up earlier on each endpoint, for a caller that retries soon. Calls that
    /// must not be sent twice still wait for their answer.
    pub(crate) fn with_attempt_timeout(&self, timeout: Duration) -> Self {
        let attempt_timeout = self.attempt_timeout.min(timeout);
        Self { attempt_timeout, retries_soon: true, ..self.clone() }
    }

    pub(crate) fn transport(&self) -> &AnyTransport {
        &self.inner.transport
    }

    /// Returns all endpoints, starting with the preferred one.
    pub(crate) fn order(&self) -> Vec<Endpoint> {
        self.inner.endpoints.order()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("endpoints", &self.known_endpoints()).finish_non_exhaustive()
    }
}

/// The consistency of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The answer includes every write that was acknowledged before the call.
    #[default]
    Linearizable,
    /// The answer may be outdated. Members answer from their own state, even without a quorum.
    Stale,
}

/// An answer with its origin and freshness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer<T> {
    /// The result of the call.
    pub data: T,
    /// The member that answered.
    pub endpoint: Endpoint,
    /// The revision of the state that the answer was made from, if the member sent it.
    pub revision: Option<kenger_types::Revision>,
    /// The time since the member last received a message from a leader. Only for [`Consistency::Stale`].
    pub leader_lag: Option<Duration>,
}
