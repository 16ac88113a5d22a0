//! Acknowledgements of the storage thread: after a sync, and never after a failure.

use std::time::Duration;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

use super::fixtures::{Engine, append_durably, callback, log_id, padding, temp_dir, vote};
use super::memory::MemoryDisk;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_sync_acknowledges_all_waiting_appends() {
    let disk = MemoryDisk::default();
    let directory = temp_dir();
    let mut opened = Engine::Memory(disk.clone()).open(directory.path()).unwrap();
    let log = &mut opened.log_store;

    disk.pause_syncs();
    let (flushed, first) = callback();
    log.append(vec![padding(1, 0, 10)], flushed).await.unwrap();
    while opened.stats.log_entries() == 0 || opened.stats.syncs() != 0 {
        tokio::task::yield_now().await;
    }
    let mut waiting = Vec::new();
    for index in 1..=64 {
        let (flushed, durable) = callback();
        log.append(vec![padding(1, index, 10)], flushed).await.unwrap();
        waiting.push(durable);
    }
    let read = log.get_log_reader().await.try_get_log_entries(0..65).await.unwrap();
    assert_eq!(read.len(), 65, "entries are readable before they are durable");
    for durable in &mut waiting {
        assert!(durable.try_recv().is_err(), "acknowledged before the sync");
    }
    disk.resume_syncs();
    first.await.unwrap().unwrap();
    for durable in waiting {
        durable.await.unwrap().unwrap();
    }
    assert!(disk.syncs() <= 3, "{} syncs for 65 appends", disk.syncs());
    assert_eq!(opened.stats.appended_entries(), 65);
    opened.log_store.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_sync_that_does_not_end_is_a_stall() {
    let disk = MemoryDisk::default();
    let directory = temp_dir();
    let mut log = Engine::Memory(disk.clone()).open(directory.path()).unwrap().log_store;
    let began = tokio::time::Instant::now();
    let at = |seconds| began + Duration::from_secs(seconds);
    assert_eq!([at(0), at(9)].map(|now| log.stalled_for(now).as_secs()), [0, 0], "idle");

    for (index, start) in [(0, 10), (1, 20)] {
        disk.pause_syncs();
        let (flushed, durable) = callback();
        log.append(vec![padding(1, index, 10)], flushed).await.unwrap();
        assert_eq!([at(start), at(start + 6)].map(|now| log.stalled_for(now).as_secs()), [0, 6]);
        disk.resume_syncs();
        durable.await.unwrap().unwrap();
    }
    assert_eq!(log.stalled_for(at(30)), Duration::ZERO);
    log.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_is_acknowledged_after_a_failed_sync() {
    let disk = MemoryDisk::default();
    let directory = temp_dir();
    let mut opened = Engine::Memory(disk.clone()).open(directory.path()).unwrap();
    let log = &mut opened.log_store;
    append_durably(log, vec![padding(1, 0, 10)]).await.unwrap();

    disk.fail_after_syncs(0);
    assert!(append_durably(log, vec![padding(1, 1, 10)]).await.is_err());
    assert!(append_durably(log, vec![padding(1, 2, 10)]).await.is_err());
    assert!(log.save_vote(&vote(3)).await.is_err());
    assert!(log.truncate_after(None).await.is_err());
    assert!(log.purge(log_id(1, 0)).await.is_err());
    assert_eq!(log.get_log_reader().await.read_vote().await.unwrap(), None);
    let reason = tokio::time::timeout(Duration::from_secs(10), opened.fatal.wait()).await.unwrap();
    assert!(reason.contains("simulated sync failure"), "{reason}");

    let mut opened = Engine::Memory(disk.after_crash()).open(directory.path()).unwrap();
    assert_eq!(opened.log_store.get_log_state().await.unwrap().last_log_id, Some(log_id(1, 0)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_writes_fail_after_a_panic_of_the_engine() {
    let disk = MemoryDisk::default();
    let directory = temp_dir();
    let mut opened = Engine::Memory(disk.clone()).open(directory.path()).unwrap();
    disk.panic_at_append();
    let outcome = append_durably(&mut opened.log_store, vec![padding(1, 0, 10)]).await;
    assert!(outcome.unwrap_err().to_string().contains("panicked"));
    assert!(opened.log_store.save_vote(&vote(3)).await.is_err());
    opened.log_store.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_a_store_returns_even_if_its_last_sync_fails() {
    let disk = MemoryDisk::default();
    let directory = temp_dir();
    let mut opened = Engine::Memory(disk.clone()).open(directory.path()).unwrap();
    append_durably(&mut opened.log_store, vec![padding(1, 0, 10)]).await.unwrap();
    disk.fail_after_syncs(0);
    opened.log_store.save_committed(Some(log_id(1, 0))).await.unwrap();
    tokio::time::timeout(Duration::from_secs(10), opened.log_store.close()).await.unwrap();
    assert!(opened.fatal.check().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_saved_vote_is_durable_immediately_and_the_committed_id_soon() {
    let disk = MemoryDisk::default();
    let directory = temp_dir();
    let mut opened = Engine::Memory(disk.clone()).open(directory.path()).unwrap();
    append_durably(&mut opened.log_store, vec![padding(1, 0, 10), padding(1, 1, 10)]).await.unwrap();
    opened.log_store.save_vote(&vote(9)).await.unwrap();
    opened.log_store.save_committed(Some(log_id(1, 1))).await.unwrap();
    let syncs = disk.syncs();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
    while disk.syncs() == syncs {
        assert!(tokio::time::Instant::now() < deadline, "the committed id was not synced within 10 s");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut again = Engine::Memory(disk.after_crash()).open(directory.path()).unwrap();
    assert_eq!(again.log_store.get_log_reader().await.read_vote().await.unwrap(), Some(vote(9)));
    assert_eq!(again.log_store.read_committed().await.unwrap(), Some(log_id(1, 1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_to_a_follower_has_a_limited_size_but_at_least_one_entry() {
    let directory = temp_dir();
    let mut opened = Engine::memory().open(directory.path()).unwrap();
    let entries = (0..8).map(|index| padding(1, index, 50_000)).collect();
    append_durably(&mut opened.log_store, entries).await.unwrap();
    append_durably(&mut opened.log_store, vec![padding(1, 8, 2_000_000)]).await.unwrap();
    let mut reader = opened.log_store.get_log_reader().await;
    assert_eq!(reader.limited_get_log_entries(0, 9).await.unwrap().len(), 2);
    assert_eq!(reader.limited_get_log_entries(8, 9).await.unwrap().len(), 1);
}
