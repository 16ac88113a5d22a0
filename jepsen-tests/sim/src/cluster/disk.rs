//! A disk in memory that loses unsynced writes in a power cut.
//!
//! The content of a file is durable after its sync, its name after the sync of its directory. A power cut keeps a
//! random part of the unsynced writes, because a real disk may have written any of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kenger_cluster::env::{Disk, DiskFile, DiskLock, Space};
use parking_lot::{Mutex, MutexGuard};

/// One in this many power cuts loses all unsynced writes. The others keep a part.
const LOSE_ALL_ONCE_IN: u32 = 2;
/// One in this many syncs is slow.
const SLOW_SYNC_ONCE_IN: u32 = 60;
const SYNC_MS: RangeInclusive<u64> = 0..=6;
const SLOW_SYNC_MS: RangeInclusive<u64> = 50..=300;

/// The disk of one machine. Clones are the same disk. A process uses it through a [`Session`], which ends with the
/// process.
#[derive(Debug, Clone)]
pub(crate) struct ModelDisk(Arc<Mutex<Content>>);

#[derive(Debug)]
struct Content {
    rng: fastrand::Rng,
    /// The number of ended sessions.
    ended_sessions: u64,
    names: BTreeMap<PathBuf, Entry>,
    /// The names that a power cut leaves.
    durable_names: BTreeMap<PathBuf, Entry>,
    files: BTreeMap<u64, FileContent>,
    next_file: u64,
    locked: BTreeSet<PathBuf>,
    /// The duration of a sync in milliseconds, instead of the usual mix of fast and slow ones.
    sync_ms: Option<RangeInclusive<u64>>,
    /// The power is cut after this many calls.
    calls_left: Option<u64>,
    limit: Option<Limit>,
}

/// Concerns only new files, because the simulated log grows even while a member is idle.
#[derive(Debug)]
struct Limit {
    file_bytes_max: u64,
    last_exempt_file: u64,
    error: io::ErrorKind,
    failed_writes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entry {
    Directory,
    File(u64),
}

#[derive(Debug, Default)]
struct FileContent {
    bytes: Vec<u8>,
    /// Changes since the last sync, in order.
    unsynced: Vec<Change>,
}

#[derive(Debug)]
enum Change {
    Write { offset: usize, new: Vec<u8>, old: Vec<u8>, old_len: usize },
    Resize { len: usize, cut_off: Vec<u8>, old_len: usize },
}

impl FileContent {
    fn write(&mut self, offset: usize, new: &[u8]) {
        let old_len = self.bytes.len();
        let end = offset + new.len();
        if end > old_len {
            self.bytes.resize(end, 0);
        }
        let old = self.bytes[offset..end].to_vec();
        self.bytes[offset..end].copy_from_slice(new);
        self.unsynced.push(Change::Write { offset, new: new.to_vec(), old, old_len });
    }

    fn resize(&mut self, len: usize) {
        let old_len = self.bytes.len();
        let cut_off = self.bytes.get(len..).unwrap_or_default().to_vec();
        self.bytes.resize(len, 0);
        self.unsynced.push(Change::Resize { len, cut_off, old_len });
    }

    /// Undoes the unsynced changes for which `keeps` returns false.
    fn cut(&mut self, mut keeps: impl FnMut() -> bool) {
        let changes = std::mem::take(&mut self.unsynced);
        for change in changes.iter().rev() {
            match change {
                Change::Write { offset, old, old_len, .. } => {
                    self.bytes[*offset..offset + old.len()].copy_from_slice(old);
                    self.bytes.truncate(*old_len);
                }
                Change::Resize { len, cut_off, old_len } => {
                    self.bytes.resize(*old_len, 0);
                    if len < old_len {
                        self.bytes[*len..].copy_from_slice(cut_off);
                    }
                }
            }
        }
        for change in changes {
            if !keeps() {
                continue;
            }
            match change {
                Change::Write { offset, new, .. } => self.write(offset, &new),
                Change::Resize { len, .. } => self.resize(len),
            }
        }
        self.unsynced.clear();
    }
}

impl ModelDisk {
    pub(crate) fn new(rng: fastrand::Rng) -> Self {
        Self(Arc::new(Mutex::new(Content {
            rng,
            ended_sessions: 0,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            files: BTreeMap::new(),
            next_file: 0,
            locked: BTreeSet::new(),
            sync_ms: None,
            calls_left: None,
            limit: None,
        })))
    }

    /// Cuts the power after this many further calls.
    #[cfg(test)]
    pub(crate) fn cut_power_after(&self, calls: u64) {
        self.lock().calls_left = Some(calls);
    }

    /// Returns whether the power has not been cut since [`Self::cut_power_after`], and keeps it on.
    #[cfg(test)]
    pub(crate) fn keep_power(&self) -> bool {
        self.lock().calls_left.take().is_some()
    }

    /// Makes writes beyond this size of a new file fail. Only [`io::ErrorKind::StorageFull`] shows in the free space.
    #[cfg(test)]
    pub(crate) fn limit_new_files(&self, file_bytes_max: u64, error: io::ErrorKind) {
        let mut content = self.lock();
        content.limit =
            Some(Limit { file_bytes_max, last_exempt_file: content.next_file, error, failed_writes: 0 });
    }

    #[cfg(test)]
    pub(crate) fn failed_writes(&self) -> u64 {
        self.lock().limit.as_ref().map_or(0, |limit| limit.failed_writes)
    }

    /// Makes each sync of the log take this many milliseconds.
    pub(crate) fn set_sync_time(&self, sync_ms: RangeInclusive<u64>) {
        self.lock().sync_ms = Some(sync_ms);
    }

    pub(crate) fn reset_sync_time(&self) {
        self.lock().sync_ms = None;
    }

    /// Opens the disk for a new process.
    pub(crate) fn session(&self) -> Arc<Session> {
        Arc::new(Session { disk: self.clone(), number: self.lock().ended_sessions })
    }

    /// Loses unsynced writes, or a random part of them, and ends the session: all further calls fail.
    pub(crate) fn cut_power(&self) {
        let mut content = self.lock();
        let content = &mut *content;
        content.ended_sessions += 1;
        content.locked.clear();
        content.names = content.durable_names.clone();
        let names = &content.names;
        let is_reachable =
            |path: &Path| path.ancestors().skip(1).all(|above| is_root(above) || names.contains_key(above));
        let lost: Vec<_> = names.keys().filter(|path| !is_reachable(path)).cloned().collect();
        for path in lost {
            content.names.remove(&path);
            content.durable_names.remove(&path);
        }
        let named: BTreeSet<u64> = content.names.values().filter_map(Entry::file).collect();
        content.files.retain(|id, _| named.contains(id));
        let loses_all = content.rng.u32(..LOSE_ALL_ONCE_IN) == 0;
        for file in content.files.values_mut() {
            file.cut(|| !loses_all && content.rng.bool());
        }
    }

    /// Ends the session without a loss, as when a process is killed: all further calls fail.
    pub(crate) fn end_session(&self) {
        let mut content = self.lock();
        content.ended_sessions += 1;
        content.locked.clear();
    }

    fn lock(&self) -> MutexGuard<'_, Content> {
        self.0.lock()
    }
}

impl Entry {
    fn file(&self) -> Option<u64> {
        match self {
            Entry::File(id) => Some(*id),
            Entry::Directory => None,
        }
    }
}

fn is_root(path: &Path) -> bool {
    path.as_os_str().is_empty() || path == Path::new("/")
}

/// The disk as one process sees it.
#[derive(Debug)]
pub(crate) struct Session {
    disk: ModelDisk,
    /// The number of sessions that had ended at the start of this one. If it has grown, this one has ended.
    number: u64,
}

impl Session {
    fn content(&self) -> io::Result<MutexGuard<'_, Content>> {
        let mut content = self.disk.lock();
        if content.calls_left == Some(0) {
            content.calls_left = None;
            drop(content);
            self.disk.cut_power();
            content = self.disk.lock();
        }
        content.calls_left = content.calls_left.map(|left| left - 1);
        if content.ended_sessions == self.number {
            Ok(content)
        } else {
            Err(io::Error::other("the process has ended"))
        }
    }

    fn file(&self, id: u64) -> Arc<dyn DiskFile> {
        Arc::new(OpenFile { session: Session { disk: self.disk.clone(), number: self.number }, id })
    }
}

fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

impl Content {
    fn check_parent(&self, path: &Path) -> io::Result<()> {
        match path.parent() {
            Some(parent) if is_root(parent) || self.names.get(parent) == Some(&Entry::Directory) => Ok(()),
            _ => Err(not_found()),
        }
    }

    fn file_at(&self, path: &Path) -> io::Result<u64> {
        self.names.get(path).and_then(Entry::file).ok_or_else(not_found)
    }
}

impl Disk for Session {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let id = self.content()?.file_at(path)?;
        Ok(self.file(id))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut content = self.content()?;
        content.check_parent(path)?;
        let id = match content.names.get(path) {
            Some(Entry::Directory) => return Err(io::Error::from(io::ErrorKind::IsADirectory)),
            Some(Entry::File(id)) => *id,
            None => {
                content.next_file += 1;
                let id = content.next_file;
                content.names.insert(path.to_owned(), Entry::File(id));
                id
            }
        };
        content.files.entry(id).or_default().resize(0);
        drop(content);
        Ok(self.file(id))
    }

    fn exists(&self, path: &Path) -> bool {
        self.content().is_ok_and(|content| is_root(path) || content.names.contains_key(path))
    }

    fn is_directory(&self, path: &Path) -> bool {
        self.content()
            .is_ok_and(|content| is_root(path) || content.names.get(path) == Some(&Entry::Directory))
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        let mut content = self.content()?;
        content.check_parent(path)?;
        if content.names.contains_key(path) {
            return Err(io::Error::from(io::ErrorKind::AlreadyExists));
        }
        content.names.insert(path.to_owned(), Entry::Directory);
        Ok(())
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        let mut content = self.content()?;
        let content = &mut *content;
        let within = |name: &PathBuf| name.parent() == Some(path);
        let gone =
            content.durable_names.keys().filter(|name| within(name) && !content.names.contains_key(*name));
        let gone: Vec<_> = gone.cloned().collect();
        // A new directory with the same name does not have the files of the old one.
        content
            .durable_names
            .retain(|name, _| !within(name) && !gone.iter().any(|gone| name.starts_with(gone)));
        let now = content.names.iter().filter(|(name, _)| within(name));
        content.durable_names.extend(now.map(|(name, entry)| (name.clone(), *entry)));
        Ok(())
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<String>> {
        let content = self.content()?;
        if !is_root(directory) && content.names.get(directory) != Some(&Entry::Directory) {
            return Err(not_found());
        }
        let within = content.names.keys().filter(|name| name.parent() == Some(directory));
        Ok(within.filter_map(|name| name.file_name()?.to_str().map(str::to_owned)).collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut content = self.content()?;
        content.check_parent(to)?;
        if !content.names.contains_key(from) {
            return Err(not_found());
        }
        let moved: Vec<_> = content.names.keys().filter(|name| name.starts_with(from)).cloned().collect();
        for name in moved {
            let Some(entry) = content.names.remove(&name) else { continue };
            let rest = name.strip_prefix(from).map_err(io::Error::other)?;
            let renamed = if rest.as_os_str().is_empty() { to.to_owned() } else { to.join(rest) };
            content.names.insert(renamed, entry);
        }
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut content = self.content()?;
        content.file_at(path)?;
        content.names.remove(path);
        Ok(())
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        let mut content = self.content()?;
        if content.names.get(path) != Some(&Entry::Directory) {
            return Err(not_found());
        }
        content.names.retain(|name, _| !name.starts_with(path));
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<DiskLock>> {
        let mut content = self.content()?;
        if !content.locked.insert(path.to_owned()) {
            return Ok(None);
        }
        let session = Session { disk: self.disk.clone(), number: self.number };
        Ok(Some(Box::new(Unlock { session, path: path.to_owned() })))
    }

    fn space(&self, _directory: &Path) -> io::Result<Option<Space>> {
        let content = self.disk.lock();
        let limit = content.limit.as_ref().filter(|limit| limit.error == io::ErrorKind::StorageFull);
        Ok(limit.map(|limit| Space { free_bytes: limit.file_bytes_max, total_bytes: limit.file_bytes_max }))
    }

    fn simulated_sync_time(&self) -> Duration {
        let mut content = self.disk.lock();
        let is_slow = content.rng.u32(..SLOW_SYNC_ONCE_IN) == 0;
        let range = content.sync_ms.clone().unwrap_or(if is_slow { SLOW_SYNC_MS } else { SYNC_MS });
        Duration::from_millis(content.rng.u64(range))
    }
}

/// Unlocks the file when it is dropped, unless the session has ended.
struct Unlock {
    session: Session,
    path: PathBuf,
}

impl Drop for Unlock {
    fn drop(&mut self) {
        if let Ok(mut content) = self.session.content() {
            content.locked.remove(&self.path);
        }
    }
}

#[derive(Debug)]
struct OpenFile {
    session: Session,
    id: u64,
}

impl OpenFile {
    fn with<T>(&self, work: impl FnOnce(&mut FileContent) -> T) -> io::Result<T> {
        let mut content = self.session.content()?;
        content.files.get_mut(&self.id).map(work).ok_or_else(not_found)
    }
}

fn place(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

impl DiskFile for OpenFile {
    fn bytes(&self) -> io::Result<u64> {
        self.with(|file| file.bytes.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.with(|file| {
            let rest = file.bytes.get(place(offset)..).unwrap_or_default();
            let count = rest.len().min(buffer.len());
            buffer[..count].copy_from_slice(&rest[..count]);
            count
        })
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if let Some(limit) = &mut self.session.disk.lock().limit
            && self.id > limit.last_exempt_file
            && offset + bytes.len() as u64 > limit.file_bytes_max
        {
            limit.failed_writes += 1;
            return Err(limit.error.into());
        }
        self.with(|file| file.write(place(offset), bytes))
    }

    fn resize(&self, bytes: u64) -> io::Result<()> {
        self.with(|file| file.resize(place(bytes)))
    }

    fn sync(&self) -> io::Result<()> {
        self.with(|file| file.unsynced.clear())
    }
}

#[cfg(test)]
mod tests;
