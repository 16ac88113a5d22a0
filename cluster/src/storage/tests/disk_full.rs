//! On a full disk a store stops with an error and loses no acknowledged write.

use std::io::Write;

use kenger_testkit::skip;

use super::acknowledged::Acknowledged;
use super::child::{Options, RUN_MAX, Worker};
use super::loop_device::{LoopDisk, fill};
use crate::config::StoreKind;
use crate::storage::reserve::{RESERVE_BYTES, RESERVE_FILE};

const DISK_MEGABYTES: u64 = 48;
/// A smaller disk has no reserve.
const DISK_WITH_RESERVE_MEGABYTES: u64 = 400;
/// Size of a file that the test removes in the end to make room.
const FILLER_MEGABYTES: usize = 22;

async fn fill_disk(test: &str, kind: StoreKind) {
    let disk = match LoopDisk::mount_new(DISK_MEGABYTES) {
        Ok(disk) => disk,
        Err(reason) => return skip(test, &reason),
    };
    let filler = disk.path().join("filler");
    fill(&filler, FILLER_MEGABYTES);
    let options = Options { never_purge: true, ..Options::new(kind, &disk.path().join("data")) };
    let mut acknowledged = Acknowledged::default();
    let (worker, contents) = Worker::open(&options).await.unwrap();
    acknowledged.check(&contents).unwrap();
    let end = tokio::time::timeout(RUN_MAX, worker.wait()).await.unwrap();
    end.events.iter().for_each(|event| acknowledged.add(event));
    let reason = end.failure.expect("the store has not failed");
    println!("{kind:?}: failed after {} entries: {reason}", acknowledged.entries);
    assert!(acknowledged.entries > 100);

    // The store may refuse to open while the disk is full, but must not be quarantined.
    match Worker::read_contents(&options).await {
        Ok(contents) => acknowledged.check(&contents).unwrap(),
        Err(reason) => assert!(!reason.contains("quarantined"), "{reason}"),
    }
    std::fs::remove_file(&filler).unwrap();
    acknowledged.check(&Worker::read_contents(&options).await.unwrap()).unwrap();
}

#[tokio::test]
#[ignore = "needs root; see `cargo xtask test NAME`"]
async fn sled_keeps_acknowledged_writes_when_the_disk_is_full() {
    fill_disk("sled_keeps_acknowledged_writes_when_the_disk_is_full", StoreKind::Sled).await;
}

#[tokio::test]
#[ignore = "needs root; see `cargo xtask test NAME`"]
async fn redb_keeps_acknowledged_writes_when_the_disk_is_full() {
    fill_disk("redb_keeps_acknowledged_writes_when_the_disk_is_full", StoreKind::Redb).await;
}

#[tokio::test]
#[ignore = "needs root; see `cargo xtask test NAME`"]
async fn a_store_on_a_full_disk_can_be_opened_with_its_reserve() {
    let disk = match LoopDisk::mount_new(DISK_WITH_RESERVE_MEGABYTES) {
        Ok(disk) => disk,
        Err(reason) => return skip("a_store_on_a_full_disk_can_be_opened_with_its_reserve", &reason),
    };
    let data = disk.path().join("data");
    let options = Options::new(StoreKind::Sled, &data);
    Worker::read_contents(&options).await.unwrap();
    let reserve = data.join(RESERVE_FILE);
    assert_eq!(std::fs::metadata(&reserve).unwrap().len(), RESERVE_BYTES);
    let mut filler = std::fs::File::create(disk.path().join("filler")).unwrap();
    while filler.write_all(&[1; 64 << 10]).is_ok() {}
    Worker::read_contents(&options).await.unwrap();
    assert!(!reserve.exists(), "the member needs the space");

    filler.set_len(0).unwrap();
    Worker::read_contents(&options).await.unwrap();
    assert!(reserve.exists(), "there is space again");
}
