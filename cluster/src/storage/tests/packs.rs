//! Entries that share a sled value are read, truncated and purged like single ones.

use kenger_state::Schema;

use super::fixtures::{Engine, append_durably, needing_v5, padding, temp_dir};
use crate::config::StoreKind;
use crate::storage::engine::{LogEngine, SledEngine};

/// Two packs, an entry of several chunks, and another pack.
const ENTRY_BYTES: [usize; 9] = [1_300, 1_300, 1_300, 1_300, 20, 9_000, 20, 20, 20];

fn read(engine: &SledEngine, first: u64) -> Vec<Vec<u8>> {
    let mut entries = Vec::new();
    let mut visit = |index, entry| {
        assert_eq!(index, first + entries.len() as u64);
        entries.push(entry);
        Ok(())
    };
    engine.read(first, &mut visit).unwrap();
    entries
}

#[test]
fn the_log_can_be_cut_at_any_two_entries() {
    let entries: Vec<_> = (0..).zip(ENTRY_BYTES).map(|(byte, bytes)| vec![byte; bytes]).collect();
    let directory = temp_dir();
    let mut engine = SledEngine::open(directory.path()).unwrap();
    engine.allow(Schema::V5);

    for last in 1..entries.len() {
        for first in 1..=last {
            engine.truncate_after(None).unwrap();
            engine.append(0, &entries).unwrap();
            while !engine.purge(first as u64 - 1, 1).unwrap() {}
            engine.truncate_after(Some(last as u64)).unwrap();

            assert_eq!(read(&engine, first as u64), entries[first..=last], "{first} to {last}");
            let stored_at = [0, 0, 0, 3, 3, 5, 6, 6, 6][first];
            assert_eq!(engine.bounds().unwrap(), Some((stored_at, last as u64)));

            engine.append(last as u64 + 1, &entries).unwrap();
            assert_eq!(read(&engine, first as u64), [&entries[first..=last], &entries].concat());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_are_packed_only_once_earlier_releases_cannot_open_the_directory() {
    for (first, is_packed) in [(padding(1, 0, 20), false), (needing_v5(1, 0), true)] {
        let directory = temp_dir();
        for entries in [vec![first], vec![padding(1, 1, 20), padding(1, 2, 20)]] {
            let mut opened = Engine::Disk(StoreKind::Sled).open(directory.path()).unwrap();
            append_durably(&mut opened.log_store, entries).await.unwrap();
            opened.log_store.close().await;
        }

        let mut engine = SledEngine::open(&directory.path().join("sled")).unwrap();
        engine.purge(1, 10).unwrap();
        assert_eq!(engine.bounds().unwrap(), Some((if is_packed { 1 } else { 2 }, 2)));
    }
}
