//! `inventory/crash`: rolls a canary back for the crash of a worker, which no gateway can see, and counts all crashes.

use kenger_cluster::state::{Command, NamespaceKey, ResourceWrite, RolloutAction, SeenRollout, State};
use kenger_cluster::{Crash, RecentCrashes};
use kenger_types::inventory::{CrashReport, ROLLBACK, worker_name};
use kenger_types::{Revision, reason};

use super::{Authorized, Result, current_state, inventory, propose, role};
use crate::api::Api;
use crate::error::HttpError;

pub(crate) async fn report(
    api: &Api,
    caller: &Authorized<role::Register>,
    CrashReport { ns, version, worker, .. }: CrashReport,
) -> Result<()> {
    caller.check(&ns)?;
    worker.as_deref().map(worker_name).transpose().map_err(|error| HttpError::invalid("worker", error))?;
    let state = current_state(api, caller).await?;

    // Ending an operator's rollback would return the requests to the version that it leaves.
    let namespace = state.namespace(&ns).filter(|namespace| !namespace.rollout_is_rollback);
    let active = namespace.and_then(|namespace| namespace.active_rollout());
    if let Some(rollout) =
        active.filter(|rollout| rollout.to == version && !is_logged_as_rollback(&state, rollout.id))
        && let Some(worker) = &worker
    {
        let rollback = Command::SteerRollout {
            key: NamespaceKey::Name(ns.clone()),
            seen: Some(SeenRollout { id: rollout.id, step: rollout.step, state: rollout.state }),
            action: RolloutAction::RollBack,
            reason: reason::worker_crashed(worker).into(),
            evidence: Vec::new(),
        };
        propose(api, caller, rollback).await?;
    }

    inventory::update(api, caller, |state| {
        let crash =
            Crash { version: version.clone(), worker: worker.clone(), at: api.member().cluster_time() };
        let mut recent = RecentCrashes::of(state, &ns);
        Ok(Vec::from_iter(recent.add(crash).then(|| ResourceWrite::put(ns.as_str(), &recent))))
    })
    .await
}

/// Only the audit log knows this of a rollout that started before schema V8.
fn is_logged_as_rollback(state: &State, rollout: Revision) -> bool {
    let client = state.audit().at_revision(rollout).and_then(|record| record.actor.client());
    client.is_some_and(|client| client.reason.as_deref() == Some(ROLLBACK))
}
