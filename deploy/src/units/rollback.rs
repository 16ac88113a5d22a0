//! `kenger deploy --rollback`: chooses an earlier version of this machine, and starts its unit again.
//!
//! Operators run it on one machine after the other. Only the first changes the cluster's version; the others follow.

use kenger_types::ServiceVersion;
use kenger_types::inventory::SettingsDifference;
use kenger_types::rollout::Rollout;
use tokio_util::sync::CancellationToken;

use super::DeployCommand;
use super::backend::Units;
use super::cleanup::{stop_losers, warn_of_overwritten_files, withdraw_before_rollback};
use super::history::{History, Plan};
use super::paused::Paused;
use super::release::Release;
use super::{installed, repair};
use crate::driver::registry::Registry;
use crate::driver::{Deployment, Options};
use crate::machine::inventory;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

/// Returns `None` if no version has to be started.
pub(super) async fn begin<'a>(
    command: &DeployCommand,
    registry: &'a Registry,
    interrupt: &CancellationToken,
) -> Result<Option<Deployment<'a, Units<'a>>>> {
    let withdrawn = withdraw_before_rollback(registry).await?;
    let history = History::update(registry, History::settle).await?;
    let is_paused = Paused::displacing(&registry.namespace)?.is_some();
    let version = match command.version.as_ref().or(withdrawn.rollback.as_ref()) {
        Some(version) => version.clone(),
        None if !withdrawn.deployments.is_empty() && !is_paused => {
            installed::current(registry).await?.version
        }
        None => match plan(registry, &history).await? {
            Plan::Stay(version) => {
                say(&format!(
                    "{version} stays, because it is the result of a rollback; choose another one with --version"
                ));
                return Ok(None);
            }
            Plan::Offer(earlier) => {
                say(&format!(
                    "nothing has changed: the last deployment failed, and is rolled back already. To go back further, add --version {earlier}"
                ));
                return Ok(None);
            }
            Plan::Start(version) => version,
            Plan::EndCanary(rollout) => match end_canary(registry, &rollout).await? {
                Some(version) => version,
                None => return Ok(None),
            },
        },
    };

    repair::pin_links(registry, Some(&find(registry, &version)?.directory)).await?;
    let mut release = find(registry, &version)?;
    if !release.directory.is_dir() {
        return Err(CommandError::Conflict(format!(
            "{}, the directory of {version}, no longer exists; restore it, or choose another --version",
            release.directory.display()
        )));
    }
    let unit = release.unit();
    if (!unit.is_running_after_drain().await? || registry.serves_assets(&version).await?)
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

    // Two versions conflict if one of them locks the data. A paused one is stopped anyway, and does not leave that setting behind.
    let current = installed::current(registry).await?.lifecycle;
    release.lifecycle.stop_first |= !is_paused && current.stop_first;
    release.lifecycle.on_failure = current.on_failure;
    command.settings.lifecycle.apply(&mut release.lifecycle);
    let definition = installed::definition(&release, registry)?;

    say(&format!("rolling back to {} {version}", release.namespace));
    if let Some(latest) = history.releases.first() {
        show_difference(registry, &latest.version, &version);
    }
    Units::deploy(registry, definition, release, Options::ROLLBACK, interrupt).await.map(Some)
}

/// A key that was replaced must not return unnoticed. A version that cannot be read does not prevent the rollback.
fn show_difference(registry: &Registry, from: &ServiceVersion, to: &ServiceVersion) {
    let definition = |version| installed::definition(&find(registry, version)?, registry);
    if let (Ok(old), Ok(new)) = (definition(from), definition(to))
        && let Some(text) =
            inventory::describe(&SettingsDifference::between(&old.settings(), &new.settings()))
    {
        say(&format!("{to} has its own variables and settings: this {text}"));
    }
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
pub(super) async fn plan(registry: &Registry, history: &History) -> Result<Plan> {
    if let Some(version) = before_pause(registry, history).await? {
        return Ok(Plan::Start(version));
    }

    match history.rollouts.first().filter(|rollout| rollout.state.is_active()) {
        // Another machine is rolling back.
        Some(active) if registry.is_rollback(active).await? => Ok(Plan::Start(active.to.clone())),
        Some(active) => Ok(Plan::EndCanary(active.clone().into())),
        None => history.plan().ok_or_else(|| {
            CommandError::NotFound(format!(
                "this machine has no earlier version of {} that worked",
                registry.namespace
            ))
        }),
    }
}

/// Returns the version that a paused deployment was to replace, unless other machines have moved on to a third one.
async fn before_pause(registry: &Registry, history: &History) -> Result<Option<ServiceVersion>> {
    let Some(paused) = Paused::read(&registry.namespace)? else { return Ok(None) };
    let stable = registry.stable_version().await?.filter(|stable| !paused.has_attempted(stable));
    let old = paused.displaced.or(stable.clone());
    Ok(old.filter(|old| {
        stable.is_none_or(|stable| stable == *old)
            && history.releases.iter().any(|release| release.version == *old)
    }))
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

    stop_losers(registry, None).await?;
    warn_of_overwritten_files(registry, to).await?;
    show_difference(registry, to, from);
    if let Ok(canary) = find(registry, to) {
        canary.remove().await?;
    }
    History::update(registry, |history| history.confirm(from, true)).await?;
    say(&format!("{} is rolled back; {} gets all requests", to.label(), from.label()));
    Ok(None)
}
