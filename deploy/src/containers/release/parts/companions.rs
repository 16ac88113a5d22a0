//! The services that belong to a service's version, and so change with it.
//!
//! A *sidecar* lives in its kernel namespaces, and may be the server itself. A *worker* runs its code without getting requests.
//! A *dependency* runs its code too, but the service needs it, and may forward requests to it. A *one-shot* had exited, and may migrate.

use std::collections::BTreeMap;

use tokio::time::sleep;

use super::hooks;
use crate::containers::container::{Container, HealthStatus};
use crate::containers::release::docker::host::POLL_INTERVAL;
use crate::containers::release::project::sample;
use crate::containers::release::project::service::{LOCAL_IMAGE, Service, scale};
use crate::containers::release::records::previous::Previous;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

/// In each list, a service comes after those that it depends on, or in whose namespaces it lives.
#[derive(Clone, Default)]
pub(crate) struct Companions {
    /// With their own sidecars.
    pub(crate) dependencies: Vec<String>,
    pub(crate) sidecars: Vec<String>,
    /// With their own sidecars.
    pub(crate) workers: Vec<String>,
    /// They are never stopped or restored, so [`Self::all`] leaves them out.
    pub(crate) one_shots: Vec<String>,
}

impl Companions {
    /// Returns the service's sidecars, and these running services.
    pub(crate) fn with(service: &Service<'_>, running: impl IntoIterator<Item = String>) -> Self {
        let project = &service.project;
        let sidecars = project.sidecars_of(service.name);
        let mut others = Vec::new();
        for name in project.in_start_order(running) {
            if !others.contains(&name) {
                let family = [vec![name.clone()], project.sidecars_of(&name)].concat();
                others.retain(|earlier| !family.contains(earlier));
                others.extend(family);
            }
        }
        others.retain(|name| name != service.name && !sidecars.contains(name));

        let needed = others.iter().filter(|name| project.depends_on(service.name, name));
        let needed =
            Vec::from_iter(needed.flat_map(|name| [vec![name.clone()], project.sidecars_of(name)].concat()));
        let (dependencies, workers) = others.into_iter().partition(|name| needed.contains(name));
        Self { dependencies, sidecars, workers, one_shots: Vec::new() }
    }

    /// Adds those of the exited services that do not run as the job of another one.
    pub(crate) fn add_one_shots(&mut self, service: &Service<'_>, exited: &[String]) {
        let project = &service.project;
        let group = [vec![service.name], self.followers()].concat();
        let is_job = |name: &str| {
            let mut all = group.iter().copied().chain(exited.iter().map(String::as_str));
            all.any(|other| project.depends_on(other, name))
                && !group.iter().any(|member| project.depends_on(name, member))
        };
        let one_shots = exited.iter().filter(|name| !self.contains(name) && !is_job(name));
        self.one_shots = project.in_start_order(Vec::from_iter(one_shots.cloned()));
    }

    pub(crate) fn all(&self) -> Vec<String> {
        [self.dependencies.as_slice(), &self.sidecars, &self.workers].concat()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.all().iter().chain(&self.one_shots).any(|own| own == name)
    }

    /// Returns those that start after the service's dependencies.
    pub(crate) fn followers(&self) -> Vec<&str> {
        self.sidecars.iter().chain(&self.workers).chain(&self.one_shots).map(String::as_str).collect()
    }

    /// Returns the workers that Compose starts only once the service is healthy.
    pub(crate) fn awaiting_health(&self, service: &Service<'_>) -> Vec<String> {
        self.workers.iter().filter(|name| needs_health(service, name)).cloned().collect()
    }
}

/// Returns a sidecar that `docker compose up` would replace.
pub(crate) async fn find_outdated_sidecar(service: &Service<'_>) -> Result<Option<String>> {
    for name in service.project.sidecars_of(service.name) {
        let count = service.containers_of(&name).await?.len();
        if count == 0 {
            continue;
        }
        fetch_image(service, &name).await?;
        if service.would_recreate(&name, Some(count)).await == Some(true) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Returns true if a sidecar has a record, and other containers than that describes.
pub(crate) async fn has_replaced_sidecar(service: &Service<'_>, record: &Previous) -> Result<bool> {
    for name in service.project.sidecars_of(service.name) {
        if let Some(Some(own)) = record.companions.get(&name)
            && !service.containers_of(&name).await?.iter().all(|container| own.describes(container))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Pulls or builds a companion's image as `up` would, while the old version still serves.
pub(crate) async fn fetch_image(service: &Service<'_>, name: &str) -> Result<()> {
    let other = service.other(name);
    let image = service.project.image_of(name);
    if image != service.project.image_of(service.name) && service.host.image(&image).await.is_err() {
        let command = if other.definition.build.is_some() { "build" } else { "pull" };
        sample::announce_fetch(&image);
        other.compose(&["--progress=quiet", command, name]).await.map_err(|error| {
            CommandError::RolloutFailed(format!("cannot get the image of {name}: {}", error.describe().0))
        })?;
    }
    Ok(())
}

pub(crate) async fn containers(service: &Service<'_>, names: &[String]) -> Result<Vec<Container>> {
    let mut all = Vec::new();
    for name in names {
        all.extend(service.containers_of(name).await?);
    }
    Ok(all)
}

pub(crate) async fn stop(service: &Service<'_>, names: &[String]) -> Result<()> {
    let mut active = containers(service, names).await?;
    active.retain(Container::is_active);
    service.apply("stop", &active).await
}

/// Lets Compose replace those that differ from the file, and start all. What they depend on must run.
pub(crate) async fn update(service: &Service<'_>, names: &[String]) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }

    say(&format!("updating {}", names.join(", ")));
    for name in names {
        let other = service.other(name);
        let existing = other.containers().await?;
        let mut is_stranded = false;
        for container in &existing {
            is_stranded |= other.has_lost_host(container).await?;
        }
        let scale = scale(name, existing.len().max(other.definition.replicas()));
        let force = is_stranded.then_some("--force-recreate");
        other.create_containers(name, &[LOCAL_IMAGE, &[&scale], force.as_slice()].concat()).await?;
    }
    start(service, names).await
}

/// Compose waits for the health of a dependency only if the command names that too.
pub(crate) async fn start(service: &Service<'_>, names: &[String]) -> Result<()> {
    let may_wait = names.iter().any(|name| needs_health(service, name))
        && service.containers().await?.iter().all(Container::is_active);

    let mut arguments = Vec::new();
    for name in names.iter().map(String::as_str).chain(may_wait.then_some(service.name)) {
        arguments.extend([scale(name, service.containers_of(name).await?.len().max(1)), name.to_owned()]);
    }
    let flags = ["--progress=quiet", "up", "--no-deps", "--detach", "--no-recreate"];
    service
        .compose(&[&flags, LOCAL_IMAGE, &Vec::from_iter(arguments.iter().map(String::as_str))].concat())
        .await
}

pub(crate) fn needs_health(service: &Service<'_>, companion: &str) -> bool {
    let dependencies = service.project.dependencies_of(companion);
    dependencies.iter().any(|(needed, dependency)| needed == service.name && dependency.needs_health())
}

/// Brings back the recorded containers, and names the services for which that is impossible. Those run as the file describes them.
pub(crate) async fn restore(
    service: &Service<'_>,
    names: &[String],
    records: &BTreeMap<String, Option<Previous>>,
) {
    for name in names {
        let other = service.other(name);
        let restored = match records.get(name) {
            Some(Some(record)) => restore_one(&other, record).await,
            _ => Err(CommandError::NotFound("there is no record of it".to_owned())),
        };
        let Err(error) = restored else { continue };

        warn(&format!(
            "{name} does not go back, because {}; undo your edit, and run `{}`",
            error.describe().0,
            service.flags.compose_line(&["up", "-d", "--no-deps", name])
        ));
        if let Err(error) = keep_running(service, name).await {
            warn(&format!("cannot start {name}: {}", error.describe().0));
        }
    }
}

/// As [`restore`], but also waits for the health of each dependency where the service demands that.
pub(crate) async fn restore_dependencies(
    service: &Service<'_>,
    companions: &Companions,
    records: &BTreeMap<String, Option<Previous>>,
) -> Result<()> {
    let demands = service.project.dependencies_of(service.name);
    let is_starting = |one: &Container| one.is_running() && one.state.health.status == HealthStatus::Starting;
    for name in &companions.dependencies {
        restore(service, std::slice::from_ref(name), records).await;

        let needs_health = demands.iter().any(|(needed, demand)| needed == name && demand.needs_health());
        while needs_health && service.containers_of(name).await?.iter().any(is_starting) {
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn restore_one(service: &Service<'_>, record: &Previous) -> Result<()> {
    let (present, _) = record.partition(service).await?;
    let recorded = record.containers()?;
    if present.len() < recorded.len() {
        if let Some(file) = service.copied_file().filter(|_| !record.has_own_files) {
            return Err(CommandError::Conflict(format!("it would lack {file}")));
        }
        if service.host.image(&record.model()?.image).await.is_err() {
            return Err(CommandError::NotFound("its image no longer exists".to_owned()));
        }
        say(&format!("restoring {}", service.name));
    }

    record.take_over(service).await?;
    if recorded.iter().any(Container::is_active) {
        hooks::start(service, &service.containers().await?).await?;
    }
    Ok(())
}

/// Replaces only a sidecar that cannot start otherwise.
async fn keep_running(service: &Service<'_>, name: &str) -> Result<()> {
    let existing = service.containers_of(name).await?;
    match existing.first() {
        Some(first) if service.has_lost_host(first).await? => update(service, &[name.to_owned()]).await,
        _ => hooks::start(&service.other(name), &existing).await.map(drop),
    }
}
