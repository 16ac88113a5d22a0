//! An engine for tests. A simulated crash drops the operations since the last sync.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::storage::engine::{LogEngine, MetaKey};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Content {
    log: BTreeMap<u64, Vec<u8>>,
    meta: BTreeMap<MetaKey, Vec<u8>>,
}

#[derive(Debug, Default)]
struct Disk {
    durable: Content,
    volatile: Content,
    syncs: u64,
    fail_after_syncs: Option<u64>,
    panic_at_append: bool,
    is_paused: bool,
}

/// The disk of a [`MemoryEngine`]. It survives a crash of the engine.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemoryDisk {
    disk: Arc<(Mutex<Disk>, Condvar)>,
}

impl MemoryDisk {
    /// Returns the disk as it is after a crash: without the operations since the last sync. An engine on the old disk
    /// cannot change it any more.
    pub(crate) fn after_crash(&self) -> Self {
        let durable = self.lock().durable.clone();
        let disk = Disk { volatile: durable.clone(), durable, ..Disk::default() };
        Self { disk: Arc::new((Mutex::new(disk), Condvar::new())) }
    }

    /// Lets `syncs` more syncs succeed. All later ones fail.
    pub(crate) fn fail_after_syncs(&self, syncs: u64) {
        let mut disk = self.lock();
        disk.fail_after_syncs = Some(disk.syncs + syncs);
    }

    /// Makes the next append panic.
    pub(crate) fn panic_at_append(&self) {
        self.lock().panic_at_append = true;
    }

    /// Makes the next sync wait until [`MemoryDisk::resume_syncs`].
    pub(crate) fn pause_syncs(&self) {
        self.lock().is_paused = true;
    }

    pub(crate) fn resume_syncs(&self) {
        self.lock().is_paused = false;
        self.disk.1.notify_all();
    }

    /// Returns the number of successful syncs.
    pub(crate) fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    pub(crate) fn engine(&self) -> MemoryEngine {
        MemoryEngine { disk: self.clone() }
    }

    fn lock(&self) -> MutexGuard<'_, Disk> {
        self.disk.0.lock()
    }
}

pub(crate) struct MemoryEngine {
    disk: MemoryDisk,
}

impl LogEngine for MemoryEngine {
    fn append(&mut self, first: u64, entries: &[Vec<u8>]) -> io::Result<()> {
        let mut disk = self.disk.lock();
        assert!(!disk.panic_at_append, "simulated panic");
        disk.volatile.log.extend((first..).zip(entries.iter().cloned()));
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut disk = self.disk.lock();
        while disk.is_paused {
            self.disk.disk.1.wait(&mut disk);
        }
        if disk.fail_after_syncs.is_some_and(|last| disk.syncs >= last) {
            return Err(io::Error::other("simulated sync failure"));
        }
        disk.syncs += 1;
        disk.durable = disk.volatile.clone();
        Ok(())
    }

    fn truncate_after(&mut self, index: Option<u64>) -> io::Result<()> {
        let from = index.map_or(0, |index| index + 1);
        self.disk.lock().volatile.log.split_off(&from);
        Ok(())
    }

    fn purge(&mut self, index: u64, max_entries: usize) -> io::Result<bool> {
        let mut disk = self.disk.lock();
        for _ in 0..max_entries {
            match disk.volatile.log.first_entry() {
                Some(first) if *first.key() <= index => drop(first.remove()),
                _ => return Ok(true),
            }
        }
        Ok(disk.volatile.log.first_key_value().is_none_or(|(first, _)| *first > index))
    }

    fn read(&self, first: u64, visit: &mut dyn FnMut(u64, Vec<u8>) -> io::Result<()>) -> io::Result<()> {
        let log = self.disk.lock().volatile.log.clone();
        log.range(first..).try_for_each(|(index, entry)| visit(*index, entry.clone()))
    }

    fn bounds(&self) -> io::Result<Option<(u64, u64)>> {
        let disk = self.disk.lock();
        let first = disk.volatile.log.first_key_value().map(|(index, _)| *index);
        Ok(first.zip(disk.volatile.log.last_key_value().map(|(index, _)| *index)))
    }

    fn put_meta(&mut self, key: MetaKey, value: &[u8]) -> io::Result<()> {
        self.disk.lock().volatile.meta.insert(key, value.to_vec());
        Ok(())
    }

    fn get_meta(&self, key: MetaKey) -> io::Result<Option<Vec<u8>>> {
        Ok(self.disk.lock().volatile.meta.get(&key).cloned())
    }
}
