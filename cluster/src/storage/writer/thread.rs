//! The loop of the storage thread.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::Duration;

use kenger_state::Schema;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::WriterParts;
use super::job::{Answer, Batch, Job, Queued};
use crate::codec;
use crate::storage::data_dir::{DataDir, SyncCount};
use crate::storage::engine::{LogEngine, MetaKey};
use crate::storage::fatal::FatalStoreError;
use crate::storage::presence::RequiredFiles;
use crate::storage::stats::StorageStats;

/// Limits on the jobs and the bytes of entries that are written before one sync.
const BATCH_MAX_JOBS: usize = 4_096;
const BATCH_MAX_BYTES: u64 = 8 << 20;
/// Number of purged entries that are removed in one step.
const PURGE_STEP_ENTRIES: usize = 256;
/// A step removes one more for this many bytes of the batch before it. sled counts chunks of 4 KiB as entries, and purging must
/// outpace the writes.
const BYTES_PER_PURGED_ENTRY: u64 = 2 << 10;
/// Time after which an idle thread syncs deferred work.
pub(super) const DEFERRED_MAX_DELAY: Duration = Duration::from_millis(250);

pub(super) struct StorageThread {
    engine: Box<dyn LogEngine>,
    data_dir: Option<DataDir>,
    required: Arc<RequiredFiles>,
    pub(super) queue: Receiver<Queued>,
    stats: Arc<StorageStats>,
    pub(super) fatal: FatalStoreError,
    /// Values that are written with the next sync.
    deferred: BTreeMap<MetaKey, Vec<u8>>,
    /// The index in the deferred [`MetaKey::Committed`].
    deferred_committed: Option<u64>,
    /// Entries up to this index still have to be removed.
    purge_through: Option<u64>,
    /// True if purged entries were removed since the last sync.
    has_unsynced_purge: bool,
    /// Set by [`Job::Close`].
    pub(super) closed: Option<oneshot::Sender<()>>,
    /// The number of syncs of the engine. Also stored in the engine and in `sync_count`.
    syncs: u64,
    sync_count: Option<SyncCount>,
    /// The simulated part of the next sync's duration.
    pub(super) simulated_time: Duration,
}

pub(super) enum Next {
    Job(Queued),
    /// No job is queued, but there is deferred work.
    Idle,
    /// All writers were dropped.
    End,
}

impl StorageThread {
    pub(super) fn new(parts: WriterParts, queue: Receiver<Queued>) -> io::Result<Self> {
        let WriterParts { engine, purge_through, syncs, data_dir, required, stats, fatal } = parts;
        let sync_count =
            data_dir.as_ref().map(|data_dir| data_dir.create_sync_count(syncs, &required)).transpose()?;
        Ok(Self {
            engine,
            data_dir,
            required,
            queue,
            stats,
            fatal,
            deferred: BTreeMap::new(),
            deferred_committed: None,
            purge_through,
            has_unsynced_purge: false,
            closed: None,
            syncs,
            sync_count,
            simulated_time: Duration::ZERO,
        })
    }

    pub(super) fn run(mut self) {
        while !self.is_closing() {
            let first = match self.next() {
                Next::Job(queued) => Some(queued),
                Next::Idle => None,
                Next::End => break,
            };
            let mut batch = Batch::default();
            let is_idle = first.is_none();
            let is_written = self.write_batch(first, &mut batch);
            if !self.finish_batch(batch, is_written, is_idle) {
                return self.refuse_all();
            }
        }
        self.close();
    }

    fn next(&self) -> Next {
        if self.is_purging() {
            return match self.queue.try_recv() {
                Ok(queued) => Next::Job(queued),
                Err(TryRecvError::Empty) => Next::Idle,
                Err(TryRecvError::Disconnected) => Next::End,
            };
        }
        if self.has_deferred_work() {
            return match self.queue.recv_timeout(DEFERRED_MAX_DELAY) {
                Ok(queued) => Next::Job(queued),
                Err(RecvTimeoutError::Timeout) => Next::Idle,
                Err(RecvTimeoutError::Disconnected) => Next::End,
            };
        }
        self.queue.recv().map_or(Next::End, Next::Job)
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closed.is_some()
    }

    pub(super) fn is_purging(&self) -> bool {
        self.purge_through.is_some()
    }

    pub(super) fn has_deferred_work(&self) -> bool {
        !self.deferred.is_empty() || self.has_unsynced_purge
    }

    /// Writes `first` and the jobs that are queued behind it. Returns false if the store has failed.
    pub(super) fn write_batch(&mut self, first: Option<Queued>, batch: &mut Batch) -> bool {
        self.stats.begin_batch();
        self.guard(|thread| {
            // A write would hide that the file was truncated.
            thread.required.check_log()?;

            let mut next = first;
            while let Some(queued) = next {
                batch.jobs += 1;
                batch.permits.extend(queued.permit);
                thread.write(queued.job, batch)?;
                let is_full = batch.jobs >= BATCH_MAX_JOBS || batch.bytes >= BATCH_MAX_BYTES;
                next = if is_full || thread.is_closing() { None } else { thread.queue.try_recv().ok() };
            }
            Ok(())
        })
    }

    /// Syncs a batch, answers its jobs and does a part of the deferred work. Returns false if the store has failed.
    pub(super) fn finish_batch(&mut self, batch: Batch, is_written: bool, is_idle: bool) -> bool {
        let needs_sync = !batch.answers.is_empty();
        let is_synced = is_written && self.guard(|thread| thread.sync_batch(&batch));
        for answer in batch.answers {
            answer.send(if is_synced { Ok(()) } else { Err(self.fatal.or_closed()) });
        }

        let is_done = is_synced
            && self.guard(|thread| {
                if thread.is_purging() {
                    thread.purge_step(batch.bytes)
                } else if is_idle {
                    thread.sync_deferred_work()
                } else {
                    Ok(())
                }
            });
        self.stats.end_batch(needs_sync);
        is_done
    }

    fn write(&mut self, job: Job, batch: &mut Batch) -> io::Result<()> {
        match job {
            Job::Append { first, entries, bytes, flushed } => {
                batch.entries += entries.len() as u64;
                batch.bytes += bytes;
                batch.answers.push(Answer::Flushed(flushed));
                self.require(entries.iter().filter_map(|entry| codec::schema_of(entry)).max())?;
                self.engine.append(first, &entries)
            }
            Job::PutMeta { key, value, done } => {
                batch.answers.push(Answer::Done(done));
                self.deferred.remove(&key);
                // Older releases do not read this value, so it does not keep them from opening the directory.
                self.require(codec::schema_of(&value).filter(|_| key != MetaKey::Peers))?;
                self.engine.put_meta(key, &value)
            }
            Job::Truncate { after, done } => {
                batch.answers.push(Answer::Done(done));
                self.engine.truncate_after(after)
            }
            Job::Sync { done } => {
                batch.answers.push(Answer::Done(done));
                Ok(())
            }
            Job::Purge { through, log_id } => {
                self.purge_through = self.purge_through.max(Some(through));
                self.engine.put_meta(MetaKey::Purged, &log_id)
            }
            Job::PutMetaLater { key, value } => {
                self.deferred.insert(key, value);
                Ok(())
            }
            Job::PutCommittedLater { index, log_id } => {
                self.deferred_committed = Some(index);
                self.deferred.insert(MetaKey::Committed, log_id);
                Ok(())
            }
            Job::Close { done } => {
                self.closed = Some(done);
                Ok(())
            }
        }
    }

    /// Records the schema in the manifest before data of that schema is written.
    fn require(&mut self, schema: Option<Schema>) -> io::Result<()> {
        if let (Some(data_dir), Some(schema)) = (&mut self.data_dir, schema) {
            data_dir.require(schema)?;
            self.engine.allow(data_dir.schema());
        }
        Ok(())
    }

    fn sync_batch(&mut self, batch: &Batch) -> io::Result<()> {
        if batch.answers.is_empty() {
            return Ok(());
        }
        self.write_deferred()?;
        self.sync(batch.entries, batch.bytes)
    }

    fn purge_step(&mut self, written_bytes: u64) -> io::Result<()> {
        let Some(through) = self.purge_through else { return Ok(()) };
        self.has_unsynced_purge = true;
        let entries = PURGE_STEP_ENTRIES + (written_bytes / BYTES_PER_PURGED_ENTRY) as usize;
        if self.engine.purge(through, entries)? {
            self.purge_through = None;
        }
        Ok(())
    }

    fn sync_deferred_work(&mut self) -> io::Result<()> {
        if self.has_deferred_work() {
            self.write_deferred()?;
            self.sync(0, 0)?;
        }
        Ok(())
    }

    fn write_deferred(&mut self) -> io::Result<()> {
        let deferred = std::mem::take(&mut self.deferred);
        deferred.iter().try_for_each(|(key, value)| self.engine.put_meta(*key, value))
    }

    fn sync(&mut self, entries: u64, bytes: u64) -> io::Result<()> {
        let started = Instant::now();
        self.syncs += 1;
        self.engine.put_meta(MetaKey::Syncs, &self.syncs.to_be_bytes())?;
        self.engine.sync()?;
        self.required.check()?;
        if let Some(sync_count) = &self.sync_count {
            sync_count.write(self.syncs)?;
        }
        self.has_unsynced_purge = false;
        if let Some(committed) = self.deferred_committed.take() {
            self.stats.set_committed(committed);
        }
        self.stats.count_sync(started.elapsed() + std::mem::take(&mut self.simulated_time), entries, bytes);
        Ok(())
    }

    /// Runs `work`. An error or a panic of the engine is fatal, and returns false.
    fn guard(&mut self, work: impl FnOnce(&mut Self) -> io::Result<()>) -> bool {
        let reason = match catch_unwind(AssertUnwindSafe(|| work(self))) {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the storage engine panicked".into(),
        };
        self.fatal.report(&reason);
        false
    }

    /// Syncs the deferred work, closes the engine and unlocks the data directory.
    pub(super) fn close(mut self) {
        if !self.guard(Self::sync_deferred_work) {
            return self.refuse_all();
        }
        let closed = self.closed.take();
        drop(self);
        if let Some(closed) = closed {
            // An error means that the caller has stopped waiting.
            let _ = closed.send(());
        }
    }

    /// Refuses all jobs until every writer is dropped.
    ///
    /// A failed engine is not closed. Closing it would write, and some engines wait for ever for a write that cannot
    /// succeed. The process ends soon; until then the data directory stays locked.
    fn refuse_all(self) {
        std::mem::forget((self.engine, self.data_dir));
        // Ends the wait of a caller that closes the store. It holds a writer itself.
        drop(self.closed);
        for queued in self.queue {
            queued.refuse(&self.fatal);
        }
    }
}
