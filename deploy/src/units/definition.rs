//! How one version runs: its command, variables and settings.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use kenger_types::HealthPath;
use kenger_types::inventory::{DeploymentRecord, VersionSettings};
use kenger_types::text::shell_word;
use nix::unistd::User;
use serde::{Deserialize, Serialize};

use super::env_files::EnvFiles;
use super::environment::Variable;
use super::lifecycle::Lifecycle;
use super::links::Link;
use super::names;
use super::program::Program;
use super::unit::Unit;
use crate::{CommandError, Result};

/// Interpreters that version managers install in a home directory.
const RUNTIMES: [&str; 6] = ["node", "bun", "deno", "python3", "ruby", "java"];
/// The flags that do not apply to workers.
pub(super) const PORT_FLAGS: [&str; 4] =
    ["--health-path", "--start-timeout", "--hang-timeout", "--keep-assets"];

/// Everything that the files of its units contain.
#[derive(Clone)]
pub(super) struct Definition {
    pub(super) unit: Unit,
    /// From [`directory`](super::resolve::directory).
    pub(super) directory: PathBuf,
    pub(super) invocation: Invocation,
    /// From [`merge`](super::environment::merge).
    pub(super) variables: Vec<Variable>,
    pub(super) endpoints: Vec<String>,
    pub(super) lifecycle: Lifecycle,
}

/// How the program is started and checked. Stored as JSON.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Invocation {
    /// See [`Program::resolved`]. `None` if there are only workers.
    pub(super) program: Option<PathBuf>,
    /// See [`Program::typed`]. `None` without a program.
    pub(super) typed_program: Option<PathBuf>,
    pub(super) arguments: Vec<OsString>,
    /// The variable `PATH`.
    pub(super) search_path: OsString,
    /// `None` for the namespace's user.
    pub(super) user: Option<String>,
    /// `None` for the namespace's path.
    pub(super) health_path: Option<HealthPath>,
    /// The directories of earlier versions, for `kenger files`.
    #[serde(default)]
    pub(super) assets_from: Vec<PathBuf>,
    /// The links that stand for the version's directory.
    pub(super) links: Vec<Link>,
    /// Its settings may name further ones, which [`pin_links`](super::repair::pin_links) finds.
    #[serde(default)]
    pub(super) has_unknown_links: bool,
    /// Earlier releases have another format under the name `env_files`.
    #[serde(default, rename = "variable_sources")]
    pub(super) env_files: EnvFiles,
    /// Grows with each version that a command starts. Of two versions of a worker, that with the higher rank runs.
    #[serde(default)]
    pub(super) rank: u32,
}

impl Invocation {
    pub(super) fn set_program(&mut self, program: Program) {
        self.program = Some(program.resolved);
        self.typed_program = Some(program.typed);
    }
}

impl Definition {
    pub(super) fn user(&self) -> String {
        self.invocation.user.clone().unwrap_or_else(|| names::user(&self.unit.namespace))
    }

    /// Names what will probably go wrong although the program starts.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.invocation.arguments.iter().any(|argument| argument.to_string_lossy().contains("$PORT"))
            && !self
                .invocation
                .arguments
                .iter()
                .any(|argument| argument.as_bytes().starts_with(b"-") && argument.as_bytes().ends_with(b"c"))
        {
            warnings.push(
                "arguments are not expanded; to use $PORT, run `sh -c 'exec PROGRAM … $PORT'`".to_owned(),
            );
        }

        if self.has_port() && self.variable_names().contains(&"PORT") {
            warnings.push("the program gets its reserved port in PORT, instead of your value".to_owned());
        }

        let user = self.user();
        let uid = User::from_name(&user).ok().flatten().map(|user| user.uid.as_raw());
        let is_read_only = |path: &PathBuf| {
            let is_database = path
                .extension()
                .is_some_and(|it| ["db", "sqlite", "sqlite3"].iter().any(|known| it == *known));
            is_database && fs::metadata(path).is_ok_and(|it| Some(it.uid()) != uid && it.mode() & 0o022 == 0)
        };
        let files = fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|entry| entry.path());
        warnings.extend(files.filter(is_read_only).take(1).map(|database| {
            format!(
                "{user} cannot write to {}; keep data in $STATE_DIRECTORY, /var/lib/{}, which all versions share",
                database.display(),
                names::user(&self.unit.namespace)
            )
        }));
        warnings
    }

    /// Explains a failure that a runtime of nvm, pyenv or uv may have caused.
    pub(super) fn hidden_runtime_hint(&self) -> Option<String> {
        let programs = RUNTIMES.iter().filter_map(|name| {
            env::split_paths(&self.invocation.search_path)
                .map(|entry| entry.join(name))
                .find(|path| path.is_file())
        });
        let own = self
            .invocation
            .program
            .iter()
            .flat_map(|program| [program.with_file_name("python"), program.clone()]);
        let hidden = own.chain(programs).flat_map(fs::canonicalize).find(|path| {
            let is_hidden =
                path.starts_with("/root") || (path.starts_with("/home") && self.invocation.user.is_none());
            is_hidden && !path.starts_with(&self.directory)
        })?;
        Some(format!(
            "\n{} cannot read the installation of {}. If the application needs it, install it outside /root and /home, \
             such as in /opt, put that first in PATH, and repeat the command with `-- PROGRAM`.",
            self.user(),
            hidden.display()
        ))
    }

    /// Ignores timeouts, and also `PATH` and the members, which may differ between two logins.
    pub(super) fn runs_the_same_as(&self, other: &Self) -> bool {
        self.directory == other.directory
            && self.invocation.program == other.invocation.program
            && self.invocation.arguments == other.invocation.arguments
            && self.variables == other.variables
            && self.user() == other.user()
            && self.invocation.health_path == other.invocation.health_path
            && self.lifecycle.workers == other.lifecycle.workers
            && self.lifecycle.before == other.lifecycle.before
            && self.lifecycle.stop_first == other.lifecycle.stop_first
    }

    pub(super) fn variable_names(&self) -> Vec<&str> {
        self.variables.iter().map(|variable| variable.name.as_str()).collect()
    }

    pub(super) fn has_port(&self) -> bool {
        self.invocation.program.is_some()
    }

    pub(super) fn is_file_server(&self) -> bool {
        self.invocation.program.as_ref().is_some_and(|program| program.ends_with("kenger"))
            && self.invocation.arguments.first().is_some_and(|command| command == "files")
    }

    pub(super) fn keeps_assets(&self) -> bool {
        self.lifecycle.keep_assets.unwrap_or(self.is_file_server())
    }

    pub(super) fn words(&self) -> impl Iterator<Item = OsString> {
        self.invocation.program.iter().map(OsString::from).chain(self.invocation.arguments.clone())
    }

    /// Rejects settings that would have no effect.
    pub(super) fn check(&self) -> Result<()> {
        let settings = self.settings();
        let problem = match PORT_FLAGS.iter().find(|flag| settings.contains_key(**flag)) {
            _ if self.lifecycle.stop_first && self.lifecycle.keep_assets == Some(true) => {
                "--keep-assets needs two running versions, which --stop-first forbids; set one to false"
                    .to_owned()
            }
            _ if self.has_port() => return Ok(()),
            _ if self.lifecycle.workers.is_empty() => format!(
                "this machine has no command of {} to reuse; add `-- PROGRAM`, or --worker for a program without a port. \
                 Variables and workers are not copied from other machines; `kenger app status` lists them there",
                self.unit.namespace
            ),
            Some(flag) => format!("{flag} does not apply to workers; remove it, or add `-- PROGRAM`"),
            None => return Ok(()),
        };
        Err(CommandError::Usage(problem))
    }

    /// Returns the program and its arguments, for a shell.
    pub(super) fn command(&self) -> String {
        self.command_with(self.invocation.program.as_deref())
    }

    fn command_with(&self, program: Option<&Path>) -> String {
        let arguments = self.invocation.arguments.iter().map(OsString::as_os_str);
        let words = program.map(Path::as_os_str).into_iter().chain(arguments);
        words.map(|word| shell_word(&word.to_string_lossy())).collect::<Vec<_>>().join(" ")
    }

    /// Returns what the machines of a version should agree on. Their paths may differ.
    pub(super) fn settings(&self) -> VersionSettings {
        let Invocation { arguments, user, health_path, .. } = &self.invocation;
        let arguments = arguments.join(" ".as_ref()).to_string_lossy().into_owned();
        let mut settings = VersionSettings::from([("-- PROGRAM".to_owned(), arguments)]);
        settings.extend(self.variables.iter().cloned().map(|variable| (variable.name, variable.value)));
        settings.extend(self.lifecycle.flags().map(|(flag, value)| match value.split_once('=') {
            Some((name, _)) if flag == "worker" => (format!("--worker {name}"), value),
            _ => (format!("--{flag}"), value),
        }));

        settings.extend(user.clone().map(|user| ("--user".to_owned(), user)));
        let health_path = health_path.as_ref().map(ToString::to_string).filter(|path| path != "/");
        settings.extend(health_path.map(|path| ("--health-path".to_owned(), path)));
        settings
    }

    pub(super) fn record(&self) -> DeploymentRecord {
        let Unit { namespace, version, .. } = self.unit.clone();
        let mut record = DeploymentRecord::new(namespace, version, self.deploy_command(), self.settings());
        // It belongs to the application, so it may change while the version stays.
        record.overrides.extend(self.lifecycle.on_failure.map(|_| "--on-failure".to_owned()));
        record
    }

    /// Returns the line that deploys this version on another machine. It takes the variables' values from the shell.
    fn deploy_command(&self) -> String {
        let mut flags =
            vec![("version", self.unit.version.to_string()), ("dir", self.directory.display().to_string())];
        flags.extend(self.variables.iter().map(|variable| ("env", variable.name.clone())));
        flags.extend(self.invocation.user.clone().map(|user| ("user", user)));
        flags.extend(self.invocation.health_path.as_ref().map(|path| ("health-path", path.to_string())));
        flags.extend(self.lifecycle.flags());
        flags.extend(
            self.invocation.assets_from.iter().map(|path| ("assets-from", path.display().to_string())),
        );

        let flags: Vec<_> =
            flags.iter().map(|(name, value)| format!("--{name}={}", shell_word(value))).collect();
        let command = self.command_with(self.invocation.typed_program.as_deref());
        format!("kenger deploy {} {} -- {command}", self.unit.namespace, flags.join(" "))
    }
}

#[cfg(test)]
impl Definition {
    pub(super) fn example(directory: &Path) -> Self {
        Self {
            unit: Unit::new(&"shop".parse().unwrap(), &"v2".parse().unwrap()),
            directory: directory.to_owned(),
            invocation: Invocation { program: Some("app".into()), ..Invocation::default() },
            variables: Vec::new(),
            endpoints: Vec::new(),
            lifecycle: Lifecycle::default(),
        }
    }
}
