//! The log in sled 0.34.
//!
//! sled stores large values in separate files that it never syncs. So each entry is split into chunks of at most
//! 4 KiB. The key of a chunk is the index of the entry and the number of the chunk, both big-endian. The first chunk
//! starts with the number of chunks. Chunks are written in order, so only the last entry can be incomplete after a
//! crash. Such an entry was never acknowledged, and is removed when the store is opened.
//!
//! From schema V5 on, small entries that are appended together share a value, see [`sled_pack`].

use std::any::Any;
use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use kenger_state::Schema;

use super::log_engine::{EngineOpenError, LogEngine, META_MAX_BYTES, MetaKey};
use super::{sled_pack, sled_sync};
use crate::env::{Disk, NativeDisk};
use crate::storage::files;

/// Limit on the size of a value. sled stores much larger ones in files that it never syncs.
const VALUE_MAX_BYTES: usize = 4 << 10;
const COUNT_BYTES: usize = 2;
const FIRST_CHUNK_BYTES: usize = VALUE_MAX_BYTES - COUNT_BYTES;
const KEY_BYTES: usize = 10;
/// sled's page cache. A small one is enough, because the log is only read when the store is opened.
const CACHE_BYTES: u64 = 2 << 20;
/// Interval of sled's background flush, the only place where sled frees segments.
const FLUSH_EVERY_MS: u64 = 500;
const LOCK_TRIES_MAX: u32 = 250;
const LOCK_PAUSE: Duration = Duration::from_millis(20);
pub(crate) const DATA_FILE: &str = "db";
const PROBE_KEY: &str = "sync_probe";

const _: () = assert!(META_MAX_BYTES <= VALUE_MAX_BYTES);

pub(crate) struct SledEngine {
    log: sled::Tree,
    meta: sled::Tree,
    db: sled::Db,
    /// A second open file on sled's data file, see [`sled_sync::check_written_back`].
    data_file: File,
    may_pack: bool,
}

impl SledEngine {
    /// Opens or creates the store at `path`, and checks that its syncs reach the disk.
    pub(crate) fn open(path: &Path) -> Result<Self, EngineOpenError> {
        Self::open_counting(path, sled_sync::calls)
    }

    /// `syncs` returns how many times [`sled_sync`] has called `fdatasync`.
    fn open_counting(path: &Path, syncs: fn() -> u64) -> Result<Self, EngineOpenError> {
        files::create_private_directory(&NativeDisk, path).map_err(environment)?;
        remove_half_written_snapshots(path).map_err(environment)?;
        files::sync_existing(&NativeDisk, &path.join(DATA_FILE)).map_err(environment)?;
        // sled panics on some kinds of damage.
        let opened = catch_unwind(AssertUnwindSafe(|| open_when_unlocked(path)));
        let (db, log, meta) = match opened {
            Ok(opened) => opened?,
            Err(panic) => return Err(classify_panic(&*panic)),
        };
        let data_file = File::open(path.join(DATA_FILE)).map_err(environment)?;
        NativeDisk.sync_directory(path).map_err(environment)?;
        let mut engine = Self { log, meta, db, data_file, may_pack: false };
        engine.check_sync(syncs)?;
        engine.remove_incomplete_tail()?;
        Ok(engine)
    }

    fn check_sync(&mut self, syncs: fn() -> u64) -> Result<(), EngineOpenError> {
        let last = self.meta.get(PROBE_KEY).map_err(into_io)?;
        let last = last.and_then(|bytes| bytes.as_ref().try_into().ok()).map_or(0, u64::from_be_bytes);
        let before = syncs();
        let probe = last.wrapping_add(1).to_be_bytes();
        self.meta.insert(PROBE_KEY, &probe).map_err(into_io)?;
        self.sync().map_err(environment)?;
        if syncs() == before {
            return Err(EngineOpenError::Environment(
                "sled's sync does not reach fdatasync in this build, so it would lose acknowledged writes; \
                 link the program without replacing sync_file_range, or start with --store redb"
                    .into(),
            ));
        }
        Ok(())
    }

    fn remove_incomplete_tail(&mut self) -> io::Result<()> {
        let Some((last_key, _)) = self.log.last().map_err(into_io)? else { return Ok(()) };
        let (index, last_chunk) = split_key(&last_key)?;
        let first = self.log.get(key(index, 0)).map_err(into_io)?;
        let complete = match first {
            Some(first) if sled_pack::decode(0, &first)?.is_some() => true,
            Some(first) => chunk_count(&first)? == u32::from(last_chunk) + 1,
            None => false,
        };
        if complete {
            return Ok(());
        }
        tracing::info!(index, "removing an incomplete log entry; it was never acknowledged");
        self.truncate_after(index.checked_sub(1))?;
        self.sync()
    }

    fn insert_chunks(&self, index: u64, entry: &[u8]) -> io::Result<()> {
        let (head, rest) = entry.split_at(entry.len().min(FIRST_CHUNK_BYTES));
        let chunks = u16::try_from(1 + rest.len().div_ceil(VALUE_MAX_BYTES)).map_err(|_| too_large(entry))?;
        self.log.insert(key(index, 0), [&chunks.to_be_bytes(), head].concat()).map_err(into_io)?;
        for (chunk, value) in (1..chunks).zip(rest.chunks(VALUE_MAX_BYTES)) {
            self.log.insert(key(index, chunk), value).map_err(into_io)?;
        }
        Ok(())
    }

    /// Returns the index in the key of an entry. It is that of an earlier entry if the two share a pack.
    fn stored_at(&self, index: u64) -> io::Result<u64> {
        let Some((key, value)) = self.log.get_lt(key(index, 0)).map_err(into_io)? else { return Ok(index) };
        let is_inside = last_index(&key, &value)? >= index && !mutant::is(Mutant::IgnorePacks);
        Ok(if is_inside { split_key(&key)?.0 } else { index })
    }
}

impl LogEngine for SledEngine {
    fn allow(&mut self, schema: Schema) {
        self.may_pack = schema >= Schema::V5;
    }

    fn append(&mut self, mut index: u64, mut entries: &[Vec<u8>]) -> io::Result<()> {
        while !entries.is_empty() {
            let count = if self.may_pack { sled_pack::fitting(entries, VALUE_MAX_BYTES).max(1) } else { 1 };
            let (together, rest) = entries.split_at(count);
            if let [entry] = together {
                self.insert_chunks(index, entry)?;
            } else {
                self.log.insert(key(index, 0), sled_pack::encode(together)?).map_err(into_io)?;
            }
            index += count as u64;
            entries = rest;
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.db.flush().map_err(into_io)?;
        sled_sync::check_written_back(&self.data_file)
    }

    fn truncate_after(&mut self, index: Option<u64>) -> io::Result<()> {
        let first = match index {
            Some(u64::MAX) => return Ok(()),
            Some(index) => index + 1,
            None => 0,
        };
        while let Some((last, _)) =
            self.log.range(key(first, 0)..).next_back().transpose().map_err(into_io)?
        {
            self.log.remove(last).map_err(into_io)?;
        }

        // One insert shortens a pack, so a crash cannot lose the entries that remain.
        let start = self.stored_at(first)?;
        if let Some(pack) = self.log.get(key(start, 0)).map_err(into_io)?
            && let Some(mut entries) = sled_pack::decode(0, &pack)?
        {
            entries.truncate((first - start) as usize);
            self.log.insert(key(start, 0), sled_pack::encode(&entries)?).map_err(into_io)?;
        }
        Ok(())
    }

    fn purge(&mut self, index: u64, max_entries: usize) -> io::Result<bool> {
        let range = ..key(self.stored_at(index.saturating_add(1))?, 0);
        let keys: Vec<_> =
            self.log.range(range).keys().take(max_entries).collect::<Result<_, _>>().map_err(into_io)?;
        let is_done = keys.len() < max_entries;
        for key in keys {
            self.log.remove(key).map_err(into_io)?;
        }
        Ok(is_done)
    }

    fn read(&self, first: u64, visit: &mut dyn FnMut(u64, Vec<u8>) -> io::Result<()>) -> io::Result<()> {
        let mut entry = ChunkJoiner::default();
        for pair in self.log.range(key(self.stored_at(first)?, 0)..) {
            let (key, value) = pair.map_err(into_io)?;
            let (index, chunk) = split_key(&key)?;
            if let Some(pack) = sled_pack::decode(chunk, &value)? {
                entry.expect_complete()?;
                for (index, packed) in (index..).zip(pack).filter(|(index, _)| *index >= first) {
                    visit(index, packed.to_vec())?;
                }
            } else if let Some(whole) = entry.add(index, chunk, &value)? {
                visit(index, whole)?;
            }
        }
        entry.expect_complete()
    }

    fn bounds(&self) -> io::Result<Option<(u64, u64)>> {
        let first = self.log.first().map_err(into_io)?;
        let last = self.log.last().map_err(into_io)?;
        match (first, last) {
            (Some((first, _)), Some((last, value))) => {
                Ok(Some((split_key(&first)?.0, last_index(&last, &value)?)))
            }
            _ => Ok(None),
        }
    }

    fn put_meta(&mut self, key: MetaKey, value: &[u8]) -> io::Result<()> {
        if value.len() > META_MAX_BYTES {
            return Err(too_large(value));
        }
        self.meta.insert(key.name(), value).map_err(into_io)?;
        Ok(())
    }

    fn get_meta(&self, key: MetaKey) -> io::Result<Option<Vec<u8>>> {
        Ok(self.meta.get(key.name()).map_err(into_io)?.map(|value| value.to_vec()))
    }
}

/// Joins the chunks of entries.
#[derive(Default)]
struct ChunkJoiner {
    index: u64,
    next_chunk: u16,
    chunks: u32,
    bytes: Vec<u8>,
}

impl ChunkJoiner {
    /// Adds the next chunk. Returns the entry if it is complete.
    fn add(&mut self, index: u64, chunk: u16, value: &[u8]) -> io::Result<Option<Vec<u8>>> {
        if chunk == 0 {
            self.expect_complete()?;
            self.index = index;
            self.chunks = chunk_count(value)?;
            self.bytes.extend_from_slice(&value[COUNT_BYTES..]);
        } else if (index, chunk) == (self.index, self.next_chunk) && self.next_chunk > 0 {
            self.bytes.extend_from_slice(value);
        } else {
            return Err(damaged(format!("chunk {chunk} of entry {index} is out of place")));
        }
        if u32::from(chunk) + 1 == self.chunks {
            self.next_chunk = 0;
            return Ok(Some(std::mem::take(&mut self.bytes)));
        }
        self.next_chunk = chunk + 1;
        Ok(None)
    }

    /// Fails if chunks of the last entry are missing.
    fn expect_complete(&self) -> io::Result<()> {
        if self.next_chunk == 0 {
            return Ok(());
        }
        Err(damaged(format!("entry {} ends after chunk {} of {}", self.index, self.next_chunk, self.chunks)))
    }
}

type Trees = (sled::Db, sled::Tree, sled::Tree);

/// Waits for sled's lock, because threads of a store that this process has closed may still hold it for a moment.
fn open_when_unlocked(path: &Path) -> Result<Trees, EngineOpenError> {
    for _ in 0..LOCK_TRIES_MAX {
        match open_trees(path) {
            Err(error) if is_locked(&error) => wait_for_lock(),
            opened => return Ok(opened.map_err(into_io)?),
        }
    }
    Err(EngineOpenError::Environment("another process holds sled's lock".into()))
}

#[expect(
    clippy::disallowed_methods,
    reason = "opening a store blocks its thread anyway, and sled has no notification"
)]
fn wait_for_lock() {
    std::thread::sleep(LOCK_PAUSE);
}

fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(_)) && error.to_string().contains("could not acquire lock")
}

fn open_trees(path: &Path) -> sled::Result<Trees> {
    let db = sled::Config::new()
        .path(path)
        .cache_capacity(CACHE_BYTES)
        .flush_every_ms(Some(FLUSH_EVERY_MS))
        .use_compression(false)
        .open()?;
    let log = db.open_tree("log")?;
    let meta = db.open_tree("meta")?;
    Ok((db, log, meta))
}

/// Removes incomplete snapshots of sled, which would keep it from opening (spacejam/sled#1527).
fn remove_half_written_snapshots(path: &Path) -> io::Result<()> {
    for item in fs::read_dir(path)? {
        let item = item?;
        let name = item.file_name();
        let name = name.to_string_lossy();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            fs::remove_file(item.path())?;
        }
    }
    NativeDisk.sync_directory(path)
}

#[expect(clippy::needless_pass_by_value, reason = "the signature for `map_err`")]
fn environment(error: io::Error) -> EngineOpenError {
    EngineOpenError::Environment(error.to_string())
}

/// sled also panics after some errors of the operating system.
fn classify_panic(panic: &(dyn Any + Send)) -> EngineOpenError {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("without a message");
    match os_error(text) {
        Some(error) => error.into(),
        None => EngineOpenError::Damaged(format!("sled panicked: {text}")),
    }
}

/// Finds an error of the operating system in a text of sled. sled makes texts of its errors when it copies them, for instance
/// from its background thread.
fn os_error(text: &str) -> Option<io::Error> {
    let (_, rest) = text.split_once("Os { code: ")?;
    let (code, _) = rest.split_once(',')?;
    Some(io::Error::from_raw_os_error(code.parse().ok()?))
}

fn key(index: u64, chunk: u16) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    key[..8].copy_from_slice(&index.to_be_bytes());
    key[8..].copy_from_slice(&chunk.to_be_bytes());
    key
}

fn split_key(key: &[u8]) -> io::Result<(u64, u16)> {
    let key: [u8; KEY_BYTES] =
        key.try_into().map_err(|_| damaged(format!("a key of the log has {} bytes", key.len())))?;
    let [i0, i1, i2, i3, i4, i5, i6, i7, c0, c1] = key;
    Ok((u64::from_be_bytes([i0, i1, i2, i3, i4, i5, i6, i7]), u16::from_be_bytes([c0, c1])))
}

/// Returns the index of the last entry in a value.
fn last_index(key: &[u8], value: &[u8]) -> io::Result<u64> {
    let (index, chunk) = split_key(key)?;
    Ok(index + sled_pack::decode(chunk, value)?.map_or(0, |entries| entries.len() as u64 - 1))
}

fn chunk_count(first_chunk: &[u8]) -> io::Result<u32> {
    match first_chunk.first_chunk::<COUNT_BYTES>() {
        Some(count) if *count != [0, 0] => Ok(u32::from(u16::from_be_bytes(*count))),
        _ => Err(damaged("the first chunk of an entry has no number of chunks".into())),
    }
}

fn damaged(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

fn too_large(value: &[u8]) -> io::Error {
    io::Error::new(
        io::ErrorKind::FileTooLarge,
        format!("a value of {} bytes is too large for sled", value.len()),
    )
}

/// Preserves the error code of the operating system.
fn into_io(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => os_error(&format!("{error:?}")).unwrap_or(error),
        other => io::Error::other(other),
    }
}

#[cfg(test)]
mod tests {
    use super::{EngineOpenError, LogEngine, SledEngine, classify_panic, into_io, io, sled_sync};

    #[test]
    fn a_full_disk_is_not_taken_for_damage() {
        let full = sled::Error::Io(io::Error::from_raw_os_error(libc::ENOSPC));
        let panic = format!("called `Result::unwrap()` on an `Err` value: {full:?}");
        for error in [into_io(full.clone()).into(), into_io(full).into(), classify_panic(&panic)] {
            let EngineOpenError::Environment(reason) = error else { panic!("{error:?}") };
            assert!(reason.contains("No space left"), "{reason}");
        }
        assert!(matches!(classify_panic(&"out of bounds"), EngineOpenError::Damaged(_)));
    }

    #[test]
    fn sled_does_not_open_if_its_syncs_do_not_reach_the_disk() {
        let directory = tempfile::tempdir().unwrap();
        let outcome = SledEngine::open_counting(directory.path(), || 0);
        let Err(EngineOpenError::Environment(reason)) = outcome else { panic!("it opened") };
        assert!(reason.contains("does not reach fdatasync"), "{reason}");
    }

    #[test]
    fn the_file_grows_once_per_segment_and_keeps_all_entries() {
        let directory = tempfile::tempdir().unwrap();
        let entry = |index: u64| vec![index as u8; 3_000];
        let mut engine = SledEngine::open(directory.path()).unwrap();
        let mut sizes = Vec::new();
        for index in 0..200 {
            engine.append(index, &[entry(index)]).unwrap();
            engine.sync().unwrap();
            sizes.push(engine.data_file.metadata().unwrap().len());
        }
        sizes.dedup();
        assert!((2..20).contains(&sizes.len()), "{sizes:?}");

        drop(engine);
        let mut found = Vec::new();
        let mut collect = |_, entry| {
            found.push(entry);
            Ok(())
        };
        SledEngine::open(directory.path()).unwrap().read(0, &mut collect).unwrap();
        assert!(found.into_iter().eq((0..200).map(entry)));
    }

    #[test]
    fn syncs_of_sled_reach_the_disk() {
        let directory = tempfile::tempdir().unwrap();
        let before = sled_sync::calls();
        drop(SledEngine::open(directory.path()).unwrap());
        assert!(sled_sync::calls() > before);
    }
}
