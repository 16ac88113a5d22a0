//! Determines the health check that gateways will make, so that the readiness probe makes the same one.

use std::time::Duration;

use kenger_outbound::check::{GrpcHealth, Reply};
use kenger_sdk::{Client, Consistency, Error};
use kenger_types::policy::{HealthPolicy, Period, Policy};
use kenger_types::{HealthPath, NamespaceName};
use tokio::time::Instant;

/// The default timeout of a check, as in gateways.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a namespace's check is cached. An operator may correct it while the probe fails.
const CACHE_TIME: Duration = Duration::from_secs(5);
/// The wait until an unavailable registry is asked again.
const OUTAGE_RETRY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct HealthCheck {
    pub(crate) path: HealthPath,
    pub(super) policy: Policy,
}

impl HealthCheck {
    /// Returns what is wrong with a reply. Unless the policy names the statuses, any final status below 500 passes, because the
    /// program may not have the health path. Likewise, it may lack gRPC's health service. Gateways have the same rule for the first
    /// node of a version.
    pub(super) fn problem(&self, reply: Reply) -> Option<String> {
        let HealthPolicy { statuses, grpc, .. } = &self.policy.health;
        match reply {
            Reply::Status(status) => {
                let code = status.as_u16();
                // hyper skips interim responses (RFC 9110, section 15.2), except for 101.
                let passes = statuses.as_ref().map_or((200..500).contains(&code), |it| it.contains(code));
                (!passes).then(|| format!("responds with {status}"))
            }
            Reply::Grpc(GrpcHealth::Serving) => None,
            Reply::Grpc(health) if health.is_undisclosed() && grpc.is_none() => None,
            Reply::Grpc(health) => Some(format!("fails its check: {}", health.describe())),
        }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.policy.health.timeout.map_or(DEFAULT_TIMEOUT, Period::get)
    }
}

#[derive(Clone)]
pub(crate) struct HealthCheckSource {
    /// Overrides the namespace's path.
    path: Option<HealthPath>,
    client: Client,
    namespace: NamespaceName,
    cached: Option<(HealthCheck, Instant)>,
    is_guess: bool,
    /// Why no member responded to the last request for the policy.
    outage: Option<String>,
}

impl HealthCheckSource {
    pub(crate) fn new(path: Option<HealthPath>, client: Client, namespace: NamespaceName) -> Self {
        Self { path, client, namespace, cached: None, is_guess: true, outage: None }
    }

    /// # Errors
    /// The path is the namespace's, and the registry is unavailable.
    pub(crate) async fn get(&mut self) -> Result<HealthCheck, String> {
        if let Some((check, read_at)) = &self.cached
            && read_at.elapsed() < CACHE_TIME
        {
            return Ok(check.clone());
        }

        let path = match &self.path {
            Some(path) => path.clone(),
            None => or_default(self.namespace_path().await)?,
        };
        // A program with an explicit path is probed during a registry outage, too.
        let policy = self.policy().await;
        self.is_guess &= policy.is_none();
        let policy = policy.unwrap_or_else(|| self.last_known().policy);

        let check = HealthCheck { path, policy };
        self.cached = Some((check.clone(), Instant::now()));
        Ok(check)
    }

    /// Returns true until the registry has supplied the namespace's policy.
    pub(super) fn is_guess(&self) -> bool {
        self.is_guess
    }

    /// Returns the error if the last check was determined while the registry was unavailable.
    pub(super) fn outage(&self) -> Option<&str> {
        self.outage.as_deref()
    }

    pub(super) async fn until_outage_ends(&mut self) {
        while self.outage.is_some() {
            tokio::time::sleep(OUTAGE_RETRY).await;
            self.policy().await;
        }
    }

    /// Returns the best guess at the check while the registry is unavailable.
    pub(super) fn last_known(&self) -> HealthCheck {
        let default =
            || HealthCheck { path: self.path.clone().unwrap_or_default(), policy: Policy::default() };
        self.cached.as_ref().map_or_else(default, |(check, _)| check.clone())
    }

    /// Returns `None` if the policy cannot be read, also from a release without policies.
    async fn policy(&mut self) -> Option<Policy> {
        let read = self.client.raw_resource::<Policy>(self.namespace.as_str()).await;
        self.outage = match &read {
            Err(error @ Error::Unavailable { .. }) => Some(error.to_string()),
            _ => None,
        };

        match read.ok()? {
            Some(resource) => resource.spec.decode_known().ok(),
            None => Some(Policy::default()),
        }
    }

    async fn namespace_path(&self) -> Result<Option<HealthPath>, Error> {
        let namespaces = self.client.namespaces(Consistency::Linearizable).await?.data;
        let namespace = namespaces.into_iter().find(|namespace| namespace.name == self.namespace);
        Ok(namespace.map(|namespace| namespace.health_path))
    }
}

fn or_default<T: Default>(read: Result<Option<T>, Error>) -> Result<T, String> {
    match read {
        Ok(value) => Ok(value.unwrap_or_default()),
        Err(error) if error.is_retryable() || matches!(error, Error::Untrusted { .. }) => {
            Err(format!("cannot read the namespace's health path: {error}"))
        }
        // A wrong token, which the registration reports.
        Err(_) => Ok(T::default()),
    }
}
