//! The containers of one Compose service, and the commands that change them. None of these removes a volume.

use std::collections::BTreeSet;

use kenger_types::ServiceVersion;

use super::arguments::{LOCAL_IMAGE, NO_DEPS, UP};
use super::dry_run::DryRun;
use super::host::Host;
use super::model::{Draft, Model};
use crate::containers::container::{Container, Image};
use crate::containers::labels::Labels;
use crate::containers::release::project::definition::Definition;
use crate::containers::release::project::graph::Project;
use crate::containers::release::request::ComposeFlags;
use crate::containers::version;
use crate::{CommandError, Result};

const LOG_LINES: &str = "20";
/// Before this release of Compose, `--no-deps` changes a container's `config-hash`, so that the next plain `up` replaces it.
const STABLE_HASH_SINCE: [u32; 3] = [2, 29, 3];

#[derive(Clone)]
pub(crate) struct Service<'a> {
    pub(crate) host: &'a Host,
    /// For the commands that the operator is advised to run.
    pub(crate) flags: &'a ComposeFlags,
    pub(crate) model: Model,
    /// With the services that `docker compose up` would start, and those of other profiles that run or are stopped workers.
    pub(crate) project: Project,
    pub(crate) name: &'a str,
    pub(crate) definition: Definition,
    /// See [`STABLE_HASH_SINCE`].
    is_old_compose: bool,
}

impl<'a> Service<'a> {
    /// Reads the file. `unfinished` takes the project's name, and returns the services that an unfinished release may have stopped.
    pub(crate) async fn read(
        host: &'a Host,
        flags: &'a ComposeFlags,
        name: &'a str,
        unfinished: impl FnOnce(&str) -> Result<Vec<String>>,
    ) -> Result<Self> {
        let mut draft = Draft::read(host, flags, name).await?;
        let filters = [filter("project", draft.project_name()), filter("oneoff", "False")];
        let format = r#"--format={{.State}} {{.Label "com.docker.compose.service"}}"#;
        let all =
            host.docker(&["ps", "--all", "--filter", &filters[0], "--filter", &filters[1], format]).await?;
        for (state, service) in BTreeSet::from_iter(all.lines().filter_map(|line| line.split_once(' '))) {
            let is_down = matches!(state, "created" | "exited");
            draft.include(service, |definition| !is_down || definition.restarts_always()).await;
        }
        for service in unfinished(draft.project_name())? {
            draft.include(&service, |_| true).await;
        }

        let (model, project) = draft.resolve().await?;
        let is_old_compose = is_old_compose(&host.docker(&["compose", "version", "--short"]).await?);
        let definition = project.definition(name);
        Ok(Self { host, flags, model, project, name, definition, is_old_compose })
    }

    /// Returns another service of the project.
    pub(crate) fn other<'b>(&'b self, name: &'b str) -> Service<'b> {
        Service { name, definition: self.project.definition(name), ..self.clone() }
    }

    /// Fails if it has none.
    pub(crate) fn labels(&self) -> Result<Labels> {
        required(self.name, Labels::parse(&self.definition.labels, &[].into()))
    }

    pub(crate) fn copied_file(&self) -> Option<String> {
        self.project.copied_file(&self.definition)
    }

    /// Says how the operator makes the file describe the old version again.
    pub(crate) fn undo_advice(&self) -> &'static str {
        if self.definition.build.is_some() { "undo your edit and build again" } else { "undo your edit" }
    }

    pub(crate) fn replica_name(&self, number: usize) -> String {
        format!("{}-{}-{number}", self.project.name, self.name)
    }

    /// Includes those of hooks and of `docker compose run`.
    pub(crate) async fn containers_of_project(&self) -> Result<Vec<Container>> {
        self.host.containers(&[filter("project", &self.project.name)]).await
    }

    /// Includes the stopped ones, but not those of `docker compose run`.
    pub(crate) async fn containers(&self) -> Result<Vec<Container>> {
        self.containers_of(self.name).await
    }

    pub(crate) async fn containers_of(&self, service: &str) -> Result<Vec<Container>> {
        self.list(service, filter("oneoff", "False")).await
    }

    /// Returns them in the order of the services.
    pub(crate) async fn containers_of_all(&self, services: &[String]) -> Result<Vec<Container>> {
        let all = match services {
            [] => Vec::new(),
            [only] => self.containers_of(only).await?,
            _ => {
                self.host
                    .containers(&[filter("project", &self.project.name), filter("oneoff", "False")])
                    .await?
            }
        };
        let own =
            services.iter().flat_map(|name| all.iter().filter(move |container| container.service() == name));
        Ok(own.cloned().collect())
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
        let ids = Vec::from_iter(containers.iter().map(Container::id));
        let mut current = self.host.inspect_existing("container", &ids).await?;
        if current.len() < containers.len() {
            // Unlike that command, this one tells a removed container from a failure of the engine.
            current = self.containers_of_project().await?;
            current.retain(|container| container.is_in(containers));
        }
        Ok(current)
    }

    /// Returns those of a service's `count` containers that `docker compose up` would replace, or `None` if its dry run fails.
    pub(crate) async fn would_recreate(
        &self,
        service: &str,
        count: usize,
    ) -> Result<Option<BTreeSet<String>>> {
        let scales = [(service, count)];
        match self.dry_run(&scales, &[NO_DEPS]).await?.recreated() {
            Some(alone) if !alone.is_empty() && self.has_two_hashes(service) => {
                Ok(self.dry_run(&scales, &[]).await?.recreated().map(|plain| &plain & &alone))
            }
            alone => Ok(alone),
        }
    }

    /// `scales` has the services, each with the number of its containers.
    pub(crate) async fn dry_run(&self, scales: &[(&str, usize)], flags: &[&str]) -> Result<DryRun> {
        let services = at_scale(scales);
        let arguments = flags.iter().copied().chain(services.iter().map(String::as_str));
        DryRun::of_up(self.host, &self.model, &Vec::from_iter(arguments)).await
    }

    /// Returns true if Compose may recreate an unchanged service because the same command names its dependencies.
    pub(crate) fn follows_dependencies(&self, service: &str) -> bool {
        self.has_two_hashes(service) || self.project.definition(service).refers_to_containers()
    }

    fn has_two_hashes(&self, service: &str) -> bool {
        self.is_old_compose
            && self.project.services.get(service).is_some_and(|own| !own.depends_on.is_empty())
    }

    /// Runs `docker compose up --no-start` for one service, and disturbs no other. An old Compose gets no `--no-deps` unless it would
    /// then touch a dependency, such as an edited database.
    pub(crate) async fn create_containers(&self, service: &str, flags: &[&str]) -> Result<()> {
        let mut command = [&["--progress=quiet"], UP, &["--no-start"], flags, &[service]].concat();
        if !self.has_two_hashes(service) || self.would_disturb_others(service, flags).await? {
            command.push(NO_DEPS);
        }
        self.compose(&command).await
    }

    async fn would_disturb_others(&self, service: &str, flags: &[&str]) -> Result<bool> {
        let plan = DryRun::of_up(self.host, &self.model, &[flags, &[service]].concat()).await?;
        let own = self.containers_of(service).await?;
        let mut disturbed = plan.containers(&["Recreate", "Stopping", "Removing"]);
        Ok(!plan.has_succeeded || disturbed.any(|name| own.iter().all(|container| container.name() != name)))
    }

    /// Creates `count` containers beside the `existing` ones, and returns them.
    pub(crate) async fn create_beside(&self, existing: &[Container], count: usize) -> Result<Vec<Container>> {
        let not_created = |cause: &str| {
            CommandError::RolloutFailed(format!("cannot create a container of {}: {cause}", self.name))
        };
        let scale = scale(self.name, existing.len() + count);
        let flags = [&["--no-recreate", &scale], LOCAL_IMAGE].concat();
        self.create_containers(self.name, &flags).await.map_err(|error| not_created(&error.describe().0))?;

        let mut created = self.containers().await?;
        created.retain(|container| !container.is_in(existing));
        if created.is_empty() { Err(not_created("another command has removed it")) } else { Ok(created) }
    }

    /// Compose can only start all containers. An old one may have been stopped for a reason, such as a migration.
    pub(crate) async fn start_beside(&self, new: &[Container], old: &[Container]) -> Result<()> {
        if self.project.addition(&self.definition).is_none() && old.iter().any(Container::is_halted) {
            return self.apply("start", new).await;
        }
        self.up(self.name, &["--detach", "--no-recreate", &scale(self.name, new.len() + old.len())]).await
    }

    /// Lets Compose stop and replace the `old` containers, hand their anonymous volumes over, run the hooks, and start `count`.
    pub(crate) async fn replace(&self, old: &[Container], count: usize) -> Result<()> {
        let mut recreate = recreate_flag(old);
        if self.has_two_hashes(self.name) {
            self.create_in_place(old, count).await?;
            recreate = "--no-recreate";
        }
        self.up(self.name, &["--detach", recreate, &scale(self.name, count)]).await
    }

    /// As [`Self::replace`], but starts nothing.
    pub(crate) async fn create_in_place(&self, old: &[Container], count: usize) -> Result<()> {
        let flags = [recreate_flag(old), &scale(self.name, count)];
        self.create_containers(self.name, &[LOCAL_IMAGE, &flags].concat()).await
    }

    /// Returns true if removing the container would orphan an anonymous volume.
    pub(crate) fn holds_volume(&self, container: &Container) -> bool {
        self.project.anonymous_volumes(container).next().is_some()
    }

    /// Runs `docker compose up` for one service alone.
    pub(crate) async fn up(&self, service: &str, flags: &[&str]) -> Result<()> {
        self.compose(&[&["--progress=quiet"], UP, &[NO_DEPS], LOCAL_IMAGE, flags, &[service]].concat()).await
    }

    pub(crate) async fn compose(&self, arguments: &[&str]) -> Result<()> {
        self.host.compose(&self.model.command(arguments)).await
    }

    /// Runs a command such as `docker stop`.
    pub(crate) async fn apply(&self, command: &str, containers: &[Container]) -> Result<()> {
        if !containers.is_empty() {
            let ids = containers.iter().map(Container::id);
            self.host.docker(&Vec::from_iter([command].into_iter().chain(ids))).await?;
        }
        Ok(())
    }

    /// Stops containers so that no reboot starts them, as it would with `restart: always` or `on-failure`.
    pub(crate) async fn stop_for_good(&self, containers: &[Container]) -> Result<()> {
        let returning = containers.iter().filter(|container| container.returns_after_reboot());
        let ids = Vec::from_iter(returning.map(Container::id));
        if !ids.is_empty() {
            // If an operator starts one again, it still recovers from a crash.
            self.host.docker(&[&["update", "--restart=unless-stopped"], ids.as_slice()].concat()).await?;
        }
        self.apply("stop", containers).await
    }

    /// Stops and removes those of the containers that still exist.
    pub(crate) async fn remove(&self, containers: &[Container]) -> Result<()> {
        let remaining = self.refresh(containers).await?;
        self.apply("stop", &remaining).await?;
        self.apply("rm", &remaining).await
    }

    /// Returns the version that the agent gives a container.
    pub(crate) fn version_of(&self, container: &Container, image: &Image) -> Result<ServiceVersion> {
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

fn recreate_flag(old: &[Container]) -> &'static str {
    if old.is_empty() { "--no-recreate" } else { "--force-recreate" }
}

fn filter(label: &str, value: &str) -> String {
    format!("label=com.docker.compose.{label}={value}")
}

pub(crate) fn scale(service: &str, count: usize) -> String {
    format!("--scale={service}={count}")
}

/// Returns the arguments of `up` for these services, with these numbers of containers.
pub(crate) fn at_scale(scales: &[(&str, usize)]) -> Vec<String> {
    scales.iter().flat_map(|&(name, count)| [scale(name, count.max(1)), name.to_owned()]).collect()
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

/// Returns true if one of a service's `replicas` has never started, and can be removed. One that has replaced its predecessor cannot,
/// because nothing else leads to its anonymous volumes.
pub(crate) fn is_leftover(container: &Container, replicas: &[Container]) -> bool {
    let has_predecessor =
        replicas.iter().any(|other| other.has_started() && other.number() == container.number());
    !container.has_started() && (has_predecessor || !container.is_replacement())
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
