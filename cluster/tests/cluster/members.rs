//! Tests changes of the membership: clusters that grow and shrink, and leadership that is transferred.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kenger_cluster::{Member, MemberChange, MembershipError, StoreKind};
use kenger_testkit::Poller;
use kenger_types::MemberId;
use kenger_types::cluster::MemberStep;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::harness::{
    Cluster, PATIENCE, barrier, change_members, eventually, name, ports, propose_until_committed, register,
    register_until_committed,
};

fn add(id: u64, learner: bool) -> MemberChange {
    MemberChange::Add { id: MemberId(id), peer: name(id), learner }
}

fn remove(id: u64) -> MemberChange {
    MemberChange::Remove(MemberId(id))
}

async fn refusal(by: &Member, change: MemberChange) -> String {
    by.change_members(change).await.unwrap_err().to_string()
}

/// Starts member 1 as a cluster of its own, and configures four others that can be added.
async fn alone() -> Cluster {
    let mut cluster = Cluster::configured(5, StoreKind::Redb);
    cluster.config(1).members.truncate(1);
    cluster.start(1).await.unwrap();
    cluster.agreed().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_is_lost_while_a_cluster_grows_to_five_members_and_shrinks_to_one() {
    let mut cluster = alone().await;
    let stop = CancellationToken::new();
    let writer = tokio::spawn({
        let (member, stop) = (cluster.member(1).clone(), stop.clone());
        async move {
            let mut written = BTreeSet::new();
            for port in 8_000.. {
                if stop.is_cancelled() {
                    break;
                }
                propose_until_committed(&member, register(port)).await;
                written.insert(u16::try_from(port).unwrap());
            }
            written
        }
    });
    for id in 2..=5 {
        cluster.start(id).await.unwrap();
        // Any member passes the request on to the leader.
        let steps = change_members(cluster.member(id - 1), &add(id, false)).await;
        assert_eq!(steps[0], MemberStep::Added);
        barrier(cluster.member(id)).await;
    }
    cluster.agreed().await;
    for _ in 2..=5 {
        let leader = cluster.agreed().await;
        // The writer uses member 1, so this one remains.
        let removed = if leader == 1 { cluster.members().last().unwrap().id().0 } else { leader };
        let steps = change_members(cluster.member(1), &remove(removed)).await;
        assert_eq!(steps.contains(&MemberStep::LeadershipTransferred), removed == leader);
        let reason = timeout(PATIENCE, cluster.member(removed).failed()).await.unwrap().to_string();
        assert!(reason.contains("was removed from the cluster"), "{reason}");
        cluster.stop(removed).await;
    }
    stop.cancel();
    let written = writer.await.unwrap();
    assert!(written.len() > 20, "{}", written.len());
    assert_eq!(ports(cluster.member(1)), written);
    let error = refusal(cluster.member(1), remove(1)).await;
    assert!(error.contains("no other voter"), "{error}");
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_gets_all_data_and_votes_only_when_it_is_promoted() {
    let mut cluster = alone().await;
    register_until_committed(cluster.member(1), 8_000).await;
    cluster.start(2).await.unwrap();
    assert_eq!(change_members(cluster.member(1), &add(2, true)).await, []);
    barrier(cluster.member(2)).await;
    assert_eq!(ports(cluster.member(2)), BTreeSet::from([8_000]));
    let error = refusal(cluster.member(1), MemberChange::TransferLeadership(Some(MemberId(2)))).await;
    assert!(error.contains("member 2 does not vote"), "{error}");
    // The cluster works without the learner.
    cluster.stop(2).await;
    register_until_committed(cluster.member(1), 8_001).await;
    cluster.start(2).await.unwrap();
    change_members(cluster.member(1), &MemberChange::Promote(MemberId(2))).await;
    let transfer = MemberChange::TransferLeadership(Some(MemberId(2)));
    let progress = cluster.member(1).change_members(transfer.clone()).await.unwrap();
    assert_eq!((progress.id, progress.step), (MemberId(2), MemberStep::Done));
    assert_eq!(cluster.agreed().await, 2);
    assert_eq!(change_members(cluster.member(1), &transfer).await, [], "it leads already");
    // Member 1 can lead again.
    change_members(cluster.member(1), &MemberChange::TransferLeadership(None)).await;
    assert_eq!(cluster.agreed().await, 1);
    register_until_committed(cluster.member(2), 8_002).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_can_lead_again_after_a_transfer_whose_caller_gave_up() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    let leader = cluster.agreed().await;
    let away = MemberChange::TransferLeadership(Some(MemberId(1 + leader % 3)));
    let member = cluster.member(leader).clone();
    // A new leader refuses a transfer until the others have answered it.
    let moved = async {
        while member.leadership().leader.is_none_or(|now| now.id.0 == leader) {
            let _ = timeout(Duration::from_millis(3), member.change_members(away.clone())).await;
            sleep(Duration::from_millis(200)).await;
        }
    };
    timeout(PATIENCE, moved).await.unwrap();
    let back = MemberChange::TransferLeadership(Some(MemberId(leader)));
    let is_accepted = async || member.change_members(back.clone()).await.is_ok();
    Poller::new(PATIENCE).until("the leadership returns", is_accepted).await;
    assert_eq!(cluster.agreed().await, leader);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_refused_if_no_majority_would_answer_after_it() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    let leader = cluster.agreed().await;
    let (lost, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.stop(lost).await;
    let member = cluster.member(leader).clone();
    // The leader notices after a second that a member does not answer.
    let transfer = MemberChange::TransferLeadership(Some(MemberId(lost)));
    let noticed = async { while !refusal(&member, transfer.clone()).await.contains("does not respond") {} };
    timeout(PATIENCE, noticed).await.unwrap();
    let error = refusal(&member, remove(other)).await;
    assert!(error.contains("only 1 of them respond"), "{error}");
    assert!(refusal(&member, MemberChange::Promote(MemberId(9))).await.contains("no member 9"));
    change_members(&member, &remove(lost)).await;
    register_until_committed(&member, 8_000).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_leaves_changes_to_the_next_one() {
    let mut cluster =
        Cluster::started_with(3, StoreKind::Redb, |config| config.timing.leader_wait /= 10).await;
    let leader = cluster.agreed().await;
    let (member, other) = (cluster.member(leader), 1 + leader % 3);
    barrier(member).await;
    cluster.cut_off(leader);
    eventually("all others count as silent", || member.leadership().lag > Duration::from_secs(1)).await;

    let transfer = MemberChange::TransferLeadership;
    for change in [remove(other), remove(leader), transfer(None), transfer(Some(MemberId(other)))] {
        let outcome = member.change_members(change.clone()).await;
        assert!(matches!(outcome, Err(MembershipError::NotLeader(_))), "{change:?}: {outcome:?}");
    }

    // Nor does it refuse the change for good if it stops during the wait.
    let member = member.clone();
    let (outcome, ()) = tokio::join!(member.change_members(remove(other)), cluster.stop(leader));
    assert!(matches!(outcome, Err(MembershipError::NotLeader(_))), "{outcome:?}");
    cluster.reconnect();
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_until_a_leader_hears_a_majority_again() {
    let mut cluster =
        Cluster::started_with(3, StoreKind::Redb, |config| config.timing.leader_wait = PATIENCE).await;
    cluster.stop(3).await;
    let leader = cluster.agreed_among(&[1, 2]).await;
    let member = cluster.member(leader);
    barrier(member).await;
    cluster.cut_off(leader);
    eventually("all others count as silent", || member.leadership().lag > Duration::from_secs(1)).await;

    let heal = async {
        sleep(Duration::from_millis(200)).await;
        cluster.reconnect();
    };
    let (outcome, ()) = tokio::join!(member.change_members(remove(3)), heal);
    assert_eq!(outcome.unwrap().step, MemberStep::Done);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_added_although_its_list_names_a_silent_address() {
    let mut cluster = alone().await;
    cluster.config(2).joins = true;
    cluster.config(2).bound_api = Some("0.0.0.0:5000".parse().unwrap());
    cluster.start(2).await.unwrap();
    let _silent = cluster.move_from_silent_machine(2, "new-2:1").await;

    let change = MemberChange::Add { id: MemberId(2), peer: "new-2:1".to_owned(), learner: false };
    change_members(cluster.member(1), &change).await;
    let members = cluster.member(1).cluster_status().await.members;
    assert_eq!(members.iter().filter(|member| member.voter).count(), 2, "{members:?}");
    cluster.stop_all().await;
}

/// Waits until the members are at these addresses, as member `by` sees the cluster.
async fn are_at(by: &Member, addresses: &[&str]) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let members = by.cluster_status().await.members;
        let found: Vec<_> = members.iter().map(|member| member.peer.as_str()).collect();
        if found == addresses {
            return;
        }
        assert!(Instant::now() < deadline, "{found:?} instead of {addresses:?}");
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_found_again_when_one_or_all_have_moved() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    register_until_committed(cluster.member(1), 8_000).await;
    // Only the configuration of the member itself has its new address.
    for id in [2, cluster.agreed().await] {
        cluster.stop(id).await;
        *cluster.address(id) = format!("moved-{id}:1");
        cluster.start(id).await.unwrap();
        barrier(cluster.member(id)).await;
        let addresses = [1, 2, 3].map(|id| cluster.address(id).clone());
        are_at(cluster.member(id), &addresses.each_ref().map(String::as_str)).await;
    }
    // Only the address of an API changes.
    let id = 1 + cluster.agreed().await % 3;
    cluster.stop(id).await;
    cluster.config(id).members.iter_mut().for_each(|member| member.api = "moved:5000".to_owned());
    let member = cluster.start(id).await.unwrap();
    let has_moved = async || {
        member.cluster_status().await.members.iter().any(|it| it.id.0 == id && it.api == "moved:5000")
    };
    Poller::new(PATIENCE).every_ms(100).until("the API address has moved", has_moved).await;
    // All move at once, and all lists have the new addresses.
    cluster.stop_all().await;
    let addresses = ["new-1:1", "new-2:1", "new-3:1"];
    for id in 1..=3 {
        for (member, address) in cluster.config(id).members.iter_mut().zip(addresses) {
            address.clone_into(&mut member.peer);
        }
    }
    cluster.start_all().await;
    register_until_committed(cluster.member(1), 8_001).await;
    for id in 1..=3 {
        are_at(cluster.member(id), &addresses).await;
        assert_eq!(ports(cluster.member(id)), BTreeSet::from([8_000, 8_001]));
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_ends_even_if_another_one_has_its_id_now() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    register_until_committed(cluster.member(1), 8_000).await;
    cluster.stop(3).await;
    let old = cluster.config(3).data_dir.clone();
    change_members(cluster.member(1), &remove(3)).await;
    cluster.config(3).data_dir.push("new");
    let member = cluster.start(3).await.unwrap();
    change_members(cluster.member(1), &add(3, false)).await;

    let returned = cluster.start_clone(3, old).await;
    let reason = timeout(PATIENCE, returned.failed()).await.expect("it ends").to_string();
    assert!(reason.contains("member 3 was removed from the cluster"), "{reason}");
    barrier(&member).await;
    register_until_committed(&member, 8_001).await;
    cluster.stop_all().await;
}

/// A member with a lost disk whose list has only itself founds a cluster while it is cut off, and may get a member 2, too.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_the_id_of_another_cluster_does_not_end() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    cluster.stop(1).await;
    cluster.cut_off(1);
    let mut other = Cluster::configured(3, StoreKind::Redb);
    other.links = Arc::clone(&cluster.links);
    other.config(1).members.truncate(1);
    other.start(1).await.unwrap();
    other.agreed().await;
    *other.address(2) = name(9);
    other.start(2).await.unwrap();
    let add = MemberChange::Add { id: MemberId(2), peer: name(9), learner: false };
    change_members(other.member(1), &add).await;

    // Both members of the first cluster try to connect to member 1 all the time.
    cluster.reconnect();
    for id in [2, 3] {
        cluster.fails_to_connect(id, 1).await;
        let ended = timeout(Duration::from_secs(1), cluster.member(id).failed()).await;
        assert!(ended.is_err(), "member {id}: {}", ended.unwrap());
    }
    register_until_committed(cluster.member(2), 8_000).await;
    register_until_committed(other.member(1), 8_001).await;
    other.stop_all().await;
    cluster.stop_all().await;
}
