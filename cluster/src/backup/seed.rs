//! Puts a state into a data directory, with which the member founds a new cluster.

use std::io;
use std::path::{Path, PathBuf};

use kenger_types::ClusterId;

use super::file::{Backup, BackupFile};
use super::stored_member::StoredMember;
use crate::config::StoreKind;
use crate::env::{Disk, Env};
use crate::error::StartError;
use crate::peer;
use crate::storage::files;
use crate::storage::{LOCK_FILE, RESERVE_FILE, has_store, lock};
use crate::trust::GENERATED_SECRET_FILE;

/// The suffix of a file that is still being written.
const PARTIAL: &str = ".partial";
/// The suffix of a complete file, while everything else in the directory is moved away.
const NEW: &str = ".new";

/// The earlier content of a data directory is moved to a folder with this prefix and a number.
const REPLACED_PREFIX: &str = "replaced-";
/// The prefix of a temporary copy of a data directory inside itself. A restore leaves it alone, as it does earlier content.
pub const COPY_PREFIX: &str = "replaced-copy-";
const REPLACED_MAX: u32 = 1_000;

/// A backup file in a data directory. The member founds a new cluster with its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seed {
    /// From `kenger restore`. The new cluster has all configured members.
    Restored,
    /// From `kenger recover`. The new cluster begins with this member only.
    Recovered,
}

impl Seed {
    const ALL: [Self; 2] = [Self::Restored, Self::Recovered];

    const fn file_name(self) -> &'static str {
        match self {
            Self::Restored => "restored.backup",
            Self::Recovered => "recovered.backup",
        }
    }

    const fn command(self) -> &'static str {
        match self {
            Self::Restored => "kenger restore",
            Self::Recovered => "kenger recover",
        }
    }

    fn path(self, directory: &Path) -> PathBuf {
        directory.join(self.file_name())
    }

    fn new_name(self) -> String {
        format!("{}{NEW}", self.file_name())
    }

    /// Returns whether [`Self::place`] was interrupted, and has moved a part of the earlier content.
    pub(super) fn is_interrupted(self, disk: &dyn Disk, directory: &Path) -> bool {
        disk.exists(&directory.join(self.new_name()))
    }

    /// Returns the seed in a data directory, if there is one.
    ///
    /// # Errors
    /// The command that puts it there was interrupted.
    pub(crate) fn find(disk: &dyn Disk, directory: &Path) -> Result<Option<Self>, StartError> {
        if let Some(seed) = Self::ALL.into_iter().find(|seed| seed.is_interrupted(disk, directory)) {
            let command = seed.command();
            return Err(StartError::data_dir(
                directory,
                format!("`{command}` was interrupted; run it again"),
            ));
        }
        Ok(Self::ALL.into_iter().find(|seed| disk.exists(&seed.path(directory))))
    }

    /// Reads the state. Blocks.
    pub(crate) fn read(self, disk: &dyn Disk, directory: &Path) -> Result<BackupFile, StartError> {
        BackupFile::read_from(disk, &self.path(directory)).map_err(|error| {
            let (file, command) = (self.file_name(), self.command());
            StartError::data_dir(directory, format!("{file}: {error}; run `{command}` again"))
        })
    }

    /// Reads the seeds of earlier commands, those of interrupted ones last. Blocks.
    pub(super) fn read_all(disk: &dyn Disk, directory: &Path) -> impl Iterator<Item = BackupFile> {
        let complete = Self::ALL.map(|seed| seed.path(directory));
        let interrupted = Self::ALL.map(|seed| directory.join(seed.new_name()));
        complete.into_iter().chain(interrupted).filter_map(|path| BackupFile::read_from(disk, &path).ok())
    }

    /// Removes the file after the cluster was founded.
    pub(crate) fn remove(self, disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        disk.remove_file(&self.path(directory))?;
        disk.sync_directory(directory)
    }

    /// Makes a backup the seed of a data directory. Earlier content of the directory is moved to a
    /// folder in it, whose path is returned.
    ///
    /// If it is interrupted after the file is complete, the member does not start before this is done again.
    pub(super) fn place(
        self,
        disk: &dyn Disk,
        directory: &Path,
        backup: &Backup,
    ) -> io::Result<Option<PathBuf>> {
        let partial = directory.join(format!("{}{PARTIAL}", self.file_name()));
        backup.write_file(disk, &partial, &directory.join(self.new_name()))?;
        self.put_into_use(disk, directory)
    }

    /// Moves everything else away, and gives the complete file its final name.
    pub(super) fn put_into_use(self, disk: &dyn Disk, directory: &Path) -> io::Result<Option<PathBuf>> {
        let earlier = self.earlier_content(disk, directory)?;
        let folder = if earlier.is_empty() { None } else { Some(free_folder(disk, directory)?) };
        if let Some(folder) = &folder {
            files::create_private_directory(disk, folder)?;
            // Both states need the secret, and the folder must be able to take the directory's place again.
            let secret = directory.join(GENERATED_SECRET_FILE);
            if disk.exists(&secret) {
                files::replace_file(disk, folder, GENERATED_SECRET_FILE, &disk.read(&secret)?)?;
            }
            for name in &earlier {
                disk.rename(&directory.join(name), &folder.join(name))?;
            }
            disk.sync_directory(folder)?;
        }
        disk.rename(&directory.join(self.new_name()), &self.path(directory))?;
        disk.sync_directory(directory)?;
        Ok(folder)
    }

    /// Lists everything that does not stay in the data directory.
    fn earlier_content(self, disk: &dyn Disk, directory: &Path) -> io::Result<Vec<String>> {
        let own = self.new_name();
        let names = disk.names(directory)?.into_iter();
        Ok(names.filter(|name| *name != own && is_replaced_by_restore(name)).collect())
    }
}

/// Returns whether an entry of a data directory belongs to the state that a restore moves away.
pub fn is_replaced_by_restore(name: &str) -> bool {
    ![LOCK_FILE, RESERVE_FILE, GENERATED_SECRET_FILE, "lost+found"].contains(&name)
        && !name.starts_with(REPLACED_PREFIX)
}

/// Returns the path of a new folder.
fn free_folder(disk: &dyn Disk, directory: &Path) -> io::Result<PathBuf> {
    (1..=REPLACED_MAX)
        .map(|number| directory.join(format!("{REPLACED_PREFIX}{number}")))
        .find(|folder| !disk.exists(folder))
        .ok_or_else(|| {
            io::Error::other(format!("there are {REPLACED_MAX} directories {REPLACED_PREFIX}… already"))
        })
}

/// Puts a backup into the data directory of a member. When all configured members are started the next time, they found a new
/// cluster with its state. Returns the folder with the earlier content of the directory, if there was any.
///
/// The new cluster also replaces the one in the directory, which may be another one than that of the backup.
///
/// # Errors
/// The directory is in use, or cannot be written to.
pub async fn restore(
    env: &Env,
    backup: BackupFile,
    data_dir: &Path,
    store: StoreKind,
) -> Result<Option<PathBuf>, StartError> {
    let disk = &env.disk_io().disk;
    let unusable = |error: io::Error| StartError::data_dir(data_dir, error.to_string());
    files::create_directory(&**disk, data_dir).map_err(unusable)?;
    drop(lock(&**disk, data_dir)?);
    let predecessors = predecessors(env, data_dir, store).await;
    let _lock = lock(&**disk, data_dir)?;
    let backup = backup.replacing(predecessors);
    Seed::Restored.place(&**disk, data_dir, &backup).map_err(unusable)
}

/// Returns true if a member can start with this data directory without losing the state of `backup` by accident:
/// the directory has that state or a later one, or the operator has restored another one.
pub async fn is_superseded(env: &Env, backup: &BackupFile, data_dir: &Path, store: StoreKind) -> bool {
    let disk = &*env.disk_io().disk;
    if matches!(Seed::find(disk, data_dir), Ok(Some(_))) {
        return true;
    }
    // Reading a directory without a store would create an empty one.
    if !has_store(disk, data_dir) {
        return false;
    }

    let Ok(Some(stored)) = StoredMember::read(env, data_dir, store).await else { return false };
    if stored.identity.cluster == Some(backup.cluster()) {
        stored.state.revision() >= backup.state().revision()
    } else {
        stored.state.replaced_clusters().contains(&backup.cluster())
    }
}

/// Returns the cluster of a data directory, after the clusters that it has replaced.
async fn predecessors(env: &Env, data_dir: &Path, store: StoreKind) -> Vec<ClusterId> {
    let cluster = peer::stored_identity(env, data_dir).ok().flatten().and_then(|identity| identity.cluster);
    // A damaged store may be the reason for the restore.
    let stored = StoredMember::read(env, data_dir, store).await.ok().flatten();
    let replaced = stored.map(|stored| stored.state.replaced_clusters().to_vec()).unwrap_or_default();
    // An earlier restore may have moved the data away already.
    let seeds = Seed::read_all(&*env.disk_io().disk, data_dir);
    let of_seeds = seeds.flat_map(|seed| [seed.state().replaced_clusters(), &[seed.cluster()]].concat());
    of_seeds.chain(replaced).chain(cluster).collect()
}
