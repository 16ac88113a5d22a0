//! Detects that files of an open store were deleted, moved or replaced.
//!
//! Writes and syncs to an open file succeed after it was unlinked, but the next start would not find them. So
//! the storage thread looks up the files by path before it acknowledges a sync.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};

use crate::env::{Disk, DiskFile, FileId};

/// The files without which a member cannot restart.
pub(crate) struct RequiredFiles {
    disk: Arc<dyn Disk>,
    files: Mutex<Files>,
    /// The first loss. It is final, even if the file returns.
    loss: OnceLock<String>,
}

#[derive(Default)]
struct Files {
    /// The engine holds this file open, so the path must keep naming the same one.
    log: Option<(PathBuf, FileId)>,
    snapshot: Option<PathBuf>,
    /// An open file that changes with every sync, and its expected content.
    mark: Option<(Arc<dyn DiskFile>, Vec<u8>)>,
    others: Vec<PathBuf>,
}

impl RequiredFiles {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, files: Mutex::default(), loss: OnceLock::new() }
    }

    /// Requires a file that this process only ever replaces atomically.
    pub(crate) fn add(&self, path: PathBuf) {
        self.files().others.push(path);
    }

    /// Requires the file that the engine has opened.
    pub(super) fn set_log(&self, path: PathBuf) -> io::Result<()> {
        self.files().log = self.disk.stat(&path)?.map(|stat| (path, stat.id));
        Ok(())
    }

    /// Requires this snapshot instead of the previous one, which may be deleted afterwards.
    pub(super) fn set_snapshot(&self, path: PathBuf) {
        self.files().snapshot = Some(path);
    }

    /// Writes a file and requires that it keeps this content. This detects an old copy of the directory that `cp`
    /// writes into the open files.
    pub(super) fn write_mark(&self, file: &Arc<dyn DiskFile>, content: Vec<u8>) -> io::Result<()> {
        let mut files = self.files();
        file.write_all_at(&content, 0)?;
        if self.disk.is_native() {
            files.mark = Some((Arc::clone(file), content));
        }
        Ok(())
    }

    /// Checks only the engine's file.
    pub(super) fn check_log(&self) -> io::Result<()> {
        self.files().log.as_ref().map_or(Ok(()), |(path, id)| self.check_file(path, Some(*id)))
    }

    /// Checks all files. Blocks.
    ///
    /// # Errors
    /// A file is lost, or was at an earlier check.
    pub(crate) fn check(&self) -> io::Result<()> {
        if let Some(loss) = self.loss.get() {
            return Err(io::Error::other(loss.clone()));
        }
        self.check_log()?;

        let files = self.files();
        if let Some((file, expected)) = &files.mark {
            let mut found = vec![0; expected.len()];
            if file.read_at(&mut found, 0).is_ok() && found != *expected {
                return Err(self.report("the data directory was overwritten while the member ran".to_owned()));
            }
        }
        files.snapshot.iter().chain(&files.others).try_for_each(|path| self.check_file(path, None))
    }

    /// Records a loss, and returns it as an error.
    fn report(&self, loss: String) -> io::Error {
        io::Error::other(self.loss.get_or_init(|| loss).clone())
    }

    fn check_file(&self, path: &Path, id: Option<FileId>) -> io::Result<()> {
        let what = match self.disk.stat(path).map_err(|error| error.kind()) {
            Err(ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle) => {
                "removed"
            }
            Ok(Some(stat)) if id.is_some_and(|id| id != stat.id) => "replaced",
            Ok(Some(stat)) if stat.bytes == 0 => "truncated",
            // Other errors, such as missing permissions, do not show that data is lost.
            Ok(_) | Err(_) => return Ok(()),
        };
        Err(self.report(format!("{} was {what} while the member ran", path.display())))
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock()
    }
}
