//! After a bit has flipped on the disk, a store either has all acknowledged writes or does not open.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

use super::fixtures::{Engine, append_durably, log_id, needing_v5, padding, temp_dir, vote};
use crate::config::StoreKind;

/// Number of flipped bits, each in a new copy of the store.
const ROUNDS: u64 = 150;
const BATCHES: u64 = 40;
const BATCH_ENTRIES: u64 = 5;
const TERMS: u64 = 8;

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for item in fs::read_dir(from).unwrap() {
        let item = item.unwrap();
        let target = to.join(item.file_name());
        if item.file_type().unwrap().is_dir() {
            copy(&item.path(), &target);
        } else {
            fs::copy(item.path(), target).unwrap();
        }
    }
}

fn files(folder: &Path, found: &mut Vec<PathBuf>) {
    let mut items: Vec<_> = fs::read_dir(folder).unwrap().map(|item| item.unwrap().path()).collect();
    items.sort();
    for path in items {
        if path.is_dir() {
            files(&path, found);
        } else if fs::metadata(&path).unwrap().len() > 0 {
            found.push(path);
        }
    }
}

/// Flips one bit in a random byte that is not zero. Returns its position.
fn flip(folder: &Path, rng: &mut fastrand::Rng) -> String {
    let mut found = Vec::new();
    files(folder, &mut found);
    let path = &found[rng.usize(..found.len())];
    let bytes = fs::read(path).unwrap();
    let written: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    let at = written[rng.usize(..written.len())];
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[bytes[at] ^ (1 << rng.u32(..8))], at as u64).unwrap();
    format!("{} at {at} of {}", path.file_name().unwrap().display(), bytes.len())
}

async fn flip_bits(kind: StoreKind) {
    let engine = Engine::Disk(kind);
    let (original, intact) = (temp_dir(), temp_dir());
    let mut opened = engine.open(original.path()).unwrap();
    let mut entries = Vec::new();
    for batch in 0..BATCHES {
        let term = 1 + batch * TERMS / BATCHES;
        opened.log_store.save_vote(&vote(term)).await.unwrap();
        let first = batch * BATCH_ENTRIES;
        let mut new: Vec<_> = (first..first + BATCH_ENTRIES).map(|index| padding(term, index, 300)).collect();
        if batch == BATCHES / 2 {
            new[0] = needing_v5(term, first);
        }
        append_durably(&mut opened.log_store, new.clone()).await.unwrap();
        entries.extend(new);
    }
    // Copied while the store is open, as after a kill.
    copy(original.path(), intact.path());
    opened.log_store.close().await;

    let (mut refused, mut losses) = (0, Vec::new());
    for round in 0..ROUNDS {
        let directory = temp_dir();
        copy(intact.path(), directory.path());
        let engine_files = directory.path().join(if kind == StoreKind::Sled { "sled" } else { "redb" });
        let position = flip(&engine_files, &mut fastrand::Rng::with_seed(round));
        let Ok(mut opened) = engine.open(directory.path()) else {
            refused += 1;
            continue;
        };
        let log = &mut opened.log_store;
        let last = log.get_log_state().await.unwrap().last_log_id;
        let mut reader = log.get_log_reader().await;
        let found = reader.try_get_log_entries(..).await.unwrap();
        let vote_found = reader.read_vote().await.unwrap();
        if last != Some(log_id(TERMS, BATCHES * BATCH_ENTRIES - 1))
            || found != entries
            || vote_found != Some(vote(TERMS))
        {
            losses.push(format!(
                "round {round}, {position}: {} of {} entries, {vote_found:?}",
                found.len(),
                entries.len()
            ));
        }
        opened.log_store.close().await;
    }
    println!(
        "{kind:?}: {ROUNDS} flipped bits, {refused} stores did not open, {} lost something",
        losses.len()
    );
    assert!(losses.is_empty(), "opened without acknowledged writes: {losses:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; see `cargo xtask test NAME`"]
async fn sled_opens_with_all_acknowledged_writes_or_not_at_all() {
    flip_bits(StoreKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; see `cargo xtask test NAME`"]
async fn redb_opens_with_all_acknowledged_writes_or_not_at_all() {
    flip_bits(StoreKind::Redb).await;
}
