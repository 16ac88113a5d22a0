//! Notices when the files of a version are overwritten in place. A restart would then run other code under its name.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, DirEntry, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Bounds of one scan. Files near the top of the directory come first.
const ENTRIES_MAX: usize = 10_000;
const BYTES_MAX: u64 = 512 << 20;
/// What applications write while they run, and their installed dependencies. Hidden entries are skipped too.
const SKIPPED_DIRECTORIES: [&str; 11] = [
    "__pycache__",
    "node_modules",
    "venv",
    "log",
    "logs",
    "tmp",
    "cache",
    "data",
    "media",
    "uploads",
    "storage",
];
const SKIPPED_EXTENSIONS: [&str; 7] = ["log", "out", "pid", "pyc", "db", "sqlite", "sqlite3"];
/// The number of changed files that a message names.
const NAMED_MAX: usize = 3;

/// The SHA-256 of each file, by its absolute path.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Files(BTreeMap<String, String>);

impl Files {
    /// Reads the program and the files below the directory. Symbolic links in it are not followed.
    pub(super) fn read(directory: &Path, program: Option<&Path>) -> Self {
        let mut files = Self::default();
        // An update of the system's Python is no change of the application.
        if let Some(program) = program
            && !["/usr/bin", "/bin"].iter().any(|system| program.starts_with(system))
        {
            files.add(program);
        }

        // No application owns the whole system.
        let mut pending = VecDeque::from_iter(directory.parent().map(|_| directory.to_owned()));
        let mut entries_left = ENTRIES_MAX;
        let mut bytes_left = BYTES_MAX;
        while let Some(directory) = pending.pop_front() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten().filter(is_code) {
                let Some(left) = entries_left.checked_sub(1) else { return files };
                entries_left = left;
                match entry.metadata() {
                    Ok(metadata) if metadata.is_dir() => pending.push_back(entry.path()),
                    Ok(metadata) if metadata.is_file() && metadata.len() <= bytes_left => {
                        bytes_left -= metadata.len();
                        files.add(&entry.path());
                    }
                    _ => {}
                }
            }
        }
        files
    }

    fn add(&mut self, path: &Path) {
        if let (Some(name), Ok(hash)) = (path.to_str(), hash(path)) {
            self.0.insert(name.to_owned(), hash);
        }
    }

    /// For a file of variables, whose values each version keeps separately.
    pub(super) fn exclude(&mut self, path: &Path) {
        if let Ok(real) = path.canonicalize() {
            self.0.remove(&*real.to_string_lossy());
        }
    }

    /// Names the files that are gone or have other content, if there are any.
    pub(super) fn changes(&self) -> Option<String> {
        let changed =
            self.0.iter().filter(|(path, recorded)| hash(Path::new(path)).ok().as_ref() != Some(recorded));
        let changed: Vec<_> = changed.map(|(path, _)| path.as_str()).collect();
        match changed.len() {
            0 => None,
            1..=NAMED_MAX => Some(changed.join(", ")),
            count => Some(format!("{} and {} more", changed[..NAMED_MAX].join(", "), count - NAMED_MAX)),
        }
    }
}

fn is_code(entry: &DirEntry) -> bool {
    let name = PathBuf::from(entry.file_name());
    let text = name.to_string_lossy();
    if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
        return !text.starts_with('.') && !SKIPPED_DIRECTORIES.contains(&&*text);
    }

    // SQLite keeps `NAME-wal` and others beside a database.
    let extension = name.extension().unwrap_or_default().to_string_lossy();
    !text.starts_with('.') && !SKIPPED_EXTENSIONS.contains(&extension.split('-').next().unwrap_or_default())
}

fn hash(path: &Path) -> io::Result<String> {
    // Opening a FIFO that has replaced the file would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }

    let mut hasher = Sha256::new();
    io::copy(&mut io::Read::take(File::open(path)?, BYTES_MAX), &mut hasher)?;
    Ok(format!("{:x}", hasher.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_code_counts_as_a_change() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let written_at_run_time =
            ["db.sqlite3", "db.sqlite3-wal", "logs/a", "shop/__pycache__/a", ".git/HEAD"];
        written_at_run_time.iter().chain(&["app.py", "shop/views.py"]).for_each(|name| write(name, "1"));
        let files = Files::read(directory.path(), Some(Path::new("/bin/sh")));

        written_at_run_time.iter().chain(&["new.txt"]).for_each(|name| write(name, "2"));
        assert_eq!(files.changes(), None);

        write("shop/views.py", "2");
        assert!(files.changes().unwrap().ends_with("/shop/views.py"));
        write("shop/views.py", "1");
        assert_eq!(files.changes(), None, "the content is restored");

        fs::remove_file(directory.path().join("app.py")).unwrap();
        assert!(files.changes().unwrap().ends_with("/app.py"));
    }
}
