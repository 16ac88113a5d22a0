//! `rollout/list`

use std::collections::BTreeMap;

use kenger_cluster::state::NamespaceRecord;
use kenger_types::Extended;
use kenger_types::api::{NamespaceRollouts, RolloutDetails, RolloutNow};
use kenger_types::rollout::Rollout;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::Api;
use crate::operations::{At, Authorized, Consistency, Namespaces, Result, read, role};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    pub(crate) ns: Option<Namespaces>,
    #[serde(default)]
    pub(crate) consistency: Consistency,
}

/// Lists the rollouts of each namespace that has any, with the current stats of active ones.
pub(crate) async fn list(
    api: &Api,
    caller: &Authorized<role::Read>,
    query: ListQuery,
) -> Result<At<Vec<Extended<NamespaceRollouts, RolloutDetails>>>> {
    let filter = caller.filter(query.ns.map(Into::into))?;
    let stale = query.consistency.is_stale();
    let state = read(api, query.consistency).await?;
    let shown: Vec<_> = filter
        .namespaces_in(&state.value)
        .filter(|namespace| !namespace.rollouts.is_empty())
        .cloned()
        .collect();
    let is_active = shown.iter().any(|namespace| namespace.active_rollout().is_some());

    // Only the leader has stats.
    let mut stats =
        if is_active && !stale { api.member().rollouts().await.unwrap_or_default() } else { BTreeMap::new() };
    let rollouts: Vec<_> =
        shown.iter().map(|namespace| view(namespace, stats.remove(&namespace.name))).collect();
    Ok(state.map(|_| rollouts))
}

fn view(
    namespace: &NamespaceRecord,
    now: Option<Extended<RolloutNow, RolloutDetails>>,
) -> Extended<NamespaceRollouts, RolloutDetails> {
    // The stats of a step come a second after it has begun.
    let now = now.filter(|now| namespace.active_rollout().is_some_and(|rollout| rollout.step == now.step));
    let verdict = match namespace.rollouts.last() {
        Some(ended) if !ended.state.is_active() => namespace.rollout_reason(ended),
        _ => now.as_ref().and_then(|now| now.extension.verdict_reason()),
    };

    let mut extension = RolloutDetails::new(namespace.rollout_options.clone(), None);
    extension.rollback = namespace.rollout_is_rollback;
    if let Some(verdict) = verdict {
        extension.set_verdict(verdict);
    }
    let reasons = namespace.rollouts.iter().filter_map(|it| Some((it.id, namespace.rollout_reason(it)?)));
    extension.coded_reasons = reasons.collect();
    extension.seconds_left = now.as_ref().and_then(|now| now.extension.seconds_left);
    extension.suggestion = now.as_ref().and_then(|now| now.extension.suggestion.clone());
    let changed = now.iter().flat_map(|now| &now.extension.changed_paths);
    extension.changed_paths =
        changed.filter(|name| !extension.options.accepted.contains(*name)).cloned().collect();

    let mut inner = NamespaceRollouts::new(
        namespace.name.clone(),
        namespace.rollouts.iter().rev().map(|rollout| Rollout::clone(rollout)).collect(),
    );
    inner.now = now.map(|now| now.inner);
    Extended { inner, extension }
}
