//! The containers of one Compose service, and the commands that change them. None of these removes a volume.

use std::collections::BTreeSet;

use kenger_types::ServiceVersion;

use super::definition::{Definition, Dependency};
use super::graph::Project;
use crate::containers::container::Container;
use crate::containers::labels::Labels;
use crate::containers::release::docker::dry_run::DryRun;
use crate::containers::release::docker::host::Host;
use crate::containers::release::flags::ComposeFlags;
use crate::containers::version;
use crate::{CommandError, Result};

const LOG_LINES: &str = "20";
const NO_DEPS: &str = "--no-deps";
/// Before this release of Compose, `--no-deps` changes a container's `config-hash`, so that the next plain `up` replaces it.
const STABLE_HASH_SINCE: [u32; 3] = [2, 29, 3];
/// All containers get the image that was examined, whatever the `pull_policy` is.
pub(crate) const LOCAL_IMAGE: &[&str] = &["--no-build", "--pull=never"];

#[derive(Clone)]
pub(crate) struct Service<'a> {
    pub(crate) host: &'a Host,
    pub(crate) flags: &'a ComposeFlags,
    /// With the services that `docker compose up` would start, and those of other profiles that run.
    pub(crate) project: Project,
    pub(crate) name: &'a str,
    pub(crate) definition: Definition,
    /// The containers of all services when this command began.
    at_start: Vec<Container>,
    /// The services that `docker compose up` would start, with this one and its dependencies.
    enabled: BTreeSet<String>,
    /// See [`STABLE_HASH_SINCE`].
    is_old_compose: bool,
}

pub(crate) struct Failure {
    /// Continues a sentence about the version.
    pub(crate) problem: String,
    /// The container whose log has the details.
    pub(crate) culprit: Option<Container>,
    /// All containers of the version have exited for good.
    pub(crate) has_ended: bool,
}

impl Failure {
    pub(crate) fn new(problem: String) -> Self {
        Self { problem, culprit: None, has_ended: false }
    }

    pub(crate) fn of(culprit: &Container, problem: String) -> Self {
        Self { culprit: Some(culprit.clone()), ..Self::new(problem) }
    }
}

impl<'a> Service<'a> {
    pub(crate) async fn read(host: &'a Host, flags: &'a ComposeFlags, name: &'a str) -> Result<Self> {
        // Naming the service enables its profile, but leaves out its dependants.
        let json = host.docker(&flags.command(&["config", "--format=json", name])).await;
        let project = Project::parse(&json.map_err(|error| CommandError::Usage(error.describe().0))?)?;
        let definition = project.services.get(name).cloned().unwrap_or_default();

        let at_start =
            host.containers(&[filter("project", &project.name), filter("oneoff", "False")]).await?;
        let is_old_compose = is_old_compose(&host.docker(&["compose", "version", "--short"]).await?);
        let mut service = Self {
            host,
            flags,
            project,
            name,
            definition,
            at_start,
            enabled: BTreeSet::new(),
            is_old_compose,
        };
        service.read_other_services().await;
        Ok(service)
    }

    /// A service that Compose cannot read, for example without its `env_file`, does not prevent this one's release.
    async fn read_other_services(&mut self) {
        self.add_services(&[]).await;
        self.enabled = self.project.services.keys().cloned().collect();
        let running = self.at_start.iter().filter(|container| container.is_active());
        let names = running.filter_map(|container| container.compose_label("service")).map(str::to_owned);
        self.include(&Vec::from_iter(names)).await;
    }

    /// Reads those of the services that only a profile enables.
    pub(crate) async fn include(&mut self, names: &[String]) {
        for name in names {
            if !self.project.services.contains_key(name) {
                self.add_services(&[name]).await;
            }
        }
    }

    async fn add_services(&mut self, names: &[&str]) {
        let command = self.flags.command(&[&["config", "--format=json"], names].concat());
        let output = self.host.docker_quietly(&command).await.unwrap_or_default();
        // Warnings precede it.
        if let Some(Ok(project)) = output.find("{\n").map(|start| Project::parse(&output[start..])) {
            self.project.merge(project);
        }
    }

    /// Returns another service of the project.
    pub(crate) fn other<'b>(&'b self, name: &'b str) -> Service<'b> {
        let definition = self.project.services.get(name).cloned().unwrap_or_default();
        Service { name, definition, ..self.clone() }
    }

    /// Fails if it has none.
    pub(crate) fn labels(&self) -> Result<Labels> {
        required(self.name, Labels::parse(&self.definition.labels, &[].into()))
    }

    /// Returns the services that depend on this one.
    pub(crate) fn dependants(&self) -> impl Iterator<Item = (&str, &Dependency)> {
        let services = self.project.services.iter().filter(|(_, other)| other.has_containers());
        services.filter_map(|(name, other)| Some((name.as_str(), other.depends_on.get(self.name)?)))
    }

    /// Returns the running services with labels that depend on this one, also indirectly.
    pub(crate) fn labelled_dependants(&self) -> impl Iterator<Item = (&str, Labels)> {
        self.project.services.keys().filter(|name| self.project.depends_on(name, self.name)).filter_map(
            |name| {
                let container = self.running_at_start(name).pop()?;
                Some((name.as_str(), Labels::parse(&container.config.labels, &[].into()).ok()??))
            },
        )
    }

    /// Returns true for a dependency that runs again for each version. A plain `depends_on: [migrate]` has no condition, but the
    /// service's own code.
    pub(crate) fn is_job(&self, name: &str, dependency: &Dependency) -> bool {
        dependency.is_job()
            || (!dependency.needs_health()
                && self.project.share_code(name, self.name)
                && self.running_at_start(name).is_empty())
    }

    pub(crate) fn copied_file(&self) -> Option<String> {
        self.project.copied_file(&self.definition)
    }

    /// Names what a container lacks unless Compose creates and starts it.
    pub(crate) fn addition(&self) -> Option<String> {
        let hook = (!self.definition.post_start.is_empty()).then(|| "the post_start hook".to_owned());
        self.copied_file().or(hook)
    }

    /// Says how the operator makes the file describe the old version again.
    pub(crate) fn undo_advice(&self) -> &'static str {
        if self.definition.build.is_some() { "undo your edit and build again" } else { "undo your edit" }
    }

    pub(crate) fn replica_name(&self, number: usize) -> String {
        format!("{}-{}-{number}", self.project.name, self.name)
    }

    pub(crate) fn is_in_inactive_profile(&self, service: &str) -> bool {
        !self.enabled.contains(service)
            && self.project.services.get(service).is_some_and(|own| !own.profiles.is_empty())
    }

    pub(crate) fn containers_at_start(&self, service: &str) -> Vec<Container> {
        self.at_start
            .iter()
            .filter(|container| container.compose_label("service") == Some(service))
            .cloned()
            .collect()
    }

    pub(crate) fn running_at_start(&self, service: &str) -> Vec<Container> {
        self.containers_at_start(service).into_iter().filter(Container::is_active).collect()
    }

    /// Includes the stopped ones, but not those of `docker compose run`.
    pub(crate) async fn containers(&self) -> Result<Vec<Container>> {
        self.containers_of(self.name).await
    }

    pub(crate) async fn containers_of(&self, service: &str) -> Result<Vec<Container>> {
        self.list(service, filter("oneoff", "False")).await
    }

    pub(crate) async fn hook_containers(&self) -> Result<Vec<Container>> {
        self.list(self.name, filter("hook", "pre_start")).await
    }

    async fn list(&self, service: &str, kind: String) -> Result<Vec<Container>> {
        self.host.containers(&[filter("project", &self.project.name), filter("service", service), kind]).await
    }

    /// Returns true if a container lives in the namespace of one that no longer exists, so that it cannot start.
    pub(crate) async fn has_lost_host(&self, container: &Container) -> Result<bool> {
        for (_, id) in container.host_config.joined_containers() {
            if !self.host.has_container(id).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the current state of those of the containers that still exist. They may belong to any service of the project.
    pub(crate) async fn refresh(&self, containers: &[Container]) -> Result<Vec<Container>> {
        let mut current = Vec::new();
        for name in
            BTreeSet::from_iter(containers.iter().filter_map(|container| container.compose_label("service")))
        {
            current.extend(self.containers_of(name).await?);
        }
        current.retain(|container| container.is_in(containers));
        Ok(current)
    }

    /// Removes the containers that have never started, and returns the others. One that has replaced its predecessor stays,
    /// because nothing else leads to its anonymous volumes.
    pub(crate) async fn remove_unstarted(&self) -> Result<Vec<Container>> {
        let all = self.containers().await?;
        let is_kept = |container: &Container| {
            let has_predecessor =
                all.iter().any(|other| other.has_started() && other.number() == container.number());
            container.has_started() || (container.is_replacement() && !has_predecessor)
        };

        let (kept, unstarted): (Vec<_>, Vec<_>) = all.iter().cloned().partition(is_kept);
        self.apply("rm", &unstarted).await?;
        Ok(kept)
    }

    /// Returns a container that Compose would stop for a new one. Despite `--no-recreate`, it stops all those in a network whose
    /// definition has changed.
    pub(crate) async fn would_stop(&self, existing: usize) -> Result<Option<String>> {
        let mut services = vec![(self.name.to_owned(), existing)];
        for (name, _) in self.project.dependencies_of(self.name) {
            let containers = self.containers_of(&name).await?;
            if !containers.iter().any(Container::is_active) {
                services.push((name, containers.len()));
            }
        }

        for (name, count) in &services {
            let scale = scale(name, *count.max(&1));
            let plan = self.dry_run(name, &[NO_DEPS, "--no-recreate", &scale]).await?;
            if let Some(container) = plan.containers(&["Stopping"]).next() {
                return Ok(Some(container.to_owned()));
            }
        }
        Ok(None)
    }

    /// Returns whether `docker compose up` would replace a container of a service, or `None` if its dry run fails.
    pub(crate) async fn would_recreate(&self, service: &str, count: Option<usize>) -> Option<bool> {
        let scale = count.map(|count| scale(service, count));
        let flags = [LOCAL_IMAGE, scale.as_deref().as_slice()].concat();
        let alone = self.dry_run(service, &[&[NO_DEPS], flags.as_slice()].concat()).await.ok()?;
        let is_outdated = alone.has_succeeded.then(|| alone.containers(&["Recreate"]).next().is_some())?;
        if !is_outdated || !self.has_two_hashes(service) {
            return Some(is_outdated);
        }

        let plain = self.dry_run(service, &flags).await.ok()?;
        let is_own = |name| alone.containers(&["Recreate"]).any(|own| own == name);
        plain.has_succeeded.then(|| plain.containers(&["Recreate"]).any(is_own))
    }

    async fn dry_run(&self, service: &str, flags: &[&str]) -> Result<DryRun> {
        DryRun::of_up(self.host, self.flags, &[flags, &[service]].concat()).await
    }

    fn has_two_hashes(&self, service: &str) -> bool {
        self.is_old_compose
            && self.project.services.get(service).is_some_and(|own| !own.depends_on.is_empty())
    }

    /// Runs `docker compose up --no-start` for one service, and disturbs no other. An old Compose gets no `--no-deps` unless it would
    /// then touch a dependency, such as an edited database.
    pub(crate) async fn create_containers(&self, service: &str, flags: &[&str]) -> Result<()> {
        let mut command = [&["--progress=quiet", "up", "--no-start"], flags, &[service]].concat();
        if !self.has_two_hashes(service) || self.would_disturb_others(service, flags).await? {
            command.push(NO_DEPS);
        }
        self.compose(&command).await
    }

    async fn would_disturb_others(&self, service: &str, flags: &[&str]) -> Result<bool> {
        let plan = self.dry_run(service, flags).await?;
        let own = self.containers_of(service).await?;
        let mut disturbed = plan.containers(&["Recreate", "Stopping", "Removing"]);
        Ok(!plan.has_succeeded || disturbed.any(|name| own.iter().all(|container| container.name() != name)))
    }

    /// Creates a container beside the `existing` ones, and returns it. `flags` are those of `up`.
    pub(crate) async fn create_one_more(&self, existing: &[Container], flags: &[&str]) -> Result<Container> {
        let not_created = |cause: &str| {
            CommandError::RolloutFailed(format!("cannot create a container of {}: {cause}", self.name))
        };
        let scale = scale(self.name, existing.len() + 1);
        let flags = [&["--no-recreate", &scale], flags].concat();
        self.create_containers(self.name, &flags).await.map_err(|error| not_created(&error.describe().0))?;

        let created = self.containers().await?.into_iter().find(|container| !container.is_in(existing));
        created.ok_or_else(|| not_created("another command has removed it"))
    }

    /// Creates containers from the file until the service has `count`, and leaves the existing ones alone.
    pub(crate) async fn create(&self, count: usize) -> Result<()> {
        self.create_containers(
            self.name,
            &[LOCAL_IMAGE, &["--no-recreate", &scale(self.name, count)]].concat(),
        )
        .await
    }

    /// Compose can only start all containers. An old one may have been stopped for a reason, such as a migration.
    pub(crate) async fn start_beside(&self, new: &[Container], old: &[Container]) -> Result<()> {
        if self.addition().is_none() && old.iter().any(Container::is_halted) {
            return self.apply("start", new).await;
        }
        self.up(self.name, &["--detach", "--no-recreate", &scale(self.name, new.len() + old.len())]).await
    }

    /// Lets Compose stop and replace the `old` containers, hand their anonymous volumes over, run the hooks, and start `count`.
    pub(crate) async fn replace(&self, old: &[Container], count: usize) -> Result<()> {
        let scale = scale(self.name, count);
        let mut recreate = if old.is_empty() { "--no-recreate" } else { "--force-recreate" };
        if self.has_two_hashes(self.name) {
            self.create_containers(self.name, &[LOCAL_IMAGE, &[recreate, &scale]].concat()).await?;
            recreate = "--no-recreate";
        }
        self.up(self.name, &["--detach", recreate, &scale]).await
    }

    /// Runs `docker compose up` for one service alone.
    pub(crate) async fn up(&self, service: &str, flags: &[&str]) -> Result<()> {
        self.compose(&[&["--progress=quiet", "up", NO_DEPS], LOCAL_IMAGE, flags, &[service]].concat()).await
    }

    pub(crate) async fn compose(&self, arguments: &[&str]) -> Result<()> {
        self.host.docker(&self.flags.command(arguments)).await.map(drop)
    }

    /// Runs a command such as `docker stop`.
    pub(crate) async fn apply(&self, command: &str, containers: &[Container]) -> Result<()> {
        if !containers.is_empty() {
            let ids = containers.iter().map(Container::id);
            self.host.docker(&Vec::from_iter([command].into_iter().chain(ids))).await?;
        }
        Ok(())
    }

    /// Returns the version that the agent gives a container.
    pub(crate) async fn version_of(&self, container: &Container) -> Result<ServiceVersion> {
        let image = self.host.image(&container.image).await?;
        let labels = required(self.name, Labels::parse(&container.config.labels, &image.config.labels))?;
        Ok(version::of(container, &labels, &image.root_fs.layers)?)
    }

    pub(crate) async fn last_log_lines(&self, container: &Container) -> String {
        let name = container.name();
        match self.host.docker_quietly(&["logs", "--tail", LOG_LINES, container.id()]).await {
            Ok(log) if log.is_empty() => format!("{name} has logged nothing"),
            Ok(log) => {
                format!("the last log lines of {name}:\n  {}", Vec::from_iter(log.lines()).join("\n  "))
            }
            Err(_) => format!("the log of {name} cannot be read"),
        }
    }
}

fn filter(label: &str, value: &str) -> String {
    format!("label=com.docker.compose.{label}={value}")
}

pub(crate) fn scale(service: &str, count: usize) -> String {
    format!("--scale={service}={count}")
}

/// Reads a version such as `v2.20.2` or `2.26.1-4`. A build without one counts as current.
fn is_old_compose(version: &str) -> bool {
    let numbers = version.trim_start_matches('v').split(|character: char| !character.is_ascii_digit());
    let numbers: Vec<u32> = numbers.map_while(|number| number.parse().ok()).collect();
    numbers.first_chunk::<3>().is_some_and(|numbers| *numbers < STABLE_HASH_SINCE)
}

pub(crate) fn names(containers: &[Container]) -> String {
    Vec::from_iter(containers.iter().map(Container::name)).join(", ")
}

fn required(service: &str, labels: Result<Option<Labels>, String>) -> Result<Labels> {
    let labels =
        labels.map_err(|error| CommandError::Usage(format!("{service} has a wrong label: {error}")))?;
    labels.ok_or_else(|| CommandError::Usage(format!("{service} needs the labels kenger.ns and kenger.port, and the network kenger. It needs no kenger.route")))
}

/// Returns true if `docker compose up` would take one container for the other.
pub(crate) fn are_alike(one: &Container, other: &Container) -> bool {
    one.image == other.image && one.compose_label("config-hash") == other.compose_label("config-hash")
}

/// Returns the scale at which a service runs, also while it has the containers of two versions.
pub(crate) fn replicas_of(containers: &[Container]) -> Option<usize> {
    let running = || containers.iter().filter(|container| container.is_running());
    running().map(|one| running().filter(|other| are_alike(one, other)).count()).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_versions_of_distributions_are_read() {
        assert!(
            ["v2.20.2", "2.26.1-4", "2.24.6+ds1-0ubuntu2", "2.29.2-desktop.2"]
                .into_iter()
                .all(is_old_compose)
        );
        assert!(!["2.29.3", "5.0.0", "dev", ""].into_iter().any(is_old_compose));
    }
}
