//! Combines the command line with the previous or the recovered version into the definition of a new one.

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::{Args, FromArgMatches};
use kenger_types::HealthPath;

use super::cleanup::RELEASES_KEPT;
use super::definition::{Definition, Invocation, PORT_FLAGS};
use super::interpreters::{self, Findings};
use super::lifecycle::{CommandFlags, Lifecycle, LifecycleFlags};
use super::links::{self, Link};
use super::program::{Program, is_executable};
use super::recovery::{RecoveredVersion, Recovery};
use super::release::Release;
use super::repair::warn_of_links_to_siblings;
use super::resolve::Location;
use super::unit::{Unit, UnitState};
use super::variables::{self, Scope, VariableFlags};
use super::{installed, link_warnings, names, resolve};
use crate::driver::registry::Registry;
use crate::machine::layout::Layout;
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
        let recovered = if has_command { find_recovered(&unit, previous.is_none())? } else { None };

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

    /// The program and entries of `PATH` in the previous directory, such as those of `.venv/bin`, move to the new one.
    /// `versions` has the directories of the application's versions.
    fn reuse(
        &self,
        previous: Definition,
        unit: Unit,
        directory: PathBuf,
        links: &[Link],
        versions: &[PathBuf],
    ) -> Result<Definition> {
        // Such a path may be code, which must move, or data, which must not. A common parent is neither version's own.
        let arguments = previous.invocation.arguments.join(" ".as_ref());
        if self.program.is_empty()
            && !directory.starts_with(&previous.directory)
            && mentions(&arguments.to_string_lossy(), &previous.directory)
        {
            return Err(CommandError::Usage(format!(
                "the command of {} names its own directory, and would use the old files: {}\nRepeat it after `--` with \
                 relative paths",
                previous.unit.version,
                previous.command()
            )));
        }

        // The previous directory may contain the link to the new one.
        let is_linked = |path: &Path| links.iter().any(|link| path.starts_with(&link.path));
        let moved = |path: &Path| match path.strip_prefix(&previous.directory) {
            Ok(relative) if previous.directory.parent().is_some() && !is_linked(path) => {
                directory.join(relative)
            }
            _ => path.to_owned(),
        };
        let program = match previous.invocation.typed_program.as_deref() {
            _ if !self.program.is_empty() => None,
            Some(_)
                if self.keeps_code && previous.invocation.program.as_deref().is_some_and(is_executable) =>
            {
                None
            }
            Some(typed) => {
                let found = Program::find(moved(typed).as_os_str(), &directory, links);
                Some(found.or_else(|error| recorded_program(&previous, &directory, versions).ok_or(error))?)
            }
            None => None,
        };
        let search_path =
            env::join_paths(env::split_paths(&previous.invocation.search_path).map(|entry| moved(&entry)));
        let search_path = search_path.unwrap_or(previous.invocation.search_path);

        let mut invocation = Invocation { search_path, links: Vec::new(), ..previous.invocation };
        if let Some(program) = program {
            invocation.set_program(program);
        }
        invocation.env_files.relocate(moved);
        let definition = Definition { unit, directory, invocation, ..previous };
        let version = &previous.unit.version;
        say(&match self.program.is_empty() {
            true => format!(
                "reusing the command and variables of {version} in {}: {}",
                definition.directory.display(),
                definition.command()
            ),
            false => format!("reusing the variables and settings of {version}"),
        });
        Ok(definition)
    }

    fn inherit(&self, recovered: RecoveredVersion, definition: &mut Definition) -> Result<()> {
        let applies =
            |flag: &&String| definition.has_port() || !PORT_FLAGS.iter().any(|name| flag.starts_with(name));
        let settings = Self::from_flags(recovered.flags.iter().filter(applies)).map_err(|error| {
            CommandError::Other(format!(
                "cannot read the recovered settings of {}: {error}",
                recovered.version
            ))
        })?;

        // The admin of one namespace has stored the flags, and must not gain another user's rights on this machine.
        if let (Some(user), None) = (&settings.user, &self.user) {
            warn(&format!("{} ran as {user:?}; to keep that, add --user", recovered.version));
        }

        definition.variables = recovered.variables;
        definition.invocation.health_path = settings.health_path.or(definition.invocation.health_path.take());
        settings.lifecycle.apply(&mut definition.lifecycle);
        settings.commands.apply(&mut definition.lifecycle)
    }

    fn from_flags(flags: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        let parser = Self::augment_args(clap::Command::new("kenger deploy").no_binary_name(true));
        Self::from_arg_matches(&parser.try_get_matches_from(flags)?)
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

/// Returns the settings from a backup that a new command begins with, instead of those of the current version.
fn find_recovered(unit: &Unit, is_first: bool) -> Result<Option<RecoveredVersion>> {
    Recovery { layout: &Layout::System, namespace: &unit.namespace }.find(&unit.version, is_first)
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

/// Returns the previous version's program if a link in its path no longer exists, such as the one that fnm creates for a login.
/// Returns `None` if the program belongs to a version, because each needs its own.
fn recorded_program(previous: &Definition, directory: &Path, versions: &[PathBuf]) -> Option<Program> {
    let typed = previous.invocation.typed_program.as_ref()?;
    let recorded = previous.invocation.program.as_ref()?;
    let is_relative = previous.directory.parent().is_some() && typed.starts_with(&previous.directory);
    if is_relative || !has_lost_a_link(typed, recorded) {
        return None;
    }

    let is_in = |path: &Path, version: &Path| {
        let rest = path.strip_prefix(version);
        version.parent().is_some() && rest.is_ok_and(|rest| !rest.starts_with(".."))
    };
    let releases = previous.links().iter().map(|link| &link.target);
    let paths = [&links::pin_path(previous.links(), typed), recorded];
    if versions.iter().chain(releases).any(|version| paths.iter().any(|path| is_in(path, version))) {
        return None;
    }

    let program = Program::find(recorded.as_os_str(), directory, &[]).ok()?;
    warn(&format!(
        "the path {} leads to no program for this version, so it runs {}, as {} does; to change that, deploy a new \
         --version with `-- PROGRAM`",
        typed.display(),
        recorded.display(),
        previous.unit.version
    ));
    Some(program)
}

/// Returns false if a link leads elsewhere instead, which then has the place of the new program.
fn has_lost_a_link(typed: &Path, recorded: &Path) -> bool {
    let is_switched = |link: &Path| !link.canonicalize().is_ok_and(|target| recorded.starts_with(target));
    typed.parent().is_some_and(|parent| !parent.exists())
        && !typed.ancestors().any(|path| path.is_symlink() && is_switched(path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::units::environment::Variable;
    use crate::units::test_tree::TestTree;

    #[test]
    fn a_reused_program_is_looked_up_again() {
        // The links of the first deployment, those that are switched before the second, and its program.
        for (typed, links, switched, expected) in [
            ("@/node/bin/app", "node -> a", "node -> b", "@/b/bin/app"),
            ("../node/bin/app", "node -> a", "node -> b", "@/b/bin/app"),
            (".venv/bin/app", "v1/.venv -> ../a", "v2/.venv -> ../b", "@/b/bin/app"),
            ("@/v1/.venv/bin/app", "v1/.venv -> @/a", "v2/.venv -> @/b", "@/b/bin/app"),
            ("@/current/.venv/bin/app", "current -> v1, v1/.venv -> @/a", "v2/.venv -> @/b", "@/b/bin/app"),
            ("@/current/bin/app", "current -> v1", "current -> a", "@/v2/bin/app"),
            ("../current/bin/app", "current -> v1", "current -> a", "@/v2/bin/app"),
            ("@/disk/v1/bin/app", "disk -> .", "disk -> .", "@/v2/bin/app"),
            ("@/tools/app", "tools -> v1/bin", "tools -> v1/bin", "@/v2/bin/app"),
        ] {
            let tree = TestTree::new(&["a/bin/app", "b/bin/app", "v1/bin/app", "v2/bin/app"]);
            links.split(", ").for_each(|link| tree.add(link));
            let mut first = Definition::example(&tree.path("v1"));
            first
                .invocation
                .set_program(Program::find(tree.expand(typed).as_ref(), &first.directory, &[]).unwrap());

            tree.add(switched);
            let second =
                Settings::default().reuse(first.clone(), first.unit, tree.path("v2"), &[], &[]).unwrap();
            assert_eq!(tree.shorten(second.invocation.program.unwrap()), expected, "{typed}");
        }
    }

    #[test]
    fn a_program_that_is_not_found_again_is_kept_unless_it_belongs_to_a_version() {
        // Each link is removed before the second deployment.
        for (typed, link, expected) in [
            ("@/login/bin/app", "login -> a", Some("@/a/bin/app")),
            ("../a/bin/app", "unused -> a", None),
            ("@/login/bin/app", "login -> v0", None),
            (".venv/bin/app", "v1/.venv -> ../a", None),
            ("bin/app", "unused -> a", None),
        ] {
            let tree = TestTree::new(&["a/bin/app", "v0/bin/app", "v1/bin/app", "releases/2/", link]);
            let mut first = Definition::example(&tree.path("v1"));
            let program = Program::find(tree.expand(typed).as_ref(), &first.directory, &[]).unwrap();
            first.invocation.set_program(program);

            std::fs::remove_file(tree.path(link.split_once(" -> ").unwrap().0)).unwrap();
            let versions = ["v0", "v1"].map(|name| tree.path(name));
            let second =
                Settings::default().reuse(first.clone(), first.unit, tree.path("releases/2"), &[], &versions);
            let program = second.ok().map(|second| tree.shorten(second.invocation.program.unwrap()));
            assert_eq!(program.as_deref(), expected, "{typed} {link}");
        }
    }

    #[test]
    fn a_new_program_that_cannot_run_is_never_replaced_by_the_old_one() {
        for typed in ["../bin/app", "@/tool/bin/app"] {
            // The second release has a program without the permission, none, no directory for it, or is missing.
            for entry in ["2/bin/app", "2/bin/", "2/", "3/"] {
                let tree = TestTree::new(&["1/bin/app", "1/web/", "tool -> 1", entry]);
                let mut first = Definition::example(&tree.path("1/web"));
                let program = Program::find(tree.expand(typed).as_ref(), &first.directory, &[]).unwrap();
                first.invocation.set_program(program);

                tree.add("tool -> 2");
                if entry.ends_with("app") {
                    std::fs::set_permissions(tree.path(entry), PermissionsExt::from_mode(0o644)).unwrap();
                }
                let versions = [first.directory.clone()];
                let second =
                    Settings::default().reuse(first.clone(), first.unit, tree.path("2/web"), &[], &versions);
                assert!(matches!(second, Err(CommandError::Usage(_))), "{typed} {entry}");
            }
        }
    }

    /// Returns the settings that a backup gets from a deployment with these flags, after a restore.
    fn after_restore(flags: &str) -> String {
        let recovered = RecoveredVersion {
            version: "v1".parse().unwrap(),
            flags: [
                "--before=migrate",
                "--worker=jobs=rq",
                "--stop-first=true",
                "--env=PATH",
                "--user=nobody",
            ]
            .map(str::to_owned)
            .into(),
            variables: ["A=1", "B=$A"].map(|flag| Variable::from_flag(flag).unwrap()).into(),
        };
        let mut definition = Definition::example("/srv".as_ref());

        let settings = Settings::from_flags(flags.split_whitespace()).unwrap();
        settings.inherit(recovered, &mut definition).unwrap();
        settings.apply(&mut definition).unwrap();
        let recorded = definition.record().settings.into_iter().filter(|(name, _)| name != "-- PROGRAM");
        Vec::from_iter(recorded.map(|(name, value)| format!("{name}: {value}"))).join(", ")
    }

    #[test]
    fn only_a_flag_drops_what_a_restore_has_recovered() {
        let flags = "--before: migrate, --stop-first: true, --worker jobs: jobs=rq";
        assert_eq!(after_restore(""), format!("{flags}, A: 1, B: $A"));
        assert_eq!(after_restore("-e A=2 -e C=3"), format!("{flags}, A: 2, B: $A, C: 3"));
        assert_eq!(after_restore("--unset B --before= --worker jobs= --stop-first=false"), "A: 1");
    }
}
