//! Determines the path that gateways will check, so that the readiness probe uses the same one.

use std::time::Duration;

use kenger_sdk::{Client, Consistency};
use kenger_types::{HealthPath, NamespaceName};
use tokio::time::Instant;

/// How long a namespace's path is cached. An operator may correct it while the probe fails.
const CACHE_TIME: Duration = Duration::from_secs(5);

pub(super) struct HealthPathSource {
    configured: Option<HealthPath>,
    client: Client,
    namespace: NamespaceName,
    cached: Option<(HealthPath, Instant)>,
}

impl HealthPathSource {
    pub(super) fn new(configured: Option<HealthPath>, client: Client, namespace: NamespaceName) -> Self {
        Self { configured, client, namespace, cached: None }
    }

    /// Returns the configured path, or else the namespace's.
    ///
    /// # Errors
    /// The registry is unavailable.
    pub(super) async fn get(&mut self) -> Result<HealthPath, String> {
        let cached = self.cached.as_ref().filter(|(_, read_at)| read_at.elapsed() < CACHE_TIME);
        if let Some(path) = self.configured.as_ref().or(cached.map(|(path, _)| path)) {
            return Ok(path.clone());
        }

        let namespaces = match self.client.namespaces(Consistency::Linearizable).await {
            Ok(response) => response.data,
            Err(error) if error.is_retryable() => {
                return Err(format!("cannot read the namespace's health path: {error}"));
            }
            // A wrong token, for example. The registration fails in the same way and reports it.
            Err(_) => Vec::new(),
        };
        let namespace = namespaces.into_iter().find(|namespace| namespace.name == self.namespace);
        let path = namespace.map(|namespace| namespace.health_path).unwrap_or_default();
        self.cached = Some((path.clone(), Instant::now()));
        Ok(path)
    }
}
