//! `kenger deploy --rollback`: chooses an earlier version of this machine, and starts its unit again.
//!
//! Operators run it on one machine after the other. Only the first changes the cluster's version; the others follow.

use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::{ServiceVersion, Share};

use super::DeployCommand;
use super::cleanup::{stop_losers, warn_of_overwritten_files};
use super::follow::{Deployment, Start};
use super::registry::{Registry, is_switch};
use super::release::Release;
use crate::machine::terminal::{say, warn};
use crate::machine::{CommandError, Result};

/// Returns `None` if no version has to be started.
pub(super) async fn begin(command: &DeployCommand, registry: &Registry) -> Result<Option<Deployment>> {
    let version = match &command.version {
        Some(version) => version.clone(),
        None => match target(registry).await? {
            Some(version) => version,
            None => return Ok(None),
        },
    };

    let release = find(registry, &version)?;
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

    say(&format!("rolling back to {} {version}", release.namespace));
    registry.prepare().await?;
    let hosts = registry.serving_hosts().await?;
    let rollout = registry.begin_switch(&version).await?;
    unit.start().await?;
    Ok(Some(Deployment::new(release, Start::Installed, rollout, command.options(), hosts)))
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

/// Returns the version to return to, or `None` if ending a canary is all that there is to do.
async fn target(registry: &Registry) -> Result<Option<ServiceVersion>> {
    let rollouts = registry.rollouts().await?;
    let releases = Release::all(&registry.namespace)?;
    let latest = releases.first().map(|release| &release.version);

    match rollouts.first().filter(|rollout| rollout.state.is_active()) {
        // Another machine is rolling back.
        Some(active) if is_switch(active) && Some(&active.to) != latest => {
            return Ok(Some(active.to.clone()));
        }
        Some(active) => {
            registry.abort().await?;
            return end_canary(registry, active).await;
        }
        None => {}
    }
    if let Some(failed) = latest.and_then(|version| failed_rollout(&rollouts, version))
        && registry.share(&failed.to).await? == Share::NONE
    {
        return end_canary(registry, failed).await;
    }

    let stable = stable_version(registry).await?;
    if stable.is_some() && stable.as_ref() != latest {
        return Ok(stable);
    }
    let mut earlier = releases.iter().skip(1).map(|release| &release.version);
    match earlier.find(|version| failed_rollout(&rollouts, version).is_none()) {
        Some(version) => Ok(Some(version.clone())),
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

/// Stops a canary whose rollout has failed. Returns the stable version if it has to be started first.
async fn end_canary(registry: &Registry, rollout: &Rollout) -> Result<Option<ServiceVersion>> {
    let Rollout { from, to, .. } = rollout;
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

/// Returns the version with the largest share. It need not be alive.
async fn stable_version(registry: &Registry) -> Result<Option<ServiceVersion>> {
    let split = registry.read().await?.and_then(|namespace| namespace.split);
    let largest = split.iter().flat_map(|split| split.shares.iter()).max_by_key(|(_, share)| *share);
    Ok(largest.map(|(version, _)| version.clone()).filter(|version| version.as_str() != OTHER_VERSIONS))
}
