//! The steps that only an overlap has.

use kenger_types::api::RolloutSelect;
use kenger_types::rollout::RolloutState;

use super::attempt::Attempt;
use super::traffic::drain;
use crate::containers::release::plan::Change;
use crate::{CommandError, Result};

/// A paused rollout gives the canary no share. Its checks would still fail it, so its nodes are also drained as they register.
pub(super) async fn shield(attempt: &mut Attempt<'_>) -> Result<()> {
    let registry = &attempt.session.registry;
    let own = registry.active_rollout().await?.filter(|active| active.to == attempt.plan.change.version);
    attempt.is_shielded = own.as_ref().is_none_or(|own| own.step == 0);
    if let Some(own) = own.filter(|own| attempt.is_shielded && own.state != RolloutState::Paused) {
        attempt.records.paused.set(Some(own.id))?;
        registry.client.pause_rollout(&RolloutSelect::new(registry.namespace.clone(), None)).await?;
    }
    Ok(())
}

/// Leaves a pause by an operator or for other machines as it is.
pub(super) async fn expose(attempt: &mut Attempt<'_>) -> Result<()> {
    let registry = &attempt.session.registry;
    attempt.is_shielded = false;
    drain::end(&registry.client, attempt.session.partition_nodes(&attempt.new).await?.0).await?;

    let paused = registry.active_rollout().await?.filter(|active| active.state == RolloutState::Paused);
    if paused.is_some_and(|paused| Some(paused.id) == *attempt.records.paused.get()) {
        registry.client.resume_rollout(&RolloutSelect::new(registry.namespace.clone(), None)).await?;
    }
    attempt.records.paused.set(None)
}

/// Only later restarts count against the canary.
pub(super) async fn forgive_restarts(attempt: &mut Attempt<'_>) -> Result<()> {
    for now in attempt.service().refresh(&attempt.new).await? {
        let same = attempt.new.iter_mut().filter(|before| before.id() == now.id());
        same.for_each(|before| before.restart_count = now.restart_count);
    }
    Ok(())
}

pub(super) async fn remove_old(attempt: &mut Attempt<'_>) -> Result<()> {
    let Change { namespace, version, .. } = &attempt.plan.change;
    if !attempt.old.is_empty() && !drain::losers(attempt.session, &attempt.old, &attempt.new).await? {
        return Err(CommandError::Unconfirmed(format!(
            "no node of {version} gets requests, so the old containers stay; see `kengerctl node list {namespace}`"
        )));
    }

    // A dependant may use the old addresses until its restart.
    if attempt.plan.dependants.iter().any(|dependant| dependant.is_restarted) {
        attempt.service().host.defer_signals().await?;
        attempt.pause_dependants().await;
    }
    attempt.service().remove(&attempt.old).await
}
