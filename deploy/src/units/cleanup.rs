//! Looks after the other versions on this machine when a rollout has ended.

use std::collections::BTreeSet;

use kenger_types::{ServiceVersion, Share, text};
use tokio::time::{Instant, sleep};

use super::attempt::Attempt;
use super::paused::Paused;
use super::release::Release;
use super::unit::{DRAIN_PATIENCE, STATE_INTERVAL, Unit};
use crate::driver::registry::Registry;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

/// The number of versions that a machine keeps for rollbacks.
pub(super) const RELEASES_KEPT: usize = 10;

/// Stops the versions on this machine that get no requests, and forgets the oldest. `deployed` is `None` after a rollback.
pub(super) async fn stop_losers(registry: &Registry, deployed: Option<&ServiceVersion>) -> Result<()> {
    let releases = Release::all(&registry.namespace)?;
    // They are the last resort while the winner is down.
    if releases.first().is_some_and(Release::has_port) && registry.serving().await?.is_empty() {
        return Ok(());
    }

    let Some(namespace) = registry.read().await? else { return Ok(()) };
    let Some(split) = &namespace.split else { return Ok(()) };
    let is_needed = |version: &ServiceVersion| {
        let rollout = namespace.rollout.as_ref().filter(|rollout| rollout.state.is_active());
        split.shares.of(version.as_str()) > Share::NONE
            || split.rules.iter().any(|rule| rule.version == *version)
            || rollout.is_some_and(|rollout| [&rollout.from, &rollout.to].contains(&version))
    };

    // Later versions belong to the next deployment.
    let later = releases.iter().position(|release| Some(&release.version) == deployed).unwrap_or_default();
    let mut stopping = Vec::new();
    for (age, release) in releases.into_iter().enumerate().skip(later) {
        if is_needed(&release.version) {
            continue;
        }
        let unit = release.unit();
        if unit.is_running().await? {
            if deployed.is_some() && registry.serves_assets(&release.version).await? {
                say(&format!("{} serves its assets for another hour (--keep-assets)", release.version));
                continue;
            }
            say(&format!("stopping {}", release.version));
            unit.begin_stop().await?;
            stopping.push(release);
        } else if age >= RELEASES_KEPT {
            release.remove().await?;
        } else if unit.is_enabled().await {
            unit.stop().await?;
        }
    }

    for release in stopping {
        await_stop(&release.unit(), &release).await?;
    }
    Ok(())
}

/// The versions whose commands were cut off.
#[derive(Default)]
pub(super) struct Withdrawn {
    pub(super) deployments: BTreeSet<ServiceVersion>,
    pub(super) rollback: Option<ServiceVersion>,
}

/// Removes what SIGKILL, a reboot or a power cut has left of a deployment, unless that is [`Paused`]. Needs the application's lock.
pub(super) async fn withdraw_pending(registry: &Registry) -> Result<Withdrawn> {
    withdraw(registry, true).await
}

/// As [`withdraw_pending`], but completes no switch.
pub(super) async fn withdraw_before_rollback(registry: &Registry) -> Result<Withdrawn> {
    withdraw(registry, false).await
}

async fn withdraw(registry: &Registry, may_switch: bool) -> Result<Withdrawn> {
    let namespace = &registry.namespace;
    let mut pending = Release::all(namespace)?;
    pending.retain(|release| release.is_pending);

    let paused = Paused::displacing(namespace)?.map(|paused| paused.version);
    let mut withdrawn = Withdrawn::default();
    for release in &pending {
        let version = &release.version;
        if release.unit().before().is_running().await? {
            return Err(CommandError::Conflict(format!(
                "--before of {version} still runs; wait for it (`kenger app logs {namespace} --follow`), or end it and \
                 the application with `kenger app stop {namespace}`"
            )));
        }
        registry.abort_if_orphaned(version).await?;
        if paused.as_ref() != Some(version) {
            release.remove().await?;
            withdrawn.deployments.insert(version.clone());
        }
    }

    for attempt in Attempt::settle_all(registry, may_switch).await? {
        if attempt.is_rollback {
            withdrawn.rollback = Some(attempt.version);
        } else if paused.as_ref() != Some(&attempt.version) {
            withdrawn.deployments.insert(attempt.version);
        }
    }
    for version in withdrawn.deployments.iter().chain(&withdrawn.rollback) {
        say(&format!("withdrawing {version}, whose deployment was cut off"));
    }
    Ok(withdrawn)
}

/// Waits for a unit that is stopping, but not for long downloads and streams.
pub(super) async fn await_stop(unit: &Unit, release: &Release) -> Result<()> {
    let deadline = Instant::now() + DRAIN_PATIENCE;
    while unit.is_running().await? {
        if Instant::now() >= deadline {
            let limit = text::age(release.lifecycle.drain_timeout().as_secs());
            say(&format!("{unit} stops when its requests have finished, within {limit} (--drain-timeout)"));
            return Ok(());
        }
        sleep(STATE_INTERVAL).await;
    }
    unit.forget_failure().await;
    Ok(())
}

/// After a failed release in the same directory, the stable version has its code only in memory.
pub(super) async fn warn_of_overwritten_files(registry: &Registry, failed: &ServiceVersion) -> Result<()> {
    for release in Release::all(&registry.namespace)?.iter().filter(|release| release.version != *failed) {
        if release.unit().is_running().await?
            && let Some(changes) = release.files.changes()
        {
            warn(&format!(
                "{0} keeps running, but its files were overwritten in place: {changes}. Restore them before {0} restarts",
                release.version
            ));
        }
    }
    Ok(())
}
