//! Tests new members whose addition is lost, because the leader fails before it is committed.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_cluster::{Diagnosis, Member, MemberChange, StoreKind};
use kenger_types::MemberId;
use kenger_types::reason::code;
use tokio::time::timeout;

use crate::harness::{
    Cluster, PATIENCE, barrier, change_members, eventually, name, ports, register_until_committed,
};

const NEW: u64 = 4;

fn add(learner: bool) -> MemberChange {
    MemberChange::Add { id: MemberId(NEW), peer: name(NEW), learner }
}

/// Starts three members with one write, and a fourth that can be added. A leader outlasts its majority by seconds.
async fn three_and_a_spare() -> Cluster {
    let mut cluster = Cluster::configured(NEW, StoreKind::Redb);
    for id in 1..NEW {
        let config = cluster.config(id);
        config.members.truncate(3);
        config.timing.election_timeout_min = Duration::from_secs(4);
        config.timing.election_timeout_max = Duration::from_secs(6);
        cluster.start(id).await.unwrap();
    }
    register_until_committed(cluster.member(1), 8_000).await;
    cluster.config(NEW).members.remove(0);
    cluster.start(NEW).await.unwrap();
    cluster
}

/// Lets only the leader and the new member store its addition. Returns the leader, and the followers, which are stopped.
async fn add_without_majority(cluster: &mut Cluster) -> (u64, Vec<u64>) {
    let leader = cluster.agreed_among(&[1, 2, 3]).await;
    let followers = Vec::from_iter((1..NEW).filter(|id| *id != leader));
    for id in &followers {
        cluster.stop(*id).await;
    }

    let has_write = eventually("the new member has the log", || !ports(cluster.member(NEW)).is_empty());
    let (outcome, ()) = tokio::join!(cluster.member(leader).change_members(add(false)), has_write);
    assert!(outcome.is_err(), "{outcome:?}");
    (leader, followers)
}

/// Replaces the leader before the addition is committed. Returns another member.
async fn lose_addition(cluster: &mut Cluster) -> Member {
    let (leader, followers) = add_without_majority(cluster).await;
    cluster.stop(leader).await;

    for id in &followers {
        cluster.start(*id).await.unwrap();
    }
    cluster.agreed_among(&followers).await;
    cluster.member(followers[0]).clone()
}

async fn waits_to_be_added(member: &Member) {
    let waits = || member.waits_for_operator().is_some_and(|text| text.contains("kengerctl member add 4"));
    tokio::select! {
        reason = member.failed() => panic!("it has ended: {reason}"),
        () = eventually("it waits to be added", waits) => {}
    }
}

async fn ends_as_removed(member: &Member) {
    let reason = timeout(PATIENCE, member.failed()).await.expect("it ends").to_string();
    assert!(reason.contains("member 4 was removed from the cluster"), "{reason}");
}

async fn is_added_with_its_directory(cluster: &Cluster, by: &Member) {
    change_members(by, &add(false)).await;
    let member = cluster.member(NEW);
    register_until_committed(member, 8_001).await;
    barrier(member).await;
    assert_eq!(ports(member), BTreeSet::from([8_000, 8_001]));
    eventually("it no longer waits", || member.waits_for_operator().is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_waits_to_be_added_again_also_after_a_restart() {
    let mut cluster = three_and_a_spare().await;
    let other = lose_addition(&mut cluster).await;
    waits_to_be_added(cluster.member(NEW)).await;

    cluster.stop(NEW).await;
    waits_to_be_added(&cluster.start(NEW).await.unwrap()).await;
    is_added_with_its_directory(&cluster, &other).await;
    cluster.stop_all().await;
}

/// The log that it receives names its id as a voter, with the old directory.
#[tokio::test(flavor = "multi_thread")]
async fn so_does_the_new_directory_of_a_member_that_is_replaced() {
    let mut cluster = three_and_a_spare().await;
    change_members(cluster.member(1), &add(false)).await;
    cluster.stop(NEW).await;
    change_members(cluster.member(1), &MemberChange::Remove(MemberId(NEW))).await;
    cluster.config(NEW).data_dir.push("new");
    cluster.start(NEW).await.unwrap();

    let other = lose_addition(&mut cluster).await;
    waits_to_be_added(cluster.member(NEW)).await;
    is_added_with_its_directory(&cluster, &other).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_or_voter_that_was_added_ends_when_it_is_removed() {
    for (learner, is_down) in [(true, false), (true, true), (false, true)] {
        let mut cluster = three_and_a_spare().await;
        change_members(cluster.member(1), &add(learner)).await;
        register_until_committed(cluster.member(NEW), 8_001).await;
        barrier(cluster.member(NEW)).await;

        if is_down {
            cluster.stop(NEW).await;
        }
        change_members(cluster.member(1), &MemberChange::Remove(MemberId(NEW))).await;
        if is_down {
            cluster.start(NEW).await.unwrap();
        }
        ends_as_removed(cluster.member(NEW)).await;
        cluster.stop_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_learner_ends_at_each_start_also_once_the_others_have_forgotten_it() {
    let mut cluster = three_and_a_spare().await;
    change_members(cluster.member(1), &add(true)).await;
    register_until_committed(cluster.member(NEW), 8_001).await;
    barrier(cluster.member(NEW)).await;
    change_members(cluster.member(1), &MemberChange::Remove(MemberId(NEW))).await;
    ends_as_removed(cluster.member(NEW)).await;
    for id in 1..NEW {
        barrier(cluster.member(id)).await;
        cluster.config(id).compaction.snapshot_after_entries = 1;
    }

    cluster.stop_all().await;
    for id in 1..NEW {
        cluster.start(id).await.unwrap();
    }
    register_until_committed(cluster.member(1), 8_002).await;
    eventually("all have a snapshot", || cluster.members().all(|member| member.stats().snapshot_index > 0))
        .await;

    cluster.stop_all().await;
    cluster.start_all().await;
    ends_as_removed(cluster.member(NEW)).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_never_learned_of_its_addition_ends_when_it_is_removed() {
    for is_down in [true, false] {
        let mut cluster = three_and_a_spare().await;
        let (leader, followers) = add_without_majority(&mut cluster).await;
        cluster.cut_off(NEW);
        if is_down {
            cluster.stop(NEW).await;
        }

        // With one follower, only the member that has the entry can lead.
        cluster.start(followers[0]).await.unwrap();
        register_until_committed(cluster.member(leader), 8_001).await;
        change_members(cluster.member(leader), &MemberChange::Remove(MemberId(NEW))).await;

        cluster.reconnect();
        if is_down {
            cluster.start(NEW).await.unwrap();
        }
        ends_as_removed(cluster.member(NEW)).await;
        cluster.stop_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_member_does_not_report_the_lost_membership() {
    let mut cluster = three_and_a_spare().await;
    lose_addition(&mut cluster).await;
    waits_to_be_added(cluster.member(NEW)).await;

    let Diagnosis { status, problems, .. } = cluster.member(NEW).diagnose_by_commit().await;
    let members = Vec::from_iter(status.members.iter().map(|member| (member.id.0, member.voter)));
    assert_eq!(members, [(NEW, false)]);
    let codes = Vec::from_iter(problems.iter().map(|problem| problem.reason.code()));
    assert_eq!(codes, [code::not_joined, code::member_waits]);
    cluster.stop_all().await;
}
