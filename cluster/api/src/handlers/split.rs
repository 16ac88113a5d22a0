//! `/api/upstream/split/*`

use axum::extract::State;
use axum::response::Response;
use kenger_cluster::state::{Command, NamespaceKey};
use kenger_types::api::{SplitClear, SplitSet};
use kenger_types::limits::SPLIT_MAX_RULES;
use kenger_types::version_check::VersionCheck;
use kenger_types::{ErrorCode, Invalid, NamespaceName};

use super::namespace::propose;
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::wire::json::Json;

pub(crate) async fn set(
    State(api): State<Api>,
    caller: Caller,
    Json(SplitSet { ns, shares, sticky, rules, if_revision }): Json<SplitSet>,
) -> Result<Response, HttpError> {
    caller.check(&ns)?;
    if let Some(count) = rules.as_ref().map(Vec::len).filter(|count| *count > SPLIT_MAX_RULES) {
        let message = format!("a split has at most {SPLIT_MAX_RULES} rules, this one has {count}");
        return Err(HttpError::invalid("rules", message));
    }

    api.prepare_read(false).await?;
    check_versions(&api, &ns, |check| check.split(&shares, rules.as_deref().unwrap_or_default()))?;

    let key = NamespaceKey::Name(ns);
    propose(&api, &caller, Command::SetSplit { key, shares, sticky, rules, if_revision }).await
}

pub(crate) async fn clear(
    State(api): State<Api>,
    caller: Caller,
    Json(SplitClear { ns, if_revision }): Json<SplitClear>,
) -> Result<Response, HttpError> {
    caller.check(&ns)?;
    propose(&api, &caller, Command::ClearSplit { key: NamespaceKey::Name(ns), if_revision }).await
}

/// Rejects mistyped versions before a command is proposed: the rules of `apply` are fixed for a released schema.
pub(super) fn check_versions(
    api: &Api,
    ns: &NamespaceName,
    check: impl FnOnce(&VersionCheck<'_>) -> Result<(), Invalid>,
) -> Result<(), HttpError> {
    let state = api.member().state();
    // `apply` reports a missing namespace.
    let Some(namespace) = state.namespace(ns) else { return Ok(()) };

    let nodes = state.nodes_of(namespace.id).map(|node| (&node.metadata, node.status, node.weight()));
    let current = namespace.split.as_ref().map(|split| &split.shares);
    check(&VersionCheck::new(nodes, current))
        .map_err(|error| HttpError::new(ErrorCode::Conflict, format!("{ns}: {error}")))
}
