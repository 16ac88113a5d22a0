//! Stores, state machines and entries.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use kenger_state::{Applied, Command, NodeEpoch, Proposal, State};
use kenger_types::{NodeId, Revision};
use openraft::EntryPayload;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::vote::RaftVote;
use tempfile::TempDir;

use super::memory::MemoryDisk;
use crate::config::StoreKind;
use crate::env::DiskIo;
use crate::error::StartError;
use crate::raft::{ApplySink, Machine};
use crate::raft_types::{Entry, LogId, TypeConfig, Vote};
use crate::storage::engine::LogEngine;
use crate::storage::log::recover;
use crate::storage::open::assemble;
use crate::storage::{Opened, Snapshots, open};

#[derive(Debug, Clone)]
pub(super) enum Engine {
    Disk(StoreKind),
    Memory(MemoryDisk),
}

impl Engine {
    pub(super) fn memory() -> Self {
        Engine::Memory(MemoryDisk::default())
    }

    pub(super) fn all() -> [Engine; 3] {
        [Engine::Disk(StoreKind::Sled), Engine::Disk(StoreKind::Redb), Engine::memory()]
    }

    pub(super) fn open(&self, directory: &Path) -> Result<Opened, StartError> {
        match self {
            Engine::Disk(kind) => open(directory, *kind, &DiskIo::native()),
            Engine::Memory(disk) => open_memory(disk, directory),
        }
    }
}

fn open_memory(disk: &MemoryDisk, directory: &Path) -> Result<Opened, StartError> {
    let engine: Box<dyn LogEngine> = Box::new(disk.engine());
    let store_error = |error: io::Error| StartError::Store(error.to_string());
    let recovered = recover(&*engine).map_err(store_error)?;
    let snapshots = directory.join("snapshots");
    let disk_io = DiskIo::native();
    let current =
        Snapshots::load(&*disk_io.disk, &snapshots, recovered.snapshot.as_ref()).map_err(store_error)?;
    assemble(engine, recovered, None, &disk_io, |writer, required, fatal| {
        Snapshots::new(disk_io.clone(), snapshots, current, writer, required, fatal)
    })
}

pub(super) fn temp_dir() -> TempDir {
    TempDir::with_prefix("kenger-storage-").unwrap()
}

/// Records the calls of the state machine.
#[derive(Debug, Default)]
pub(super) struct RecordingSink {
    pub(super) calls: Mutex<Vec<SinkCall>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SinkCall {
    Applied(Vec<Revision>),
    Replaced(Revision),
}

impl ApplySink for RecordingSink {
    fn applied(&self, state: &Arc<State>, applied: Vec<Applied>) {
        assert_eq!(state.revision(), applied.last().unwrap().revision);
        self.calls.lock().unwrap().push(SinkCall::Applied(applied.iter().map(|it| it.revision).collect()));
    }

    fn replaced(&self, state: &Arc<State>) {
        self.calls.lock().unwrap().push(SinkCall::Replaced(state.revision()));
    }

    fn checkpoint(&self, _: u64, _: &Arc<State>) {}
}

pub(super) fn machine(opened: &Opened) -> Machine {
    machine_with(opened, Arc::new(RecordingSink::default()))
}

pub(super) fn machine_with(opened: &Opened, sink: Arc<RecordingSink>) -> Machine {
    Machine::new(opened.snapshots.clone(), sink).unwrap()
}

pub(super) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term: term.into(), node_id: 1 }, index)
}

pub(super) fn vote(term: u64) -> Vote {
    Vote::from_leader_id(LeaderId { term: term.into(), node_id: 2 }, false)
}

/// Returns an entry of about `bytes` bytes that changes nothing.
pub(super) fn padding(term: u64, index: u64, bytes: usize) -> Entry {
    let mut random = fastrand::Rng::with_seed(index ^ term.rotate_left(32));
    let unknown = NodeEpoch { id: NodeId(u64::MAX), epoch: u64::MAX };
    let mut offline = vec![unknown; bytes / 18];
    for node in &mut offline {
        node.epoch = random.u64((1 << 40)..);
    }
    normal(term, index, Command::Expire { offline, delete: Vec::new() })
}

/// Returns an entry that changes nothing, but raises the directory's schema to V5. sled packs entries from then on.
pub(super) fn needing_v5(term: u64, index: u64) -> Entry {
    normal(term, index, Command::Displace { id: NodeId(u64::MAX), if_revision: Revision(1) })
}

/// Returns an entry that creates a namespace.
pub(super) fn namespace(term: u64, index: u64, name: &str) -> Entry {
    let command = Command::AddNamespace {
        name: name.parse().unwrap(),
        description: "made by a test".parse().unwrap(),
        health_path: "/healthz".parse().unwrap(),
    };
    normal(term, index, command)
}

/// Returns an entry that registers a new node.
pub(super) fn registration(term: u64, index: u64) -> Entry {
    let port = i64::try_from(index).unwrap().try_into().unwrap();
    let key = kenger_types::api::NodeAddress {
        ns: "web".parse().unwrap(),
        host: "127.0.0.1".parse().unwrap(),
        port,
    };
    let node = kenger_state::NodeSpec::default();
    normal(term, index, Command::Register { key, node, create_namespace: true, if_revision: None })
}

pub(super) fn normal(term: u64, index: u64, command: Command) -> Entry {
    let proposal = Proposal::new(1_700_000_000_000 + index, command);
    Entry { log_id: log_id(term, index), payload: EntryPayload::Normal(proposal.into()) }
}

/// Appends entries and waits until they are durable.
pub(super) async fn append_durably(
    log_store: &mut impl RaftLogStorage<TypeConfig>,
    entries: Vec<Entry>,
) -> io::Result<()> {
    let (flushed, durable) = callback();
    log_store.append(entries, flushed).await?;
    durable.await.unwrap_or_else(|_| Err(io::Error::other("the callback was dropped")))
}

pub(super) type Durable = tokio::sync::oneshot::Receiver<io::Result<()>>;

/// Returns a callback for `append`, and a receiver that completes when it is called.
pub(super) fn callback() -> (IOFlushed<TypeConfig>, Durable) {
    use openraft::type_config::TypeConfigExt;
    let (flushed, durable) = <TypeConfig as TypeConfigExt>::oneshot();
    (IOFlushed::signal(flushed), durable)
}

/// Applies entries, as Raft does on a follower.
pub(super) async fn apply(machine: &mut Machine, entries: Vec<Entry>) {
    let items = entries.into_iter().map(|entry| Ok((entry, None)));
    machine.apply(futures_util::stream::iter(items)).await.unwrap();
}
