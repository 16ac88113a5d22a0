//! Finds links that make a version run other files than the operator expects.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use kenger_types::text::shell_word;

use super::definition::Definition;
use super::links::{self, Link};
use super::program::Program;

/// What deployment tools call the link to the active release, and the directory of all releases.
const LINK_NAMES: [&str; 5] = ["current", "live", "latest", "active", "production"];
const RELEASES: &str = "releases";

/// Names the links that select a release, although the version was deployed from a directory above them. Nothing pins them.
pub(super) fn missing_dir(definition: &Definition) -> Vec<String> {
    let Definition { directory, unit, .. } = definition;
    let mut words = Vec::new();
    definition.pinned().map_texts(|_, text, _| {
        words.extend(links::words(&text.to_string_lossy()).map(PathBuf::from));
        None
    });

    let paths = Vec::from_iter(words.iter().map(|word| directory.join(word)));
    let ancestors = paths.iter().flat_map(|path| path.ancestors()).map(PathBuf::from_iter);
    let links = BTreeSet::from_iter(ancestors.filter(|path| selects_release(path, definition)));
    let warning = |link: PathBuf| {
        let is_relative =
            words.iter().any(|word| word.is_relative() && directory.join(word).starts_with(&link));
        format!(
            "{} runs in {}, and names the link {}. Once that is switched, it would run another release's files after a restart or \
             reboot, even those of a rejected one; deploy it with `--dir {}`{}, or name the link's target",
            unit.version,
            directory.display(),
            link.display(),
            shell_word(&link.to_string_lossy()),
            if is_relative { ", and rewrite its relative paths to start inside that directory" } else { "" }
        )
    };
    links.into_iter().map(warning).collect()
}

/// Links to runtimes, libraries and data have the same shape, so only the names tell them apart.
fn selects_release(link: &Path, definition: &Definition) -> bool {
    let Definition { directory, unit, .. } = definition;
    if !link.is_symlink() || !link.is_dir() {
        return false;
    }
    let parent = link.parent().and_then(|parent| parent.canonicalize().ok());
    let (Some(parent), Ok(target)) = (parent, link.canonicalize()) else { return false };
    // A link elsewhere may well select the release of another application.
    if !parent.starts_with(directory) {
        return false;
    }
    let Some(releases) = target.parent().filter(|releases| releases.starts_with(&parent)) else {
        return false;
    };

    let is_release =
        releases.ends_with(RELEASES) || (releases == parent && target.ends_with(unit.version.as_str()));
    if parent == *directory {
        is_release || LINK_NAMES.iter().any(|name| link.ends_with(name))
    } else {
        is_release && definition.links().is_empty()
    }
}

/// Names the links that have been switched since the version's deployment or rollback, which a restart ignores.
pub(super) fn switched(definition: &Definition, started_at_ms: u64) -> Vec<String> {
    let Definition { directory, unit, .. } = definition;
    let warning = |path: &Path, now: &Path, kept: &Path, dir: &Path| {
        format!(
            "{} now leads to {}, but {} keeps {}; to release that: kenger deploy {} --version NEW --dir {}",
            path.display(),
            now.display(),
            unit.version,
            kept.display(),
            unit.namespace,
            shell_word(&dir.to_string_lossy())
        )
    };

    // An older link leads to a release that the operator has left on purpose.
    let started_at = UNIX_EPOCH + Duration::from_millis(started_at_ms);
    let has_new_link = |path: &Path| {
        let entries = path.ancestors().filter_map(|path| path.symlink_metadata().ok());
        entries
            .filter(|entry| entry.is_symlink())
            .any(|link| link.modified().is_ok_and(|time| time > started_at))
    };

    let mut warnings = Vec::new();
    for Link { path, target } in definition.links() {
        let path = Path::new(path);
        if let (Ok(now), Ok(below)) = (path.canonicalize(), directory.strip_prefix(target))
            && now != *target
            && has_new_link(path)
        {
            warnings.push(warning(path, &now, target, &PathBuf::from_iter(&path.join(below))));
        }
    }
    if let (Some(now), Some(kept)) = (switched_program(definition), &definition.invocation.program)
        && has_new_link(&now.typed)
    {
        warnings.push(warning(&now.typed, &now.resolved, kept, directory));
    }
    warnings
}

/// Returns the program that another deployment of the same directory would run, if that differs.
fn switched_program(definition: &Definition) -> Option<Program> {
    let typed = definition.invocation.typed_program.as_ref()?;
    let now = Program::find(typed.as_os_str(), &definition.directory, definition.links()).ok()?;
    (definition.invocation.program.as_ref() != Some(&now.resolved)).then_some(now)
}

/// The path of a reused program may have no link to follow: an activated environment puts its real path into `PATH`, and a
/// [migrated](super::release::legacy) record has only that.
pub(super) fn inherited_program(old: &Definition, new: &Definition) -> Option<String> {
    let program = new.invocation.program.as_ref().filter(|program| !program.starts_with(&new.directory))?;
    let entries = fs::read_dir(&old.directory).ok()?.flatten();
    entries.filter(|entry| entry.path().is_symlink()).find_map(|entry| {
        let earlier = entry.path().canonicalize().ok()?;
        let own = Path::new(&entry.file_name()).join(program.strip_prefix(&earlier).ok()?);
        let is_replaced = new.directory.join(entry.file_name()).canonicalize().ok()? != earlier;
        (is_replaced && new.directory.join(&own).is_file()).then(|| {
            format!(
                "{} would run {}, which belongs to {}; to run its own, give the command again, beginning with `-- {}`",
                new.unit.version,
                program.display(),
                old.unit.version,
                own.display()
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::environment::Variable;
    use crate::units::tests::TestTree;

    fn with_program(tree: &TestTree, directory: &str, program: &str) -> Definition {
        let mut definition = Definition::example(&tree.path(directory));
        let program = Program::find(tree.expand(program).as_ref(), &definition.directory, &[]).unwrap();
        definition.invocation.set_program(program);
        definition
    }

    #[test]
    fn only_a_link_that_selects_a_release_needs_the_flag() {
        let tree = TestTree::new(&[
            "shop/releases/1/public/",
            "shop/releases/2/",
            "shop/current -> releases/1",
            "flat/v2/",
            "flat/blue/",
            "flat/app -> v2",
            "flat/live -> blue",
            "java/21/",
            "java/current -> 21",
            "envs/all/v2/",
            "envs/venv -> all/v2",
            "plain/dist/",
            "plain/static -> dist",
            "plain/.venv -> ../envs/all/v2",
            "plain/node_modules/.pnpm/next/",
            "plain/node_modules/next -> .pnpm/next",
        ]);
        for (directory, text, expected) in [
            ("shop", "--chdir=@/shop/current", Some("@/shop/current")),
            ("shop", "cd current/ && exec current/server", Some("@/shop/current")),
            ("shop", "ROOT=@/shop/current/public", Some("@/shop/current")),
            ("", "@/shop/current/app.js", Some("@/shop/current")),
            ("plain", "--static @/shop/current", None),
            ("flat", "app/server.js", Some("@/flat/app")),
            ("flat", "./live", Some("@/flat/live")),
            ("shop/releases/2", "@/shop/current", None),
            ("plain", "ROOT=@/shop/current/public", None),
            ("plain", "@/java/current/bin/java @/envs/venv/bin/celery", None),
            ("plain", "static .venv/bin/celery node_modules/next/bin current", None),
        ] {
            let mut definition = Definition::example(&tree.path(directory));
            match Variable::from_flag(&tree.expand(text)) {
                Ok(variable) => definition.variables.push(variable),
                Err(_) => definition.invocation.arguments.push(tree.expand(text).into()),
            }

            let warnings = missing_dir(&definition);
            let flags = warnings.iter().map(|warning| tree.shorten(warning.split('`').nth(1).unwrap()));
            assert_eq!(
                Vec::from_iter(flags),
                Vec::from_iter(expected.map(|link| format!("--dir {link}"))),
                "{text}"
            );
            for warning in warnings {
                assert_eq!(warning.contains("relative paths"), !text.contains('@'), "{text}");
            }
        }
    }

    #[test]
    fn only_a_link_that_leads_elsewhere_is_switched() {
        let tree =
            TestTree::new(&["v1/api/", "v2/api/", "current -> v1", "20/node", "22/node", "node -> 20"]);
        let mut definition = with_program(&tree, "v1/api", "@/node/node");
        let link = |name| Link { path: tree.expand(name), target: tree.path("v1") };
        definition.adopt_links(vec![link("@/current"), link("@/deleted")]);
        assert_eq!(switched(&definition, 0), [""; 0]);

        tree.add("current -> v2");
        tree.add("node -> 22");
        let release = "to release that: kenger deploy shop --version NEW --dir";
        assert_eq!(
            Vec::from_iter(switched(&definition, 0).iter().map(|warning| tree.shorten(warning))),
            [
                format!("@/current now leads to @/v2, but v2 keeps @/v1; {release} @/current/api"),
                format!("@/node/node now leads to @/22/node, but v2 keeps @/20/node; {release} @/v1/api"),
            ]
        );

        let after_the_switch_ms = crate::process::env::unix_ms() + 1_000;
        assert_eq!(switched(&definition, after_the_switch_ms), [""; 0]);
    }

    #[test]
    fn only_a_program_that_the_new_version_replaces_is_inherited() {
        let tree = TestTree::new(&["a/bin/app", "b/bin/app", "v1/.venv -> ../a", "v2/.venv -> ../b"]);
        let old = with_program(&tree, "v1", "@/a/bin/app");
        let warning = |program| inherited_program(&old, &with_program(&tree, "v2", program));
        assert!(warning("@/a/bin/app").unwrap().ends_with("`-- .venv/bin/app`"));
        assert_eq!(warning(".venv/bin/app"), None);

        tree.add("v2/.venv -> ../a");
        assert_eq!(warning("@/a/bin/app"), None);
    }
}
