//! The storage thread, the only writer of an engine.
//!
//! It takes all queued jobs, writes them in order, syncs once and answers in order. So one sync serves all callers that
//! asked in the meantime. In a simulation the same loop runs as a [task].
//!
//! Two kinds of work cause no sync of their own. Deferred values (the committed log id, the positions of other members)
//! are written with the next sync. Purged entries are removed in small steps, so that no append waits for them.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread as os_thread;

use openraft::storage::IOFlushed;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

mod job;
mod task;
mod thread;

use job::{Job, Queued};
use thread::StorageThread;

use super::data_dir::DataDir;
use super::engine::{LogEngine, MetaKey};
use super::fatal::FatalStoreError;
use super::presence::RequiredFiles;
use super::stats::StorageStats;
use crate::env::{DiskIo, Workers};
use crate::raft_types::TypeConfig;

/// Limit on the bytes of queued entries. Callers beyond it wait before they enqueue.
const QUEUE_MAX_BYTES: usize = 16 << 20;
const BYTES_PER_PERMIT: usize = 1 << 10;

/// Sends jobs to the storage thread. The thread ends after [`Writer::close`] or when the last clone is dropped.
#[derive(Clone)]
pub(super) struct Writer {
    jobs: Sender<Queued>,
    queue_bytes: Arc<Semaphore>,
    fatal: FatalStoreError,
    /// Only set in simulations. Must be the last field: dropping it wakes the task, which then finds that `jobs` has no
    /// sender any more.
    wake: Option<task::Wake>,
}

pub(super) struct WriterParts {
    pub(super) engine: Box<dyn LogEngine>,
    /// See [`Recovered::purge_through`](super::log::Recovered::purge_through).
    pub(super) purge_through: Option<u64>,
    /// The engine's own count of its syncs.
    pub(super) syncs: u64,
    /// Stays locked until the engine is closed.
    pub(super) data_dir: Option<DataDir>,
    pub(super) required: Arc<RequiredFiles>,
    pub(super) stats: Arc<StorageStats>,
    pub(super) fatal: FatalStoreError,
}

impl Writer {
    /// Starts the storage thread.
    pub(super) fn start(parts: WriterParts, disk_io: &DiskIo) -> io::Result<Self> {
        let fatal = parts.fatal.clone();
        let (jobs, queue) = channel();
        let thread = StorageThread::new(parts, queue)?;
        let wake = match disk_io.workers {
            Workers::Threads => {
                os_thread::Builder::new().name("kenger-storage".into()).spawn(move || thread.run())?;
                None
            }
            Workers::Inline => {
                let wake = task::Wake::default();
                tokio::spawn(task::run(thread, Arc::clone(&disk_io.disk), wake.notify()));
                Some(wake)
            }
        };
        let queue_bytes = Arc::new(Semaphore::new(QUEUE_MAX_BYTES / BYTES_PER_PERMIT));
        Ok(Self { jobs, queue_bytes, fatal, wake })
    }

    /// Waits until the queue has room for `bytes` more bytes.
    pub(super) async fn reserve(&self, bytes: u64) -> io::Result<OwnedSemaphorePermit> {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX).min(QUEUE_MAX_BYTES);
        let permits = u32::try_from(bytes.div_ceil(BYTES_PER_PERMIT)).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.queue_bytes).acquire_many_owned(permits).await;
        permit.map_err(|_| self.fatal.or_closed())
    }

    /// Returns true if appended entries wait for their sync.
    pub(super) fn has_unsynced_entries(&self) -> bool {
        self.queue_bytes.available_permits() < QUEUE_MAX_BYTES / BYTES_PER_PERMIT
    }

    /// Appends encoded entries, and calls `flushed` when they are durable.
    pub(super) fn append(
        &self,
        first: u64,
        entries: Vec<Vec<u8>>,
        permit: OwnedSemaphorePermit,
        flushed: IOFlushed<TypeConfig>,
    ) -> io::Result<()> {
        let bytes = entries.iter().map(|entry| entry.len() as u64).sum();
        self.enqueue(Job::Append { first, entries, bytes, flushed }, Some(permit))
    }

    /// Queues a value. The returned future ends when the value is durable.
    pub(super) fn put_meta(
        &self,
        key: MetaKey,
        value: Vec<u8>,
    ) -> impl Future<Output = io::Result<()>> + use<> {
        let (done, answer) = oneshot::channel();
        let queued = self.enqueue(Job::PutMeta { key, value, done }, None);
        let fatal = self.fatal.clone();
        async move {
            queued?;
            answer.await.unwrap_or_else(|_| Err(fatal.or_closed()))
        }
    }

    /// Removes the entries after `after`, and returns when that is durable.
    pub(super) async fn truncate_after(&self, after: Option<u64>) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.enqueue(Job::Truncate { after, done }, None)?;
        answer.await.unwrap_or_else(|_| Err(self.fatal.or_closed()))
    }

    /// Returns after a sync that began after the call.
    pub(super) async fn sync(&self) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.enqueue(Job::Sync { done }, None)?;
        answer.await.unwrap_or_else(|_| Err(self.fatal.or_closed()))
    }

    /// Removes the entries up to and including `through` in the background. `log_id`, the id of the last one, is written
    /// first, so that an interrupted purge is recognized after a crash.
    pub(super) fn purge(&self, through: u64, log_id: Vec<u8>) -> io::Result<()> {
        self.enqueue(Job::Purge { through, log_id }, None)
    }

    /// Sets the committed log id with the next sync.
    pub(super) fn put_committed_later(&self, index: u64, log_id: Vec<u8>) -> io::Result<()> {
        self.enqueue(Job::PutCommittedLater { index, log_id }, None)
    }

    /// Sets a value with the next sync. A power cut before that leaves the old value.
    pub(super) fn put_meta_later(&self, key: MetaKey, value: Vec<u8>) -> io::Result<()> {
        self.enqueue(Job::PutMetaLater { key, value }, None)
    }

    /// Executes the queued jobs, closes the engine and unlocks the data directory. Later jobs fail.
    pub(super) async fn close(&self) {
        let (done, closed) = oneshot::channel();
        if self.enqueue(Job::Close { done }, None).is_ok() {
            // An error means that the thread has ended already.
            let _ = closed.await;
        }
    }

    fn enqueue(&self, job: Job, permit: Option<OwnedSemaphorePermit>) -> io::Result<()> {
        self.fatal.check()?;
        self.jobs.send(Queued { job, permit }).map_err(|_| self.fatal.or_closed())?;
        if let Some(wake) = &self.wake {
            wake.wake();
        }
        Ok(())
    }
}
