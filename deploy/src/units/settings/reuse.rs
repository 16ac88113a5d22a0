//! Moves the command of the previous version to the directory of a new one.

use std::env;
use std::path::{Path, PathBuf};

use super::{Settings, mentions};
use crate::process::terminal::{say, warn};
use crate::units::definition::{Definition, Invocation};
use crate::units::links::{self, Link};
use crate::units::program::{Program, is_executable};
use crate::units::unit::Unit;
use crate::{CommandError, Result};

impl Settings {
    /// The program and entries of `PATH` in the previous directory, such as those of `.venv/bin`, move to the new one.
    /// `versions` has the directories of the application's versions.
    pub(super) fn reuse(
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
    use crate::units::tests::TestTree;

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
}
