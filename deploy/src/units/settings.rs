//! Combines the command line with the previous or the recovered version into the definition of a new one.

mod recovered;
mod reuse;

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::Args;
use kenger_types::HealthPath;

use super::cleanup::RELEASES_KEPT;
use super::definition::{Definition, Invocation};
use super::interpreters::{self, Findings};
use super::lifecycle::{CommandFlags, Lifecycle, LifecycleFlags};
use super::links::Link;
use super::program::Program;
use super::release::Release;
use super::repair::warn_of_links_to_siblings;
use super::resolve::Location;
use super::unit::{Unit, UnitState};
use super::variables::{self, Scope, VariableFlags};
use super::{installed, link_warnings, names, resolve};
use crate::driver::registry::Registry;
use crate::process::terminal::{say, warn};
use crate::{CommandError, Result};

#[derive(Args, Default)]
pub(super) struct Settings {
    /// Directory in which the program runs [default: the current one]
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// Set a variable; NAME alone takes the value from this shell. The flag can be repeated
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    pub(super) env: Vec<String>,
    #[command(flatten)]
    pub(super) variables: VariableFlags,
    /// Run the program as this user [default: a new user for the namespace]
    #[arg(long, value_name = "NAME")]
    pub(super) user: Option<String>,
    /// Path of the health check [default: /, unless the namespace has another one]
    #[arg(long, value_name = "PATH")]
    pub(super) health_path: Option<HealthPath>,
    /// Directory of an earlier version of `kenger files` that this machine has not run. `kenger restore` prints it
    #[arg(long, value_name = "DIR")]
    pub(super) assets_from: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) commands: CommandFlags,
    #[command(flatten)]
    pub(super) lifecycle: LifecycleFlags,
    /// The program and its arguments [default: those of the current version]. It must listen on the port in the variable PORT.
    /// Variables and other settings are reused either way. A first version may have only workers
    #[arg(value_name = "PROGRAM", last = true)]
    pub(super) program: Vec<OsString>,
    /// Set by `kenger app set`: the version runs the previous one's program, wherever its links lead now.
    #[arg(skip)]
    pub(super) keeps_code: bool,
    #[arg(skip)]
    pub(super) location: OnceLock<Location>,
}

impl Settings {
    /// Resolves `--dir` at the first call.
    pub(super) fn location(&self) -> Result<&Location> {
        if let Some(location) = self.location.get() {
            return Ok(location);
        }
        let location = resolve::location(self.dir.as_deref())?;
        Ok(self.location.get_or_init(|| location))
    }

    pub(super) async fn resolve(
        &self,
        unit: Unit,
        previous: Option<&Release>,
        registry: &Registry,
    ) -> Result<Definition> {
        let location = self.location()?;
        let directory = resolve::directory(Some(&location.directory))?;
        let mut links = Vec::from_iter(location.link.clone());
        links.extend(previous.into_iter().flat_map(|previous| inherited_links(previous, &directory)));

        let versions =
            Vec::from_iter(Release::all(&unit.namespace)?.into_iter().map(|release| release.directory));
        let old = match previous.map(|previous| installed::definition(previous, registry)) {
            // A unit that cannot be read must not prevent its replacement.
            Some(Err(error)) if !self.program.is_empty() => {
                warn(&format!("no variables or settings are reused: {}", error.describe().0));
                None
            }
            old => old.transpose()?,
        };
        let has_command = !self.program.is_empty() || (previous.is_none() && self.commands.adds_worker());
        let recovered = if has_command { recovered::find(&unit, previous.is_none())? } else { None };

        let mut definition = match old.clone().filter(|_| recovered.is_none()) {
            Some(old) => self.reuse(old, unit, directory, &links, &versions)?,
            None => Definition {
                unit,
                invocation: Invocation { search_path: shell_search_path(), ..Invocation::default() },
                directory,
                variables: Vec::new(),
                endpoints: registry.endpoints(),
                lifecycle: Lifecycle::default(),
            },
        };

        if let Some((name, arguments)) = self.program.split_first() {
            if !definition.has_port() {
                definition.invocation.health_path = registry.default_health_path().await?;
            }
            definition.invocation.set_program(Program::find(name, &definition.directory, &links)?);
            definition.invocation.arguments = arguments.to_vec();
            definition.invocation.search_path = shell_search_path();
        }

        // Always kept, because two instances could corrupt the data.
        definition.lifecycle.stop_first = previous.is_some_and(|previous| previous.lifecycle.stop_first);
        if let Some(recovered) = recovered {
            say(&format!(
                "keeping the recovered variables and settings of {}, unless a flag such as --unset changes them",
                recovered.version
            ));
            self.inherit(recovered, &mut definition)?;
        }
        definition.adopt_links(links);
        self.apply(&mut definition)?;
        definition.check()?;
        definition.invocation.assets_from = self.earlier_directories(&definition)?;

        if let Some(old) = &old {
            warn_of_links_to(old, &definition);
            self.warn_of_earlier_directories(&definition)?;
        } else if definition.links().is_empty() {
            warn_of_links_to_siblings(&definition);
        }
        if !self.keeps_code && !matches!(definition.unit.state().await?, UnitState::Ready) {
            self.reject_foreign_code(&definition, old.as_ref(), &versions)?;
        }
        Ok(definition)
    }

    /// Fails if the version would run another version's files, now or after a reboot.
    fn reject_foreign_code(
        &self,
        new: &Definition,
        old: Option<&Definition>,
        versions: &[PathBuf],
    ) -> Result<()> {
        let Findings { mut errors, warnings } = interpreters::inspect(new, versions);
        errors.extend(link_warnings::missing_dir(new));
        let inherited = old.filter(|_| self.program.is_empty());
        errors.extend(inherited.and_then(|old| link_warnings::inherited_program(old, new)));

        if !errors.is_empty() {
            return Err(CommandError::Usage(errors.join("\n")));
        }
        warnings.iter().for_each(|warning| warn(warning));
        Ok(())
    }

    /// Returns the directories of the versions that have served, here or on a lost server.
    fn earlier_directories(&self, definition: &Definition) -> Result<Vec<PathBuf>> {
        if !definition.is_file_server() {
            let problem = CommandError::Usage("--assets-from applies only to `kenger files`".to_owned());
            return if self.assets_from.is_empty() { Ok(Vec::new()) } else { Err(problem) };
        }

        let served =
            Release::all(&definition.unit.namespace)?.into_iter().filter(|release| release.outcome.is_good());
        let named = self.assets_from.iter().chain(&definition.invocation.assets_from).cloned();
        let mut directories = Vec::new();
        for path in served.map(|release| release.directory).chain(named) {
            if path != definition.directory && !directories.contains(&path) {
                directories.push(resolve::check_path(std::path::absolute(path)?)?);
            }
        }
        directories.truncate(RELEASES_KEPT);
        Ok(directories)
    }

    pub(super) fn apply(&self, definition: &mut Definition) -> Result<()> {
        let link = self.location.get().map(|location| location.link.as_slice());
        let scope = if self.keeps_code { Scope::Set } else { Scope::Deployment };
        self.variables.apply(&self.env, link.unwrap_or_default(), scope, definition)?;
        if self.keeps_code {
            variables::unapplied_edits(definition).inspect(|warning| warn(warning));
        }

        if let Some(user) = &self.user {
            let is_default = *user == names::user(&definition.unit.namespace);
            definition.invocation.user =
                (!is_default).then(|| resolve::unprivileged_user(user)).transpose()?;
        }
        definition.invocation.health_path =
            self.health_path.clone().or(definition.invocation.health_path.take());
        self.lifecycle.apply(&mut definition.lifecycle);
        self.commands.apply(&mut definition.lifecycle)?;
        definition.adopt_links(definition.links_to(&definition.directory));
        Ok(())
    }

    /// Reused settings keep naming a directory that will be deleted.
    fn warn_of_earlier_directories(&self, new: &Definition) -> Result<()> {
        let remedy =
            if new.is_file_server() { "; --immutable serves earlier assets automatically" } else { "" };
        let mut settings = new.settings();
        if !self.program.is_empty() {
            settings.remove("-- PROGRAM");
        }

        for Release { directory, version, .. } in Release::all(&new.unit.namespace)? {
            let sibling = Path::new("..").join(directory.file_name().unwrap_or_default());
            for (name, text) in &settings {
                if !new.directory.starts_with(&directory)
                    && (mentions(text, &directory) || mentions(text, &sibling))
                {
                    warn(&format!(
                        "{name} still refers to {}, the directory of {version}{remedy}",
                        directory.display()
                    ));
                }
            }
        }
        Ok(())
    }
}

fn shell_search_path() -> OsString {
    env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into())
}

fn inherited_links(previous: &Release, directory: &Path) -> Vec<Link> {
    previous.invocation.links.iter().filter_map(|link| link.moved(&previous.directory, directory)).collect()
}

/// Such a link was never seen to stand for the deployed directory, so it may be meant to lead to the old one.
fn warn_of_links_to(old: &Definition, new: &Definition) {
    let links =
        new.links_to(&old.directory).into_iter().filter(|link| !new.directory.starts_with(&link.target));
    for path in BTreeSet::from_iter(links.map(|link| link.path)) {
        if new.links().iter().all(|own| own.path != path) {
            warn(&format!(
                "the settings name the link {path}, which leads to the files of {}; if it should lead to those of {}, \
                 switch it before you deploy",
                old.unit.version, new.unit.version
            ));
        }
    }
}

/// Returns true if the text has this directory, or a path in it.
fn mentions(text: &str, directory: &Path) -> bool {
    let continues_name = |char: char| char.is_alphanumeric() || "._-".contains(char);
    text.match_indices(&*directory.to_string_lossy()).any(|(start, found)| {
        !text[..start].ends_with(continues_name) && !text[start + found.len()..].starts_with(continues_name)
    })
}
