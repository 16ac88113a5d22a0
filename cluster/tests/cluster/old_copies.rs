//! Tests data directories that went back in time, and second processes with the same identity.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use kenger_cluster::{FatalError, Member, StoreKind};
use kenger_types::cluster::MemberStatus;
use tokio::time::{sleep, timeout};

use crate::harness::{Cluster, PATIENCE, barrier, copy, eventually, ports, register_until_committed};

/// All members have reported their positions after this time. They do so once a second.
const REPORTED: Duration = Duration::from_millis(2_500);

/// Replaces the directory of a stopped member by a copy. Returns the new place of the original.
fn put_back(cluster: &mut Cluster, id: u64, copy_of_it: &str) -> PathBuf {
    let directory = cluster.config(id).data_dir.clone();
    let latest = directory.with_extension("latest");
    fs::rename(&directory, &latest).unwrap();
    copy(&directory.with_extension(copy_of_it), &directory);
    latest
}

async fn refused(member: &Member) -> String {
    match timeout(PATIENCE, member.failed()).await.expect("the member ends") {
        FatalError::DataDir(reason) => reason,
        FatalError::Other(reason) => panic!("another reason: {reason}"),
    }
}

async fn register_all(member: &Member, some: std::ops::Range<i64>) {
    for port in some {
        register_until_committed(member, port).await;
    }
}

/// Puts back an old copy of member 3's directory. Only member 1 runs, and does not have the latest writes.
/// Member 3 must end, or the two would continue without these writes.
async fn an_old_copy_ends(store: StoreKind, made_while_running: bool) {
    let mut cluster = Cluster::started(3, store).await;
    register_all(cluster.member(1), 8_000..8_010).await;
    let directory = cluster.config(3).data_dir.clone();
    if made_while_running {
        copy(&directory, &directory.with_extension("old"));
    } else {
        cluster.stop(3).await;
        copy(&directory, &directory.with_extension("old"));
        cluster.start(3).await.unwrap();
    }
    cluster.agreed().await;
    register_all(cluster.member(1), 8_010..8_015).await;
    sleep(REPORTED).await;
    cluster.stop(1).await;
    register_all(cluster.member(2), 8_015..8_035).await;
    cluster.stop(3).await;
    cluster.stop(2).await;

    let latest = put_back(&mut cluster, 3, "old");
    cluster.start(1).await.unwrap();
    let three = cluster.start(3).await.unwrap();
    let reason = refused(&three).await;
    assert!(reason.contains("went back in time") && reason.contains("member replace 3"), "{reason}");
    assert!(cluster.member(1).leadership().leader.is_none(), "no majority without the latest writes");
    cluster.stop(3).await;

    // No write is lost with the latest directory.
    fs::remove_dir_all(&directory).unwrap();
    fs::rename(latest, &directory).unwrap();
    let three = cluster.start(3).await.unwrap();
    barrier(&three).await;
    assert_eq!(ports(&three), (8_000..8_035).collect::<BTreeSet<u16>>());
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_stopped_member_on_sled_is_refused_after_a_later_start() {
    an_old_copy_ends(StoreKind::Sled, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_stopped_member_on_redb_is_refused_after_a_later_start() {
    an_old_copy_ends(StoreKind::Redb, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_running_member_is_refused_after_later_writes() {
    an_old_copy_ends(StoreKind::Redb, true).await;
}

/// No running member can refuse the copy. The member that has the lost writes must keep them when it returns,
/// and must not disturb the others.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_keeps_writes_that_the_cluster_has_lost() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    register_all(cluster.member(1), 8_000..8_010).await;
    cluster.stop(1).await;
    cluster.stop(3).await;
    let directory = cluster.config(3).data_dir.clone();
    copy(&directory, &directory.with_extension("old"));
    cluster.start(3).await.unwrap();
    register_all(cluster.member(2), 8_010..8_030).await;
    cluster.stop(3).await;
    cluster.stop(2).await;
    put_back(&mut cluster, 3, "old");
    cluster.start(1).await.unwrap();
    cluster.start(3).await.unwrap();
    register_all(cluster.member(1), 9_000..9_005).await;

    for _ in 0..2 {
        let two = cluster.start(2).await.unwrap();
        let failure = timeout(PATIENCE, two.failed()).await.expect("member 2 ends").to_string();
        assert!(failure.contains("follows another history"), "{failure}");
        assert_eq!(ports(&two), (8_000..8_030).collect::<BTreeSet<u16>>());
        cluster.stop(2).await;
    }
    register_all(cluster.member(3), 9_005..9_010).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_of_a_running_member_ends_and_the_member_continues() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    register_all(cluster.member(1), 8_000..8_010).await;
    cluster.agreed().await;
    // Asking for the status connects member 3 to both others, which then remember its start.
    let is_connected =
        async || cluster.member(3).cluster_status().await.members.iter().all(MemberStatus::is_reachable);
    timeout(PATIENCE, async { while !is_connected().await {} }).await.unwrap();
    // Log and vote are the same, because nothing is written after the copy.
    let directory = cluster.config(3).data_dir.clone();
    copy(&directory, &directory.with_extension("clone"));
    let clone = cluster.start_clone(3, directory.with_extension("clone")).await;
    let reason = refused(&clone).await;
    assert!(reason.contains("another process runs as member 3"), "{reason}");
    clone.shutdown().await;
    let three = cluster.member(3);
    assert!(timeout(REPORTED, three.failed()).await.is_err(), "the original ended");
    register_until_committed(three, 8_010).await;

    // A clone that is behind ends as well.
    let clone = cluster.start_clone(3, directory.with_extension("clone")).await;
    refused(&clone).await;
    clone.shutdown().await;
    eventually("the original works", || cluster.member(3).is_ready()).await;
    cluster.stop_all().await;
}
