//! The steps that all changes of a release have in common.

use kenger_cluster::state::NamespaceRecord;
use kenger_types::NamespaceName;
use kenger_types::rollout::Rollout;

use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::Result;

/// Fails if the active rollout belongs to a release with a namespace that the caller may not change.
pub(super) async fn check_release(api: &Api, caller: &Caller, ns: &NamespaceName) -> Result<()> {
    api.prepare_read(false).await?;
    let state = api.member().state();
    let active = state.namespace(ns).and_then(|namespace| namespace.active_rollout());
    active.into_iter().flat_map(|rollout| &rollout.with).try_for_each(|other| caller.check(other))
}

/// Returns the rollout that a successful command has started or changed.
pub(super) fn last_rollout(namespace: &NamespaceRecord) -> Result<Rollout> {
    let rollout = namespace.rollouts.last().ok_or_else(|| HttpError::unexpected(namespace))?;
    Ok(Rollout::clone(rollout))
}
