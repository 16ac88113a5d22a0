//! Remembers what the `--env-file`s of a version had when they were read, so that the next version can apply what has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use nix::libc::S_IWOTH;
use nix::unistd::geteuid;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::environment::{self, Variable};
use crate::{CommandError, Result};

/// A script may pass another temporary file each time. The oldest are forgotten.
const FILES_MAX: usize = 32;
/// These paths mean something else in each process.
const DESCRIPTORS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc"];

/// Stored as JSON. A later file overrides an earlier one.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct EnvFiles(Vec<EnvFile>);

#[derive(Clone, Default, Serialize, Deserialize)]
struct EnvFile {
    path: PathBuf,
    is_expanded: bool,
    /// A pipe or a descriptor. Only a command that names it can read it.
    #[serde(default)]
    is_stream: bool,
    /// The SHA-256 of each value as it was written. An override or an expansion is thus no change.
    digests: BTreeMap<String, String>,
    /// The variables that have their value from this file.
    supplied: BTreeSet<String>,
}

impl EnvFile {
    fn can_be_read_again(&self) -> bool {
        !self.is_stream && self.path.is_file()
    }

    fn is_same(&self, other: &Self) -> bool {
        if self.is_stream || other.is_stream {
            return self.is_stream == other.is_stream && self.path == other.path;
        }
        self.path.canonicalize().is_ok_and(|real| other.path.canonicalize().is_ok_and(|other| other == real))
    }
}

/// Which files a command reads.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scope {
    /// The remembered and the named ones. A line that has not changed leaves an override alone.
    All,
    /// Only the named ones, all of whose lines apply.
    Named,
}

/// The files as they are now.
#[derive(Default)]
pub(super) struct Reading {
    /// In the order in which they override each other.
    pub(super) lines: Vec<Line>,
    /// The variables that had their values from lines that were deleted. A value from elsewhere outlives the line.
    pub(super) deleted: BTreeSet<String>,
    /// The variables that had their values from these files.
    pub(super) supplied: BTreeSet<String>,
    /// Remembered files that another user may have put there, and that were not read.
    pub(super) untrusted: Vec<PathBuf>,
}

pub(super) struct Line {
    pub(super) variable: Variable,
    pub(super) is_expanded: bool,
    /// The last line with this name is new, or has another value.
    pub(super) has_changed: bool,
}

/// A file during a command.
struct Source {
    record: EnvFile,
    /// `None` if it is not read.
    lines: Option<Vec<Variable>>,
    is_lasting: bool,
}

impl EnvFiles {
    /// Reads the files for the version in `directory`, and remembers their lines. `expands` applies to the `named` ones.
    pub(super) fn read(
        &mut self,
        named: &[PathBuf],
        expands: bool,
        directory: &Path,
        scope: Scope,
    ) -> Result<Reading> {
        if scope == Scope::All {
            self.forget_other_streams(named, directory);
        }
        let is_read = |file: &EnvFile| file.can_be_read_again() || named.contains(&file.path);
        let known = self.0.iter().filter(|file| scope == Scope::All && is_read(file));
        let earlier: BTreeMap<_, _> = known.flat_map(|file| file.digests.clone()).collect();

        let mut reading = Reading::default();
        let mut sources = self.sources(named, expands, directory, scope)?;
        for Source { record, lines, .. } in &mut sources {
            if lines.is_none() && scope == Scope::All && record.can_be_read_again() {
                match may_be_planted(&record.path) {
                    true => reading.untrusted.push(record.path.clone()),
                    false => *lines = Some(environment::read(&record.path)?),
                }
            }
            let Some(lines) = lines else { continue };

            reading.supplied.append(&mut record.supplied);
            record.digests = lines.iter().map(|line| (line.name.clone(), digest(line))).collect();
        }

        let read = || sources.iter().filter_map(|source| Some((&source.record, source.lines.as_ref()?)));
        let now: BTreeMap<_, _> = read().flat_map(|(record, _)| record.digests.clone()).collect();
        reading.deleted = reading.supplied.iter().filter(|name| !now.contains_key(*name)).cloned().collect();
        for (record, lines) in read() {
            reading.lines.extend(lines.iter().map(|variable| Line {
                variable: variable.clone(),
                is_expanded: record.is_expanded,
                has_changed: earlier.get(&variable.name) != now.get(&variable.name),
            }));
        }

        self.remember(sources, &reading);
        Ok(reading)
    }

    /// A shell numbers its pipes by position, so a path means the same one only among the same pipes.
    fn forget_other_streams(&mut self, named: &[PathBuf], directory: &Path) {
        let streams =
            BTreeSet::from_iter(named.iter().filter(|path| lasting_path(path, directory).is_none()));
        let known = BTreeSet::from_iter(self.0.iter().filter(|file| file.is_stream).map(|file| &file.path));
        if !streams.is_empty() && streams != known {
            self.0.retain(|file| !file.is_stream);
        }
    }

    /// Returns the variables that have their values from files that are gone.
    pub(super) fn orphans(&self) -> Vec<String> {
        let gone = self.0.iter().filter(|file| !file.is_stream && !file.can_be_read_again());
        gone.flat_map(|file| file.supplied.clone()).collect()
    }

    /// Reads the named files, and puts them among the remembered ones. For a new version, these keep their order if the flags allow it.
    fn sources(
        &self,
        named: &[PathBuf],
        expands: bool,
        directory: &Path,
        scope: Scope,
    ) -> Result<Vec<Source>> {
        let remembered =
            self.0.iter().cloned().map(|record| Source { record, lines: None, is_lasting: true });
        let mut sources = Vec::from_iter(remembered);

        let mut last = 0;
        for given in named {
            let lines = environment::read(given)?;
            let lasting = lasting_path(given, directory);
            let is_stream = lasting.is_none();
            let path = lasting.unwrap_or_else(|| given.clone());
            // What is piped to `app set` is an addition, and no new edition of what the deployments get.
            let is_lasting = !is_stream || (scope == Scope::All && path.to_str().is_some());

            let mut record = EnvFile { path, is_expanded: expands, is_stream, ..EnvFile::default() };
            let known = sources.iter().position(|other| is_lasting && other.record.is_same(&record));
            if let Some(index) = known {
                let EnvFile { digests, supplied, .. } = sources.remove(index).record;
                if is_stream && lines.is_empty() && !supplied.is_empty() {
                    return Err(CommandError::Usage(format!(
                        "--env-file {} is empty, so the command that writes it may have failed; to remove its variables, replace the flag \
                         by --unset",
                        given.display()
                    )));
                }
                record = EnvFile { digests, supplied, ..record };
            }
            last = known.filter(|index| scope == Scope::All && *index >= last).unwrap_or(sources.len());
            sources.insert(last, Source { record, lines: Some(lines), is_lasting });
        }
        Ok(sources)
    }

    fn remember(&mut self, mut sources: Vec<Source>, reading: &Reading) {
        let applied = reading.lines.iter().filter(|line| reading.applies(line));
        let applied = BTreeSet::from_iter(applied.map(|line| &line.variable.name));

        let mut unowned = applied.clone();
        for Source { record, lines, .. } in sources.iter_mut().rev() {
            record.supplied.retain(|name| !applied.contains(name));
            // If a file that was not read has such a line too, it is new the next time.
            record.digests.retain(|name, _| !reading.deleted.contains(name));
            let own = lines.iter().flatten().filter(|line| unowned.remove(&line.name));
            record.supplied.extend(own.map(|line| line.name.clone()));
        }

        self.0 = sources.into_iter().filter(|source| source.is_lasting).map(|source| source.record).collect();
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
}

impl Reading {
    /// An unchanged line applies unless it was overridden, because it may refer to one that has changed.
    pub(super) fn applies(&self, line: &Line) -> bool {
        line.has_changed || self.supplied.contains(&line.variable.name)
    }
}

/// Anyone can create a file in a directory such as /tmp, once the operator's is deleted.
fn may_be_planted(path: &Path) -> bool {
    let is_foreign = |entry: &Path| {
        entry.symlink_metadata().is_ok_and(|entry| ![0, geteuid().as_raw()].contains(&entry.uid()))
    };
    let is_public = |directory: &Path| directory.metadata().is_ok_and(|entry| entry.mode() & S_IWOTH != 0);
    path.ancestors().any(|entry| is_foreign(entry) && entry.parent().is_some_and(is_public))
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
