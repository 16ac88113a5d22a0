//! The containers of one Compose service, and the commands that change them. None of these removes a volume.

use clap::Args;
use kenger_types::ServiceVersion;

use super::definition::{Definition, Project};
use super::host::{Host, decode};
use crate::machine::compose::container::{Container, Image};
use crate::machine::compose::labels::Labels;
use crate::machine::compose::version;
use crate::machine::{CommandError, Result};

const LOG_LINES: &str = "20";

#[derive(Args)]
#[command(next_help_heading = "Options of docker compose")]
pub(super) struct ComposeFlags {
    /// A Compose file; can be repeated
    #[arg(short, long, value_name = "FILE")]
    file: Vec<String>,
    /// The project's name
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// The project's directory
    #[arg(long, value_name = "DIR")]
    project_directory: Option<String>,
    /// A file to read instead of .env; can be repeated
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
}

impl ComposeFlags {
    fn command<'a>(&'a self, arguments: &[&'a str]) -> Vec<&'a str> {
        let mut words = vec!["compose"];
        for (flag, values) in [
            ("--file", self.file.as_slice()),
            ("--project-name", self.project_name.as_slice()),
            ("--project-directory", self.project_directory.as_slice()),
            ("--env-file", self.env_file.as_slice()),
        ] {
            words.extend(values.iter().flat_map(|value| [flag, value]));
        }
        [&words, arguments].concat()
    }
}

pub(super) struct Service<'a> {
    pub(super) host: &'a Host,
    flags: &'a ComposeFlags,
    pub(super) project: String,
    pub(super) name: &'a str,
    pub(super) definition: Definition,
    pub(super) labels: Labels,
    /// What a container lacks unless Compose creates and starts it.
    pub(super) addition: Option<String>,
}

impl<'a> Service<'a> {
    pub(super) async fn read(host: &'a Host, flags: &'a ComposeFlags, name: &'a str) -> Result<Self> {
        let json = host.docker(&flags.command(&["config", "--format", "json", name])).await;
        let mut project: Project = decode(&json.map_err(|error| CommandError::Usage(error.describe().0))?)?;
        let mut definition = project.services.remove(name).unwrap_or_default();
        definition
            .depends_on
            .retain(|other, dependency| dependency.required && project.has_containers_for(other));
        let labels = required(name, Labels::parse(&definition.labels, &[].into()))?;
        let addition = project.addition_to(&definition);
        Ok(Self { host, flags, project: project.name, name, definition, labels, addition })
    }

    /// Includes the stopped ones, but not those of `docker compose run`.
    pub(super) async fn containers(&self) -> Result<Vec<Container>> {
        self.containers_of(self.name).await
    }

    pub(super) async fn containers_of(&self, service: &str) -> Result<Vec<Container>> {
        let filters = [("project", self.project.as_str()), ("service", service), ("oneoff", "False")];
        let [project, service, oneoff] =
            filters.map(|(key, value)| format!("--filter=label=com.docker.compose.{key}={value}"));
        let ids = self.host.docker(&["ps", "--all", "--quiet", &project, &service, &oneoff]).await?;
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        decode(
            &self
                .host
                .docker(&Vec::from_iter(["container", "inspect"].into_iter().chain(ids.lines())))
                .await?,
        )
    }

    /// Removes the containers that have never started, and returns the others.
    pub(super) async fn remove_unstarted(&self) -> Result<Vec<Container>> {
        let mut containers = self.containers().await?;
        let unstarted =
            Vec::from_iter(containers.extract_if(.., |container| container.state.status == "created"));
        self.apply("rm", &unstarted).await?;
        Ok(containers)
    }

    /// Returns a container that Compose would stop for a new one. Despite `--no-recreate`, it stops all those in a network whose
    /// definition has changed. The hash that decides this is internal to Compose, so only a dry run tells.
    pub(super) async fn would_stop(&self, existing: usize) -> Result<Option<String>> {
        let scale = self.scale(existing + 1);
        let command = ["--dry-run", "--progress=plain", "up", "--no-start"];
        let plan = self.host.docker_unchecked(&self.beside(&command, &scale)).await?;

        let words = Vec::from_iter(plan.split_whitespace());
        let event = words.windows(3).find(|event| matches!(event, ["Container", _, "Stopping"]));
        Ok(event.map(|event| event[1].to_owned()))
    }

    /// Creates one container beside the existing ones. This may pull or build the image, so it shows its progress.
    pub(super) async fn create_first(&self, existing: usize) -> Result<()> {
        self.up(&["up", "--no-start"], existing + 1).await
    }

    /// Creates containers from the file until the service has `count`. They get the first one's image whatever the
    /// `pull_policy` is, or they would count as old.
    pub(super) async fn create(&self, count: usize) -> Result<()> {
        self.up(&["--progress=quiet", "up", "--no-start", "--no-build", "--pull=never"], count).await
    }

    /// Compose can only start all containers. An old one may have been stopped for a reason, such as a migration.
    pub(super) async fn start(&self, new: &[Container], old: &[Container]) -> Result<()> {
        if self.addition.is_none() && old.iter().any(Container::is_halted) {
            return self.apply("start", new).await;
        }

        let count = new.len() + old.len();
        self.up(&["--progress=quiet", "up", "--detach", "--no-build", "--pull=never"], count).await
    }

    async fn up(&self, command: &[&str], count: usize) -> Result<()> {
        self.host.docker(&self.beside(command, &self.scale(count))).await.map(drop)
    }

    fn scale(&self, count: usize) -> String {
        format!("--scale={}={count}", self.name)
    }

    /// Completes an `up` command, so that it leaves the existing containers alone.
    fn beside<'b>(&'b self, command: &[&'b str], scale: &'b str) -> Vec<&'b str> {
        self.flags.command(&[command, &["--no-deps", "--no-recreate", scale, self.name]].concat())
    }

    /// Runs a command such as `docker stop`.
    pub(super) async fn apply(&self, command: &str, containers: &[Container]) -> Result<()> {
        if !containers.is_empty() {
            let ids = containers.iter().map(Container::id);
            self.host.docker(&Vec::from_iter([command].into_iter().chain(ids))).await?;
        }
        Ok(())
    }

    /// Returns the version that the agent gives a container.
    pub(super) async fn version_of(&self, container: &Container) -> Result<ServiceVersion> {
        let [image]: [Image; 1] =
            decode(&self.host.docker_quietly(&["image", "inspect", &container.image]).await?)?;
        let labels = required(self.name, Labels::parse(&container.config.labels, &image.config.labels))?;
        Ok(version::of(container, &labels, &image.root_fs.layers)?)
    }

    pub(super) async fn last_log_lines(&self, container: &Container) -> String {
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

fn required(service: &str, labels: Result<Option<Labels>, String>) -> Result<Labels> {
    let labels =
        labels.map_err(|error| CommandError::Usage(format!("{service} has a wrong label: {error}")))?;
    labels.ok_or_else(|| CommandError::Usage(format!("{service} needs the labels kenger.ns and kenger.port")))
}

/// Returns true if `docker compose up` would take one container for the other.
pub(super) fn are_alike(one: &Container, other: &Container) -> bool {
    one.image == other.image && one.compose_label("config-hash") == other.compose_label("config-hash")
}

/// Returns the scale at which a service runs, also while it has the containers of two versions.
pub(super) fn replicas_of(containers: &[Container]) -> Option<usize> {
    let running = || containers.iter().filter(|container| container.is_running());
    running().map(|one| running().filter(|other| are_alike(one, other)).count()).max()
}
