//! Building, sending, installing and loading snapshots.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{RaftSnapshotBuilder, Snapshot};

use super::fixtures::{
    Engine, RecordingSink, SinkCall, append_durably, apply, log_id, machine, machine_with, namespace,
    padding, registration, temp_dir,
};
use crate::config::StoreKind;
use crate::storage::{Opened, SnapshotFile};

fn names(directory: &Path) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(directory.join("snapshots"))
        .unwrap()
        .map(|item| item.unwrap().file_name().into_string().unwrap())
        .filter(|name| name != "confirmed")
        .collect();
    names.sort();
    names
}

async fn send(file: &SnapshotFile, to: &Opened) -> SnapshotFile {
    let mut receiver = to.snapshots.receive().await.unwrap();
    while receiver.received_bytes() < file.bytes() {
        let chunk = file.read_chunk(receiver.received_bytes(), 100).unwrap();
        receiver.write_chunk(receiver.received_bytes(), chunk.into()).await.unwrap();
    }
    receiver.finish().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_restores_the_state_of_the_snapshot() {
    for engine in Engine::all() {
        let directory = temp_dir();
        let opened = engine.open(directory.path()).unwrap();
        let mut first = machine(&opened);
        apply(&mut first, vec![namespace(1, 1, "one"), namespace(1, 2, "two")]).await;
        first.get_snapshot_builder().await.build_snapshot().await.unwrap();
        apply(&mut first, vec![namespace(1, 3, "three")]).await;
        let newest = first.get_snapshot_builder().await.build_snapshot().await.unwrap();
        assert_eq!(names(directory.path()).len(), 1, "old snapshots are removed");
        assert_eq!(first.stats().snapshots(), 2);
        opened.log_store.close().await;

        let opened = engine.open(directory.path()).unwrap();
        let sink = Arc::new(RecordingSink::default());
        let mut again = machine_with(&opened, Arc::clone(&sink));
        assert_eq!(again.applied_state().await.unwrap(), first.applied_state().await.unwrap());
        assert_eq!(again.state().load(), first.state().load());
        let revision = first.state().load().revision();
        assert_eq!(*sink.calls.lock().unwrap(), [SinkCall::Replaced(revision)]);
        let current = again.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta, newest.meta);
        opened.log_store.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_installed_snapshot_replaces_the_state_also_after_a_restart() {
    let (leader_directory, follower_directory) = (temp_dir(), temp_dir());
    let engine = Engine::Disk(StoreKind::Redb);
    let leader = engine.open(leader_directory.path()).unwrap();
    let follower = engine.open(follower_directory.path()).unwrap();
    let mut source = machine(&leader);
    apply(&mut source, (1..=50).map(|index| namespace(2, index, &format!("ns-{index}"))).collect()).await;
    let Snapshot { meta, snapshot } = source.get_snapshot_builder().await.build_snapshot().await.unwrap();

    let sink = Arc::new(RecordingSink::default());
    let mut target = machine_with(&follower, Arc::clone(&sink));
    let received = send(&snapshot, &follower).await;
    target.install_snapshot(&meta, received).await.unwrap();
    assert_eq!(target.state().load(), source.state().load());
    assert_eq!(sink.calls.lock().unwrap().len(), 2);
    assert_eq!(names(follower_directory.path()).len(), 1, "no temporary file is left");
    follower.log_store.close().await;

    let follower = engine.open(follower_directory.path()).unwrap();
    assert_eq!(machine(&follower).state().load(), source.state().load());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_and_incomplete_snapshots_are_refused_and_removed() {
    let (leader_directory, follower_directory) = (temp_dir(), temp_dir());
    let engine = Engine::Disk(StoreKind::Redb);
    let leader = engine.open(leader_directory.path()).unwrap();
    let follower = engine.open(follower_directory.path()).unwrap();
    let mut source = machine(&leader);
    apply(&mut source, vec![namespace(2, 1, "one")]).await;
    let Snapshot { snapshot, .. } = source.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let bytes = snapshot.read_chunk(0, usize::MAX).unwrap();

    for damaged_at in (0..bytes.len()).step_by(7) {
        let mut damaged = bytes.clone();
        damaged[damaged_at] ^= 1;
        let mut receiver = follower.snapshots.receive().await.unwrap();
        receiver.write_chunk(0, damaged.clone().into()).await.unwrap();
        assert!(receiver.finish().await.is_err(), "the damaged byte {damaged_at} was not detected");
    }
    let mut receiver = follower.snapshots.receive().await.unwrap();
    receiver.write_chunk(0, bytes[..bytes.len() / 2].to_vec().into()).await.unwrap();
    let after_gap = receiver.received_bytes() + 1;
    assert!(receiver.write_chunk(after_gap, bytes.clone().into()).await.is_err(), "a chunk out of place");
    assert!(receiver.finish().await.is_err());
    assert_eq!(names(follower_directory.path()), Vec::<String>::new());

    let mut receiver = follower.snapshots.receive().await.unwrap();
    for (start, end) in [(0, 40), (10, 20), (30, bytes.len())] {
        receiver.write_chunk(start as u64, bytes[start..end].to_vec().into()).await.unwrap();
    }
    assert_eq!(receiver.finish().await.unwrap().bytes(), snapshot.bytes(), "chunks may overlap");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_snapshot_stays_readable_when_a_newer_one_replaces_it() {
    let directory = temp_dir();
    let opened = Engine::Disk(StoreKind::Redb).open(directory.path()).unwrap();
    let mut machine = machine(&opened);
    apply(&mut machine, vec![namespace(1, 1, "one")]).await;
    let old = machine.get_snapshot_builder().await.build_snapshot().await.unwrap().snapshot;
    let before = old.read_chunk(0, usize::MAX).unwrap();
    apply(&mut machine, vec![namespace(1, 2, "two")]).await;
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    assert_eq!(old.read_chunk(0, usize::MAX).unwrap(), before);
    opened.log_store.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_snapshot_does_not_replace_a_newer_one() {
    let directory = temp_dir();
    let opened = Engine::Disk(StoreKind::Redb).open(directory.path()).unwrap();
    let mut machine = machine(&opened);
    apply(&mut machine, vec![namespace(1, 1, "one")]).await;
    let mut late = machine.get_snapshot_builder().await;
    apply(&mut machine, vec![namespace(1, 2, "two")]).await;
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    late.build_snapshot().await.unwrap();
    let current = machine.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(current.meta.last_log_id, Some(log_id(1, 2)));
    drop(late);
    assert_eq!(names(directory.path()).len(), 1, "the late snapshot is removed");
    opened.log_store.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_with_a_damaged_or_missing_snapshot_is_quarantined() {
    for missing in [false, true] {
        let directory = temp_dir();
        let engine = Engine::Disk(StoreKind::Redb);
        let mut opened = engine.open(directory.path()).unwrap();
        let mut machine = machine(&opened);
        append_durably(&mut opened.log_store, vec![padding(1, 0, 10), padding(1, 1, 10)]).await.unwrap();
        apply(&mut machine, vec![padding(1, 0, 10), padding(1, 1, 10)]).await;
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        opened.log_store.purge(log_id(1, 0)).await.unwrap();
        opened.log_store.close().await;

        let path = directory.path().join("snapshots").join(&names(directory.path())[0]);
        if missing {
            fs::remove_file(&path).unwrap();
        } else {
            let mut bytes = fs::read(&path).unwrap();
            *bytes.last_mut().unwrap() ^= 1;
            fs::write(&path, bytes).unwrap();
        }
        let error = engine.open(directory.path()).err().unwrap().to_string();
        assert!(error.contains("snap-1-1-"), "{error}");
        assert!(error.contains("quarantined"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_snapshots_are_removed_at_the_next_start() {
    let directory = temp_dir();
    let engine = Engine::Disk(StoreKind::Redb);
    engine.open(directory.path()).unwrap().log_store.close().await;
    for name in ["new-7", "snap-1-2-00000000"] {
        fs::write(directory.path().join("snapshots").join(name), b"half").unwrap();
    }
    engine.open(directory.path()).unwrap().log_store.close().await;
    assert_eq!(names(directory.path()), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sink_receives_applied_commands_in_order_and_consecutive_registrations_together() {
    let directory = temp_dir();
    let opened = Engine::memory().open(directory.path()).unwrap();
    let sink = Arc::new(RecordingSink::default());
    let mut machine = machine_with(&opened, Arc::clone(&sink));
    let entry = |index| match index {
        1 | 2 | 6 => namespace(1, index, &format!("ns-{index}")),
        _ => registration(1, index),
    };
    apply(&mut machine, (1..=7).map(entry).collect()).await;

    let revision = kenger_types::Revision;
    let batches =
        [1..=1, 2..=2, 3..=5, 6..=6, 7..=7].map(|batch| SinkCall::Applied(batch.map(revision).collect()));
    assert_eq!(*sink.calls.lock().unwrap(), [&[SinkCall::Replaced(revision(0))][..], &batches].concat());
    assert_eq!(machine.state().load().revision(), revision(7));
    assert_eq!(machine.stats().applied_index(), 7);
    assert_eq!(machine.stats().applied_since_snapshot(), 7);
}

/// Replaces the engine's file by an older copy and returns the error of opening the store. A restored backup of one file
/// has this effect, and so has some damage of sled's file.
async fn open_with_older_engine(path: &Path, work: impl AsyncFnOnce(&Opened)) -> String {
    let engine = Engine::Disk(StoreKind::Redb);
    let file = path.join("redb/log.redb");
    engine.open(path).unwrap().log_store.close().await;
    let older = fs::read(&file).unwrap();
    let opened = engine.open(path).unwrap();
    work(&opened).await;
    opened.log_store.close().await;
    fs::write(&file, older).unwrap();
    engine.open(path).err().unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_engine_with_fewer_opens_than_the_manifest_is_refused() {
    let directory = temp_dir();
    let error = open_with_older_engine(directory.path(), async |_| ()).await;
    assert!(error.contains("was opened 2 times, but its own count is 1"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_engine_without_the_newest_snapshot_is_refused() {
    let directory = temp_dir();
    let manifest = directory.path().join("store.json");
    let error = open_with_older_engine(directory.path(), async |opened| {
        let mut machine = machine(opened);
        apply(&mut machine, vec![namespace(1, 1, "one")]).await;
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        // Otherwise the other two checks would refuse the engine first.
        let text = fs::read_to_string(&manifest).unwrap();
        fs::write(&manifest, text.replace("\"opens\": 2", "\"opens\": 1")).unwrap();
        fs::remove_file(directory.path().join("store.mark")).unwrap();
    })
    .await;
    assert!(error.contains("does not know the snapshot snap-1-1-"), "{error}");
}
