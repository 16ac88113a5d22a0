//! The state machine, to which Raft applies committed entries.
//!
//! The machine publishes the new state, then calls the sink (leases and feed), and then responds to the proposer. So a
//! client that has its response finds the effect in the published state.
//!
//! Changing a published state copies a path through each of its trees. Consecutive commands about single nodes therefore
//! share one publication. Each still has its own revision and event.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use futures_util::{Stream, StreamExt};
use kenger_mutant::{self as mutant, Mutant};
use kenger_state::{Applied, Command, State};
use openraft::alias::{SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::past_members::PastMembers;
use crate::error::StartError;
use crate::raft_types::{Entry, LogId, Reply, TypeConfig};
use crate::storage::{SnapshotFile, SnapshotMeta, Snapshots};

type StoredMembership = StoredMembershipOf<TypeConfig>;

/// Maximum number of entries that share one publication.
const BATCH_MAX_ENTRIES: usize = 256;

/// Raft over Kenger's state machine.
pub(crate) type Raft = openraft::Raft<TypeConfig, Machine>;

/// Receives applied commands in order, from within `apply`. Must never block.
pub(crate) trait ApplySink: Send + Sync {
    /// Commands were applied; `state` is the state after the last one. Only a single command changes an existing
    /// namespace.
    fn applied(&self, state: &Arc<State>, applied: Vec<Applied>);
    /// A snapshot has replaced the state.
    fn replaced(&self, state: &Arc<State>);
    /// All members compare `state`, which is the one after the log entry `index`.
    fn checkpoint(&self, index: u64, state: &Arc<State>);
}

/// The state after the last applied entry, for readers. Clones are handles to the same state.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(Default))]
pub(crate) struct StateHandle {
    published: Arc<ArcSwap<State>>,
}

impl StateHandle {
    /// Returns the current state.
    pub(crate) fn load(&self) -> Arc<State> {
        self.published.load_full()
    }
}

/// Counts applied entries, in total and since the last snapshot.
#[derive(Debug)]
pub(crate) struct MachineStats {
    applied_index: AtomicU64,
    applied_since_snapshot: AtomicU64,
    snapshots: AtomicU64,
    last_snapshot_at: Mutex<Instant>,
}

impl MachineStats {
    fn new() -> Self {
        Self {
            applied_index: AtomicU64::new(0),
            applied_since_snapshot: AtomicU64::new(0),
            snapshots: AtomicU64::new(0),
            last_snapshot_at: Mutex::new(Instant::now()),
        }
    }

    /// Returns the index of the last applied entry, or 0.
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Relaxed)
    }

    /// Returns the entries applied since the last snapshot was begun.
    pub(crate) fn applied_since_snapshot(&self) -> u64 {
        self.applied_since_snapshot.load(Ordering::Relaxed)
    }

    /// Returns when the last snapshot was begun or installed, or the start of the member.
    pub(crate) fn last_snapshot_at(&self) -> Instant {
        *self.lock_last_snapshot_at()
    }

    /// Returns the snapshots built or installed since the start.
    pub(crate) fn snapshots(&self) -> u64 {
        self.snapshots.load(Ordering::Relaxed)
    }

    fn applied(&self, last_index: u64, entries: usize) {
        self.applied_index.store(last_index, Ordering::Relaxed);
        self.applied_since_snapshot.fetch_add(entries as u64, Ordering::Relaxed);
    }

    fn snapshot_begun(&self) {
        self.applied_since_snapshot.store(0, Ordering::Relaxed);
        *self.lock_last_snapshot_at() = Instant::now();
    }

    fn snapshot_done(&self) {
        self.snapshots.fetch_add(1, Ordering::Relaxed);
    }

    fn lock_last_snapshot_at(&self) -> MutexGuard<'_, Instant> {
        self.last_snapshot_at.lock()
    }
}

/// The state machine.
pub(crate) struct Machine {
    state: Arc<State>,
    applied: Option<LogId>,
    membership: StoredMembership,
    past_members: PastMembers,
    published: Arc<ArcSwap<State>>,
    sink: Arc<dyn ApplySink>,
    snapshots: Snapshots,
    stats: Arc<MachineStats>,
}

impl Machine {
    /// Begins with the state of the current snapshot, or an empty state. Blocks while the snapshot is read.
    /// Raft applies the rest of the log.
    ///
    /// # Errors
    /// The snapshot cannot be read.
    pub(crate) fn new(snapshots: Snapshots, sink: Arc<dyn ApplySink>) -> Result<Self, StartError> {
        let current = snapshots.current();
        let (state, meta) = match current {
            Some(current) => {
                let state = current.file.state();
                let state = state.map_err(|error| StartError::Store(format!("the snapshot: {error}")))?;
                (state, current.meta)
            }
            None => (State::default(), SnapshotMeta::default()),
        };
        let state = Arc::new(state);
        let stats = Arc::new(MachineStats::new());
        stats.applied_index.store(meta.last_log_id.map_or(0, |last| last.index()), Ordering::Relaxed);
        let machine = Self {
            published: Arc::new(ArcSwap::new(Arc::clone(&state))),
            state,
            applied: meta.last_log_id,
            membership: meta.last_membership,
            past_members: PastMembers::default(),
            sink,
            snapshots,
            stats,
        };
        machine.past_members.record(&machine.membership);
        machine.sink.replaced(&machine.state);
        Ok(machine)
    }

    pub(crate) fn state(&self) -> StateHandle {
        StateHandle { published: Arc::clone(&self.published) }
    }

    pub(crate) fn stats(&self) -> Arc<MachineStats> {
        Arc::clone(&self.stats)
    }

    pub(crate) fn past_members(&self) -> PastMembers {
        self.past_members.clone()
    }

    /// Applies and publishes entries. Returns the reply to each.
    fn apply_batch(&mut self, entries: &[Entry]) -> Vec<Reply> {
        let Some(last) = entries.last() else { return Vec::new() };
        let mut applied = Vec::with_capacity(entries.len());
        let replies = entries.iter().map(|entry| self.apply_entry(entry, &mut applied)).collect();

        if !applied.is_empty() {
            self.published.store(Arc::clone(&self.state));
            self.sink.applied(&self.state, applied);
        }
        if command(last) == Some(&Command::Checkpoint) {
            self.sink.checkpoint(last.log_id.index(), &self.state);
        }
        self.applied = Some(last.log_id);
        self.stats.applied(last.log_id.index(), entries.len());
        replies
    }

    fn apply_entry(&mut self, entry: &Entry, unpublished: &mut Vec<Applied>) -> Reply {
        match &entry.payload {
            EntryPayload::Blank => Reply::None,
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                self.past_members.record(&self.membership);
                Reply::None
            }
            EntryPayload::Normal(proposal) => {
                let state = Arc::make_mut(&mut self.state);
                if mutant::is(Mutant::ApplyTwice) {
                    state.apply(proposal);
                }
                let applied = state.apply(proposal);
                let reply = Reply::of(&applied);
                unpublished.push(applied);
                reply
            }
        }
    }
}

fn command(entry: &Entry) -> Option<&Command> {
    match &entry.payload {
        EntryPayload::Normal(proposal) => Some(&proposal.command),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

fn is_about_one_node(entry: &Entry) -> bool {
    matches!(
        command(entry),
        Some(
            Command::Register { .. }
                | Command::Deregister { .. }
                | Command::SetWeight { .. }
                | Command::Drain { .. }
        )
    )
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Entries>(&mut self, entries: Entries) -> Result<(), io::Error>
    where
        Entries: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.ready_chunks(BATCH_MAX_ENTRIES);
        while let Some(chunk) = chunks.next().await {
            let (entries, responders): (Vec<_>, Vec<_>) = chunk.into_iter().collect::<Result<_, _>>()?;
            let batches = entries.chunk_by(|a, b| is_about_one_node(a) && is_about_one_node(b));
            let replies = batches.flat_map(|batch| self.apply_batch(batch));

            for (reply, responder) in replies.zip(responders) {
                if let Some(responder) = responder {
                    responder.send(reply);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        self.stats.snapshot_begun();
        SnapshotBuilder {
            state: Arc::clone(&self.state),
            meta,
            snapshots: self.snapshots.clone(),
            stats: Arc::clone(&self.stats),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let state = Arc::new(self.snapshots.install(meta, snapshot).await?);
        self.state = Arc::clone(&state);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.past_members.record(&self.membership);
        self.published.store(Arc::clone(&state));
        self.stats.snapshot_begun();
        self.stats.snapshot_done();
        self.stats.applied_index.store(meta.last_log_id.map_or(0, |last| last.index()), Ordering::Relaxed);
        self.sink.replaced(&state);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        let current = self.snapshots.current();
        Ok(current.map(|current| Snapshot { meta: current.meta, snapshot: current.file }))
    }
}

/// Writes the state at the time of the request. Further entries are applied meanwhile.
pub(crate) struct SnapshotBuilder {
    state: Arc<State>,
    meta: SnapshotMeta,
    snapshots: Snapshots,
    stats: Arc<MachineStats>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotFile>, io::Error> {
        let file = self.snapshots.write(self.meta.clone(), Arc::clone(&self.state)).await?;
        self.stats.snapshot_done();
        Ok(Snapshot { meta: self.meta.clone(), snapshot: file })
    }
}
