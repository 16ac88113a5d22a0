//! The steps that all changes of a release have in common.

use std::sync::Arc;

use kenger_cluster::state::{Command, NamespaceRecord, Output};
use kenger_types::{NamespaceName, Revision};

use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;

/// Fails if the active rollout belongs to a release with a namespace that the caller may not change.
pub(super) async fn check_release(api: &Api, caller: &Caller, ns: &NamespaceName) -> Result<(), HttpError> {
    api.prepare_read(false).await?;
    let state = api.member().state();
    let active = state.namespace(ns).and_then(|namespace| namespace.active_rollout());
    active.into_iter().flat_map(|rollout| &rollout.with).try_for_each(|other| caller.check(other))
}

/// Returns the revision and the namespace after the change.
pub(super) async fn propose(
    api: &Api,
    caller: &Caller,
    command: Command,
) -> Result<(Revision, Arc<NamespaceRecord>), HttpError> {
    let committed = api.member().propose(command, caller.actor()).await?;
    match committed.output {
        Output::Namespace(namespace) => Ok((committed.revision, namespace)),
        other => Err(HttpError::unexpected(&other)),
    }
}
