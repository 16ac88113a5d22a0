//! Reads the service's namespace from the registry.

use kenger_types::policy::Policy;
use kenger_types::{Node, NodeStatus, ServiceVersion, Share};

use crate::containers::metadata;
use crate::containers::release::snapshot::{Namespace, Rollout};
use crate::driver::registry::Registry;
use crate::driver::{Tool, conflict};
use crate::run::standing::defeat;
use crate::{CommandError, Result};

/// `version` is that of the sample. `other_nodes` belong to no container of the service.
pub(super) async fn read(
    registry: &Registry,
    version: Option<&ServiceVersion>,
    other_nodes: &[Node],
) -> Result<Namespace> {
    let name = registry.namespace.to_string();
    let Some(namespace) = registry.read().await? else {
        return Ok(Namespace { name, ..Namespace::default() });
    };
    let shares = namespace.split.iter().flat_map(|split| split.shares.iter());
    let rollouts = registry.rollouts().await?;
    let is_of_agent =
        |node: &Node| node.status == NodeStatus::Online && node.metadata.get(metadata::AGENT).is_some();

    Ok(Namespace {
        name,
        stable: registry.stable_version().await?,
        serving: registry.serving().await?,
        shares: shares
            .filter(|(_, share)| *share > Share::NONE)
            .map(|(version, _)| version.clone())
            .collect(),
        follows_rollback: match rollouts.first() {
            Some(last) => registry.is_rollback(last).await?,
            None => false,
        },
        rivalry: rivalry(registry, version).await?,
        defeat: version.and_then(|version| defeat(&rollouts, version.as_str())),
        rollouts: rollouts.into_iter().map(summary).collect(),
        runs_elsewhere: other_nodes.iter().any(is_of_agent),
        lacks_gateway: lacks_gateway(registry).await?,
    })
}

fn summary(rollout: kenger_types::rollout::Rollout) -> Rollout {
    Rollout { from: rollout.from, to: rollout.to, state: rollout.state, is_unstarted: rollout.step == 0 }
}

/// `kenger deploy` shares this rule.
async fn rivalry(registry: &Registry, version: Option<&ServiceVersion>) -> Result<Option<String>> {
    let Some(version) = version else { return Ok(None) };
    match conflict::may_replace(registry, version, Tool::Release, false).await {
        Err(CommandError::Conflict(objection)) => Ok(Some(objection)),
        result => result.map(|_| None),
    }
}

async fn lacks_gateway(registry: &Registry) -> Result<bool> {
    if !registry.routes().await?.is_empty() {
        return Ok(false);
    }

    let policy = registry.client.resource::<Policy>(registry.namespace.as_str()).await?;
    // The leader may start a manual rollout without one.
    if policy.is_some_and(|policy| policy.spec.rollout.manual == Some(true)) {
        return Ok(false);
    }

    let gateways = registry.client.refreshed_gateways().await?;
    Ok(!gateways.iter().any(|gateway| gateway.namespaces.contains_key(&registry.namespace)))
}
