//! The snapshots of a member.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kenger_state::{Schema, State};
use parking_lot::{Mutex, MutexGuard};

use super::file::{self, SnapshotFile, SnapshotMeta};
use super::pointer::SnapshotPointer;
use super::receiver::SnapshotReceiver;
use crate::codec::{self, Kind};
use crate::env::{Disk, DiskIo};
use crate::storage::engine::MetaKey;
use crate::storage::fatal::FatalStoreError;
use crate::storage::files;
use crate::storage::presence::RequiredFiles;
use crate::storage::writer::Writer;

/// A copy of the pointer, written after the engine's one is durable. An engine with an older pointer has lost data.
const CONFIRMED_FILE: &str = "confirmed";
const TEMPORARY_PREFIX: &str = "new-";
const SNAPSHOT_PREFIX: &str = "snap-";

#[derive(Debug, Clone)]
pub(crate) struct CurrentSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) file: SnapshotFile,
}

/// Clones share the snapshots.
#[derive(Clone)]
pub(crate) struct Snapshots {
    inner: Arc<Inner>,
}

struct Inner {
    disk_io: DiskIo,
    directory: PathBuf,
    current: Mutex<Option<CurrentSnapshot>>,
    /// Locked while a snapshot becomes the current one.
    publishing: tokio::sync::Mutex<()>,
    /// Number of temporary files so far, for their names.
    temporaries: AtomicU64,
    writer: Writer,
    required: Arc<RequiredFiles>,
    fatal: FatalStoreError,
}

impl Snapshots {
    /// Opens and checks the file that `pointer` names, and removes all other files.
    pub(in crate::storage) fn load(
        disk: &dyn Disk,
        directory: &Path,
        pointer: Option<&SnapshotPointer>,
    ) -> io::Result<Option<CurrentSnapshot>> {
        files::create_private_directory(disk, directory)?;
        check_confirmed(disk, directory, pointer)?;
        let current = match pointer {
            Some(pointer) => Some(load_current(disk, directory, pointer)?),
            None => None,
        };
        remove_others(disk, directory, pointer.map(|pointer| pointer.file_name.as_str()), true)?;
        Ok(current)
    }

    pub(in crate::storage) fn new(
        disk_io: DiskIo,
        directory: PathBuf,
        current: Option<CurrentSnapshot>,
        writer: Writer,
        required: Arc<RequiredFiles>,
        fatal: FatalStoreError,
    ) -> Self {
        let inner = Inner {
            disk_io,
            directory,
            current: Mutex::new(current),
            publishing: tokio::sync::Mutex::new(()),
            temporaries: AtomicU64::new(0),
            writer,
            required,
            fatal,
        };
        Self { inner: Arc::new(inner) }
    }

    pub(crate) fn current(&self) -> Option<CurrentSnapshot> {
        self.lock_current().clone()
    }

    /// Writes a snapshot of `state` and makes it the current one, unless a newer one has become current in the
    /// meantime. A write error is fatal for the store.
    pub(crate) async fn write(&self, meta: SnapshotMeta, state: Arc<State>) -> io::Result<SnapshotFile> {
        let schema = state.schema();
        let written = self.write_temporary(meta.clone(), state).await?;
        self.publish(meta, written, schema).await
    }

    /// Writes a snapshot of `state` that is not the current one. A write error is fatal for the store.
    pub(crate) async fn write_temporary(
        &self,
        meta: SnapshotMeta,
        state: Arc<State>,
    ) -> io::Result<SnapshotFile> {
        let temporary = self.temporary_path();
        let disk = Arc::clone(&self.inner.disk_io.disk);
        let write = move |_: &dyn Disk| file::write_temporary(&disk, temporary, &meta, &state);
        self.report_error(self.inner.disk_io.run(write).await)
    }

    /// Prepares to receive a snapshot from the leader.
    pub(crate) async fn receive(&self) -> io::Result<SnapshotReceiver> {
        SnapshotReceiver::create(self.inner.disk_io.clone(), self.temporary_path()).await
    }

    /// Checks a received snapshot, makes it the current one and returns its state.
    ///
    /// # Errors
    /// The snapshot is damaged or does not match `meta`, or could not be written. A write error is fatal for the
    /// store.
    pub(crate) async fn install(&self, meta: &SnapshotMeta, received: SnapshotFile) -> io::Result<State> {
        let expected = meta.clone();
        let temporary = self.temporary_path();
        let disk = Arc::clone(&self.inner.disk_io.disk);
        let installed = self.inner.disk_io.run(move |_| {
            let (received, head) = received.checked()?;
            let state = received.state()?;
            if head != expected {
                let reason = format!("the snapshot includes {head} instead of {expected}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            Ok((received.into_temporary(&disk, temporary)?, state))
        });
        let (file, state) = installed.await?;
        self.publish(meta.clone(), file, state.schema()).await?;
        Ok(state)
    }

    async fn publish(
        &self,
        meta: SnapshotMeta,
        written: SnapshotFile,
        schema: Schema,
    ) -> io::Result<SnapshotFile> {
        let _publishing = self.inner.publishing.lock().await;
        let is_older =
            self.lock_current().as_ref().is_some_and(|now| now.meta.last_log_id > meta.last_log_id);
        if is_older {
            return Ok(written);
        }
        let name = file_name(&meta, written.checksum());
        let pointer = SnapshotPointer {
            file_name: name.clone(),
            length_bytes: written.bytes(),
            last_log_id: meta.last_log_id,
            schema,
        };
        let directory = self.inner.directory.clone();
        let kept = name.clone();
        let renamed = self.inner.disk_io.run(move |disk| {
            let file = written.persist(disk, &directory.join(name))?;
            disk.sync_directory(&directory)?;
            Ok(file)
        });
        let file = self.report_error(renamed.await)?;
        let pointer = codec::encode(Kind::SnapshotPointer, &pointer)?;
        self.inner.writer.put_meta(MetaKey::Snapshot, pointer.clone()).await?;
        *self.lock_current() = Some(CurrentSnapshot { meta, file: file.clone() });
        let directory = self.inner.directory.clone();
        let required = Arc::clone(&self.inner.required);
        let confirmed = self.inner.disk_io.run(move |disk| {
            required.set_snapshot(directory.join(&kept));
            files::replace_file(disk, &directory, CONFIRMED_FILE, &pointer)?;
            remove_others(disk, &directory, Some(&kept), false)
        });
        self.report_error(confirmed.await)?;
        Ok(file)
    }

    fn temporary_path(&self) -> PathBuf {
        let number = self.inner.temporaries.fetch_add(1, Ordering::Relaxed);
        self.inner.directory.join(format!("{TEMPORARY_PREFIX}{number}"))
    }

    fn lock_current(&self) -> MutexGuard<'_, Option<CurrentSnapshot>> {
        self.inner.current.lock()
    }

    fn report_error<T>(&self, outcome: io::Result<T>) -> io::Result<T> {
        // A shutdown that interrupts a snapshot is no failure of the disk.
        if self.inner.disk_io.is_closed() {
            return outcome;
        }
        outcome.inspect_err(|error| self.inner.fatal.report(&format!("writing a snapshot: {error}")))
    }
}

fn check_confirmed(disk: &dyn Disk, directory: &Path, pointer: Option<&SnapshotPointer>) -> io::Result<()> {
    let bytes = match disk.read(&directory.join(CONFIRMED_FILE)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    let confirmed: SnapshotPointer = codec::decode(Kind::SnapshotPointer, &bytes)?;
    if pointer.and_then(SnapshotPointer::last_log_id) >= confirmed.last_log_id {
        return Ok(());
    }
    let reason = format!("the engine has lost data: it does not know the snapshot {}", confirmed.file_name);
    Err(io::Error::new(io::ErrorKind::InvalidData, reason))
}

fn load_current(disk: &dyn Disk, directory: &Path, pointer: &SnapshotPointer) -> io::Result<CurrentSnapshot> {
    let with_name = |error: io::Error| {
        io::Error::new(error.kind(), format!("the snapshot {}: {error}", pointer.file_name))
    };
    let file = SnapshotFile::open(disk, &directory.join(&pointer.file_name)).map_err(with_name)?;
    if file.bytes() != pointer.length_bytes {
        let reason = format!("it has {} bytes instead of {}", file.bytes(), pointer.length_bytes);
        return Err(with_name(io::Error::new(io::ErrorKind::InvalidData, reason)));
    }
    let (file, meta) = file.checked().map_err(with_name)?;
    Ok(CurrentSnapshot { meta, file })
}

/// Removes all snapshots except `keep`, and all temporary files if `temporaries` is set.
fn remove_others(disk: &dyn Disk, directory: &Path, keep: Option<&str>, temporaries: bool) -> io::Result<()> {
    let mut removed = false;
    for name in disk.names(directory)? {
        let is_old = name.starts_with(SNAPSHOT_PREFIX) && Some(name.as_str()) != keep;
        if is_old || (temporaries && name.starts_with(TEMPORARY_PREFIX)) {
            disk.remove_file(&directory.join(name))?;
            removed = true;
        }
    }
    if removed { disk.sync_directory(directory) } else { Ok(()) }
}

fn file_name(meta: &SnapshotMeta, checksum: u32) -> String {
    let (term, index) =
        meta.last_log_id.map_or((0, 0), |last| (last.committed_leader_id().term.0, last.index()));
    format!("{SNAPSHOT_PREFIX}{term}-{index}-{checksum:08x}")
}
