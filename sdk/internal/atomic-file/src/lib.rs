//! Replaces files atomically and durably: after a crash, a file has either its old or its new content.
//!
//! The content goes to a temporary file in the same directory, which only its owner can read. The writer holds a lock
//! on it, so an unlocked one belongs to a process that was killed. The next write in that directory deletes it.
//!
//! Members write their data directory through `kenger_cluster::env::Disk` instead, which the simulation replaces.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

const TEMPORARY_PREFIX: &str = ".kenger-";
const TEMPORARY_SUFFIX: &str = ".tmp";
/// Another writer may delete a new temporary file before it is locked.
const CREATE_ATTEMPTS_MAX: usize = 16;
/// Linux follows no longer chain of symbolic links either.
const LINKS_MAX: usize = 40;

/// Replaces a file. Only its owner can read the new one.
///
/// # Errors
/// See [`AtomicFile::create`] and [`AtomicFile::commit`].
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = AtomicFile::create(path)?;
    file.write_all(content)?;
    file.commit()
}

/// Describes a path that is a device, a pipe or a socket, or a link to one. Replacing it would break it for every other user,
/// and deliver nothing.
///
/// A link to an open file of the process counts too, such as `/dev/stdout`, even if that file is a regular one.
pub fn special_kind(path: &Path) -> Option<&'static str> {
    if leads_to_descriptor(path) {
        return Some("a link to a file descriptor");
    }

    let kind = fs::metadata(path).ok()?.file_type();
    #[cfg(unix)]
    {
        use std::os::unix::fs::FileTypeExt;
        if kind.is_fifo() {
            return Some("a pipe");
        } else if kind.is_socket() {
            return Some("a socket");
        }
    }
    (!kind.is_file() && !kind.is_dir()).then_some("a device")
}

fn leads_to_descriptor(path: &Path) -> bool {
    let next = |link: &PathBuf| Some(directory_of(link).join(fs::read_link(link).ok()?));
    let mut chain = std::iter::successors(Some(path.to_owned()), next).take(LINKS_MAX);
    chain.any(|link| {
        let directory = fs::canonicalize(directory_of(&link));
        directory.is_ok_and(|it| it.ends_with("fd") && (it.starts_with("/proc") || it.starts_with("/dev")))
    })
}

/// The next content of a file. Dropping it without a commit leaves the file unchanged.
#[derive(Debug)]
#[non_exhaustive]
pub struct AtomicFile {
    temporary: NamedTempFile,
    path: PathBuf,
}

impl AtomicFile {
    /// Starts with empty content and the mode 0600.
    ///
    /// # Errors
    /// The directory of `path` does not exist or is not writable, or `path` is [special](special_kind).
    pub fn create(path: &Path) -> io::Result<Self> {
        if let Some(kind) = special_kind(path) {
            return Err(io::Error::new(ErrorKind::InvalidInput, format!("it is {kind}, not a regular file")));
        }

        let directory = directory_of(path);
        remove_abandoned(directory);

        let mut builder = tempfile::Builder::new();
        builder.prefix(TEMPORARY_PREFIX).suffix(TEMPORARY_SUFFIX);
        for _ in 0..CREATE_ATTEMPTS_MAX {
            let temporary = builder.tempfile_in(directory)?;
            // Other errors mean that the file system has no locks. Then no other writer deletes the file either.
            let is_taken = matches!(temporary.as_file().try_lock(), Err(TryLockError::WouldBlock));
            if !is_taken && temporary.path().exists() {
                return Ok(Self { temporary, path: path.to_owned() });
            }
        }
        Err(io::Error::other("another process keeps deleting the temporary file"))
    }

    /// Returns the temporary file, to set another group or mode before the commit.
    pub fn as_file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Replaces the file. A symbolic link is replaced, not followed.
    ///
    /// # Errors
    /// A sync or the rename fails. If it is the sync of the directory, the new content is already visible.
    pub fn commit(self) -> io::Result<()> {
        self.temporary.as_file().sync_all()?;
        self.temporary.persist(&self.path)?;
        sync_directory(directory_of(&self.path))
    }

    /// Like [`commit`](Self::commit), but never replaces a file.
    ///
    /// # Errors
    /// Also [`ErrorKind::AlreadyExists`].
    pub fn commit_new(self) -> io::Result<()> {
        self.temporary.as_file().sync_all()?;
        self.temporary.persist_noclobber(&self.path)?;
        sync_directory(directory_of(&self.path))
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.temporary.as_file().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Makes a rename survive a power failure. This is impossible on Windows, in a directory without read permission, and on
/// some network file systems; the write succeeds there nevertheless.
fn sync_directory(directory: &Path) -> io::Result<()> {
    match File::open(directory).and_then(|directory| directory.sync_all()) {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => Ok(()),
        result => result,
    }
}

/// Deletes the temporary files of killed processes. Ignores errors, because the files may belong to other users.
fn remove_abandoned(directory: &Path) {
    let mut options = File::options();
    // NFS locks only files that are open for writing.
    options.write(true);
    // In `/tmp`, anyone can create a link or a pipe with such a name.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, libc::O_NOFOLLOW | libc::O_NONBLOCK);

    let is_temporary = |name: &str| name.starts_with(TEMPORARY_PREFIX) && name.ends_with(TEMPORARY_SUFFIX);
    for entry in fs::read_dir(directory).into_iter().flatten().map_while(Result::ok) {
        if entry.file_name().to_str().is_some_and(is_temporary)
            && let Ok(file) = options.open(entry.path())
            && file.try_lock().is_ok()
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::os::unix::net::UnixListener;
    use std::process::Command;

    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn only_a_commit_changes_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        replace(&path, b"old").unwrap();

        let mut dropped = AtomicFile::create(&path).unwrap();
        dropped.write_all(b"dropped").unwrap();
        drop(dropped);
        assert_eq!(
            AtomicFile::create(&path).unwrap().commit_new().unwrap_err().kind(),
            ErrorKind::AlreadyExists
        );
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(names(directory.path()), ["file"]);

        replace(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }

    #[test]
    fn the_content_is_private_unless_the_caller_shares_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let shared = AtomicFile::create(&path).unwrap();
        assert_eq!(mode(shared.temporary.path()), 0o600);
        shared.as_file().set_permissions(Permissions::from_mode(0o644)).unwrap();
        shared.commit_new().unwrap();
        assert_eq!(mode(&path), 0o644);

        let link = directory.path().join("link");
        symlink(&path, &link).unwrap();
        replace(&link, b"secret").unwrap();
        assert_eq!(mode(&link), 0o600);
        assert_eq!(fs::read(&path).unwrap(), b"", "the link was not followed");
    }

    #[test]
    fn pipes_devices_and_links_to_them_are_never_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        assert!(Command::new("mkfifo").arg(path("pipe")).status().unwrap().success());
        let _listener = UnixListener::bind(path("socket")).unwrap();
        let open_file = File::create(path("log")).unwrap();
        for (link, target) in [
            ("to-pipe", "pipe".to_owned()),
            ("stdout", format!("/proc/self/fd/{}", open_file.as_raw_fd())),
            ("to-stdout", "stdout".to_owned()),
            ("to-log", "log".to_owned()),
            ("dangling", "nothing".to_owned()),
            ("loop", "loop".to_owned()),
        ] {
            symlink(target, path(link)).unwrap();
        }
        let is_file = |name| fs::symlink_metadata(path(name)).unwrap().is_file();

        for name in ["pipe", "socket", "to-pipe", "stdout", "to-stdout"] {
            assert_eq!(replace(&path(name), b"new").unwrap_err().kind(), ErrorKind::InvalidInput, "{name}");
            assert!(!is_file(name), "{name}");
        }
        for name in ["to-log", "dangling", "loop", "log", "new"] {
            replace(&path(name), b"new").unwrap();
            assert!(is_file(name), "{name}");
        }
    }

    #[test]
    fn a_write_deletes_the_temporary_files_of_killed_writers_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let running = AtomicFile::create(&path).unwrap();
        let killed = AtomicFile::create(&directory.path().join("other")).unwrap();
        drop(killed.temporary.keep().unwrap());
        fs::write(directory.path().join("notes.tmp"), "").unwrap();
        assert_eq!(names(directory.path()).len(), 3);

        replace(&path, b"").unwrap();
        running.commit().unwrap();
        assert_eq!(names(directory.path()), ["file", "notes.tmp"]);
    }

    #[test]
    fn concurrent_writers_succeed_and_never_mix_their_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = &directory.path().join("file");
        std::thread::scope(|scope| {
            for byte in 0..4 {
                scope.spawn(move || {
                    for _ in 0..25 {
                        replace(path, &[byte; 100]).unwrap();
                        let content = fs::read(path).unwrap();
                        assert_eq!(content, [content[0]; 100]);
                    }
                });
            }
        });
        assert_eq!(names(directory.path()), ["file"]);
    }
}
