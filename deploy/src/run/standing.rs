//! Finds out whether the program's version has lost a rollout and is no longer needed.

use std::time::Duration;

use kenger_sdk::{Client, Consistency, Error, NodeQuery};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{NamespaceName, NodeStatus, Share};

use super::turn::Turn;
use crate::process::env;
use crate::run::config::{KEEP_ASSETS_KEY, RunConfig};

/// Interval between checks. Until the version loses, a check is one read that any member serves alone.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// For this long after a rollout, gateways ask the old version for the assets that the new one lacks.
const ASSETS_MS: u64 = 3_600_000;

pub(super) struct Standing {
    client: Client,
    namespace: NamespaceName,
    version: String,
    is_worker: bool,
}

impl Standing {
    pub(super) fn new(client: Client, config: &RunConfig) -> Self {
        let version = config.metadata.version().unwrap_or_default().to_owned();
        Self { client, namespace: config.namespace.clone(), version, is_worker: config.worker.is_some() }
    }

    /// Waits until the version has lost, or a worker must give up its `turn`. Returns the reason.
    pub(super) async fn until_lost(&self, turn: Option<&Turn>) -> String {
        let lost = async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if let Ok(Some(defeat)) = self.check().await {
                    return defeat;
                }
            }
        };
        let Some(turn) = turn else { return lost.await };
        tokio::select! {
            defeat = lost => defeat,
            () = turn.until_outranked() => "hands the worker over to a newer one".to_owned(),
        }
    }

    /// Waits until a worker may run. If its version has lost, the server may still run, and an operator may give that requests again.
    pub(super) async fn stand_by(&self, turn: Option<&Turn>) {
        loop {
            if let Some(defeat) = self.has_lost().await {
                tracing::info!("standing by, because this version {defeat}");
                while !matches!(self.check().await, Ok(None)) {
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
            }

            let Some(turn) = turn else { return };
            let has_waited = turn.take().await;
            if !has_waited || self.has_lost().await.is_none() {
                return;
            }
            turn.release();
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
        if !self.is_worker && serves_assets(&self.client, &self.namespace, &self.version).await? {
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

/// Returns true while a replaced version is kept for the pages that are still open.
pub(crate) async fn serves_assets(
    client: &Client,
    namespace: &NamespaceName,
    version: &str,
) -> Result<bool, Error> {
    let history = client.rollouts(Some(namespace), Consistency::Linearizable).await?.data.pop();
    let last = history.and_then(|history| history.inner.rollouts.into_iter().next());
    let Some(last) = last.filter(|last| has_just_replaced(last, version, env::unix_ms())) else {
        return Ok(false);
    };

    let nodes = client.nodes(&NodeQuery { ns: Some(namespace.clone()), ..NodeQuery::default() }).await?.data;
    let mut winners = nodes.iter().filter(|node| node.metadata.version() == Some(last.to.as_str()));
    Ok(winners.any(|node| node.metadata.get(KEEP_ASSETS_KEY).is_some()))
}

fn has_just_replaced(rollout: &Rollout, version: &str, now_ms: u64) -> bool {
    rollout.state == RolloutState::Done
        && rollout.from.as_str() == version
        && now_ms.abs_diff(rollout.changed_at.unix_ms()) < ASSETS_MS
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

#[cfg(test)]
mod tests {
    use kenger_types::rollout::Evidence;

    use super::*;

    #[test]
    fn only_the_replaced_version_is_kept_and_only_for_an_hour() {
        for (state, version, minutes, is_kept) in [
            ("done", "v1", 59, true),
            ("done", "v1", 60, false),
            ("done", "v0", 0, false),
            ("rolled_back", "v2", 0, false),
        ] {
            let rollout = serde_json::json!({
                "id": 1, "with": [], "from": "v1", "to": "v2", "steps": [100], "settings": {}, "by": "", "state": state,
                "step": 1, "share": 0, "reason": "", "evidence": Evidence::default(),
                "started_at": "1970-01-01T00:00:00Z", "changed_at": "1970-01-01T00:00:00Z",
            });
            let rollout = serde_json::from_value(rollout).unwrap();
            assert_eq!(has_just_replaced(&rollout, version, minutes * 60_000), is_kept);
        }
    }
}
