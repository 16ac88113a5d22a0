//! `rollout/list`

use std::collections::BTreeMap;

use kenger_cluster::state::NamespaceRecord;
use kenger_types::Extended;
use kenger_types::api::{NamespaceRollouts, RolloutDetails};
use kenger_types::rollout::Rollout;
use schemars::JsonSchema;
use serde::Deserialize;

use super::Accounts;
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
    let namespaces = filter.namespaces_in(&state.value).map(|namespace| &**namespace);
    let shown: Vec<_> = namespaces.filter(|namespace| !namespace.rollouts.is_empty()).collect();
    let is_active = shown.iter().any(|namespace| namespace.active_rollout().is_some());

    // Only the leader has stats.
    let stats =
        if is_active && !stale { api.member().rollouts().await.unwrap_or_default() } else { BTreeMap::new() };
    let accounts = Accounts::new(&state.value, caller, &stats, &shown);
    let rollouts: Vec<_> = shown.iter().map(|namespace| view(&accounts, namespace)).collect();
    Ok(state.map(|_| rollouts))
}

fn view(accounts: &Accounts<'_>, namespace: &NamespaceRecord) -> Extended<NamespaceRollouts, RolloutDetails> {
    let mut inner = NamespaceRollouts::new(
        namespace.name.clone(),
        namespace.rollouts.iter().rev().map(|rollout| Rollout::clone(rollout)).collect(),
    );
    inner.now = accounts.now(namespace).map(|now| now.inner.clone());
    Extended { inner, extension: accounts.details(namespace) }
}
