//! Finds a Python environment of a version that was copied from another version, and still names its directory.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::definition::Definition;
use super::links;
use super::python::{head, interpreter, is_environment};

/// Bounds the entries that are read from one directory.
const ENTRIES_MAX: usize = 4_096;
/// Besides `.pth` files, setuptools and Hatch write modules with these prefixes for an editable installation.
const EDITABLE_PREFIXES: [&str; 2] = ["__editable__", "_editable_impl_"];
/// Tools and start scripts find an environment under these names, although no setting names it.
const USUAL_NAMES: [&str; 3] = [".venv", "venv", "env"];

pub(super) struct Copied {
    pub(super) environment: PathBuf,
    /// The first file that names the other version.
    pub(super) file: PathBuf,
    pub(super) origin: PathBuf,
    /// Even its own Python imports the other version's code. Otherwise only its scripts are affected.
    pub(super) is_editable: bool,
}

/// `versions` has the directories of the versions that this machine remembers.
pub(super) fn find(definition: &Definition, versions: &[PathBuf]) -> Option<Copied> {
    environments(definition).into_iter().find_map(|environment| {
        // The directories of versions may be nested.
        let is_other = |version: &&PathBuf| {
            !environment.starts_with(version) && !definition.directory.starts_with(version)
        };
        let others = Vec::from_iter(versions.iter().filter(is_other));
        let version_of = |path: &Path| {
            // The Python of an environment is a link to that of the system.
            let real =
                path.ancestors().filter(|path| path.is_dir()).find_map(|path| path.canonicalize().ok())?;
            others.iter().find(|other| real.starts_with(other) || path.starts_with(other)).map(PathBuf::from)
        };

        let by_import = editable_files(&environment).find_map(|file| {
            let text = head(&file)?;
            let mut paths = text.split(['\n', '"', '\'']).filter(|part| part.starts_with('/'));
            Some((paths.find_map(|path| version_of(path.trim_end().as_ref()))?, file))
        });
        let is_editable = by_import.is_some();
        let (origin, file) = by_import.or_else(|| {
            let mut scripts =
                entries(&environment.join("bin")).filter(|script| !script.ends_with("activate"));
            scripts.find_map(|script| {
                let python = interpreter(&script)?;
                Some((version_of(&python).or_else(|| sibling_with(&python, &environment))?, script))
            })
        })?;
        Some(Copied { environment, file, origin, is_editable })
    })
}

/// Returns those in the version's directory and its subdirectories, and at the top of its release, if the version may use them.
fn environments(definition: &Definition) -> BTreeSet<PathBuf> {
    let directory = &definition.directory;
    let subdirectories = entries(directory).filter(|path| !path.is_symlink() && directory.parent().is_some());
    let releases = definition.links().iter().map(|link| link.target.clone());
    let parents = subdirectories.chain(releases).chain([directory.clone()]);
    let paths = parents.flat_map(|parent| entries(&parent));
    paths.filter(|path| is_environment(path) && may_use(definition, path)).collect()
}

/// Returns false for an environment that was set aside, such as `.venv.old`.
fn may_use(definition: &Definition, environment: &Path) -> bool {
    let name = environment.file_name().unwrap_or_default();
    let has_name = |path: &Path| path.iter().any(|part| part == name);

    let mut is_named = definition.invocation.typed_program.as_deref().is_some_and(has_name);
    definition.map_texts(|_, text, _| {
        is_named |= links::words(&text.to_string_lossy()).any(|word| has_name(word.as_ref()));
        None
    });
    is_named || USUAL_NAMES.iter().any(|usual| name == *usual)
}

/// Recognizes a version that was never deployed here, or long ago: the two paths differ only in the name of one directory above the
/// environment, or of the one to which it links.
fn sibling_with(python: &Path, environment: &Path) -> Option<PathBuf> {
    let named = python.ancestors().nth(2)?;
    let own = environment.canonicalize().ok()?;
    // A build directory that was renamed is no version.
    if !is_environment(named) || named.canonicalize().is_ok_and(|named| named == own) {
        return None;
    }

    let mut pairs = named.ancestors().zip(own.ancestors());
    let (other, own) = pairs.find(|(other, own)| other.file_name() != own.file_name())?;
    let parent = other.parent()?.canonicalize().ok()?;
    let is_renamed = own == environment;
    (Some(&*parent) == own.parent() && parent.parent().is_some() && !is_renamed).then(|| other.to_owned())
}

fn editable_files(environment: &Path) -> impl Iterator<Item = PathBuf> {
    let files = entries(&environment.join("lib")).flat_map(|python| entries(&python.join("site-packages")));
    files.filter(|file| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        file.extension().is_some_and(|extension| extension == "pth" || extension == "egg-link")
            || EDITABLE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    })
}

/// Sorted, so that each deployment names the same file.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().take(ENTRIES_MAX);
    BTreeSet::from_iter(entries.map(|entry| entry.path())).into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::tests::TestTree;

    #[test]
    fn only_the_directory_of_another_version_counts() {
        // `%` stands for the packages of the version's environment. v0 was never deployed.
        for (entries, origin) in [
            ("v2/.venv/bin/pip: #!@/v1/.venv/bin/python", Some("@/v1")),
            ("v2/.venv/bin/pip: #!@/v0/.venv/bin/python", Some("@/v0")),
            ("v2/.venv/bin/pip: #!@/deleted/.venv/bin/python", Some("@/deleted")),
            ("v2/api/env/pyvenv.cfg, v2/api/env/bin/pip: #!@/v1/api/env/bin/python", Some("@/v1")),
            ("v2/env -> ../envs/2, envs/2/bin/pip: #!@/envs/1/bin/python", Some("@/envs/1")),
            ("%/shop.pth: @/v1/src\n", Some("@/v1")),
            ("%/_shop.pth: @/v1", Some("@/v1")),
            ("disk -> ., %/shop.pth: @/disk/v1", Some("@/v1")),
            ("%/__editable___shop_finder.py: MAPPING = {'shop':'@/v1/shop'}", Some("@/v1")),
            ("v2/.venv/bin/pip: #!@/v2/.venv/bin/python", None),
            ("v2/.venv/bin/pip: #!@/build/.venv/bin/python", None),
            ("v2/.venv/bin/pip: #!/usr/bin/python3", None),
            ("v2/env -> ../envs/2, envs/2/bin/pip: #!@/envs/2/bin/python", None),
            ("v2/nested/env/pyvenv.cfg, v2/nested/env/bin/pip: #!@/v2/nested/env/bin/python", None),
            ("v2/.venv.old/pyvenv.cfg, v2/.venv.old/bin/pip: #!@/v1/.venv/bin/python", None),
            ("%/shop.pth: @/v2/src", None),
            ("%/shop.pth: @/v10/src\n@/library\n# @/v1", None),
        ] {
            let tree = TestTree::new(&[]);
            for environment in ["v0/.venv", "v1/.venv", "v2/.venv", "envs/1", "envs/2"] {
                tree.add(&format!("{environment}/pyvenv.cfg"));
            }
            for entry in entries.split(", ") {
                tree.add(&entry.replace('%', "v2/.venv/lib/python3.11/site-packages"));
            }

            let versions = ["v1", "v2", "v2/nested", "deleted", ""].map(|name| tree.path(name));
            let found = find(&Definition::example(&tree.path("v2")), &versions);
            assert_eq!(found.map(|copied| tree.shorten(copied.origin)).as_deref(), origin, "{entries}");
        }
    }

    #[test]
    fn an_environment_with_another_name_counts_if_a_setting_names_it() {
        let tree =
            TestTree::new(&["v1/", "v2/py/pyvenv.cfg", "v2/py/lib/python3.11/site-packages/shop.pth: @/v1"]);
        let mut definition = Definition::example(&tree.path("v2"));
        definition.lifecycle.before = Some("py/bin/python migrate.py".to_owned());
        assert_eq!(find(&definition, &[tree.path("v1")]).unwrap().origin, tree.path("v1"));
    }
}
