//! Builds clients.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use kenger_types::{Invalid, parse};
use reqwest::header::HeaderValue;

use super::{Client, Inner};
use crate::error::root_cause;
use crate::transport::{AnyTransport, Resolver, Transport};
use crate::{Endpoint, Error};

/// Default of [`ClientBuilder::timeout`].
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Default of [`ClientBuilder::attempt_timeout`]. Longer than the three seconds for which a member without a
/// leader holds a request back.
pub const ATTEMPT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(4);
/// Default of [`ClientBuilder::connect_timeout`].
pub const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// Idle connections are closed after this time.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of idle connections that are kept for each endpoint.
const POOL_MAX_IDLE: usize = 32;

/// Builds a [`Client`]. Created by [`Client::builder`].
#[derive(Clone)]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    token: Option<String>,
    timeout: Duration,
    attempt_timeout: Duration,
    connect_timeout: Duration,
    transport: Option<Arc<dyn Transport>>,
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            token: None,
            timeout: TIMEOUT_DEFAULT,
            attempt_timeout: ATTEMPT_TIMEOUT_DEFAULT,
            connect_timeout: CONNECT_TIMEOUT_DEFAULT,
            transport: None,
        }
    }
}

impl ClientBuilder {
    /// Adds registry members, each as `http://HOST:PORT` or `HOST:PORT`. They are tried in this order.
    #[must_use]
    pub fn endpoints<E: Into<String>>(mut self, endpoints: impl IntoIterator<Item = E>) -> Self {
        self.endpoints.extend(endpoints.into_iter().map(Into::into));
        self
    }

    /// Sets the token that authenticates the client. A watch sends it also to the leader that a member
    /// redirects to.
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// Limits the time of a call, including all endpoints that it tries. Default: 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Limits the time that a call waits for one endpoint before it tries the next one. Applies only to calls
    /// that can safely be sent twice. Default: 4 s.
    #[must_use]
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }

    /// Limits the time for connecting to an endpoint. Default: 1 s.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Replaces TCP connections, for tests in a simulated network. The transport must limit the time for
    /// connecting itself.
    #[must_use]
    pub fn transport(mut self, transport: Arc<dyn Transport>) -> Self {
        self.transport = Some(transport);
        self
    }

    /// Builds the client, which connects when it is first used.
    ///
    /// # Errors
    /// [`Error::Config`] if there is no endpoint, an endpoint is invalid, or the token cannot be sent in a
    /// header.
    pub fn build(self) -> Result<Client, Error> {
        let endpoints =
            self.endpoints.iter().map(|text| text.parse::<Endpoint>()).collect::<Result<Vec<_>, Invalid>>();
        let mut endpoints = endpoints.map_err(|Invalid(why)| Error::Config(why))?;
        let mut seen = std::collections::HashSet::new();
        endpoints.retain(|endpoint| seen.insert(endpoint.clone()));
        if endpoints.is_empty() {
            return Err(Error::Config(
                "at least one endpoint like http://192.0.2.1:5000 is needed".to_owned(),
            ));
        }
        let resolver = Resolver::default();
        let http = reqwest::Client::builder()
            .no_proxy()
            .dns_resolver(resolver.clone())
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(self.connect_timeout)
            .pool_idle_timeout(POOL_IDLE_TIMEOUT)
            .pool_max_idle_per_host(POOL_MAX_IDLE)
            .user_agent(concat!("kenger-sdk-rust/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| {
                Error::Config(format!("the HTTP client cannot be created: {}", root_cause(&error)))
            })?;
        let transport =
            self.transport.map_or_else(|| AnyTransport::Tcp(http.clone(), resolver), AnyTransport::Custom);
        let inner = Inner {
            http,
            transport,
            endpoints,
            preferred: AtomicUsize::new(0),
            authorization: self.token.as_deref().map(authorization).transpose()?,
            timeout: self.timeout,
        };
        Ok(Client { inner: Arc::new(inner), attempt_timeout: self.attempt_timeout, retries_soon: false })
    }
}

fn authorization(token: &str) -> Result<HeaderValue, Error> {
    let token = parse::token(token).map_err(|Invalid(why)| Error::Config(why))?;
    let mut value = HeaderValue::from_str(&format!("Bearer {token}"))
        .map_err(|_| Error::Config("the token cannot stand in a header".to_owned()))?;
    value.set_sensitive(true);
    Ok(value)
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
