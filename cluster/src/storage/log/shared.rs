//! The log in memory, shared by the [`LogStore`](super::LogStore), which changes it, and its readers.

use std::sync::Arc;

use openraft::raft::AppendEntriesRequest;
use parking_lot::{Mutex, MutexGuard};

use super::tail::Tail;
use crate::raft_types::{LogId, TypeConfig, Vote};

#[derive(Clone)]
pub(super) struct SharedLog(Arc<Mutex<Log>>);

pub(super) struct Log {
    pub(super) tail: Tail,
    pub(super) purged: Option<LogId>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// The last entry in the snapshot from which the store was opened.
    pub(super) in_snapshot: Option<LogId>,
}

impl SharedLog {
    pub(super) fn new(log: Log) -> Self {
        Self(Arc::new(Mutex::new(log)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Log> {
        // Each change is complete before anything can panic, so the log is consistent.
        self.0.lock()
    }
}

impl Log {
    /// Returns the index of the last entry that this member knows to be committed. It has applied that entry
    /// or is about to.
    pub(super) fn applied(&self) -> Option<u64> {
        self.committed.max(self.in_snapshot).map(|log_id| log_id.index())
    }

    /// Returns whether this member has applied another entry at the index of `theirs`, which another member has
    /// applied. Members of one history never differ in applied entries.
    pub(super) fn differs_at(&self, theirs: LogId) -> bool {
        let index = theirs.index();
        if let Some(purged) = self.purged.filter(|purged| index <= purged.index()) {
            // The entry itself is purged. But within one history terms never decrease.
            return theirs > purged || (index == purged.index() && theirs != purged);
        }
        Some(index) <= self.applied() && self.tail.log_id(index).is_some_and(|own| own != theirs)
    }

    /// Returns whether the leader's log has another entry at an index that this member has applied. openraft assumes
    /// that this never happens, and would leave this member with a different state for ever.
    pub(super) fn contradicts(&self, append: &AppendEntriesRequest<TypeConfig>) -> bool {
        // The log of a deposed leader may have entries that were never committed.
        let Some(applied) = self.applied().filter(|_| Some(append.vote) >= self.vote) else { return false };
        // The leader's entry at the index of our last applied one, or its last entry if that is earlier.
        let position = append.entries.first().and_then(|first| applied.checked_sub(first.log_id.index()));
        let entry = position.and_then(|position| {
            append.entries.get(usize::try_from(position).unwrap_or(usize::MAX)).or(append.entries.last())
        });
        let theirs = [append.prev_log_id, append.leader_commit, entry.map(|entry| entry.log_id)];
        theirs.into_iter().flatten().any(|theirs| self.differs_at(theirs))
    }
}
