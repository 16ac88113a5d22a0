//! Sets and clears the split of a namespace. With automatic rollouts, it keeps holding new versions.

use kenger_cluster::has_auto_rollouts;
use kenger_cluster::state::{Command, NamespaceKey};
use kenger_types::api::{SplitClear, SplitSet};
use kenger_types::limits::SPLIT_MAX_RULES;
use kenger_types::log::THROTTLED;
use kenger_types::review::Change;
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::{ErrorCode, Namespace, NamespaceName, Share, Shares, parse, reason};

use super::versions::Versions;
use super::{At, Authorized, Result, Reviewed, namespace, role};
use crate::api::Api;
use crate::error::HttpError;

pub(crate) async fn set(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { request, terms }: Change<SplitSet>,
) -> Result<At<Reviewed<Namespace>>> {
    let SplitSet { ns, shares, sticky, mut rules, if_revision } = request;
    caller.check(&ns)?;
    if let Some(count) = rules.as_ref().map(Vec::len).filter(|count| *count > SPLIT_MAX_RULES) {
        let message = format!("a split must have at most {SPLIT_MAX_RULES} rules, not {count}");
        return Err(HttpError::invalid("rules", message));
    }

    api.prepare_read(false).await?;
    let state = api.member().state();
    let versions = Versions { state: &state, ns: &ns };
    let shares = versions.trim_shares(&shares)?;
    for rule in rules.iter_mut().flatten() {
        versions.trim_version(&mut rule.version);
        // No header or cookie has whitespace around its value.
        rule.value =
            parse::trim(rule.value.as_str()).parse().map_err(|error| HttpError::invalid("rules", error))?;
    }

    state
        .check_versions(&ns, |check| check.split(&shares, rules.as_deref().unwrap_or_default()))
        .map_err(|error| HttpError::coded(ErrorCode::Conflict, error))?;
    if shares.of(OTHER_VERSIONS) == Share::ALL && has_auto_rollouts(&state, &ns) {
        return Err(must_hold_new_versions(&ns));
    }

    let key = NamespaceKey::Name(ns);
    namespace::change(api, caller, Command::SetSplit { key, shares, sticky, rules, if_revision }, terms).await
}

pub(crate) async fn clear(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { request: SplitClear { ns, if_revision }, terms }: Change<SplitClear>,
) -> Result<At<Reviewed<Namespace>>> {
    caller.check(&ns)?;
    api.prepare_read(false).await?;
    let state = api.member().state();
    let split = state.namespace(&ns).and_then(|namespace| namespace.split.as_ref());
    let has_rules = split.is_some_and(|split| split.sticky.is_some() || !split.rules.is_empty());
    let held = state.namespace(&ns).filter(|_| has_auto_rollouts(&state, &ns));

    let key = NamespaceKey::Name(ns);
    let command = match held.and_then(|namespace| Some((namespace, state.stable_version(namespace, None)?))) {
        Some((namespace, stable)) => Command::SetSplit {
            key,
            shares: Shares::only(stable),
            sticky: Some(None),
            rules: Some(Vec::new()),
            if_revision: if_revision.or(Some(namespace.mod_revision)),
        },
        None => Command::ClearSplit { key, if_revision },
    };

    let mut cleared = namespace::change(api, caller, command, terms).await?;
    cleared.value.review.remarks.extend(has_rules.then(reason::drops_split_rules));
    Ok(cleared)
}

/// Rejects a change that would give new versions requests before their automatic rollout.
pub(super) fn must_hold_new_versions(ns: &NamespaceName) -> HttpError {
    HttpError::coded(ErrorCode::Conflict, reason::split_needs_stable_version(ns))
}

/// Must be called after the policies of these namespaces have changed, and before that is acknowledged: a member that registers a
/// node may not know the policy yet. A failure does not undo the change, and the leader catches up within a second.
pub(super) async fn follow_policies(api: &Api, namespaces: &[&NamespaceName]) {
    if namespaces.is_empty() || api.prepare_read(false).await.is_err() {
        return;
    }
    for ns in namespaces {
        if let Err(error) = api.member().hold_new_versions(ns, None).await {
            tracing::warn!(target: THROTTLED, %ns, %error, "new versions are not on standby yet");
            return;
        }
    }
}
