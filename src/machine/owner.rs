//! Lets `root` work in a member's data directory without leaving files that the member cannot use.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use nix::unistd::{Gid, Uid, getegid, geteuid, setegid, seteuid};

/// Until it is dropped, the whole process has the identity of a directory's owner.
pub(crate) struct DirectoryOwner {
    roots_group: Gid,
}

impl DirectoryOwner {
    /// Returns `None` unless the user is `root` and the directory exists.
    pub(crate) fn assume(directory: &Path) -> io::Result<Option<Self>> {
        let Some(owner) = fs::metadata(directory).ok().filter(|_| geteuid().is_root()) else {
            return Ok(None);
        };

        let guard = Self { roots_group: getegid() };
        setegid(owner.gid().into())?;
        seteuid(owner.uid().into())?;
        Ok(Some(guard))
    }
}

impl Drop for DirectoryOwner {
    fn drop(&mut self) {
        // If this failed, the next step that needs root would say so.
        let _ = seteuid(Uid::from_raw(0)).and_then(|()| setegid(self.roots_group));
    }
}
