//! The jobs of the storage thread and their answers.

use std::io;

use openraft::storage::IOFlushed;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::raft_types::TypeConfig;
use crate::storage::engine::MetaKey;
use crate::storage::fatal::FatalStoreError;

pub(super) type Done = oneshot::Sender<io::Result<()>>;

/// One variant for each method of [`Writer`](super::Writer).
pub(super) enum Job {
    Append { first: u64, entries: Vec<Vec<u8>>, bytes: u64, flushed: IOFlushed<TypeConfig> },
    PutMeta { key: MetaKey, value: Vec<u8>, done: Done },
    Truncate { after: Option<u64>, done: Done },
    Sync { done: Done },
    Purge { through: u64, log_id: Vec<u8> },
    PutMetaLater { key: MetaKey, value: Vec<u8> },
    PutCommittedLater { index: u64, log_id: Vec<u8> },
    Close { done: oneshot::Sender<()> },
}

pub(super) struct Queued {
    pub(super) job: Job,
    /// The job's share of the bytes that may be queued.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

impl Queued {
    /// Answers with the error that made the store unusable.
    pub(super) fn refuse(self, fatal: &FatalStoreError) {
        let answer = match self.job {
            Job::Append { flushed, .. } => Answer::Flushed(flushed),
            Job::PutMeta { done, .. } | Job::Truncate { done, .. } | Job::Sync { done } => Answer::Done(done),
            Job::Purge { .. } | Job::PutMetaLater { .. } | Job::PutCommittedLater { .. } => return,
            Job::Close { done } => {
                // An error means that the caller has stopped waiting.
                let _ = done.send(());
                return;
            }
        };
        answer.send(Err(fatal.or_closed()));
    }
}

/// Jobs that are written before one sync.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) answers: Vec<Answer>,
    pub(super) permits: Vec<OwnedSemaphorePermit>,
    pub(super) jobs: usize,
    pub(super) entries: u64,
    pub(super) bytes: u64,
}

pub(super) enum Answer {
    Flushed(IOFlushed<TypeConfig>),
    Done(Done),
}

impl Answer {
    pub(super) fn send(self, result: io::Result<()>) {
        match self {
            Answer::Flushed(flushed) => flushed.io_completed(result),
            // An error means that the caller has stopped waiting.
            Answer::Done(done) => drop(done.send(result)),
        }
    }
}
