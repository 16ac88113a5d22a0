//! The directory of a development system: data, configuration, secrets and logs.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kenger_cluster::Env;
use tempfile::TempDir;

use super::error::DevError;
use super::layout::{Ports, TOKEN};

/// Locked while a system runs in the directory.
const LOCK_FILE: &str = "dev.lock";
/// Stores the base port: the members' data contains their addresses, so a restart needs the same ports.
const PORT_BASE_FILE: &str = "port-base";

#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    /// Present if the directory is removed at the end.
    temporary: Option<TempDir>,
    _lock: File,
}

impl Directory {
    pub(super) const TOKEN_FILE: &str = "token";

    /// Opens and locks the directory at `path`, or creates a temporary one.
    ///
    /// # Errors
    /// The directory cannot be used, is in use, or belongs to a system with other ports.
    pub(super) fn open(path: Option<&Path>, ports: Ports) -> Result<Self, DevError> {
        let (path, temporary) = match path {
            Some(path) => (create(path).map_err(DevError::io(path.display()))?, None),
            None => {
                let private = Permissions::from_mode(0o700);
                let made = tempfile::Builder::new().prefix("kenger-dev-").permissions(private).tempdir();
                let temporary = made.map_err(DevError::io("creating a temporary directory"))?;
                (temporary.path().to_path_buf(), Some(temporary))
            }
        };
        let lock = lock(&path)?;
        let directory = Self { path, temporary, _lock: lock };
        directory.check_port_base(ports)?;
        directory.write_private(Self::TOKEN_FILE, TOKEN)?;
        if !directory.peer_secret_file().exists() {
            let env = Env::system();
            let digits = format!("{:032x}{:032x}", env.random_u128(), env.random_u128());
            directory.write_private("peer-secret", &digits)?;
        }
        Ok(directory)
    }

    pub(super) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Returns the path as an argument for a command line.
    pub(super) fn argument(&self, name: &str) -> String {
        self.join(name).to_string_lossy().into_owned()
    }

    /// The first member writes this file before it is ready.
    pub(super) fn pin_file(&self) -> PathBuf {
        self.join("member-1").join(kenger_cluster::PIN_FILE)
    }

    pub(super) fn peer_secret_file(&self) -> PathBuf {
        self.join("peer-secret")
    }

    /// Writes a file that only its owner can read.
    pub(super) fn write_private(&self, name: &str, contents: &str) -> Result<PathBuf, DevError> {
        let path = self.join(name);
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| writeln!(file, "{}", contents.trim_end()));
        written.map_err(DevError::io(path.display()))?;
        Ok(path)
    }

    /// Removes a temporary directory, unless there is a reason to keep it. Returns a message for the user if the
    /// directory still exists.
    pub(super) fn close(self, keep: Option<&str>) -> Option<String> {
        let Some(temporary) = self.temporary else {
            let reason = keep.map_or_else(String::new, |reason| format!("; {reason}"));
            return Some(format!("the data is kept in {}{reason}", self.path.display()));
        };
        match keep {
            Some(reason) => Some(format!("{} is kept: {reason}", temporary.keep().display())),
            None => temporary.close().err().map(|error| format!("{}: {error}", self.path.display())),
        }
    }

    fn check_port_base(&self, ports: Ports) -> Result<(), DevError> {
        match fs::read_to_string(self.join(PORT_BASE_FILE)) {
            Ok(base) if base.trim() == ports.base().to_string() => Ok(()),
            Ok(base) => Err(DevError::Directory(format!(
                "{} belongs to a system with --port-base {}; use this port base, or another directory",
                self.path.display(),
                base.trim(),
            ))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.write_private(PORT_BASE_FILE, &ports.base().to_string()).map(drop)
            }
            Err(error) => Err(DevError::io(PORT_BASE_FILE)(error)),
        }
    }
}

/// Creates the directory with access for its owner only. Returns its absolute path.
fn create(path: &Path) -> io::Result<PathBuf> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    path.canonicalize()
}

fn lock(path: &Path) -> Result<File, DevError> {
    let file = path.join(LOCK_FILE);
    let failed = DevError::io(file.display());
    let opened = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&file);
    let file = opened.map_err(&failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(DevError::Directory(format!("another `kenger dev` runs in {}", path.display())))
        }
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_can_enter_a_temporary_directory() {
        let directory = Directory::open(None, Ports::new(6_000)).unwrap();
        assert_eq!(fs::metadata(&directory.path).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn only_the_owner_can_read_secrets_and_they_survive_a_restart() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("a/b");
        let secret = || {
            let directory = Directory::open(Some(&path), Ports::new(6_000)).unwrap();
            let file = directory.peer_secret_file();
            let mode = fs::metadata(&file).unwrap().permissions().mode();
            (mode & 0o777, fs::read_to_string(file).unwrap())
        };
        let (mode, first) = secret();
        assert_eq!((mode, first.trim().len()), (0o600, 64));
        assert_eq!(secret(), (mode, first));
    }

    #[test]
    fn a_directory_belongs_to_one_system_and_its_ports() {
        let parent = tempfile::tempdir().unwrap();
        let open = |base| Directory::open(Some(parent.path()), Ports::new(base));
        let first = open(6_000).unwrap();
        assert!(open(6_000).unwrap_err().to_string().contains("another `kenger dev`"));
        drop(first);
        assert!(open(7_000).unwrap_err().to_string().contains("--port-base 6000"));
        open(6_000).unwrap();
    }

    #[test]
    fn a_temporary_directory_is_removed_unless_there_is_a_reason_to_keep_it() {
        for reason in [None, Some("member 1 uses it")] {
            let directory = Directory::open(None, Ports::new(6_000)).unwrap();
            let path = directory.path.clone();
            let message = directory.close(reason);
            assert_eq!((message.is_some(), path.exists()), (reason.is_some(), reason.is_some()));
            if path.exists() {
                fs::remove_dir_all(&path).unwrap();
            }
        }
    }
}
