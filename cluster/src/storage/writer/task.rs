//! The storage thread as a task, for simulations. It writes, syncs and answers in the same order as the thread.

use std::sync::Arc;
use std::sync::mpsc::TryRecvError;

use tokio::sync::Notify;
use tokio::time::timeout;

use super::job::Batch;
use super::thread::{DEFERRED_MAX_DELAY, Next, StorageThread};
use crate::env::Disk;

/// Wakes the task after each job, and when a [`Writer`](super::Writer) is dropped, because it may have been the last.
#[derive(Clone, Default)]
pub(super) struct Wake(Arc<Notify>);

impl Wake {
    pub(super) fn wake(&self) {
        self.0.notify_one();
    }

    pub(super) fn notify(&self) -> Arc<Notify> {
        Arc::clone(&self.0)
    }
}

impl Drop for Wake {
    fn drop(&mut self) {
        self.wake();
    }
}

/// Runs the storage thread as a task. Waits for the simulated duration of a sync between writing and syncing, so that
/// a simulated crash can happen in between.
pub(super) async fn run(mut thread: StorageThread, disk: Arc<dyn Disk>, wake: Arc<Notify>) {
    while !thread.is_closing() {
        let first = match next(&mut thread, &wake).await {
            Next::Job(queued) => Some(queued),
            Next::Idle => None,
            Next::End => break,
        };
        let mut batch = Batch::default();
        let is_idle = first.is_none();
        let is_written = thread.write_batch(first, &mut batch);
        // A batch of deferred values alone is not synced.
        if is_idle || !batch.answers.is_empty() {
            thread.simulated_time = disk.simulated_sync_time();
            tokio::time::sleep(thread.simulated_time).await;
        }
        if !thread.finish_batch(batch, is_written, is_idle) {
            return refuse_all(thread, &wake).await;
        }
    }
    thread.close();
}

/// Returns the next thing to do. Borrows `thread` mutably although it changes nothing: a task may hold a shared
/// reference only to a type that is `Sync`, and engines are not.
async fn next(thread: &mut StorageThread, wake: &Notify) -> Next {
    loop {
        let next = thread.queue.try_recv();
        match next {
            Ok(queued) => return Next::Job(queued),
            Err(TryRecvError::Disconnected) => return Next::End,
            Err(TryRecvError::Empty) if thread.is_purging() => return Next::Idle,
            Err(TryRecvError::Empty) => {}
        }
        if thread.has_deferred_work() {
            if timeout(DEFERRED_MAX_DELAY, wake.notified()).await.is_err() {
                return Next::Idle;
            }
        } else {
            wake.notified().await;
        }
    }
}

/// Refuses all jobs until every writer is dropped. Only then the engine is dropped and the data directory unlocked, as
/// at the end of a process.
async fn refuse_all(mut thread: StorageThread, wake: &Notify) {
    // Ends the wait of a caller that closes the store. It holds a writer itself.
    thread.closed = None;
    loop {
        let next = thread.queue.try_recv();
        match next {
            Ok(queued) => queued.refuse(&thread.fatal),
            Err(TryRecvError::Empty) => wake.notified().await,
            Err(TryRecvError::Disconnected) => return,
        }
    }
}
