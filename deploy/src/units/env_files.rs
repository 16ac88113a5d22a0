//! Remembers the `--env-file`s of the last deployment that named any, and which of their lines has supplied each variable.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use nix::libc::S_IWOTH;
use nix::unistd::geteuid;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::environment::{self, Variable};
use crate::Result;

/// These paths mean something else in each process.
const DESCRIPTORS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc"];

/// Stored as JSON.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EnvFiles {
    /// A later one overrides an earlier one.
    sources: Vec<Source>,
    origins: BTreeMap<String, Origin>,
    /// The files of release 0.13 or earlier, which may include those of `app set`. The next deployment that names any converts them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<EarlierFile>,
    /// A deployment has said that it does not read the earlier files.
    has_warned: bool,
    /// The names and digests of the lines that such a release has deployed. They keep its reading until they are edited.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    earlier_lines: BTreeSet<(String, String)>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Source {
    /// `None` for a pipe, which only a command that names it can read.
    path: Option<PathBuf>,
    is_expanded: bool,
}

/// The last line that had a variable's name.
#[derive(Clone, Serialize, Deserialize)]
struct Origin {
    /// The SHA-256 of the value as it was written. An override or an expansion is thus no change.
    digest: String,
    /// An index of the sources, or `None` if the line's source is no longer among them.
    source: Option<usize>,
    /// A flag or `app set` has since set or removed the variable.
    is_overridden: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct EarlierFile {
    path: PathBuf,
    is_expanded: bool,
    #[serde(default)]
    is_stream: bool,
    digests: BTreeMap<String, String>,
    /// The variables that have their value from this file.
    supplied: BTreeSet<String>,
}

/// The files as they are now.
#[derive(Default)]
pub(super) struct Reading {
    /// In the order in which they override each other.
    pub(super) lines: Vec<Line>,
    /// The variables whose lines were deleted. A value from elsewhere outlives the line.
    pub(super) deleted: BTreeSet<String>,
    /// The variables that had their values from these lines, or from deleted ones.
    pub(super) supplied: BTreeSet<String>,
    /// The variables that would lose their values although no line was deleted.
    pub(super) endangered: BTreeMap<String, Omission>,
    /// The variables that keep their values from a file or pipe that is gone.
    pub(super) orphans: Vec<String>,
    pub(super) warnings: Vec<String>,
}

#[derive(Clone, PartialEq)]
pub(super) enum Omission {
    /// The command does not name this remembered file.
    File(PathBuf),
    /// The program that writes this pipe may have failed.
    EmptyPipe(PathBuf),
}

pub(super) struct Line {
    pub(super) variable: Variable,
    pub(super) is_expanded: bool,
    /// The last line with this name is new, or has another value.
    pub(super) has_changed: bool,
    /// An unchanged line applies unless it was overridden, because it may refer to one that has changed.
    pub(super) applies: bool,
}

/// A file or pipe during a command.
struct Input {
    /// Its index among the sources, or `None` if it is read only once.
    source: Option<usize>,
    lines: Vec<Variable>,
    is_expanded: bool,
}

impl Source {
    fn is_same_file(&self, other: &Path) -> bool {
        let real = self.path.as_ref().and_then(|path| path.canonicalize().ok());
        real.is_some() && real == other.canonicalize().ok()
    }

    fn existing_file(&self) -> Option<&Path> {
        self.path.as_deref().filter(|path| path.is_file())
    }
}

impl EarlierFile {
    fn source(&self) -> Source {
        Source { path: (!self.is_stream).then(|| self.path.clone()), is_expanded: self.is_expanded }
    }
}

impl EnvFiles {
    /// Converts the record of release 0.13 or earlier. Which of several files count, only the next deployment can tell.
    pub(super) fn of_earlier_release(earlier: Vec<EarlierFile>) -> Self {
        let earlier_lines = earlier.iter().flat_map(|file| file.digests.clone()).collect();
        let mut files = Self { earlier, earlier_lines, ..Self::default() };
        if files.earlier.len() == 1 {
            files.adopt_earlier(|_| true);
        }
        files
    }

    /// The variables of the files that are not `kept` keep their values.
    fn adopt_earlier(&mut self, is_kept: impl Fn(&Source) -> bool) {
        let mut kept = mem::take(&mut self.earlier);
        kept.retain(|file| is_kept(&file.source()));

        for file in &kept {
            let source = Some(self.sources.len());
            self.sources.push(file.source());
            for name in file.digests.keys().chain(&file.supplied) {
                let digest = file.digests.get(name).cloned().unwrap_or_default();
                let is_overridden = !kept.iter().any(|file| file.supplied.contains(name));
                self.origins.insert(name.clone(), Origin { digest, source, is_overridden });
            }
        }
    }

    /// Returns the files that a deployment reads if it names none.
    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.sources.iter().filter_map(|source| source.path.as_deref())
    }

    /// Reads the `named` files for the version in `directory`, or else the remembered ones. `expands` applies to the former.
    pub(super) fn read_for_deployment(
        &mut self,
        named: &[PathBuf],
        expands: bool,
        directory: &Path,
    ) -> Result<Reading> {
        let mut sources = Vec::new();
        let mut inputs = Vec::new();
        let mut empty_pipe = None;
        for given in named {
            let lines = environment::read(given)?;
            let path = lasting_path(given, directory);
            if path.is_none() && lines.is_empty() {
                empty_pipe = Some(given.clone());
            }

            // The file that `kenger restore` has written is none of the application's.
            let source = (!environment::is_installed(given)).then_some(sources.len());
            sources.extend(source.map(|_| Source { path, is_expanded: expands }));
            inputs.push(Input { source, lines, is_expanded: expands });
        }

        let mut reading = Reading::default();
        reading.warnings.extend(self.narrow_earlier(&sources));
        if sources.is_empty() {
            inputs.splice(..0, self.read_remembered(&mut reading)?);
        } else {
            self.replace_sources(sources, &inputs, empty_pipe.as_deref(), &mut reading);
        }
        self.compare(inputs, &mut reading);
        Ok(reading)
    }

    /// Reads the `named` files, all of whose lines apply, and remembers no further one. A remembered one is then up to date.
    pub(super) fn read_once(&mut self, named: &[PathBuf], expands: bool) -> Result<Reading> {
        let mut inputs = Vec::new();
        for given in named {
            let source = self.sources.iter().position(|source| source.is_same_file(given));
            if let Some(index) = source {
                self.sources[index].is_expanded = expands;
            }
            let lines = environment::read(given)?;
            inputs.push(Input { source, lines, is_expanded: expands });
        }

        for Input { lines, .. } in inputs.iter().filter(|input| input.source.is_some()) {
            self.origins.retain(|name, _| lines.iter().all(|line| line.name != *name));
        }
        let mut reading = Reading::default();
        self.compare(inputs, &mut reading);
        reading.supplied.clear();
        Ok(reading)
    }

    /// Keeps those of an earlier release's files that are `named`. Returns a warning if another one is no longer read.
    fn narrow_earlier(&mut self, named: &[Source]) -> Option<String> {
        let is_named = |source: &Source| match &source.path {
            Some(path) => named.iter().any(|named| named.is_same_file(path)),
            None => named.iter().any(|named| named.path.is_none()),
        };
        let forgotten = self.earlier.iter().map(EarlierFile::source).filter(|source| !is_named(source));
        let forgotten =
            Vec::from_iter(forgotten.filter_map(|it| Some(it.existing_file()?.display().to_string())));
        // Until then, their digests are needed to tell which lines have changed.
        if !named.is_empty() {
            self.adopt_earlier(is_named);
        }

        (!forgotten.is_empty() && !mem::replace(&mut self.has_warned, true)).then(|| {
            format!(
                "the application had several files of variables, and now reads only those that a deployment names with \
                 --env-file. Variables keep their values, but later edits of {} have no effect",
                forgotten.join(", ")
            )
        })
    }

    fn read_remembered(&self, reading: &mut Reading) -> Result<Vec<Input>> {
        let mut inputs = Vec::new();
        for (index, source) in self.sources.iter().enumerate() {
            match source.existing_file() {
                Some(path) if may_be_planted(path) => reading.warnings.push(format!(
                    "any user could have created {}, so it is read only with --env-file",
                    path.display()
                )),
                Some(path) => {
                    let lines = environment::read(path)?;
                    inputs.push(Input { source: Some(index), lines, is_expanded: source.is_expanded });
                }
                None => {}
            }
        }
        Ok(inputs)
    }

    /// Remembers the named `sources` instead of the previous ones, and finds the variables that this leaves without a line.
    fn replace_sources(
        &mut self,
        sources: Vec<Source>,
        inputs: &[Input],
        empty_pipe: Option<&Path>,
        reading: &mut Reading,
    ) {
        let previous = mem::replace(&mut self.sources, sources);
        let is_pipe = |source: &Source| source.path.is_none();
        let count_pipes = |sources: &[Source]| sources.iter().filter(|source| is_pipe(source)).count();
        // Pipes have no names, so they count as one source. With fewer of them, a line that is missing need not be deleted.
        let pipes = self.sources.iter().rposition(is_pipe);
        let pipes = pipes.filter(|_| count_pipes(&self.sources) >= count_pipes(&previous));

        for (name, origin) in &mut self.origins {
            let Some(source) = origin.source.and_then(|index| previous.get(index)) else { continue };
            origin.source = match &source.path {
                Some(path) => self.sources.iter().position(|named| named.is_same_file(path)),
                None => pipes,
            };
            if origin.is_overridden {
                continue;
            }

            let mut suppliers =
                inputs.iter().filter(|input| input.lines.iter().any(|line| line.name == *name));
            let has_line = suppliers.clone().next().is_some();
            let is_piped =
                suppliers.any(|input| input.source.is_some_and(|index| is_pipe(&self.sources[index])));
            if let Some(pipe) = empty_pipe.filter(|_| is_pipe(source) && !is_piped) {
                reading.endangered.insert(name.clone(), Omission::EmptyPipe(pipe.into()));
            } else if origin.source.is_none() && !has_line {
                match source.existing_file().filter(|path| !may_be_planted(path)) {
                    Some(path) => drop(reading.endangered.insert(name.clone(), Omission::File(path.into()))),
                    None => reading.orphans.push(name.clone()),
                }
            }
        }
    }

    /// Finds the lines that have changed or were deleted, and remembers the current ones.
    fn compare(&mut self, inputs: Vec<Input>, reading: &mut Reading) {
        let is_read = |source: usize| inputs.iter().any(|input| input.source == Some(source));
        let mut latest = BTreeMap::new();
        for Input { source, lines, .. } in inputs.iter().filter(|input| input.source.is_some()) {
            latest.extend(lines.iter().map(|line| (line.name.clone(), (*source, digest(line)))));
        }

        let is_deleted = |name: &String, origin: &mut Origin| {
            origin.source.is_some_and(is_read) && !latest.contains_key(name)
        };
        let deleted = self.origins.extract_if(.., is_deleted).filter(|(_, origin)| !origin.is_overridden);
        reading.deleted = deleted.map(|(name, _)| name).collect();
        reading.supplied = reading.deleted.clone();

        let mut changed = BTreeSet::new();
        for (name, (source, digest)) in latest {
            let known = self.origins.get(&name);
            // A later source has the last word, even if it cannot be read now.
            if known.is_some_and(|known| known.source > source && !known.source.is_some_and(is_read)) {
                continue;
            }

            let has_changed = known.is_none_or(|known| known.digest != digest);
            let was_overridden = known.is_none_or(|known| known.is_overridden);
            changed.extend(has_changed.then(|| name.clone()));
            reading.supplied.extend((!was_overridden).then(|| name.clone()));
            self.origins
                .insert(name, Origin { digest, source, is_overridden: was_overridden && !has_changed });
        }

        let lines = || inputs.iter().flat_map(|input| &input.lines);
        let unchanged = BTreeSet::from_iter(lines().map(|line| (line.name.clone(), digest(line))));
        let is_edited = |name: &String| changed.contains(name) || reading.deleted.contains(name);
        self.earlier_lines.retain(|line| unchanged.contains(line) || !is_edited(&line.0));

        for Input { source, lines, is_expanded } in inputs {
            for mut variable in lines {
                if self.earlier_lines.contains(&(variable.name.clone(), digest(&variable))) {
                    variable.line = None;
                }
                if source.is_none() {
                    self.disown(&variable.name);
                }
                let has_changed = source.is_none() || changed.contains(&variable.name);
                let applies = has_changed || reading.supplied.contains(&variable.name);
                reading.lines.push(Line { variable, is_expanded, has_changed, applies });
            }
        }
    }

    /// Records that something else has set or removed a variable.
    pub(super) fn disown(&mut self, name: &str) {
        if let Some(origin) = self.origins.get_mut(name) {
            origin.is_overridden = true;
        }
        for file in &mut self.earlier {
            file.supplied.remove(name);
        }
    }

    /// Follows a file in the previous version's directory to its copy in the new one.
    pub(super) fn relocate(&mut self, moved: impl Fn(&Path) -> PathBuf) {
        let paths = self.sources.iter_mut().flat_map(|source| &mut source.path);
        for path in paths.chain(self.earlier.iter_mut().map(|file| &mut file.path)) {
            if moved(path).is_file() {
                *path = moved(path);
            }
        }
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
