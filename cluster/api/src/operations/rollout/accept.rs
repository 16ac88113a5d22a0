//! `rollout/accept`

use std::collections::BTreeSet;

use kenger_cluster::state::{Command, NamespaceKey, Rejection};
use kenger_types::api::{AcceptedPaths, RolloutAccept};
use kenger_types::{ErrorCode, parse};

use super::release::{change, check_release};
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::{At, Authorized, Result, role};

/// The judge has no longer names.
const NAME_MAX_CHARS: usize = 400;

pub(crate) async fn accept(
    api: &Api,
    caller: &Authorized<role::Admin>,
    request: RolloutAccept,
) -> Result<At<AcceptedPaths>> {
    let ns = &request.ns;
    caller.check(ns)?;
    check_release(api, caller, ns).await?;

    let conflict = |problem: String| {
        HttpError::new(ErrorCode::Conflict, format!("{problem}; see `kengerctl rollout status {ns}`"))
    };
    let state = api.member().state();
    let namespace =
        state.namespace(ns).ok_or_else(|| Rejection::NamespaceNotFound(NamespaceKey::Name(ns.clone())))?;
    let rollout = namespace
        .active_rollout()
        .ok_or_else(|| conflict(format!("{ns:?} has no rollout that is under way")))?;

    let now = api.member().rollouts().await?.remove(ns).filter(|now| now.step == rollout.step);
    let mut changed = now.map(|now| now.extension.changed_paths).unwrap_or_default();
    let accepted = &namespace.rollout_options.accepted;
    let named = if request.paths.is_empty() { &changed } else { &request.paths };
    if named.is_empty() && accepted.is_empty() {
        return Err(conflict(format!(
            "no changed path of {ns:?} holds the rollout, so there is nothing to accept"
        )));
    }

    let mut paths = BTreeSet::new();
    for name in named.iter().filter(|name| !accepted.contains(*name)) {
        paths.insert(if changed.contains(name) { name.clone() } else { read_name(name)? });
    }
    let rollout = request.rollout.unwrap_or(rollout.id);
    let (revision, namespace) =
        change(api, caller, Command::AcceptPaths { ns_id: namespace.id, rollout, paths }).await?;

    let mut response = AcceptedPaths::default();
    response.accepted.clone_from(&namespace.rollout_options.accepted);
    changed.retain(|name| !response.accepted.contains(name));
    response.changed_paths = changed;
    Ok(At::new(revision, response))
}

/// Reads `POST /orders/*`, or `/old` for `GET /old`.
fn read_name(text: &str) -> Result<String> {
    if text.chars().count() > NAME_MAX_CHARS {
        return Err(HttpError::invalid(
            "paths",
            format!("a path must have at most {NAME_MAX_CHARS} characters"),
        ));
    }

    let text = parse::trim(text);
    let (method, path) = text.split_once(' ').unwrap_or(("GET", text));
    let path = path.trim_start();
    let is_path = path.starts_with('/') && !path.contains(char::is_control);
    if !is_path || !method.chars().all(|char| char.is_ascii_alphabetic()) {
        return Err(HttpError::invalid(
            "paths",
            format!("{text:?} is not a path such as /old or 'POST /orders/*'"),
        ));
    }
    Ok(format!("{} {path}", method.to_ascii_uppercase()))
}
