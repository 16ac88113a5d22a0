//! A store loses no acknowledged write when the power is cut at a random moment. As a control, the same store without
//! syncs does lose some.
//!
//! Events that the child reports after the power was cut do not count as acknowledged. On a real machine they would
//! reach no client. Here the child lives on for a moment, and the kernel may report success for a `fdatasync` that
//! overlaps the cut although the journal was aborted. Measured on Linux 6.18 with one thread that writes 700 bytes and
//! syncs: of 150 cuts, 6 lost a write whose sync returned 0 after the cut had started, and none lost a write whose sync
//! had returned before.

use std::time::Duration;

use kenger_testkit::skip;

use super::acknowledged::Acknowledged;
use super::child::{Options, Worker};
use super::loop_device::LoopDisk;
use crate::config::StoreKind;

const ROUNDS_VARIABLE: &str = "KENGER_POWER_CUT_ROUNDS";
const ROUNDS: u64 = 10;
const CONTROL_ROUNDS: u64 = 3;
const DISK_MEGABYTES: u64 = 512;

/// Opens the store, checks it, works on it for `time` and cuts the power.
async fn work_and_cut_power(
    disk: &LoopDisk,
    options: &Options,
    acknowledged: &mut Acknowledged,
    time: Duration,
) -> Result<(), String> {
    let (mut worker, contents) = Worker::open(options).await?;
    acknowledged.check(&contents)?;
    worker.events_within(time).await.iter().for_each(|event| acknowledged.add(event));
    disk.cut_power();
    worker.kill().await.events.iter().for_each(|event| acknowledged.add_after_power_cut(event));
    disk.restore_power();
    Ok(())
}

async fn cut_power_repeatedly(test: &str, kind: StoreKind) {
    let disk = match LoopDisk::mount_new(DISK_MEGABYTES) {
        Ok(disk) => disk,
        Err(reason) => return skip(test, &reason),
    };
    let rounds = std::env::var(ROUNDS_VARIABLE).map_or(ROUNDS, |rounds| rounds.parse().unwrap());
    let options = Options::new(kind, &disk.path().join("data"));
    let mut acknowledged = Acknowledged::default();
    let mut random = fastrand::Rng::new();
    for round in 0..rounds {
        let options = Options { seed: random.u64(..), ..options.clone() };
        let time = Duration::from_millis(random.u64(100..1_200));
        let outcome = work_and_cut_power(&disk, &options, &mut acknowledged, time).await;
        outcome.unwrap_or_else(|loss| panic!("{kind:?} round {round} {options:?}: {loss}"));
    }
    acknowledged.check(&Worker::read_contents(&options).await.unwrap()).unwrap();
    let entries = acknowledged.entries;
    println!("{kind:?}: {rounds} power cuts, {entries} acknowledged entries, none lost");
    assert!(entries > rounds * 10, "only {entries} entries were written");
}

/// Without this control a disk that never loses anything would pass the other tests, too.
async fn cut_power_without_syncs(test: &str, kind: StoreKind) {
    let disk = match LoopDisk::mount_new(DISK_MEGABYTES) {
        Ok(disk) => disk,
        Err(reason) => return skip(test, &reason),
    };
    let mut losses = Vec::new();
    for round in 0..CONTROL_ROUNDS {
        let data = disk.path().join(format!("data-{round}"));
        let with_syncs = Options { seed: round, ..Options::new(kind, &data) };
        let without_syncs = Options { skip_syncs: true, ..with_syncs.clone() };
        let mut acknowledged = Acknowledged::default();
        for (options, time) in [(&with_syncs, 200), (&without_syncs, 700)] {
            let time = Duration::from_millis(time);
            work_and_cut_power(&disk, options, &mut acknowledged, time).await.unwrap();
        }
        let contents = Worker::read_contents(&with_syncs).await;
        losses.extend(contents.and_then(|contents| acknowledged.check(&contents)).err());
    }
    println!("{kind:?}: {} of {CONTROL_ROUNDS} cuts lost something: {losses:?}", losses.len());
    assert!(!losses.is_empty(), "nothing was lost without syncs, so the other tests prove nothing");
}

#[tokio::test]
#[ignore = "needs root; see `cargo xtask test NAME`"]
async fn sled_keeps_acknowledged_writes_when_the_power_is_cut() {
    cut_power_repeatedly("sled_keeps_acknowledged_writes_when_the_power_is_cut", StoreKind::Sled).await;
}

#[tokio::test]
#[ignore = "needs root; see `cargo xtask test NAME`"]
async fn redb_keeps_acknowledged_writes_when_the_power_is_cut() {
    cut_power_repeatedly("redb_keeps_acknowledged_writes_when_the_power_is_cut", StoreKind::Redb).await;
}

#[tokio::test]
#[ignore = "needs root; see `cargo xtask test NAME`"]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot skip syncs")]
async fn sled_loses_writes_in_a_power_cut_without_syncs() {
    cut_power_without_syncs("sled_loses_writes_in_a_power_cut_without_syncs", StoreKind::Sled).await;
}

#[tokio::test]
#[ignore = "needs root; see `cargo xtask test NAME`"]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot skip syncs")]
async fn redb_loses_writes_in_a_power_cut_without_syncs() {
    cut_power_without_syncs("redb_loses_writes_in_a_power_cut_without_syncs", StoreKind::Redb).await;
}
