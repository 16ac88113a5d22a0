//! Finds out whether the program's version has lost a rollout and is no longer needed.

use std::time::Duration;

use kenger_sdk::{Client, Consistency, Error, NodeQuery};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{NamespaceName, NodeStatus, Share};

use crate::settings::RunConfig;

/// Interval between checks. Until the version loses, a check is one read that any member serves alone.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Standing {
    client: Client,
    namespace: NamespaceName,
    version: String,
}

impl Standing {
    pub(super) fn new(client: Client, config: &RunConfig) -> Self {
        let version = config.metadata.version().unwrap_or_default().to_owned();
        Self { client, namespace: config.namespace.clone(), version }
    }

    /// Waits until the version has lost, and returns how.
    pub(super) async fn until_lost(&self) -> String {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Ok(Some(defeat)) = self.check().await {
                return defeat;
            }
        }
    }

    /// Waits until a version that has lost is needed again.
    pub(super) async fn until_needed(&self) {
        while !matches!(self.check().await, Ok(None)) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns how the version has lost, if it has. An unavailable registry delays this by [`CHECK_INTERVAL`].
    pub(super) async fn has_lost(&self) -> Option<String> {
        tokio::time::timeout(CHECK_INTERVAL, self.check()).await.ok()?.ok()?
    }

    async fn check(&self) -> Result<Option<String>, Error> {
        if self.defeat(Consistency::Stale).await?.is_none() || self.is_needed().await? {
            return Ok(None);
        }
        self.defeat(Consistency::Linearizable).await
    }

    async fn defeat(&self, consistency: Consistency) -> Result<Option<String>, Error> {
        let history = self.client.rollouts(Some(&self.namespace), consistency).await?.data.pop();
        Ok(history.and_then(|history| defeat(&history.rollouts, &self.version)))
    }

    /// An operator may have given the version requests again. It is also the last resort while the winner is down.
    async fn is_needed(&self) -> Result<bool, Error> {
        let namespaces = self.client.namespaces(Consistency::Linearizable).await?.data;
        let namespace = namespaces.into_iter().find(|namespace| namespace.name == self.namespace);
        let Some(split) = namespace.and_then(|namespace| namespace.split) else { return Ok(true) };
        if split.shares.of(&self.version) > Share::NONE
            || split.rules.iter().any(|rule| rule.version.as_str() == self.version)
        {
            return Ok(true);
        }

        let query = NodeQuery {
            ns: Some(self.namespace.clone()),
            status: Some(NodeStatus::Online),
            ..NodeQuery::default()
        };
        let nodes = self.client.nodes(&query).await?.data;
        Ok(nodes.iter().all(|node| node.held || node.weight.get() == 0))
    }
}

/// Describes how a version has lost the last rollout that it took part in. `rollouts` begins with the latest.
pub(crate) fn defeat(rollouts: &[Rollout], version: &str) -> Option<String> {
    let last = rollouts.iter().find(|it| it.from.as_str() == version || it.to.as_str() == version)?;
    let is_canary = last.to.as_str() == version;
    match last.state {
        RolloutState::Done if !is_canary => Some(format!("was replaced by {}", last.to.label())),
        RolloutState::RolledBack | RolloutState::Aborted if is_canary => Some(format!("was {}", last.state)),
        _ => None,
    }
}
