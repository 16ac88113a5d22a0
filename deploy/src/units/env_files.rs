//! Remembers the `--env-file`s of a version, to warn when they and its variables have drifted apart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use kenger_types::NamespaceName;
use kenger_types::text::shell_word;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::environment::{self, Variable};

/// A script may pass another temporary file each time. The oldest are forgotten.
const FILES_MAX: usize = 32;
/// These paths mean something else in each process.
const DESCRIPTORS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc"];

/// Stored as JSON, in the order in which they were read.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct EnvFiles(Vec<EnvFile>);

#[derive(Clone, Serialize, Deserialize)]
struct EnvFile {
    path: PathBuf,
    is_expanded: bool,
    /// The SHA-256 of each value as it was written. An override or an expansion is thus no change.
    digests: BTreeMap<String, String>,
    /// The variables that have their value from this file, even if it no longer has them.
    supplied: BTreeSet<String>,
}

impl EnvFiles {
    /// Records that a file was read for the version in `directory`.
    pub(super) fn record(
        &mut self,
        path: &Path,
        directory: &Path,
        variables: &[Variable],
        is_expanded: bool,
    ) {
        variables.iter().for_each(|variable| self.disown(&variable.name));
        let Some(path) = lasting_path(path, directory) else { return };

        let digests: BTreeMap<_, _> =
            variables.iter().map(|variable| (variable.name.clone(), digest(variable))).collect();
        let same = self.0.extract_if(.., |file| file.path.canonicalize().ok() == path.canonicalize().ok());
        let supplied = same.flat_map(|file| file.supplied).chain(digests.keys().cloned()).collect();
        self.0.push(EnvFile { path, is_expanded, digests, supplied });
        self.0.drain(..self.0.len().saturating_sub(FILES_MAX));
    }

    /// Records that something else has set or removed a variable.
    pub(super) fn disown(&mut self, name: &str) {
        for file in &mut self.0 {
            file.supplied.remove(name);
        }
    }

    /// Follows a file in the previous version's directory to its copy in the new one.
    pub(super) fn relocate(&mut self, moved: impl Fn(&Path) -> PathBuf) {
        for file in self.0.iter_mut().filter(|file| moved(&file.path).is_file()) {
            file.path = moved(&file.path);
        }
    }

    /// Compares the files that still exist with the version's `variables`. No warning has a value.
    pub(super) fn warnings(&self, namespace: &NamespaceName, variables: &[Variable]) -> Vec<String> {
        let files: Vec<_> = self.0.iter().filter(|file| file.path.is_file()).collect();
        let mut warnings = Vec::new();
        for (index, file) in files.iter().enumerate() {
            let path = file.path.display();
            let written = match environment::read(&file.path) {
                Ok(written) => environment::merge(written),
                Err(error) => {
                    warnings.push(format!("cannot compare the variables with their --env-file: {error}"));
                    continue;
                }
            };

            let unused = written.iter().filter(|new| {
                !variables.iter().any(|old| old.name == new.name && old.value == new.value)
                    && !files[index + 1..].iter().any(|later| later.supplied.contains(&new.name))
            });
            let (changed, mut overridden): (Vec<_>, Vec<_>) =
                unused.partition(|new| file.digests.get(&new.name) != Some(&digest(new)));
            overridden.retain(|variable| !file.supplied.contains(&variable.name));
            if let Some(changed) = list(&changed) {
                let caveat = list(&overridden).map(|names| {
                    format!(". That also resets {names}, which you have overridden, so update the file first")
                });
                warnings.push(format!(
                    "{path} has new values for {changed}, which are not used; add `{}` to a deployment or to `kenger app set {namespace}`{}",
                    flags(&files[index..]),
                    caveat.unwrap_or_default()
                ));
            }

            let removed =
                file.supplied.iter().filter(|name| written.iter().all(|variable| variable.name != **name));
            let removed: Vec<_> = removed.map(String::as_str).collect();
            if !removed.is_empty() {
                warnings.push(format!(
                    "{path} no longer has {}, which {namespace} still gets; add `--unset {}` to a deployment or to `kenger app set {namespace}`",
                    removed.join(", "),
                    removed.join(" --unset ")
                ));
            }
        }
        warnings
    }
}

fn list(variables: &[&Variable]) -> Option<String> {
    variables.iter().map(|variable| variable.name.clone()).reduce(|a, b| format!("{a}, {b}"))
}

/// Returns the flags that read the first file again, and the later ones that override a part of it.
fn flags(files: &[&EnvFile]) -> String {
    let mut needed = vec![files[0]];
    for later in &files[1..] {
        if needed.iter().any(|file| later.supplied.iter().any(|name| file.digests.contains_key(name))) {
            needed.push(later);
        }
    }

    let paths = needed.iter().map(|file| format!("--env-file {}", shell_word(&file.path.to_string_lossy())));
    let expansion = needed.iter().any(|file| file.is_expanded).then(|| "--expand-env".to_owned());
    Vec::from_iter(paths.chain(expansion)).join(" ")
}

/// Returns a path by which later commands find the file. Links outside the directory stay, because a rotation may switch them.
fn lasting_path(given: &Path, directory: &Path) -> Option<PathBuf> {
    let given = std::path::absolute(given).ok()?;
    if !given.is_file() || DESCRIPTORS.iter().any(|prefix| given.starts_with(prefix)) {
        return None;
    }

    let resolved = given.parent()?.canonicalize().ok()?.join(given.file_name()?);
    let may_end_with_version =
        resolved.starts_with(directory) || given.components().any(|part| part == Component::ParentDir);
    // JSON needs UTF-8.
    Some(if may_end_with_version { resolved } else { given }).filter(|path| path.to_str().is_some())
}

fn digest(variable: &Variable) -> String {
    format!("{:x}", Sha256::digest(&variable.value))
}
