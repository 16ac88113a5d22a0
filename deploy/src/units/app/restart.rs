//! `kenger app restart` and `stop`. During a restart, a spare instance serves, or else the gateways hold the requests.

use std::fs::File;

use clap::Args;
use kenger_types::{NamespaceName, text};

use crate::driver::registry::Registry;
use crate::machine::{inventory, systemd};
use crate::process::env::unix_seconds;
use crate::process::signals::StopSignals;
use crate::process::terminal::{say, warn};
use crate::units::definition::Definition;
use crate::units::history::History;
use crate::units::lifecycle::LifecycleFlags;
use crate::units::paused::Paused;
use crate::units::release::Release;
use crate::units::unit::{STATE_INTERVAL, UnitState};
use crate::units::{
    account, cleanup, directories, hand_over, installed, link_warnings, lock, pausing, repair, startup,
    variables,
};
use crate::{CommandError, Result, driver};

#[derive(Args)]
pub struct RestartCommand {
    /// The namespace of the application
    namespace: NamespaceName,
    #[command(flatten)]
    lifecycle: LifecycleFlags,
}

pub(super) async fn restart(command: &RestartCommand) -> Result<()> {
    let namespace = &command.namespace;
    let registry = Registry::new(namespace)?;
    let lock = lock(namespace)?;
    cleanup::withdraw_pending(&registry).await?;
    if let Some(paused) = Paused::displacing(namespace)? {
        return Err(paused.rejection());
    }
    pausing::retract_if_ended(&registry).await;
    History::update(&registry, History::begin_change).await?;
    repair::pin_links(&registry, None).await?;
    let mut release = installed::current(&registry).await?;
    command.lifecycle.apply(&mut release.lifecycle);
    let definition = installed::definition(&release, &registry)?;
    definition.check()?;

    let version = &release.version;
    if let Some(changes) = release.files.changes() {
        warn(&format!("the files of {version} have changed since its deployment: {changes}"));
    }
    variables::unapplied_edits(&definition).inspect(|warning| warn(warning));
    link_warnings::switched(&definition, release.started_at_ms).iter().for_each(|warning| warn(warning));
    account::prepare(&registry).await?;
    directories::check(&definition).await?;

    let _deferred = StopSignals::listen()?;
    let since = unix_seconds();
    let unit = release.unit();
    let spare = unit.spare();
    let needs_spare = release.has_port()
        && !release.lifecycle.stop_first
        && matches!(unit.state().await?, UnitState::Ready);
    if needs_spare {
        start_spare(&definition, &release).await?;
    }

    // This also updates a unit of an earlier release.
    definition.install().await?;
    release.is_stopped = false;
    release.save()?;
    let mut record = definition.record();
    record.overrides.extend(command.lifecycle.given());
    inventory::record(&registry.client, &record).await;

    let limit = release.lifecycle.drain_timeout();
    if unit.is_running().await? {
        say(&format!(
            "restarting {namespace} {version}; requests and jobs get {} to finish",
            text::age(limit.as_secs())
        ));
    }
    if release.lifecycle.stop_first {
        driver::hold_requests(&registry, release.lifecycle.hold_timeout()).await;
        unit.suspend_within(limit).await?;
        unit.start().await?;
    } else {
        restart_units(&release, lock).await?;
    }
    let failure = match startup::await_program(&release.unit(), &release).await? {
        None => hand_over::await_and_judge(&release, &registry, true).await?,
        failure => failure,
    };

    // Otherwise the spare keeps serving.
    if matches!(unit.state().await?, UnitState::Ready) && spare.is_running().await? {
        spare.begin_stop().await?;
        cleanup::await_stop(&spare, &release).await?;
    }
    if let Some(failure) = failure {
        return Err(failure.to_error(&definition, since).await);
    }
    registry.await_gateways().await?;
    say(&format!("{namespace} {version} is running"));
    Ok(())
}

/// Restarts each unit as soon as its own requests or jobs have finished. That may take minutes, so the lock is released.
async fn restart_units(release: &Release, lock: File) -> Result<()> {
    let main = release.unit();
    let mut running = Vec::new();
    for unit in release.lifecycle.workers.keys().map(|name| main.worker(name)).chain([main.clone()]) {
        if unit.is_running().await? {
            running.push((unit.invocation_id().await?, unit));
        }
    }

    // The workers follow by `PartOf=`.
    systemd::systemctl(&["restart", "--no-block", &main.to_string()]).await?;
    drop(lock);
    for (id, unit) in running {
        while unit.is_running().await? && unit.invocation_id().await? == id {
            tokio::time::sleep(STATE_INTERVAL).await;
        }
        if !main.is_running().await? {
            return Err(CommandError::Conflict(format!(
                "{} was stopped during its restart",
                release.version
            )));
        }
    }
    Ok(())
}

/// A program that no longer starts fails here, while the running instance is untouched.
async fn start_spare(definition: &Definition, release: &Release) -> Result<()> {
    let since = unix_seconds();
    let spare = definition.unit.spare();
    say("starting a second instance, which serves during the restart");
    if !spare.is_running_after_drain().await? {
        definition.install_spare().await?;
        spare.start().await?;
    }

    let Some(failure) = startup::await_program(&spare, release).await? else { return Ok(()) };
    let error = failure.to_error(definition, since).await;
    spare.stop().await?;
    say("the first instance keeps running");
    Err(error)
}

/// `kenger app start` starts only the stable version, so the rollout would wait for its canary for ever.
async fn abort_orphaned_rollout(namespace: &NamespaceName) -> Result<()> {
    let registry = Registry::new(namespace)?;
    if let Some(active) = registry.active_rollout().await?
        && !registry.has_online_node(&active.to).await?
    {
        registry.abort().await?;
        say(&format!("the rollout of {} is aborted", active.to.label()));
    }
    Ok(())
}

pub(super) async fn stop(namespace: &NamespaceName) -> Result<()> {
    let _lock = lock(namespace)?;
    let releases = Release::all(namespace)?;
    if releases.is_empty() {
        return Err(installed::not_deployed(namespace));
    }

    let _deferred = StopSignals::listen()?;
    for mut release in releases {
        release.is_stopped |= release.unit().is_enabled().await;
        release.unit().stop().await?;
        // Stopping must work on a full disk.
        let _ = release.save();
    }
    // Stopping must work without the registry.
    let _ = tokio::time::timeout(installed::LOOKUP_TIMEOUT, abort_orphaned_rollout(namespace)).await;
    say(&match Paused::displacing(namespace) {
        Ok(Some(_)) => format!("{namespace} is stopped on this machine, until a deployment or a rollback"),
        _ => format!("{namespace} is stopped on this machine; to start it: kenger app start {namespace}"),
    });
    Ok(())
}
