//! The resolved Compose model of one command. The user's files are read once, and every later command of Compose gets the result
//! on its standard input. So an edit, as by the next `git pull`, has no effect on a release that has begun.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::environment::Environment;
use super::host::{Host, decode, unreadable};
use crate::containers::release::project::definition::Definition;
use crate::containers::release::project::graph::Project;
use crate::containers::release::request::ComposeFlags;
use crate::process::terminal::warn;
use crate::{CommandError, Result};

const CONFIG: [&str; 2] = ["config", "--format=json"];
/// Fails for a value that Compose prints in a form that it cannot read. Each of its releases has other ones.
const CHECK: &[&str] = &["compose", "--file=-", "--env-file=/dev/null", "--profile=*", "config", "--quiet"];

/// What has been read so far.
pub(crate) struct Draft<'a> {
    host: &'a Host,
    flags: &'a ComposeFlags,
    config: Value,
    /// Those of the services that `docker compose up` would not start.
    inactive: Vec<String>,
}

impl<'a> Draft<'a> {
    /// Reads the services that `docker compose up` would start, and the named one.
    pub(crate) async fn read(host: &'a Host, flags: &'a ComposeFlags, service: &str) -> Result<Self> {
        let whole = host.docker(&flags.command(&CONFIG)).await;
        let config = whole.as_deref().map_or_else(|_| Ok(json!({})), decode)?;
        let mut draft = Self { host, flags, config, inactive: Vec::new() };

        match (draft.add(service, |_| true).await, whole) {
            (Ok(_), Ok(_)) => {}
            // Another service may lack its `env_file`.
            (Ok(_), Err(_)) => warn(&format!(
                "Compose cannot read the whole file, so this command sees only {service}, what it needs, and the services that run"
            )),
            (Err(error), Ok(_)) | (Err(_), Err(error)) => {
                return Err(CommandError::Usage(error.describe().0));
            }
        }
        Ok(draft)
    }

    pub(crate) fn project_name(&self) -> &str {
        self.config["name"].as_str().unwrap_or_default()
    }

    /// Also reads this service, if the file has it and it is wanted.
    pub(crate) async fn include(&mut self, service: &str, is_wanted: impl Fn(&Definition) -> bool) {
        let added = self.add(service, is_wanted).await.unwrap_or_default();
        let has_profile = |name: &String| self.config["services"][name]["profiles"].is_array();
        self.inactive.extend(added.into_iter().filter(has_profile));
    }

    /// Returns the new services. Naming one enables its profile, and Compose then prints only what that one needs.
    async fn add(&mut self, service: &str, is_wanted: impl Fn(&Definition) -> bool) -> Result<Vec<String>> {
        if self.config["services"][service].is_object() {
            return Ok(Vec::new());
        }

        let more = self.host.compose_json(&self.flags.command(&[&CONFIG[..], &[service]].concat())).await?;
        if !is_wanted(&decode(&more["services"][service].to_string())?) {
            return Ok(Vec::new());
        }

        let mut added = keys(&more["services"]);
        added.retain(|name| self.config["services"][name].is_null());

        self.config["name"] = more["name"].clone();
        for section in ["services", "networks", "volumes", "configs", "secrets", "models"] {
            for name in keys(&more[section]) {
                if self.config[section][&name].is_null() {
                    self.config[section][&name] = more[section][&name].clone();
                }
            }
        }
        self.config.as_object_mut().into_iter().for_each(|config| config.retain(|_, value| !value.is_null()));
        Ok(added)
    }

    /// Reads the last things that need the user's files.
    pub(crate) async fn resolve(self) -> Result<(Model, Project)> {
        let Self { host, flags, mut config, inactive } = self;
        let mut project = Project::parse(&config.to_string()).map_err(|error| unreadable(&error))?;
        for (name, definition) in &mut project.services {
            definition.is_inactive = inactive.contains(name);
        }

        let all = host.docker_quietly(&flags.command(&["--profile=*", "config", "--services"])).await;
        // The other lines are warnings.
        let all =
            all.iter().flat_map(|all| all.lines()).filter(|line| !line.is_empty() && !line.contains(' '));
        let unread =
            Vec::from_iter(all.filter(|name| !project.services.contains_key(*name)).map(str::to_owned));
        // Otherwise their containers would be orphans, and an optional dependency on one an error.
        let optional = project.services.values().flat_map(|definition| definition.depends_on.keys());
        for name in unread.iter().chain(optional).filter(|name| !project.services.contains_key(*name)) {
            config["services"][name] = unread_service();
        }

        let environment = Environment::read(host, flags, &config).await?;
        let profiles =
            BTreeSet::from_iter(project.services.values().flat_map(|definition| &definition.profiles));
        let profiles = Vec::from_iter(profiles.into_iter().map(|profile| format!("--profile={profile}")));
        let piped = vec![
            "compose".to_owned(),
            "--file=-".to_owned(),
            format!("--project-name={}", project.name),
            format!("--project-directory={}", environment.directory),
        ];

        host.set_input(&config).await?;
        let is_frozen = host.docker_quietly(CHECK).await.is_ok();
        let mut command = piped.clone();
        if is_frozen {
            environment.freeze(host, &mut config).await?;
            host.set_input(&config).await?;
        } else {
            warn(
                "Compose rejects its own copy of the project, so this command uses your files; do not edit them or build until it has ended",
            );
            command = flags.command(&[]).into_iter().map(str::to_owned).collect();
            for name in keys(&config["services"]) {
                config["services"][name] = unread_service();
            }
        }
        command.extend(profiles);
        Ok((Model { config: Arc::new(Mutex::new(config)), command, piped, is_frozen, unread }, project))
    }
}

/// It has secrets, so it is neither printed nor stored.
#[derive(Clone)]
pub(crate) struct Model {
    config: Arc<Mutex<Value>>,
    /// The first arguments of `docker`.
    command: Vec<String>,
    /// Those with which Compose reads `config`.
    piped: Vec<String>,
    /// If not, commands read the user's files, and `config` has only the names of the services.
    pub(crate) is_frozen: bool,
    /// The file's other services, which only a profile enables.
    pub(crate) unread: Vec<String>,
}

impl Model {
    /// Returns the arguments of `docker` for a command of Compose.
    pub(crate) fn command<'a>(&'a self, arguments: &[&'a str]) -> Vec<&'a str> {
        self.command.iter().map(String::as_str).chain(arguments.iter().copied()).collect()
    }

    /// Sets fields of a service. Returns a model that has them even if this one is not frozen.
    pub(crate) async fn set(&self, host: &Host, service: &str, fields: Value) -> Result<Self> {
        let mut config = self.config.lock().await;
        for name in keys(&fields) {
            config["services"][service][&name] = fields[&name].clone();
        }
        host.set_input(&config).await?;
        Ok(Self { command: self.piped.clone(), ..self.clone() })
    }
}

/// Returns a service that only keeps its name known.
fn unread_service() -> Value {
    json!({"image": "none", "profiles": ["kenger-unread"]})
}

fn keys(object: &Value) -> Vec<String> {
    object.as_object().into_iter().flat_map(|fields| fields.keys().cloned()).collect()
}
