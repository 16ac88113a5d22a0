//! Sets and clears the split of a namespace.

use kenger_cluster::state::{Command, NamespaceKey};
use kenger_types::api::{SplitClear, SplitSet};
use kenger_types::limits::SPLIT_MAX_RULES;
use kenger_types::version_check::VersionCheck;
use kenger_types::{ErrorCode, Invalid, Namespace, NamespaceName};

use super::{At, Authorized, Result, namespace, role};
use crate::api::Api;
use crate::error::HttpError;

pub(crate) async fn set(
    api: &Api,
    caller: &Authorized<role::Admin>,
    SplitSet { ns, shares, sticky, rules, if_revision }: SplitSet,
) -> Result<At<Namespace>> {
    caller.check(&ns)?;
    if let Some(count) = rules.as_ref().map(Vec::len).filter(|count| *count > SPLIT_MAX_RULES) {
        let message = format!("a split has at most {SPLIT_MAX_RULES} rules, this one has {count}");
        return Err(HttpError::invalid("rules", message));
    }

    api.prepare_read(false).await?;
    check_versions(api, &ns, |check| check.split(&shares, rules.as_deref().unwrap_or_default()))?;

    let key = NamespaceKey::Name(ns);
    namespace::change(api, caller, Command::SetSplit { key, shares, sticky, rules, if_revision }).await
}

pub(crate) async fn clear(
    api: &Api,
    caller: &Authorized<role::Admin>,
    SplitClear { ns, if_revision }: SplitClear,
) -> Result<At<Namespace>> {
    caller.check(&ns)?;
    namespace::change(api, caller, Command::ClearSplit { key: NamespaceKey::Name(ns), if_revision }).await
}

/// Rejects mistyped versions before a command is proposed: the rules of `apply` are fixed for a released schema.
pub(super) fn check_versions(
    api: &Api,
    ns: &NamespaceName,
    check: impl FnOnce(&VersionCheck<'_>) -> Result<(), Invalid>,
) -> Result<()> {
    let state = api.member().state();
    // `apply` reports a missing namespace.
    let Some(namespace) = state.namespace(ns) else { return Ok(()) };

    let nodes = state.nodes_of(namespace.id).map(|node| (&node.metadata, node.status, node.weight()));
    let current = namespace.split.as_ref().map(|split| &split.shares);
    check(&VersionCheck::new(nodes, current))
        .map_err(|error| HttpError::new(ErrorCode::Conflict, format!("{ns}: {error}")))
}
