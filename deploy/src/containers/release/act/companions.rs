//! Stops, updates and restores the services that change with the released one.

use std::collections::BTreeSet;

use tokio::time::sleep;

use super::hooks;
use crate::containers::container::{Container, HealthStatus};
use crate::containers::release::docker::arguments::{LOCAL_IMAGE, UP};
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::docker::service::{Service, at_scale, scale};
use crate::containers::release::records::previous::Previous;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

pub(super) async fn stop(service: &Service<'_>, names: &[String]) -> Result<()> {
    let mut active = service.containers_of_all(names).await?;
    active.retain(Container::is_active);
    service.apply("stop", &active).await
}

/// Lets Compose replace the containers that differ from the file, and starts none.
pub(super) async fn create(service: &Service<'_>, name: &str) -> Result<()> {
    let existing = service.containers_of(name).await?;
    let mut is_stranded = false;
    for container in &existing {
        is_stranded |= service.has_lost_host(container).await?;
    }

    let count = existing.len().max(service.project.definition(name).replicas());
    let force = is_stranded.then_some("--force-recreate");
    service.create_containers(name, &[LOCAL_IMAGE, &[&scale(name, count)], force.as_slice()].concat()).await
}

/// Lets Compose start their containers. What they depend on must run.
pub(super) async fn start_all(service: &Service<'_>, names: &[String]) -> Result<()> {
    let all = service.containers_of_all(names).await?;
    let count = |name: &str| all.iter().filter(|container| container.service() == name).count();
    start(service, names.iter().map(|name| (name.as_str(), count(name))).collect()).await
}

/// `scales` has the services, each with the number of its containers.
async fn start<'a>(service: &Service<'a>, mut scales: Vec<(&'a str, usize)>) -> Result<()> {
    // Without a name, Compose would start the whole project.
    if scales.is_empty() {
        return Ok(());
    }

    // Compose waits for the health of a dependency only if the command names that too.
    if scales.iter().any(|(name, _)| service.project.awaits_health(name, service.name)) {
        let own = service.containers().await?;
        scales.extend(own.iter().all(Container::is_active).then_some((service.name, own.len())));
    }

    let arguments = at_scale(&scales);
    let flags = [&["--progress=quiet"], UP, &["--no-deps", "--detach", "--no-recreate"]].concat();
    service
        .compose(&[&flags, LOCAL_IMAGE, &Vec::from_iter(arguments.iter().map(String::as_str))].concat())
        .await
}

/// Gives a second chance to those that have failed while the service was starting, for example on a schema that it had not migrated yet.
pub(super) async fn revive(service: &Service<'_>, names: &[String]) -> Result<()> {
    for name in names {
        let (started, unstarted): (Vec<_>, Vec<_>) =
            service.containers_of(name).await?.into_iter().partition(Container::has_started);
        if !unstarted.is_empty() {
            start(service, vec![(name, started.len() + unstarted.len())]).await?;
        }
        // Unlike a start, this also ends the engine's pause between two restarts.
        service.apply("restart", &Vec::from_iter(started.into_iter().filter(Container::has_failed))).await?;
    }
    Ok(())
}

/// Brings back the recorded containers, and names the services for which that is impossible. Those run as the file describes them.
/// The `stopped` ones are only created.
pub(super) async fn restore(
    service: &Service<'_>,
    names: &[String],
    way_back: Option<&Previous>,
    stopped: &BTreeSet<String>,
) {
    for name in names {
        let other = service.other(name);
        let restored = match way_back.and_then(|way_back| way_back.companions.get(name)) {
            Some(Some(record)) => restore_one(&other, record, stopped.contains(name)).await,
            _ => Err(CommandError::NotFound("there is no record of it".to_owned())),
        };
        let Err(error) = restored else { continue };

        warn(&format!(
            "{name} does not go back, because {}; undo your edit, and run `{}`",
            error.describe().0,
            service.flags.compose_line(&["up", "-d", "--no-deps", name])
        ));
        if !stopped.contains(name)
            && let Err(error) = keep_running(service, name).await
        {
            warn(&format!("cannot start {name}: {}", error.describe().0));
        }
    }
}

/// As [`restore`], but also waits for the health of each dependency where the service demands that.
pub(super) async fn restore_dependencies(
    service: &Service<'_>,
    names: &[String],
    way_back: Option<&Previous>,
) -> Result<()> {
    let is_starting = |one: &Container| one.is_running() && one.state.health.status == HealthStatus::Starting;
    for name in names {
        restore(service, std::slice::from_ref(name), way_back, &BTreeSet::new()).await;

        let needs_health = service.project.awaits_health(service.name, name);
        while needs_health && service.containers_of(name).await?.iter().any(is_starting) {
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn restore_one(service: &Service<'_>, record: &Previous, stays_stopped: bool) -> Result<()> {
    let (present, replaced) = record.partition(service).await?;
    let recorded = record.containers()?;
    if present.len() < recorded.len() {
        if let Some(file) = service.copied_file().filter(|_| !record.has_own_files) {
            return Err(CommandError::Conflict(format!("it would lack {file}")));
        }
        if !service.host.has_image(&record.model()?.image).await? {
            return Err(CommandError::NotFound("its image no longer exists".to_owned()));
        }
        say(&format!("restoring {}", service.name));
    }

    record.take_over(service).await?;
    // An operator may have started it since the release.
    if !stays_stopped && recorded.iter().chain(&replaced).any(Container::is_active) {
        hooks::start(service, &service.containers().await?).await?;
    }
    Ok(())
}

/// Replaces only a sidecar that cannot start otherwise.
async fn keep_running(service: &Service<'_>, name: &str) -> Result<()> {
    let existing = service.containers_of(name).await?;
    match existing.first() {
        Some(first) if service.has_lost_host(first).await? => {
            say(&format!("updating {name}"));
            create(service, name).await?;
            start_all(service, &[name.to_owned()]).await
        }
        _ => hooks::start(&service.other(name), &existing).await.map(drop),
    }
}
