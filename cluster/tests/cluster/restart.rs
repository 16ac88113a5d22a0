//! Tests restarts, snapshots, and members that were stopped for long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kenger_cluster::StoreKind;
use kenger_types::Metadata;

use crate::harness::{
    Cluster, barrier, eventually, ports, propose_until_committed, register_until_committed, register_with,
};

async fn all_members_restart(store: StoreKind) {
    let mut cluster = Cluster::started(3, store).await;
    let cluster_id = cluster.member(1).cluster_id();
    for port in 8_000..8_010 {
        register_until_committed(cluster.member(1), port).await;
    }
    let before = cluster.member(1).state();
    for _ in 0..2 {
        cluster.stop_all().await;
        cluster.start_all().await;
        cluster.agreed().await;
        for member in cluster.members() {
            barrier(member).await;
            assert_eq!(*member.state(), *before, "member {}", member.id());
            assert_eq!(member.cluster_id(), cluster_id);
        }
    }
    register_until_committed(cluster.member(3), 9_000).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_on_sled_keep_their_state_over_restarts() {
    all_members_restart(StoreKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_on_redb_keep_their_state_over_restarts() {
    all_members_restart(StoreKind::Redb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_while_each_member_restarts_in_turn() {
    let mut cluster = Cluster::started(3, StoreKind::Sled).await;
    let mut written = BTreeSet::new();
    for (id, port) in (1..=3).zip(8_000..) {
        cluster.stop(id).await;
        let other = 1 + id % 3;
        register_until_committed(cluster.member(other), port).await;
        written.insert(u16::try_from(port).unwrap());
        let member = cluster.start(id).await.unwrap();
        cluster.agreed().await;
        barrier(&member).await;
        assert_eq!(ports(&member), written, "member {id}");
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lacks_purged_entries_gets_a_snapshot() {
    let mut cluster = Cluster::started_with(3, StoreKind::Redb, |config| {
        config.compaction.snapshot_after_entries = 40;
        config.compaction.keep_entries = 5;
    })
    .await;
    register_until_committed(cluster.member(1), 8_000).await;
    let leader = cluster.agreed().await;
    let away = (1..=3).find(|id| *id != leader).unwrap();
    barrier(cluster.member(away)).await;
    let last = cluster.member(away).stats().last_log_index;
    cluster.stop(away).await;
    // Large enough for a snapshot of several chunks.
    let pairs: BTreeMap<_, _> = (0..32).map(|number| (format!("{number:064}"), "v".repeat(512))).collect();
    let metadata = Metadata::try_from(pairs).unwrap();
    for port in 8_001..8_200 {
        propose_until_committed(cluster.member(leader), register_with(port, metadata.clone())).await;
    }
    eventually("the log is purged beyond the last entry of the member", || {
        cluster.member(leader).stats().purged_index > last + 1
    })
    .await;
    let member = cluster.start(away).await.unwrap();
    barrier(&member).await;
    assert_eq!(*member.state(), *cluster.member(leader).state());
    assert!(member.stats().snapshot_index > last, "it got no snapshot: {:?}", member.stats());
    // It follows the log after that.
    register_until_committed(&member, 9_000).await;
    barrier(&member).await;
    assert!(ports(&member).contains(&9_000));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_are_taken_after_enough_bytes_or_time() {
    let mut cluster = Cluster::started_with(1, StoreKind::Redb, |config| {
        config.compaction.snapshot_after_bytes = 10_000;
    })
    .await;
    for port in 8_000..8_300 {
        register_until_committed(cluster.member(1), port).await;
    }
    eventually("a snapshot by bytes", || cluster.member(1).stats().snapshots_total > 0).await;
    cluster.stop_all().await;

    let mut cluster = Cluster::started_with(1, StoreKind::Redb, |config| {
        config.compaction.snapshot_after = Duration::from_secs(1);
    })
    .await;
    register_until_committed(cluster.member(1), 8_000).await;
    eventually("a snapshot by time", || cluster.member(1).stats().snapshots_total > 0).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_bounded_by_bytes_while_a_member_is_away_and_after_a_restart() {
    // Twice the budget of a small state, and one entry.
    const LOG_MAX_BYTES: u64 = (16 << 20) + 20_000;
    let mut cluster = Cluster::started_with(3, StoreKind::Redb, |_| {}).await;
    let leader = cluster.agreed().await;
    let away = (1..=3).find(|id| *id != leader).unwrap();
    let follower = 6 - leader - away;
    cluster.stop(away).await;

    // 32 MB in fewer entries than `keep_entries`.
    let pairs: BTreeMap<_, _> = (0..32).map(|number| (format!("{number:064}"), "v".repeat(512))).collect();
    let command = register_with(8_000, Metadata::try_from(pairs).unwrap());
    for _ in 0..35 {
        let writes = (0..50).map(|_| propose_until_committed(cluster.member(leader), command.clone()));
        futures_util::future::join_all(writes).await;
    }
    for id in [leader, follower] {
        eventually("the log is purged", || cluster.member(id).stats().log_bytes <= LOG_MAX_BYTES).await;
    }

    let member = cluster.start(away).await.unwrap();
    barrier(&member).await;
    assert_eq!(ports(&member), BTreeSet::from([8_000]));

    cluster.stop(follower).await;
    let member = cluster.start(follower).await.unwrap();
    barrier(&member).await;
    let stats = member.stats();
    assert!((1 << 20..=LOG_MAX_BYTES).contains(&stats.log_bytes), "{stats:?}");
    cluster.stop_all().await;
}
