//! Tests writes, reads, heartbeats, status and the feed on every member.

use std::collections::{BTreeMap, BTreeSet};

use kenger_cluster::state::Actor;
use kenger_cluster::{FeedFilter, HeartbeatOutcome, Member, MemberChange, ProposeError, StoreKind};
use kenger_testkit::Poller;
use kenger_types::Metadata;
use kenger_types::cluster::MemberRole;

use crate::harness::{
    Cluster, PATIENCE, address, barrier, change_members, eventually, ports, propose_until_committed,
    register, register_until_committed, register_with,
};

async fn test_writes_and_reads_on_every_member(size: u64, store: StoreKind) {
    let mut cluster = Cluster::started(size, store).await;
    let mut written = BTreeSet::new();
    for (at, port) in (1..=size).zip(8_000..) {
        register_until_committed(cluster.member(at), port).await;
        written.insert(u16::try_from(port).unwrap());
        for member in cluster.members() {
            barrier(member).await;
            assert_eq!(ports(member), written, "member {} after a write at member {at}", member.id());
        }
    }
    let ids: BTreeSet<_> = cluster.members().map(|member| member.cluster_id().unwrap()).collect();
    assert_eq!(ids.len(), 1);
    let revisions: BTreeSet<_> = cluster.members().map(|member| member.state().revision()).collect();
    assert_eq!(revisions.len(), 1);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_of_three_on_sled_serves_writes_and_reads() {
    test_writes_and_reads_on_every_member(3, StoreKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_of_three_on_redb_serves_writes_and_reads() {
    test_writes_and_reads_on_every_member(3, StoreKind::Redb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_of_five_serves_writes_and_reads() {
    test_writes_and_reads_on_every_member(5, StoreKind::Redb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_serves_writes_and_reads() {
    test_writes_and_reads_on_every_member(1, StoreKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_on_all_members_are_applied_once_each() {
    let mut cluster = Cluster::steady().await;
    let writers: Vec<_> = (0..300)
        .map(|number| {
            let member = cluster.member(1 + number % 3).clone();
            let port = 10_000 + i64::try_from(number).unwrap();
            tokio::spawn(async move { member.propose(register(port), Actor::Leader).await.unwrap().revision })
        })
        .collect();
    let mut revisions = BTreeSet::new();
    for writer in writers {
        revisions.insert(writer.await.unwrap());
    }
    assert_eq!(revisions.len(), 300, "each write has its own revision");
    assert_eq!(
        revisions.last().unwrap().0 - revisions.first().unwrap().0,
        299,
        "there are no other revisions"
    );
    for member in cluster.members() {
        barrier(member).await;
        assert_eq!(ports(member).len(), 300);
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_barrier_includes_writes_that_another_member_acknowledged() {
    let mut cluster = Cluster::steady().await;
    let readers: Vec<_> = (0..3_u64)
        .map(|place| {
            let (writer, reader) =
                (cluster.member(1 + place).clone(), cluster.member(1 + (place + 1) % 3).clone());
            tokio::spawn(async move {
                for round in 0..50_i64 {
                    let port = 10_000 + 100 * i64::try_from(place).unwrap() + round;
                    writer.propose(register(port), Actor::Leader).await.unwrap();
                    reader.read_barrier().await.unwrap();
                    assert!(ports(&reader).contains(&u16::try_from(port).unwrap()), "round {round}");
                }
            })
        })
        .collect();
    for reader in readers {
        reader.await.unwrap();
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_returns_rejections_of_the_leader() {
    let mut cluster = Cluster::steady().await;
    let leader = cluster.agreed().await;
    for member in cluster.members() {
        let command = kenger_cluster::state::Command::Deregister { key: address(1), if_revision: None };
        let error = member.propose(command, Actor::Leader).await.unwrap_err();
        assert!(
            matches!(error, ProposeError::Rejected(_)),
            "member {} (leader {leader}): {error:?}",
            member.id()
        );
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_registrations_of_the_largest_size_are_replicated() {
    let mut cluster = Cluster::started(3, StoreKind::Sled).await;
    let pairs: BTreeMap<_, _> = (0..32).map(|number| (format!("{number:064}"), "v".repeat(512))).collect();
    let metadata = Metadata::try_from(pairs).unwrap();
    let writers: Vec<_> = (0..200)
        .map(|number| {
            let member = cluster.member(1 + number % 3).clone();
            let command = register_with(20_000 + i64::try_from(number).unwrap(), metadata.clone());
            tokio::spawn(async move { propose_until_committed(&member, command).await })
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
    for member in cluster.members() {
        barrier(member).await;
        assert_eq!(ports(member).len(), 200);
        assert!(member.state().nodes().all(|node| node.metadata == metadata));
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_reach_the_leader_through_every_member() {
    let mut cluster = Cluster::steady().await;
    let leader = cluster.agreed().await;
    register_until_committed(cluster.member(1), 8_000).await;
    barrier(cluster.member(leader)).await;
    for member in cluster.members() {
        let outcomes = member.heartbeat(vec![address(8_000), address(1)]).await.unwrap();
        assert!(matches!(outcomes[0], HeartbeatOutcome::Alive { ttl_seconds: 30, .. }), "{outcomes:?}");
        assert_eq!(outcomes[1], HeartbeatOutcome::NotFound);
        let heard = member.last_heard(&FeedFilter::all()).await.unwrap();
        assert_eq!(heard.len(), 1, "member {}: {heard:?}", member.id());
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_member_reports_the_status_of_all_members() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    let leader = cluster.agreed().await;
    register_until_committed(cluster.member(leader), 8_000).await;
    for member in cluster.members() {
        barrier(member).await;
    }
    for member in cluster.members() {
        let status = member.cluster_status().await;
        assert_eq!(status.leader_id.map(|id| id.0), Some(leader));
        assert_eq!(status.members.len(), 3);
        for reported in &status.members {
            let expected = if reported.id.0 == leader { MemberRole::Leader } else { MemberRole::Follower };
            assert_eq!(reported.role, expected, "member {} about member {}", member.id(), reported.id);
            assert!(
                reported.voter && reported.disk_bytes > Some(0) && reported.lag.is_some(),
                "{reported:?}"
            );
        }
    }
    let gone = (1..=3).find(|id| *id != leader).unwrap();
    cluster.stop(gone).await;
    let status = cluster.member(leader).cluster_status().await;
    let stopped = status.members.iter().find(|member| member.id.0 == gone).unwrap();
    assert_eq!(stopped.role, MemberRole::Unreachable);
    assert_eq!(stopped.term, None);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_follower_knows_how_long_the_leader_has_led() {
    let mut cluster = Cluster::steady().await;
    let leader = cluster.agreed().await;
    let follower = 1 + leader % 3;
    let led_for = async |member: &Member| member.cluster_status().await.leader_seconds;
    let poller = || Poller::new(PATIENCE);
    poller().until("it has led for a while", async || led_for(cluster.member(leader)).await >= Some(2)).await;

    cluster.stop(follower).await;
    let member = cluster.start(follower).await.unwrap();
    let mut seconds = None;
    poller()
        .until("the leader reports", async || {
            seconds = led_for(&member).await;
            seconds.is_some()
        })
        .await;
    assert!(seconds >= Some(2), "{seconds:?}");

    let transfer_began = tokio::time::Instant::now();
    change_members(&member, &MemberChange::TransferLeadership(None)).await;
    cluster.agreed().await;
    assert!(led_for(&member).await <= Some(transfer_began.elapsed().as_secs()));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_is_not_reported_as_leader() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    let leader = cluster.agreed().await;
    cluster.cut_off(leader);
    let member = cluster.member(leader);
    eventually("it knows no leader", || member.leadership().leader.is_none()).await;
    let status = member.cluster_status().await;
    let own = status.members.iter().find(|member| member.id.0 == leader).unwrap();
    assert_eq!((status.leader_id, own.role), (None, MemberRole::Candidate));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_serves_the_feed() {
    let mut cluster = Cluster::started(3, StoreKind::Redb).await;
    let leader = cluster.agreed().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let revision = register_until_committed(cluster.member(leader), 8_000).await.revision;
    let mut feed = cluster.member(follower).subscribe(None, FeedFilter::all());
    eventually("the follower has applied it", || cluster.member(follower).state().revision() == revision)
        .await;
    let next = register_until_committed(cluster.member(leader), 8_001).await.revision;
    let read = tokio::time::timeout(crate::harness::PATIENCE, async {
        while feed.revision() < next {
            feed.next().await.unwrap();
        }
    });
    read.await.unwrap();
    cluster.stop_all().await;
}
