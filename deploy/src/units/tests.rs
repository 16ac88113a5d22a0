//! A temporary directory with files and links, for tests.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// In all texts, `@` stands for its path.
pub(super) struct TestTree {
    root: PathBuf,
    _directory: TempDir,
}

impl TestTree {
    pub(super) fn new(entries: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let tree = Self { root: directory.path().canonicalize().unwrap(), _directory: directory };
        entries.iter().for_each(|entry| tree.add(entry));
        tree
    }

    /// Creates or replaces `DIRECTORY/`, `LINK -> TARGET`, or an executable `FILE` or `FILE: TEXT`.
    pub(super) fn add(&self, entry: &str) {
        let (name, text) = entry.split_once(" -> ").or(entry.split_once(": ")).unwrap_or((entry, ""));
        let path = self.path(name);
        if name.ends_with('/') {
            return fs::create_dir_all(path).unwrap();
        }

        fs::create_dir_all(path.parent().unwrap()).unwrap();
        // Fails for a new entry.
        let _ = fs::remove_file(&path);
        if entry.contains(" -> ") {
            symlink(self.expand(text), path).unwrap();
        } else {
            fs::write(&path, self.expand(text)).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(super) fn expand(&self, text: &str) -> String {
        text.replace('@', self.root.to_str().unwrap())
    }

    pub(super) fn shorten(&self, text: impl AsRef<Path>) -> String {
        text.as_ref().to_str().unwrap().replace(self.root.to_str().unwrap(), "@")
    }
}
