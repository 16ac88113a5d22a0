//! Tests the replacement of members whose data directory was lost.

use std::collections::BTreeSet;
use std::fs;

use kenger_cluster::{Member, MemberChange, StoreKind};
use kenger_types::MemberId;
use kenger_types::cluster::MemberStep;

use crate::harness::{Cluster, barrier, change_members, eventually, ports, register_until_committed};

fn replace(id: u64) -> MemberChange {
    MemberChange::Replace { id: MemberId(id), peer: None }
}

async fn replaced(by: &Member, id: u64) -> Vec<MemberStep> {
    change_members(by, &replace(id)).await
}

async fn lose_directory(cluster: &mut Cluster, id: u64) {
    cluster.stop(id).await;
    fs::remove_dir_all(&cluster.config(id).data_dir).unwrap();
    let member = cluster.start(id).await.unwrap();
    eventually("the member waits", || member.waits_for_operator().is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_is_lost_when_all_members_are_replaced_in_turn() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    let cluster_id = cluster.member(2).cluster_id();
    let mut written = BTreeSet::new();
    // The member with the lowest id, which starts new clusters, comes first.
    for (lost, port) in (1..=3).zip(8_000..) {
        register_until_committed(cluster.member(lost), port).await;
        written.insert(u16::try_from(port).unwrap());
        lose_directory(&mut cluster, lost).await;
        let other = 1 + lost % 3;
        let steps = replaced(cluster.member(other), lost).await;
        assert_eq!(steps[..2], [MemberStep::Removed, MemberStep::Added]);
        let member = cluster.member(lost);
        assert_eq!((member.cluster_id(), member.waits_for_operator()), (cluster_id, None));
        barrier(member).await;
        assert_eq!(ports(member), written, "member {lost}");
        // Another replacement changes nothing.
        assert_eq!(replaced(cluster.member(other), lost).await, []);
    }
    // Any two of the new directories are a majority.
    for away in 1..=3 {
        cluster.stop(away).await;
        register_until_committed(cluster.member(1 + away % 3), 9_000 + i64::try_from(away).unwrap()).await;
        cluster.start(away).await.unwrap();
        cluster.agreed().await;
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_continues_after_a_change_of_leader_at_any_step() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    register_until_committed(cluster.member(1), 8_000).await;
    lose_directory(&mut cluster, 3).await;
    for expected in [MemberStep::Removed, MemberStep::Added] {
        eventually("there is a leader", || cluster.member(1).leadership().leader.is_some()).await;
        assert_eq!(cluster.member(1).change_members(replace(3)).await.unwrap().step, expected);
        let leader = cluster.agreed_among(&[1, 2]).await;
        cluster.stop(leader).await;
        cluster.start(leader).await.unwrap();
        cluster.agreed_among(&[1, 2]).await;
    }
    replaced(cluster.member(2), 3).await;
    barrier(cluster.member(3)).await;
    assert_eq!(ports(cluster.member(3)), BTreeSet::from([8_000]));
    cluster.stop_all().await;
}

/// Each step waits for the old address, which is still in the member's list.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_replaced_while_its_old_machine_is_silent() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    register_until_committed(cluster.member(1), 8_000).await;
    cluster.config(3).bound_api = Some("0.0.0.0:5000".parse().unwrap());
    lose_directory(&mut cluster, 3).await;
    let _silent = cluster.move_from_silent_machine(3, "new-3:1").await;

    let change = MemberChange::Replace { id: MemberId(3), peer: Some("new-3:1".to_owned()) };
    change_members(cluster.member(1), &change).await;
    barrier(cluster.member(3)).await;
    assert_eq!(ports(cluster.member(3)), BTreeSet::from([8_000]));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn working_and_unknown_members_are_not_replaced() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    let leader = cluster.agreed().await;
    let follower = 1 + leader % 3;
    assert_eq!(replaced(cluster.member(follower), follower).await, [], "a working member was replaced");
    let error = cluster.member(follower).change_members(replace(leader)).await.unwrap_err().to_string();
    assert!(error.contains("nothing to replace"), "{error}");
    let error = cluster.member(follower).change_members(replace(9)).await.unwrap_err().to_string();
    assert!(error.contains("there is no member 9"), "{error}");
    cluster.stop(follower).await;
    let error = cluster.member(leader).change_members(replace(follower)).await.unwrap_err().to_string();
    assert!(error.contains("empty data directory"), "{error}");
    // The member still belongs to the cluster, and returns with its directory.
    let member = cluster.start(follower).await.unwrap();
    barrier(&member).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_changes_its_engine_by_a_replacement() {
    let mut cluster = Cluster::started(3, StoreKind::Sled).await;
    register_until_committed(cluster.member(1), 8_000).await;

    for (store, folder) in [(StoreKind::Redb, "redb"), (StoreKind::Sled, "sled")] {
        cluster.config(3).store = store;
        lose_directory(&mut cluster, 3).await;
        replaced(cluster.member(1), 3).await;

        barrier(cluster.member(3)).await;
        assert_eq!(ports(cluster.member(3)), BTreeSet::from([8_000]));
        assert!(cluster.config(3).data_dir.join(folder).exists());
    }
    cluster.stop_all().await;
}
