//! Reads the rollouts of a release, and describes their state.

use std::iter;

use kenger_sdk::Client;
use kenger_types::api::{NamespaceRollouts, RolloutDetails};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::rollout_account::{RolloutAccount, ServiceState, headline};
use kenger_types::{Extended, NamespaceName};

use crate::command::{consistency, find_namespace};
use crate::error::CommandError;
use crate::output::plain_line;

/// The rollouts of one namespace.
pub(super) type Service = Extended<NamespaceRollouts, RolloutDetails>;

/// Returns the rollouts of a namespace, and the last one.
pub(super) async fn find(
    client: &Client,
    ns: &NamespaceName,
    stale: bool,
) -> Result<(Service, Rollout), CommandError> {
    let found = last_rollout(client, ns, stale).await?;
    found.ok_or_else(|| CommandError::NotFound(format!("there was no rollout in {ns:?} yet")))
}

/// As [`find`], but returns `None` if the namespace exists and has had no rollout.
pub(super) async fn last_rollout(
    client: &Client,
    ns: &NamespaceName,
    stale: bool,
) -> Result<Option<(Service, Rollout)>, CommandError> {
    let Some(service) = client.rollouts(Some(ns), consistency(stale)).await?.data.pop() else {
        find_namespace(client, ns, stale).await?;
        return Ok(None);
    };
    Ok(service.rollouts.first().cloned().map(|rollout| (service, rollout)))
}

/// Returns the namespace and the others of its last release, each with its rollout of that release alone. Skips namespaces that
/// the token does not allow.
pub(super) async fn release(
    client: &Client,
    ns: &NamespaceName,
    stale: bool,
) -> Result<Vec<Service>, CommandError> {
    let (found, Rollout { id, with, .. }) = find(client, ns, stale).await?;
    let all =
        if with.is_empty() { Vec::new() } else { client.rollouts(None, consistency(stale)).await?.data };
    let others = all.into_iter().filter(|other| with.contains(&other.ns));
    let mut services: Vec<_> = iter::once(found).chain(others).collect();
    for service in &mut services {
        // The details belong to the last rollout, which may be a later one.
        if service.rollouts.first().is_some_and(|last| last.id != id) {
            service.extension = RolloutDetails::default();
        }
        service.inner.rollouts.retain(|rollout| rollout.id == id);
    }
    services.retain(|service| !service.rollouts.is_empty());
    Ok(services)
}

/// Returns the account of the first rollout of a service. A member of release 0.13 sends none; then it is what the list tells.
pub(super) fn account(service: &Service, release: &[Service]) -> Option<RolloutAccount> {
    fn state(service: &Service) -> Option<ServiceState<'_>> {
        let NamespaceRollouts { ns, rollouts, now, .. } = &service.inner;
        Some(ServiceState {
            ns,
            rollout: rollouts.first()?,
            details: &service.extension,
            now: now.as_ref(),
            nodes: None,
        })
    }

    service.extension.account.clone().or_else(|| {
        let own = state(service)?;
        let others = release
            .iter()
            .filter_map(state)
            .filter(|other| other.ns != own.ns && other.rollout.id == own.rollout.id);
        Some(RolloutAccount::new(&own, &iter::once(own).chain(others).collect::<Vec<_>>(), &[]))
    })
}

/// Describes the state of a rollout in one line. Without its account, the line has no share.
pub(super) fn summary(rollout: &Rollout, account: Option<&RolloutAccount>) -> String {
    let Rollout { state, reason, settings, .. } = rollout;
    let sentence = account.map_or_else(|| headline(rollout), |account| account.summary.clone());
    let because = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let is_manual = settings.manual && *state == RolloutState::Running;
    let next = match (is_manual, rollout.is_last_step()) {
        (true, true) => "; `rollout promote` completes it",
        (true, false) => "; the next step begins with `rollout promote`",
        (false, _) => "",
    };
    plain_line(&format!("{sentence}{because}{next}"))
}

/// As [`summary`], for the rollout that a change has returned. The change is made, so a failed read is no error.
pub(super) async fn summary_after_change(client: &Client, ns: &NamespaceName, rollout: &Rollout) -> String {
    let listed = if rollout.state.is_active() { find(client, ns, false).await.ok() } else { None };
    let same = listed.filter(|(_, last)| last == rollout);
    summary(rollout, same.and_then(|(service, _)| account(&service, &[])).as_ref())
}

/// Returns the verdict as one line, unless [`summary`] already has it.
pub(super) fn verdict(rollout: &Rollout, details: &RolloutDetails) -> Option<String> {
    details.verdict.as_deref().filter(|verdict| !rollout.reason.contains(verdict)).map(plain_line)
}

/// Returns the suggested checks, with the command on a separate line.
pub(super) fn suggestion(details: &RolloutDetails) -> Option<String> {
    let command = plain_line(details.suggestion.as_ref()?.argument("command")?.text());
    Some(format!(
        "to check the most-read pages in later releases, remove any that change data, and run:\n  {command}"
    ))
}

/// Returns a line with this label for each path.
pub(super) fn path_lines<'a>(label: &str, paths: impl IntoIterator<Item = &'a String>) -> String {
    paths.into_iter().map(|path| [label, ": ", &plain_line(path), "\n"].concat()).collect()
}
