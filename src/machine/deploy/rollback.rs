//! `kenger deploy --rollback`: chooses an earlier version of this machine, and starts its unit again.
//!
//! Operators run it on one machine after the other. Only the first changes the cluster's version; the others follow.

use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{ServiceVersion, Share};
use tokio_util::sync::CancellationToken;

use super::DeployCommand;
use super::cleanup::{stop_losers, warn_of_overwritten_files, withdraw_pending};
use super::deployment::{Deployment, Options};
use super::installed;
use super::registry::{Registry, is_switch};
use super::release::Release;
use crate::machine::terminal::{say, warn};
use crate::machine::{CommandError, Result};

pub(super) enum Plan {
    Start(ServiceVersion),
    EndCanary(Box<Rollout>),
}

/// Returns `None` if no version has to be started.
pub(super) async fn begin(
    command: &DeployCommand,
    registry: &Registry,
    interrupt: &CancellationToken,
) -> Result<Option<Deployment>> {
    let was_cut_off = withdraw_pending(registry).await?;
    let version = match &command.version {
        Some(version) => version.clone(),
        None if was_cut_off => installed::current(registry).await?.version,
        None => match plan(registry).await? {
            Plan::Start(version) => version,
            Plan::EndCanary(rollout) => match end_canary(registry, &rollout).await? {
                Some(version) => version,
                None => return Ok(None),
            },
        },
    };

    let mut release = find(registry, &version)?;
    if !release.directory.is_dir() {
        return Err(CommandError::Conflict(format!(
            "{}, the directory of {version}, no longer exists; restore it, or choose another --version",
            release.directory.display()
        )));
    }
    let unit = release.unit();
    if !unit.is_running_after_drain().await?
        && let Some(changes) = release.files.changes()
    {
        let problem = format!("the files of {version} were overwritten in place: {changes}");
        if !command.force {
            return Err(CommandError::Conflict(format!(
                "{problem}\nStarting it would run other code. Restore the files, or add --force. A separate directory \
                 for each version avoids this"
            )));
        }
        warn(&problem);
    }

    // Two versions conflict if one of them locks the data.
    release.lifecycle.stop_first |= installed::current(registry).await?.lifecycle.stop_first;
    command.settings.lifecycle.apply(&mut release.lifecycle);
    let definition = installed::definition(&release, registry)?;
    release.invocation = Some(definition.invocation.clone());

    say(&format!("rolling back to {} {version}", release.namespace));
    let options = Options { is_immediate: true, is_rollback: true, again: true, replace: true };
    Deployment::begin(registry, &definition, release, options, interrupt).await.map(Some)
}

fn find(registry: &Registry, version: &ServiceVersion) -> Result<Release> {
    let releases = Release::all(&registry.namespace)?;
    let known: Vec<_> = releases.iter().map(|release| release.version.to_string()).collect();
    releases.into_iter().find(|release| release.version == *version).ok_or_else(|| {
        CommandError::NotFound(format!(
            "this machine does not have {version}, only [{}]; deploy it here, or choose one with --version",
            known.join(", ")
        ))
    })
}

/// Returns what a rollback would do, and changes nothing.
pub(super) async fn plan(registry: &Registry) -> Result<Plan> {
    let rollouts = registry.rollouts().await?;
    let releases = Release::all(&registry.namespace)?;
    let latest = releases.first().map(|release| &release.version);

    match rollouts.first().filter(|rollout| rollout.state.is_active()) {
        // Another machine is rolling back.
        Some(active) if registry.is_rollback(active).await? => {
            return Ok(Plan::Start(active.to.clone()));
        }
        Some(active) => return Ok(Plan::EndCanary(active.clone().into())),
        None => {}
    }
    if let Some(failed) = latest.and_then(|version| failed_rollout(&rollouts, version))
        && registry.share(&failed.to).await? == Share::NONE
    {
        return Ok(Plan::EndCanary(failed.clone().into()));
    }

    if let Some(stable) = registry.stable_version().await?.filter(|stable| Some(stable) != latest) {
        return Ok(Plan::Start(stable));
    }
    let mut earlier = releases.iter().skip(1).map(|release| &release.version);
    match earlier.find(|version| failed_rollout(&rollouts, version).is_none()) {
        Some(version) => Ok(Plan::Start(version.clone())),
        None => Err(CommandError::NotFound(format!(
            "this machine has no earlier version of {}",
            registry.namespace
        ))),
    }
}

/// Returns the last rollout to a version, if that has failed. A failed switch does not count against the version.
fn failed_rollout<'a>(rollouts: &'a [Rollout], version: &ServiceVersion) -> Option<&'a Rollout> {
    let last =
        rollouts.iter().find(|it| it.to == *version && (it.state == RolloutState::Done || !is_switch(it)))?;
    (last.state != RolloutState::Done).then_some(last)
}

/// Ends a rollout, and stops its canary. Returns the stable version if it has to be started first.
async fn end_canary(registry: &Registry, rollout: &Rollout) -> Result<Option<ServiceVersion>> {
    let Rollout { from, to, .. } = rollout;
    if rollout.state.is_active() {
        registry.abort().await?;
    }
    if registry.serving().await?.is_empty() {
        return Ok(Some(from.clone()));
    }

    stop_losers(registry).await?;
    warn_of_overwritten_files(registry, to).await?;
    // So that the next rollback goes further back.
    if let Ok(canary) = find(registry, to) {
        canary.remove().await?;
    }
    say(&format!("{} is rolled back; {} gets all requests", to.label(), from.label()));
    Ok(None)
}
