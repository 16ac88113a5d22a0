//! A store loses no acknowledged write when its process is killed at a random moment.

use std::time::Duration;

use super::acknowledged::Acknowledged;
use super::child::{Options, Worker};
use super::fixtures::temp_dir;
use crate::config::StoreKind;

const ROUNDS_VARIABLE: &str = "KENGER_KILL_ROUNDS";
const ROUNDS: u64 = 15;

async fn kill_repeatedly(kind: StoreKind) {
    let rounds = std::env::var(ROUNDS_VARIABLE).map_or(ROUNDS, |rounds| rounds.parse().unwrap());
    let directory = temp_dir();
    let options = Options::new(kind, directory.path());
    let mut acknowledged = Acknowledged::default();
    let mut random = fastrand::Rng::new();
    for round in 0..rounds {
        let options = Options { seed: random.u64(..), ..options.clone() };
        // In one of four rounds the process is killed while it opens the store, or just after.
        let worker = if round % 4 == 3 {
            let worker = Worker::start(&options);
            tokio::time::sleep(Duration::from_millis(random.u64(..60))).await;
            worker
        } else {
            let opened = Worker::open(&options).await;
            let (worker, contents) =
                opened.unwrap_or_else(|reason| panic!("{kind:?} round {round}: {reason}"));
            acknowledged.check(&contents).unwrap_or_else(|loss| panic!("{kind:?} round {round}: {loss}"));
            tokio::time::sleep(Duration::from_millis(random.u64(50..500))).await;
            worker
        };
        worker.kill().await.events.iter().for_each(|event| acknowledged.add(event));
    }
    acknowledged.check(&Worker::read_contents(&options).await.unwrap()).unwrap();
    let entries = acknowledged.entries;
    println!("{kind:?}: {rounds} kills, {entries} acknowledged entries, none lost");
    assert!(entries > rounds * 10, "only {entries} entries were written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; see `cargo xtask test NAME`"]
async fn sled_keeps_acknowledged_writes_when_its_process_is_killed() {
    kill_repeatedly(StoreKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; see `cargo xtask test NAME`"]
async fn redb_keeps_acknowledged_writes_when_its_process_is_killed() {
    kill_repeatedly(StoreKind::Redb).await;
}
