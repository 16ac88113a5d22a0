//! Random operations on a store, which must always have exactly the expected contents.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{RaftLogReader, RaftSnapshotBuilder};
use serde::{Deserialize, Serialize};

use super::acknowledged::Acknowledged;
use super::fixtures::{
    Engine, apply, callback, log_id, machine, namespace, needing_v5, padding, temp_dir, vote,
};
use super::memory::MemoryDisk;
use crate::codec::{self, Kind};
use crate::config::StoreKind;
use crate::raft::Machine;
use crate::raft_types::Entry;
use crate::storage::Opened;

/// One of so many entries changes the state.
const NAMESPACE_EVERY: u64 = 5;
/// The log has both of sled's layouts: single entries before this index, and packs after it.
const PACKED_FROM: u64 = 51;

/// The contents of a store. The term and the index of an entry determine the rest of it, see [`entry_of`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Contents {
    /// The terms of the entries by index.
    pub(super) entries: BTreeMap<u64, u64>,
    pub(super) purged: Option<u64>,
    /// The term of the vote; 0 if there is none.
    pub(super) vote: u64,
    /// The last entry in the current snapshot.
    pub(super) snapshot: Option<u64>,
}

/// A step that determines what must or may be in the store after a crash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Event {
    /// These entries are durable.
    Appended { first: u64, last: u64, term: u64 },
    /// The entries after this one may be removed from now on.
    Truncating { after: Option<u64> },
    /// The entries up to this one may be removed from now on.
    Purging { through: u64 },
    /// The vote is durable.
    Voted { term: u64 },
    /// A snapshot that includes this entry is durable.
    Snapshot { index: u64 },
}

/// Makes random operations and reports their events.
pub(super) struct RandomWork {
    random: fastrand::Rng,
    pub(super) opened: Opened,
    machine: Machine,
    pub(super) never_purge: bool,
    report: Box<dyn FnMut(Event) + Send>,
    pub(super) contents: Contents,
    term: u64,
    applied: Option<u64>,
}

impl RandomWork {
    pub(super) async fn new(opened: Opened, seed: u64, report: Box<dyn FnMut(Event) + Send>) -> Self {
        let mut machine = machine(&opened);
        let applied = machine.applied_state().await.unwrap().0.map(|applied| applied.index());
        let changes = applied.map_or(0, |applied| applied / NAMESPACE_EVERY + 1);
        assert_eq!(
            machine.state().load().revision().0,
            changes,
            "the state is not that of entry {applied:?}"
        );
        let random = fastrand::Rng::with_seed(seed);
        let contents = Contents::default();
        let mut work =
            Self { random, opened, machine, never_purge: false, report, contents, term: 0, applied };
        work.contents = work.read().await;
        assert_eq!(work.contents.snapshot, applied);
        work.apply_committed().await;
        work.term = work.contents.vote.max(work.contents.entries.values().copied().max().unwrap_or(0)) + 1;
        work
    }

    /// Applies the entries between the snapshot and the committed one again, as Raft does after a restart.
    async fn apply_committed(&mut self) {
        let committed = self.opened.log_store.read_committed().await.unwrap().map(|log_id| log_id.index());
        if let Some(last) = committed.filter(|last| *last >= self.first_unapplied()) {
            let mut reader = self.opened.log_store.get_log_reader().await;
            let entries = reader.try_get_log_entries(self.first_unapplied()..=last).await.unwrap();
            apply(&mut self.machine, entries).await;
            self.applied = Some(last);
        }
    }

    /// Reads the contents of the store, and checks each entry.
    async fn read(&mut self) -> Contents {
        let log_store = &mut self.opened.log_store;
        let state = log_store.get_log_state().await.unwrap();
        let mut reader = log_store.get_log_reader().await;
        let mut entries = BTreeMap::new();
        let mut bytes = 0;
        for entry in reader.try_get_log_entries(..).await.unwrap() {
            let (term, index) = (entry.log_id.committed_leader_id().term.0, entry.log_id.index());
            assert_eq!(entry, entry_of(term, index), "the content of an entry");
            bytes += codec::encode(Kind::LogEntry, &entry).unwrap().len() as u64;
            entries.insert(index, term);
        }
        assert_eq!(self.opened.stats.log_bytes(), bytes);
        Contents {
            entries,
            purged: state.last_purged_log_id.map(|purged| purged.index()),
            vote: reader.read_vote().await.unwrap().map_or(0, |vote| vote.leader_id().term.0),
            snapshot: self
                .opened
                .snapshots
                .current()
                .and_then(|current| current.meta.last_log_id)
                .map(|last| last.index()),
        }
    }

    fn next_index(&self) -> u64 {
        let after_purged = self.contents.purged.map_or(0, |purged| purged + 1);
        self.contents.entries.last_key_value().map_or(after_purged, |(last, _)| last + 1)
    }

    fn first_unapplied(&self) -> u64 {
        self.applied.map_or(0, |applied| applied + 1)
    }

    pub(super) async fn step(&mut self) -> io::Result<()> {
        match self.random.u32(..100) {
            0..70 => self.append().await,
            70..75 => self.vote().await,
            75..80 => self.truncate().await,
            80..92 => self.commit().await,
            92..96 => self.take_snapshot().await,
            _ => self.purge().await,
        }
    }

    /// Starts several appends before the first one is durable, as Raft does.
    async fn append(&mut self) -> io::Result<()> {
        let mut pending = Vec::new();
        for _ in 0..self.random.u32(1..5) {
            let first = self.next_index();
            let last = first + self.random.u64(..20);
            let entries = (first..=last).map(|index| entry_of(self.term, index)).collect::<Vec<_>>();
            self.contents.entries.extend((first..=last).map(|index| (index, self.term)));
            let (flushed, durable) = callback();
            self.opened.log_store.append(entries, flushed).await?;
            pending.push((first, last, durable));
        }
        for (first, last, durable) in pending {
            durable.await.map_err(io::Error::other)??;
            (self.report)(Event::Appended { first, last, term: self.term });
        }
        Ok(())
    }

    async fn vote(&mut self) -> io::Result<()> {
        self.term += 1;
        self.opened.log_store.save_vote(&vote(self.term)).await?;
        self.contents.vote = self.term;
        (self.report)(Event::Voted { term: self.term });
        Ok(())
    }

    async fn truncate(&mut self) -> io::Result<()> {
        let (least, end) = (self.first_unapplied(), self.next_index());
        if least >= end {
            return Ok(());
        }
        // Entries are only replaced in a later term.
        self.vote().await?;
        let from = self.random.u64(least..end);
        let after = from.checked_sub(1);
        (self.report)(Event::Truncating { after });
        let after = after.map(|after| log_id(self.contents.entries.get(&after).copied().unwrap_or(0), after));
        self.contents.entries.split_off(&from);
        self.opened.log_store.truncate_after(after).await
    }

    async fn commit(&mut self) -> io::Result<()> {
        let (first, end) = (self.first_unapplied(), self.next_index());
        if first >= end {
            return Ok(());
        }
        let last = self.random.u64(first..end);
        let log_id = log_id(self.contents.entries[&last], last);
        self.opened.log_store.save_committed(Some(log_id)).await?;
        let entries = self.opened.log_store.get_log_reader().await.try_get_log_entries(first..=last).await?;
        apply(&mut self.machine, entries).await;
        self.applied = Some(last);
        Ok(())
    }

    async fn take_snapshot(&mut self) -> io::Result<()> {
        let Some(index) = self.applied else { return Ok(()) };
        self.machine.get_snapshot_builder().await.build_snapshot().await?;
        self.contents.snapshot = Some(index);
        (self.report)(Event::Snapshot { index });
        Ok(())
    }

    async fn purge(&mut self) -> io::Result<()> {
        let least = self.contents.purged.map_or(0, |purged| purged + 1);
        let Some(most) = self.contents.snapshot.filter(|most| *most >= least && !self.never_purge) else {
            return Ok(());
        };
        let through = self.random.u64(least..=most);
        (self.report)(Event::Purging { through });
        let term = self.contents.entries[&through];
        self.contents.entries = self.contents.entries.split_off(&(through + 1));
        self.contents.purged = Some(through);
        self.opened.log_store.purge(log_id(term, through)).await
    }
}

/// Returns the entry with this term and index. Most are small, and a few have up to 40 KiB.
fn entry_of(term: u64, index: u64) -> Entry {
    if index.is_multiple_of(NAMESPACE_EVERY) {
        return namespace(term, index, &format!("ns-{index}"));
    }
    let mut random = fastrand::Rng::with_seed(index.rotate_left(17) ^ term);
    let bytes = if random.u32(..20) == 0 { random.usize(..40 << 10) } else { random.usize(..400) };
    if index == PACKED_FROM { needing_v5(term, index) } else { padding(term, index, bytes) }
}

const RUNS: u64 = 4;
const OPENS: u64 = 4;
const STEPS: u64 = 20;
/// Number of steps between two checks, which read the whole log.
const CHECK_EVERY: u64 = 5;

async fn check_contents_repeatedly(engine: fn() -> Engine) {
    for seed in 0..RUNS {
        let (engine, directory) = (engine(), temp_dir());
        let mut expected = Contents::default();
        for open in 0..OPENS {
            let opened = engine.open(directory.path()).unwrap();
            let mut work = RandomWork::new(opened, seed * OPENS + open, Box::new(drop)).await;
            assert_eq!(work.contents, expected, "{engine:?}, seed {seed}, open {open}");
            for step in 1..=STEPS {
                work.step().await.unwrap();
                if step % CHECK_EVERY == 0 {
                    let found = work.read().await;
                    assert_eq!(found, work.contents, "{engine:?}, seed {seed}, open {open}, step {step}");
                }
            }
            work.opened.log_store.close().await;
            expected = work.contents;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; see `cargo xtask test NAME`"]
async fn sled_has_the_expected_contents_after_random_operations_and_restarts() {
    check_contents_repeatedly(|| Engine::Disk(StoreKind::Sled)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; see `cargo xtask test NAME`"]
async fn redb_has_the_expected_contents_after_random_operations_and_restarts() {
    check_contents_repeatedly(|| Engine::Disk(StoreKind::Redb)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; see `cargo xtask test NAME`"]
async fn acknowledged_writes_survive_a_crash_between_any_two_operations() {
    for seed in 0..RUNS {
        let directory = temp_dir();
        let mut disk = MemoryDisk::default();
        let acknowledged = Arc::new(Mutex::new(Acknowledged::default()));
        for open in 0..OPENS {
            let opened = Engine::Memory(disk.clone()).open(directory.path()).unwrap();
            let report = {
                let acknowledged = Arc::clone(&acknowledged);
                Box::new(move |event| acknowledged.lock().unwrap().add(&event))
            };
            let mut work = RandomWork::new(opened, seed * OPENS + open, report).await;
            acknowledged.lock().unwrap().check(&work.contents).unwrap();
            for _ in 0..STEPS {
                work.step().await.unwrap();
            }
            disk = disk.after_crash();
        }
    }
}
