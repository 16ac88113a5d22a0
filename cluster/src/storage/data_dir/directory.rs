//! Opens data directories, and quarantines damaged stores.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kenger_state::Schema;

use super::manifest::{self, ADVICE, MANIFEST_FILE, Manifest, Quarantined};
use super::sync_count::SyncCount;
use crate::config::StoreKind;
use crate::env::{Disk, DiskLock};
use crate::error::StartError;
use crate::storage::engine::{REDB_FILE, SLED_FILE};
use crate::storage::files;
use crate::storage::presence::RequiredFiles;
use crate::storage::reserve::RESERVE_FILE;

/// Locked by the process that uses the directory.
pub(crate) const LOCK_FILE: &str = "store.lock";
const QUARANTINE_MAX: u32 = 1_000;
/// What an engine or an earlier release has created with the modes of the umask. The directory may also have an operator's files.
const PRIVATE_NAMES: [&str; 8] =
    ["sled", "redb", "snapshots", MANIFEST_FILE, LOCK_FILE, "store.mark", "identity.json", RESERVE_FILE];
/// The same, with a number after the name.
const PRIVATE_PREFIXES: [&str; 2] = ["damaged-", "replaced-"];

/// A data directory that this process has locked.
pub(crate) struct DataDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    kind: StoreKind,
    /// True until the store was opened successfully for the first time.
    is_new: bool,
    /// The number of opens in the manifest.
    opens: u64,
    /// The schema that is needed to read the stored data.
    schema: Schema,
    /// Held while the engine is open.
    _lock: DiskLock,
}

impl DataDir {
    /// Locks the directory, which is created if necessary, and checks that this release and engine can use it.
    pub(crate) fn open(disk: &Arc<dyn Disk>, path: &Path, kind: StoreKind) -> Result<Self, StartError> {
        let unusable =
            |error: io::Error| StartError::data_dir(path, format!("{error}; check the permissions"));
        files::create_directory(&**disk, path).map_err(unusable)?;
        let lock = lock(&**disk, path)?;
        let (manifest, schema) = manifest::read(&**disk, path)?.unzip();
        let is_new = manifest.as_ref().is_none_or(|manifest| !manifest.complete);
        let opens = manifest.as_ref().map_or(0, |manifest| manifest.opens);
        let directory = Self {
            disk: Arc::clone(disk),
            path: path.to_owned(),
            kind,
            is_new,
            opens,
            schema: schema.unwrap_or_default(),
            _lock: lock,
        };
        directory.make_private();
        match manifest {
            Some(manifest) => manifest.check(&**disk, path, kind)?,
            None => directory.check_empty()?,
        }
        if is_new {
            directory.remove_incomplete_store().map_err(unusable)?;
            directory.write(false, None)?;
        }
        Ok(directory)
    }

    fn make_private(&self) {
        let is_private = |name: &String| {
            let is_numbered =
                |prefix: &&str| name.strip_prefix(prefix).is_some_and(|rest| rest.parse::<u32>().is_ok());
            PRIVATE_NAMES.contains(&name.as_str()) || PRIVATE_PREFIXES.iter().any(is_numbered)
        };
        for name in self.disk.names(&self.path).into_iter().flatten().filter(is_private) {
            files::make_private(&*self.disk, &self.path.join(name));
        }
    }

    fn check_empty(&self) -> Result<(), StartError> {
        for part in [self.engine_path(), self.snapshot_path()] {
            if self.disk.exists(&part) {
                let reason = format!("{} exists, but {MANIFEST_FILE} is missing. {ADVICE}", part.display());
                return Err(StartError::data_dir(&self.path, reason));
            }
        }
        Ok(())
    }

    /// Removes the files of a first start that was interrupted. No data in them was ever acknowledged.
    fn remove_incomplete_store(&self) -> io::Result<()> {
        for part in [self.engine_path(), self.snapshot_path()] {
            match self.disk.remove_directory(&part) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        SyncCount::remove(&*self.disk, &self.path)
    }

    /// Creates the file for the number of syncs.
    pub(crate) fn create_sync_count(
        &self,
        syncs: u64,
        required: &Arc<RequiredFiles>,
    ) -> io::Result<SyncCount> {
        SyncCount::create(&*self.disk, &self.path, syncs, Arc::clone(required))
    }

    /// Returns a lower bound for the number of times that the engine was synced.
    pub(crate) fn syncs(&self) -> io::Result<u64> {
        SyncCount::read(&*self.disk, &self.path)
    }

    /// Returns the files that must stay in place. The engine must be open.
    pub(crate) fn required_files(&self) -> io::Result<RequiredFiles> {
        let log = match self.kind {
            StoreKind::Sled => SLED_FILE,
            StoreKind::Redb => REDB_FILE,
        };
        let required = RequiredFiles::new(Arc::clone(&self.disk));
        required.set_log(self.engine_path().join(log))?;
        required.add(self.path.join(MANIFEST_FILE));
        Ok(required)
    }

    pub(crate) fn engine_path(&self) -> PathBuf {
        self.path.join(self.kind.name())
    }

    pub(crate) fn snapshot_path(&self) -> PathBuf {
        self.path.join("snapshots")
    }

    /// Returns a lower bound for the number of times that the engine was opened.
    pub(crate) fn opens(&self) -> u64 {
        self.opens
    }

    pub(crate) fn schema(&self) -> Schema {
        self.schema
    }

    /// Records a successful open. `opens` is the engine's own count.
    pub(crate) fn record_open(&mut self, opens: u64) -> Result<(), StartError> {
        self.opens = opens;
        files::make_private(&*self.disk, &self.engine_path());
        self.write(true, None)?;
        self.is_new = false;
        Ok(())
    }

    /// Prevents releases that do not know `schema` from opening this directory. Must be called before data of that
    /// schema is written.
    pub(crate) fn require(&mut self, schema: Schema) -> io::Result<()> {
        if schema > self.schema {
            self.write_manifest(schema, true, None)?;
            self.schema = schema;
        }
        Ok(())
    }

    /// Returns the error for a store that a newer release has written.
    pub(crate) fn newer(&self, reason: &str) -> StartError {
        StartError::data_dir(&self.path, format!("{reason}. The directory was not changed"))
    }

    /// Moves the files of the engine and the snapshots away, and returns the error that reports it. From then on
    /// the directory cannot be opened any more.
    ///
    /// The manifest stays. Without it the member would start with an empty log under its old identity, and could
    /// vote a second time in the same term.
    pub(crate) fn quarantine(&self, reason: &str) -> StartError {
        if self.is_new {
            let path = self.path.display();
            return StartError::Store(format!("could not create a store in {path}: {reason}"));
        }
        let moved_to = match self.move_store_away() {
            Ok(moved_to) => moved_to,
            Err(error) => {
                let path = self.path.display();
                let reason =
                    format!("{path}: {reason}. Moving the store away also failed: {error}. {ADVICE}");
                return StartError::Store(reason);
            }
        };
        let quarantined = Quarantined { reason: reason.to_owned(), moved_to };
        let message = quarantined.to_string();
        match self.write(true, Some(quarantined)) {
            Ok(()) => StartError::data_dir(&self.path, message),
            Err(error) => error,
        }
    }

    fn move_store_away(&self) -> io::Result<PathBuf> {
        let free = (1..=QUARANTINE_MAX)
            .map(|number| self.path.join(format!("damaged-{number}")))
            .find(|candidate| !self.disk.exists(candidate))
            .ok_or_else(|| {
                io::Error::other(format!("there are {QUARANTINE_MAX} quarantined stores already"))
            })?;
        files::create_private_directory(&*self.disk, &free)?;
        for part in [self.engine_path(), self.snapshot_path()] {
            if let (true, Some(name)) = (self.disk.exists(&part), part.file_name()) {
                self.disk.rename(&part, &free.join(name))?;
            }
        }
        files::make_private(&*self.disk, &free);
        self.disk.sync_directory(&free)?;
        self.disk.sync_directory(&self.path)?;
        Ok(free)
    }

    fn write(&self, complete: bool, quarantined: Option<Quarantined>) -> Result<(), StartError> {
        self.write_manifest(self.schema, complete, quarantined).map_err(|error| {
            StartError::data_dir(&self.path, format!("cannot write {MANIFEST_FILE}: {error}"))
        })
    }

    fn write_manifest(
        &self,
        schema: Schema,
        complete: bool,
        quarantined: Option<Quarantined>,
    ) -> io::Result<()> {
        let engine = self.kind.name().to_owned();
        let format = schema.number();
        let manifest = Manifest { format, engine, complete, opens: self.opens, quarantined };
        manifest.write(&*self.disk, &self.path)
    }
}

/// Locks a data directory.
///
/// # Errors
/// Another process uses it.
pub(crate) fn lock(disk: &dyn Disk, path: &Path) -> Result<DiskLock, StartError> {
    let lock = disk.lock(&path.join(LOCK_FILE));
    let lock =
        lock.map_err(|error| StartError::data_dir(path, format!("cannot lock {LOCK_FILE}: {error}")))?;
    lock.ok_or_else(|| {
        let reason = "another process uses it; stop that process, or give each member its own directory";
        StartError::data_dir(path, reason.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::env::Env;

    #[test]
    fn a_schema_counts_only_once_the_manifest_has_it() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::clone(&Env::system().disk_io().disk);
        let mut data_dir = DataDir::open(&disk, directory.path(), StoreKind::Redb).unwrap();
        let in_the_way = directory.path().join(format!("{MANIFEST_FILE}.new"));

        fs::create_dir(&in_the_way).unwrap();
        data_dir.require(Schema::NEWEST).unwrap_err();
        assert_eq!(data_dir.schema(), Schema::default());

        fs::remove_dir(&in_the_way).unwrap();
        data_dir.require(Schema::NEWEST).unwrap();
        let (_, stored) = manifest::read(&*disk, directory.path()).unwrap().unwrap();
        assert_eq!(stored, Schema::NEWEST);
    }
}
