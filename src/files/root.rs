//! Confines tower-http to the visible regular files of one directory.

use std::fs::{self, File, Metadata};
use std::future::{Ready, ready};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::libc::{ELOOP, ENAMETOOLONG, ENOTDIR, O_PATH};
use tower_http::services::fs::Backend;

use super::file::{ServedFile, ServedMetadata};

/// The only name with a leading dot that is meant to be public (RFC 8615).
const WELL_KNOWN: &str = ".well-known";

#[derive(Debug, Clone)]
pub(super) struct Root(pub(super) Arc<Path>);

impl Root {
    /// Returns a handle without read access for a relative path. The handle is checked, not the path, so replacing a symbolic
    /// link in between has no effect, and no device or pipe is ever opened.
    pub(super) fn locate(&self, path: &Path) -> io::Result<(File, Metadata)> {
        let handle = open_handle(&self.0.join(path)).map_err(|error| match error.raw_os_error() {
            // Without a code, the path has a NUL byte.
            None | Some(ELOOP | ENAMETOOLONG | ENOTDIR) => ErrorKind::NotFound.into(),
            Some(_) => error,
        })?;
        let metadata = handle.metadata()?;

        let resolved = fs::read_link(path_of(&handle))?;
        // Unlike `canonicalize`, this takes no system call for each part of the path.
        let root = fs::read_link(path_of(&open_handle(&self.0)?))?;
        let is_inside = resolved.strip_prefix(root).is_ok_and(|rest| !is_hidden(rest));
        if is_inside && (metadata.is_file() || metadata.is_dir()) {
            Ok((handle, metadata))
        } else {
            Err(ErrorKind::NotFound.into())
        }
    }
}

/// The backend for one request.
#[derive(Clone)]
pub(super) struct Lookup {
    root: Root,
    uploads: Arc<[Root]>,
    found_upload: Arc<AtomicBool>,
}

impl Lookup {
    pub(super) fn new(root: Root, uploads: Arc<[Root]>) -> Self {
        Self { root, uploads, found_upload: Arc::default() }
    }

    /// Returns true if a path has led into or through a directory of uploads.
    pub(super) fn found_upload(&self) -> bool {
        self.found_upload.load(Ordering::Relaxed)
    }

    fn locate(&self, path: &Path) -> io::Result<(File, Metadata)> {
        let (handle, metadata) = self.root.locate(path)?;

        // Inodes are compared, because a bind mount gives a directory a second canonical path.
        let uploads: Vec<_> = self.uploads.iter().filter_map(|root| inode(&root.0)).collect();
        if !uploads.is_empty() {
            let resolved = fs::read_link(path_of(&handle))?;
            let passed = path.ancestors().filter_map(|ancestor| inode(self.root.0.join(ancestor)));
            let is_upload =
                passed.chain(resolved.ancestors().filter_map(inode)).any(|id| uploads.contains(&id));
            self.found_upload.fetch_or(is_upload, Ordering::Relaxed);
        }
        Ok((handle, metadata))
    }
}

impl Backend for Lookup {
    type File = ServedFile;
    type Metadata = ServedMetadata;
    type OpenFuture = Ready<io::Result<ServedFile>>;
    type MetadataFuture = Ready<io::Result<ServedMetadata>>;

    fn open(&self, path: PathBuf) -> Self::OpenFuture {
        ready(self.locate(&path).and_then(|(handle, metadata)| {
            if metadata.is_dir() {
                return Err(ErrorKind::NotFound.into());
            }
            Ok(ServedFile::new(File::open(path_of(&handle))?, metadata))
        }))
    }

    fn metadata(&self, path: PathBuf) -> Self::MetadataFuture {
        ready(self.locate(&path).map(|(_, metadata)| ServedMetadata(metadata)))
    }
}

fn open_handle(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(O_PATH).open(path)
}

fn inode(path: impl AsRef<Path>) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Also true for a path with `..`.
pub(super) fn is_hidden(path: &Path) -> bool {
    path.iter().any(|name| name.as_encoded_bytes().starts_with(b".") && name != WELL_KNOWN)
}

fn path_of(handle: &File) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}
