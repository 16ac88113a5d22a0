//! Opens the store in a data directory.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::data_dir::DataDir;
use super::engine::{EngineOpenError, LogEngine, MetaKey, RedbEngine, SledEngine};
use super::fatal::FatalStoreError;
use super::log::{LogStore, Recovered, recover};
use super::presence::RequiredFiles;
use super::reserve;
use super::snapshot::{CurrentSnapshot, Snapshots};
use super::stats::StorageStats;
use super::writer::{Writer, WriterParts};
use crate::config::StoreKind;
use crate::env::{Disk, DiskIo};
use crate::error::StartError;

/// The parts of an open store.
pub(crate) struct Opened {
    pub(crate) log_store: LogStore,
    pub(crate) snapshots: Snapshots,
    /// See [`LogStore::put_peers`].
    pub(crate) peers: Option<Vec<u8>>,
    pub(crate) stats: Arc<StorageStats>,
    pub(crate) required: Arc<RequiredFiles>,
    /// The process must end when this is reported.
    pub(crate) fatal: FatalStoreError,
}

/// Opens the store in `path`, which is created if it does not exist. Blocks while it reads the whole log and checks the
/// snapshot.
///
/// # Errors
/// The directory is in use, belongs to another engine, was written by a newer release, or is damaged. A damaged store is
/// quarantined. Each error message says what to do.
pub(crate) fn open(path: &Path, kind: StoreKind, disk_io: &DiskIo) -> Result<Opened, StartError> {
    reserve::release_if_full(&*disk_io.disk, path);
    let mut data_dir = DataDir::open(&disk_io.disk, path, kind)?;
    reserve::check_room(&*disk_io.disk, path).map_err(|error| cannot_open(&data_dir, &error.to_string()))?;
    let mut engine = open_engine(&*disk_io.disk, &data_dir, kind)?;
    let loaded = load(&mut *engine, &*disk_io.disk, &data_dir);
    let (opens, recovered, current) = match loaded {
        Ok(loaded) => loaded,
        Err(error) => {
            drop(engine);
            let reason = error.to_string();
            return Err(match error.raw_os_error() {
                Some(_) => cannot_open(&data_dir, &reason),
                None if error.kind() == io::ErrorKind::Unsupported => data_dir.newer(&reason),
                None => data_dir.quarantine(&reason),
            });
        }
    };
    data_dir.record_open(opens)?;
    reserve::keep(&*disk_io.disk, path);
    let snapshot_path = data_dir.snapshot_path();
    assemble(engine, recovered, Some(data_dir), disk_io, |writer, required, fatal| {
        Snapshots::new(disk_io.clone(), snapshot_path, current, writer, required, fatal)
    })
}

/// Reads and checks everything. Then increases the engine's count of opens, which it returns.
fn load(
    engine: &mut dyn LogEngine,
    disk: &dyn Disk,
    data_dir: &DataDir,
) -> io::Result<(u64, Recovered, Option<CurrentSnapshot>)> {
    let opens = engine.get_meta(MetaKey::Opens)?.and_then(|bytes| bytes.try_into().ok());
    let opens = opens.map_or(0, u64::from_be_bytes);
    check_count("opened", opens, data_dir.opens())?;
    let recovered = recover(engine)?;
    check_count("synced", recovered.syncs, data_dir.syncs()?)?;
    let current = Snapshots::load(disk, &data_dir.snapshot_path(), recovered.snapshot.as_ref())?;
    let opens = opens + 1;
    engine.put_meta(MetaKey::Opens, &opens.to_be_bytes())?;
    engine.sync()?;
    Ok((opens, recovered, current))
}

/// Compares a count in the engine with its copy in a file beside it.
fn check_count(action: &str, in_engine: u64, in_file: u64) -> io::Result<()> {
    if in_engine >= in_file {
        return Ok(());
    }
    let reason = format!(
        "the engine has lost data: it was {action} {in_file} times, but its own count is {in_engine}"
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, reason))
}

/// Starts the storage thread for an engine that was read.
pub(super) fn assemble(
    engine: Box<dyn LogEngine>,
    mut recovered: Recovered,
    data_dir: Option<DataDir>,
    disk_io: &DiskIo,
    snapshots: impl FnOnce(Writer, Arc<RequiredFiles>, FatalStoreError) -> Snapshots,
) -> Result<Opened, StartError> {
    let stats = Arc::new(StorageStats::default());
    let fatal = FatalStoreError::none();
    let required = Arc::new(match &data_dir {
        Some(data_dir) => {
            data_dir.required_files().map_err(|error| cannot_open(data_dir, &error.to_string()))?
        }
        None => RequiredFiles::new(Arc::clone(&disk_io.disk)),
    });
    if let Some((data_dir, snapshot)) = data_dir.as_ref().zip(recovered.snapshot.as_ref()) {
        required.set_snapshot(data_dir.snapshot_path().join(&snapshot.file_name));
    }

    let parts = WriterParts {
        engine,
        purge_through: recovered.purge_through,
        syncs: recovered.syncs,
        data_dir,
        required: Arc::clone(&required),
        stats: Arc::clone(&stats),
        fatal: fatal.clone(),
    };
    let writer = Writer::start(parts, disk_io)
        .map_err(|error| StartError::Store(format!("the storage thread did not start: {error}")))?;
    let snapshots = snapshots(writer.clone(), Arc::clone(&required), fatal.clone());
    let peers = recovered.peers.take();
    let log_store = LogStore::new(recovered, writer, Arc::clone(&stats), fatal.clone());
    Ok(Opened { log_store, snapshots, peers, stats, required, fatal })
}

fn open_engine(
    disk: &dyn Disk,
    data_dir: &DataDir,
    kind: StoreKind,
) -> Result<Box<dyn LogEngine>, StartError> {
    let path = data_dir.engine_path();
    let engine = match kind {
        StoreKind::Sled if !disk.is_native() => {
            return Err(StartError::Store("sled needs the operating system's disk".to_owned()));
        }
        StoreKind::Sled => SledEngine::open(&path).map(|engine| Box::new(engine) as Box<dyn LogEngine>),
        StoreKind::Redb => RedbEngine::open(disk, &path).map(|engine| Box::new(engine) as Box<dyn LogEngine>),
    };
    engine.map_err(|error| match error {
        EngineOpenError::Environment(reason) => cannot_open(data_dir, &reason),
        EngineOpenError::Damaged(reason) => data_dir.quarantine(&reason),
    })
}

fn cannot_open(data_dir: &DataDir, reason: &str) -> StartError {
    StartError::Store(format!("cannot open {}: {reason}", data_dir.engine_path().display()))
}
