//! Writes the log for Raft.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use openraft::raft::AppendEntriesRequest;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::position::Position;
use super::reader::LogReader;
use super::recovery::Recovered;
use super::shared::{Log, SharedLog};
use crate::codec::{self, Kind};
use crate::raft_types::{Entry, LogId, TypeConfig, Vote};
use crate::storage::engine::MetaKey;
use crate::storage::fatal::FatalStoreError;
use crate::storage::snapshot::SnapshotPointer;
use crate::storage::stats::StorageStats;
use crate::storage::writer::Writer;

/// The last sync of a vote since the store was opened.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum VoteSync {
    #[default]
    Never,
    InProgress,
    Finished(Instant),
}

/// The log and the vote. Clones share them.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: SharedLog,
    vote_sync: Arc<Mutex<VoteSync>>,
    /// The step that the storage thread was last seen working on, and when that was first seen.
    awaited_sync: Arc<Mutex<Option<(u64, Instant)>>>,
    writer: Writer,
    stats: Arc<StorageStats>,
    fatal: FatalStoreError,
}

impl LogStore {
    pub(in crate::storage) fn new(
        recovered: Recovered,
        writer: Writer,
        stats: Arc<StorageStats>,
        fatal: FatalStoreError,
    ) -> Self {
        let Recovered { tail, purged, vote, committed, snapshot, .. } = recovered;
        stats.set_log(tail.len(), tail.bytes());
        if let Some(committed) = committed {
            stats.set_committed(committed.index());
        }
        let in_snapshot = snapshot.as_ref().and_then(SnapshotPointer::last_log_id);
        let log = SharedLog::new(Log { tail, purged, vote, committed, in_snapshot });
        Self { log, vote_sync: Arc::default(), awaited_sync: Arc::default(), writer, stats, fatal }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Log) -> T) -> T {
        let mut log = self.log.lock();
        let outcome = change(&mut log);
        self.stats.set_log(log.tail.len(), log.tail.bytes());
        outcome
    }

    pub(crate) fn vote_sync(&self) -> VoteSync {
        *self.vote_sync.lock()
    }

    fn set_vote_sync(&self, state: VoteSync) {
        *self.vote_sync.lock() = state;
    }

    /// Returns the duration of the last sync of any kind, or zero before the first.
    pub(crate) fn last_sync_time(&self) -> Duration {
        self.stats.last_sync_time()
    }

    /// Tests the disk with a sync.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        self.writer.sync().await
    }

    /// Returns how long the store has been waiting for the disk, counted from the first call that saw it wait.
    pub(crate) fn stalled_for(&self, now: Instant) -> Duration {
        let is_waiting = self.stats.is_busy() || self.writer.has_unsynced_entries();
        let current = is_waiting.then(|| self.stats.steps());
        let mut awaited = self.awaited_sync.lock();
        if awaited.map(|(sync, _)| sync) != current {
            *awaited = current.map(|sync| (sync, now));
        }
        awaited.map_or(Duration::ZERO, |(_, since)| now.saturating_duration_since(since))
    }

    /// Returns the position of the data directory. Only synced entries count.
    pub(crate) fn position(&self) -> Position {
        let log = self.log.lock();
        let committed = self.stats.committed().and_then(|index| log.tail.log_id(index));
        Position::new(log.vote, committed.max(log.purged))
    }

    /// Returns whether the data directory lacks a vote or an entry of `position`.
    pub(crate) fn is_behind(&self, position: &Position) -> bool {
        let log = self.log.lock();
        let last = log.tail.last().max(log.purged).max(log.in_snapshot);
        // The `committed` flag of a vote may be lost in a crash, see `save_vote`.
        let candidate = |vote: Option<Vote>| vote.map(|vote| vote.leader_id);
        candidate(position.vote) > candidate(log.vote) || position.committed > last
    }

    /// Returns whether this member has applied another entry at the index of `theirs`, which another member has
    /// applied.
    pub(crate) fn differs_at(&self, theirs: LogId) -> bool {
        self.log.lock().differs_at(theirs)
    }

    /// Returns whether the leader's log has another entry at an index that this member has applied.
    pub(crate) fn contradicts(&self, append: &AppendEntriesRequest<TypeConfig>) -> bool {
        self.log.lock().contradicts(append)
    }

    /// Writes the queued entries, closes the engine and unlocks the data directory. A process that ends without this
    /// loses nothing that was acknowledged.
    pub(crate) async fn close(&self) {
        self.writer.close().await;
    }

    /// Returns all entries that are not purged.
    pub(crate) fn entries(&self) -> io::Result<Vec<Entry>> {
        self.log.lock().tail.range(0, u64::MAX)
    }

    /// Returns the size of the entries after `index`, or of all.
    pub(crate) fn bytes_after(&self, index: Option<u64>) -> u64 {
        self.log.lock().tail.bytes_from(index.map_or(0, |index| index + 1))
    }

    /// Returns the last entry that must be purged, so that those up to and including `index` have at most `max_bytes`.
    pub(crate) fn excess(&self, index: u64, max_bytes: u64) -> Option<u64> {
        self.log.lock().tail.excess(index, max_bytes)
    }

    /// Queues the list of the other members. The returned future ends when the list is durable.
    pub(crate) fn put_peers(&self, peers: Vec<u8>) -> impl Future<Output = io::Result<()>> + use<> {
        self.writer.put_meta(MetaKey::Peers, peers)
    }

    /// Stores the list of the other members with the next sync. A power cut before that leaves the older list.
    pub(crate) fn put_peers_later(&self, peers: Vec<u8>) -> io::Result<()> {
        self.writer.put_meta_later(MetaKey::Peers, peers)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let log = self.log.lock();
        Ok(LogState { last_purged_log_id: log.purged, last_log_id: log.tail.last().or(log.purged) })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader { log: self.log.clone() }
    }

    /// Returns when the term and the candidate are durable.
    ///
    /// openraft saves a vote again, with the `committed` flag, when its candidate has won. The flag promises nothing: no
    /// vote ranks between the two, and the leader's next message sets it again. It is written with the next sync, because
    /// Raft handles no heartbeats during this call, and a new leader with a slow disk would be deposed immediately.
    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let bytes = codec::encode(Kind::Vote, vote)?;
        let is_same_candidate = self.log.lock().vote.is_some_and(|saved| saved.leader_id == vote.leader_id);

        if mutant::is(Mutant::ForgetVote) {
            // The vote stays in memory.
        } else if is_same_candidate {
            self.writer.put_meta_later(MetaKey::Vote, bytes)?;
        } else {
            self.set_vote_sync(VoteSync::InProgress);
            self.writer.put_meta(MetaKey::Vote, bytes).await?;
            self.set_vote_sync(VoteSync::Finished(Instant::now()));
        }

        self.log.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // Raft starts without a committed entry, and never returns to that.
        let Some(log_id) = committed else { return Ok(()) };
        self.writer.put_committed_later(log_id.index(), codec::encode(Kind::LogId, &log_id)?)?;
        self.log.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // After a failure, entries that are only in memory must not be taken for stored ones.
        self.fatal.check()?;
        let entries: Vec<Entry> = entries.into_iter().collect();
        let Some(first) = entries.first().map(|entry| entry.log_id.index()) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let encoded: Vec<Vec<u8>> =
            entries.iter().map(|entry| codec::encode(Kind::LogEntry, entry)).collect::<Result<_, _>>()?;
        let bytes = encoded.iter().map(|entry| entry.len() as u64).sum();
        let permit = self.writer.reserve(bytes).await?;
        self.change(|log| {
            entries.into_iter().zip(&encoded).try_for_each(|(entry, bytes)| log.tail.push(entry, bytes))
        })?;
        self.writer.append(first, encoded, permit, callback)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.fatal.check()?;
        let after = last_log_id.map(|log_id| log_id.index());
        let from = after.map_or(0, |after| after.saturating_add(1));
        if self.log.lock().applied().is_some_and(|applied| applied >= from) {
            let reason =
                format!("Raft wanted to remove applied entries from index {from} on; none was removed");
            self.fatal.report(&reason);
            return self.fatal.check();
        }
        self.change(|log| log.tail.truncate_from(from));
        self.writer.truncate_after(after).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.fatal.check()?;
        let bytes = codec::encode(Kind::LogId, &log_id)?;
        self.change(|log| {
            log.tail.purge_through(log_id.index());
            log.purged = log.purged.max(Some(log_id));
        });
        self.writer.purge(log_id.index(), bytes)
    }
}
