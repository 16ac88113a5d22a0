//! Builds clients.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::Invalid;
use kenger_types::trust::Pin;

use super::endpoints::Endpoints;
use super::{Client, Inner, members};
use crate::transport::{AnyTransport, PoolOptions, Transport};
use crate::{Credentials, Endpoint, Error};

/// Default of [`ClientBuilder::timeout`].
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Default of [`ClientBuilder::attempt_timeout`]. Longer than the three seconds for which a member without a
/// leader holds a request back.
pub const ATTEMPT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(4);
/// Default of [`ClientBuilder::connect_timeout`].
pub const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// Builds a [`Client`]. Created by [`Client::builder`].
#[derive(Clone)]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    members_file: Option<PathBuf>,
    credentials: Credentials,
    timeout: Duration,
    attempt_timeout: Duration,
    connect_timeout: Duration,
    transport: Option<Arc<dyn Transport>>,
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            members_file: None,
            credentials: Credentials::default(),
            timeout: TIMEOUT_DEFAULT,
            attempt_timeout: ATTEMPT_TIMEOUT_DEFAULT,
            connect_timeout: CONNECT_TIMEOUT_DEFAULT,
            transport: None,
        }
    }
}

impl ClientBuilder {
    /// Adds registry members, each as `HOST:PORT` or a URL. They are tried in this order.
    ///
    /// If one is `https://`, all connections use TLS. Without a pin or a CA file, the system's roots are trusted.
    #[must_use]
    pub fn endpoints<E: Into<String>>(mut self, endpoints: impl IntoIterator<Item = E>) -> Self {
        self.endpoints.extend(endpoints.into_iter().map(Into::into));
        self
    }

    /// Learns the addresses of all members from the cluster, and keeps them in a file for the next start. Calls,
    /// heartbeats and watches try them after the configured endpoints, which are never dropped.
    ///
    /// A background task refreshes them every 10 s, and every 2 s while the cluster has fewer than three members. Any
    /// token will do. The file is replaced atomically when they change; a problem with it is logged as a warning.
    /// A file that has none of the configured endpoints is ignored.
    ///
    /// Learned addresses are verified like configured ones, and at most 16 are used. These are ignored:
    ///
    /// - `localhost`, `127.0.0.1` and `::1`, unless a configured endpoint is one of them;
    /// - other machines, if the client does not use TLS and all configured endpoints are loopback addresses.
    #[must_use]
    pub fn members_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.members_file = Some(path.into());
        self
    }

    /// Sets the token that authenticates the client. A watch sends it also to the leader that a member
    /// redirects to. A pinned token (`kenger1.PIN.SECRET`) switches TLS on.
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.credentials.token = Some(token.into());
        self
    }

    /// Reads the token from a file, also when the file changes.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.token_file = Some(path.into());
        self
    }

    /// Uses TLS, and trusts the CAs with these pins instead of the one that the token names.
    #[must_use]
    pub fn pins(mut self, pins: impl IntoIterator<Item = Pin>) -> Self {
        self.credentials.pins.extend(pins);
        self
    }

    /// Reads the [`pins`](Self::pins) from a file, also when the file changes.
    #[must_use]
    pub fn pin_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.pin_file = Some(path.into());
        self
    }

    /// Uses TLS, and trusts the CAs in a PEM file instead of the one that the token names. A member's certificate
    /// must name the host of its endpoint.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.ca_file = Some(path.into());
        self
    }

    /// Replaces the token, the pins and the CA file.
    #[must_use]
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = credentials;
        self
    }

    /// Limits the time of a call, including all endpoints that it tries. Default: 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Limits the time that a call waits for a silent endpoint before it tries the next one. Applies only to calls
    /// that can safely be sent twice. Default: 4 s.
    #[must_use]
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }

    /// Limits each attempt to connect to an endpoint. If no member responds, a call tries again within its
    /// [timeout](Self::timeout). Default: 1 s.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Replaces TCP connections, for tests in a simulated network. The transport must limit the time for
    /// connecting itself, and pins and CA files have no effect on it.
    #[must_use]
    pub fn transport(mut self, transport: Arc<dyn Transport>) -> Self {
        self.transport = Some(transport);
        self
    }

    /// Builds the client, which connects when it is first used, or immediately if it has a members file.
    ///
    /// # Errors
    /// [`Error::Config`] if there is no endpoint, or an endpoint, the token or a file is invalid; or if a client
    /// with a members file is built outside of a Tokio runtime.
    pub fn build(self) -> Result<Client, Error> {
        let endpoints =
            self.endpoints.iter().map(|text| text.parse::<Endpoint>()).collect::<Result<Vec<_>, Invalid>>();
        let endpoints = endpoints.map_err(|Invalid(why)| Error::Config(why))?;
        if endpoints.is_empty() {
            return Err(Error::Config(
                "at least one endpoint like http://192.0.2.1:5000 is needed".to_owned(),
            ));
        }

        let is_https = endpoints.iter().any(Endpoint::is_https);
        let options = PoolOptions { connect_timeout: self.connect_timeout, is_https };
        let transport = AnyTransport::new(&self.credentials, options, self.transport)
            .map_err(|Invalid(why)| Error::Config(why))?;

        let endpoints = endpoints.into_iter().map(|endpoint| endpoint.with_https(transport.uses_tls()));
        let endpoints = Endpoints::new(endpoints);
        let inner = Inner { transport, endpoints, timeout: self.timeout };
        let client = Client {
            inner: Arc::new(inner),
            attempt_timeout: self.attempt_timeout,
            retries_soon: false,
            reason: None,
            negotiation: None,
        };

        if let Some(path) = self.members_file {
            members::follow(&client, path)?;
        }
        Ok(client)
    }
}

impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(builder: ClientBuilder) -> String {
        builder.build().unwrap_err().to_string()
    }

    #[test]
    fn endpoints_and_token_are_checked() {
        assert!(refused(Client::builder()).contains("at least one endpoint"));
        assert!(refused(Client::builder().endpoints(["localhost"])).contains("port is missing"));
        let valid = Client::builder().endpoints(["127.0.0.1:5000"]);
        for token in ["", "two words", "line\nbreak", "schlüssel"] {
            assert!(refused(valid.clone().token(token)).contains("token"), "{token:?}");
        }
    }

    #[test]
    fn repeated_endpoints_are_used_once() {
        let client = Client::builder()
            .endpoints(["127.0.0.1:1", " http://127.0.0.1:1/", "127.0.0.1:2"])
            .build()
            .unwrap();
        assert_eq!(client.endpoints().len(), 2);
    }

    #[test]
    fn debug_output_does_not_contain_the_token() {
        let builder = Client::builder().endpoints(["127.0.0.1:1"]).token("hidden-token");
        let shown = format!("{builder:?} {:?}", builder.clone().build().unwrap());
        assert!(!shown.contains("hidden-token"), "{shown}");
    }
}
