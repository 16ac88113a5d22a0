//! Reads the service's namespace from the registry.

use kenger_types::gateway::GatewayStatus;
use kenger_types::policy::Policy;
use kenger_types::{Node, NodeStatus, ServiceVersion, Share};

use crate::Result;
use crate::containers::metadata;
use crate::containers::release::session::{Session, names_checks};
use crate::containers::release::snapshot::{Namespace, Rollout};
use crate::driver::conflict::objection_to_abort;
use crate::driver::registry::Registry;
use crate::run::standing::defeat;

/// `version` is that of the sample. `other_nodes` belong to no container of the service.
pub(super) async fn read(
    Session { request, registry, .. }: &Session<'_>,
    version: Option<&ServiceVersion>,
    other_nodes: &[Node],
) -> Result<Namespace> {
    let name = registry.namespace.to_string();
    let Some(namespace) = registry.read().await? else {
        return Ok(Namespace { name, ..Namespace::default() });
    };
    let shares = namespace.split.iter().flat_map(|split| split.shares.iter());
    let rollouts = registry.rollouts().await?;
    let policy = registry.client.resource::<Policy>(registry.namespace.as_str()).await?;
    let policy = policy.map(|policy| policy.spec).unwrap_or_default();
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
        rivalry: match rollouts.iter().find(|rollout| rollout.state.is_active()) {
            Some(active) => objection_to_abort(registry, active).await?,
            None => None,
        },
        defeat: version.and_then(|version| defeat(&rollouts, version.as_str())),
        rollouts: rollouts.into_iter().map(summary).collect(),
        runs_elsewhere: other_nodes.iter().any(is_of_agent),
        names_checks: names_checks(&policy),
        // A rollback has no canary, and must not wait for a silent gateway.
        lacks_gateway: !request.rollback && lacks_gateway(registry, policy).await?,
        lacks_route: registry.routes().await?.is_empty(),
    })
}

fn summary(rollout: kenger_types::rollout::Rollout) -> Rollout {
    Rollout { from: rollout.from, to: rollout.to, state: rollout.state, is_unstarted: rollout.step == 0 }
}

/// The leader would reject a canary for this reason, but only after its containers have been created.
async fn lacks_gateway(registry: &Registry, mut policy: Policy) -> Result<bool> {
    // The release will turn on automatic rollouts, which have a default check.
    policy.rollout.auto.get_or_insert(true);
    let defaults = policy.rollout_defaults();
    if defaults.manual == Some(true) && defaults.checks.is_none_or(|checks| checks.is_empty()) {
        return Ok(false);
    }

    let gateways = registry.client.refreshed_gateways().await?;
    let mut reporting = gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Reporting);
    Ok(!reporting.any(|gateway| gateway.namespaces.contains_key(&registry.namespace)))
}
