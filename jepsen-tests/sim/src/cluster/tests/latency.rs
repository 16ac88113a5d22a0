//! Consensus with default settings on slow links and slow disks. The bounds are in simulated time, so they do not depend
//! on the machine that runs the tests.

use std::time::Duration;

use jepsen_tests::harness::{eventually, eventually_some};
use kenger_cluster::MemberChange;
use kenger_cluster::config::Timing;
use kenger_types::api::NodeAddress;
use kenger_types::{MemberId, Metadata};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{LIMIT, api, settings};
use crate::cluster::{CHANGE_TAKES, Cluster, host, run};

const ELECTION_MAX: Duration = Duration::from_secs(10);
/// Several election timeouts, and several writes on the slowest disk.
const STABLE_FOR: Duration = Duration::from_secs(5);

fn simulate(members: u64, scenario: impl AsyncFn(&Cluster) + 'static) {
    let scenario = |cluster| async move {
        scenario(&cluster).await;
        Ok(())
    };
    run(1, &settings(members), 5 * LIMIT, scenario).unwrap();
}

/// Runs `work` for each member concurrently.
async fn on_each(members: &[u64], work: impl AsyncFn(u64) + Copy + 'static) {
    let mut tasks = JoinSet::new();
    for &id in members {
        tasks.spawn_local(async move { work(id).await });
    }
    tasks.join_all().await;
}

pub(super) fn set_rtt(cluster: &Cluster, rtt_ms: u64) {
    for a in cluster.members() {
        for b in 1..a {
            cluster
                .change(move |sim| sim.set_link_latency(host(a), host(b), Duration::from_millis(rtt_ms / 2)));
        }
    }
}

pub(super) fn set_fsync(cluster: &Cluster, members: &[u64], fsync_ms: u64) {
    for id in members {
        cluster.machine(*id).disk().set_sync_time(fsync_ms..=fsync_ms);
    }
}

pub(super) fn all_but(cluster: &Cluster, excluded: u64) -> Vec<u64> {
    cluster.members().into_iter().filter(|id| *id != excluded).collect()
}

/// Returns the leader and its term, as member `id` knows them.
pub(super) async fn leader_at(id: u64) -> (u64, u64) {
    let known = async || api(id).status().await.and_then(|status| Some((status.leader_id?.0, status.term)));
    eventually_some("a leader", LIMIT, known).await
}

/// Waits until `members` serve linearizable reads, which takes a leader that has committed an entry of its term.
pub(super) async fn assert_elected(what: &'static str, members: &[u64], within: Duration) {
    let started = Instant::now();
    on_each(members, async move |id| eventually(what, LIMIT, async || api(id).nodes().await.is_some()).await)
        .await;

    println!("{what}: {:?}", started.elapsed());
    assert!(started.elapsed() <= within, "{what} took {:?}", started.elapsed());
}

/// Checks that every request succeeds on every member, with and without concurrent writes, and that the term stays.
pub(super) async fn assert_stable(members: &[u64]) {
    let before = leader_at(members[0]).await;
    let use_member = async |id: u64| {
        let api = api(id);
        let port = i64::try_from(id).unwrap().try_into().unwrap();
        let node = NodeAddress { ns: "shop".parse().unwrap(), host: "127.0.0.1".parse().unwrap(), port };
        api.register(&node, Metadata::default()).await.acknowledged();

        let started = Instant::now();
        let heartbeats = async {
            while started.elapsed() < STABLE_FOR {
                api.heartbeat(&node).await.acknowledged();
                sleep(Duration::from_millis(70)).await;
            }
        };
        let writes_and_reads = async {
            while started.elapsed() < STABLE_FOR / 2 {
                api.set_weight(&node, 7).await.acknowledged();
                assert!(api.nodes().await.is_some(), "a read on member {id}");
            }
        };
        tokio::join!(heartbeats, writes_and_reads);
    };
    on_each(members, use_member).await;

    assert_eq!(leader_at(members[0]).await, before, "leader and term");
}

async fn assert_failover(cluster: &Cluster, within: Duration) -> Vec<u64> {
    let (leader, _) = leader_at(1).await;
    let survivors = all_but(cluster, leader);
    cluster.kill(leader);
    sleep(CHANGE_TAKES).await;
    assert_elected("failover", &survivors, within).await;
    survivors
}

/// Takes a cluster through its first start, a leadership transfer, a crash of the leader and a restart of all members.
async fn life_cycle(cluster: &Cluster, rtt_ms: u64, fsync_ms: u64) {
    let all = cluster.members();
    set_rtt(cluster, rtt_ms);
    set_fsync(cluster, &all, fsync_ms);
    assert_elected("first start", &all, ELECTION_MAX).await;
    assert_stable(&all).await;

    let (leader, _) = leader_at(1).await;
    let target = MemberId(all_but(cluster, leader)[0]);
    let transferred = cluster.machine(leader).change(MemberChange::TransferLeadership(Some(target))).await;
    assert_eq!(transferred.unwrap().id, target);
    assert_elected("transfer", &all, ELECTION_MAX).await;

    let survivors = assert_failover(cluster, ELECTION_MAX).await;
    assert_stable(&survivors).await;

    all.iter().for_each(|id| cluster.cut_power(*id));
    sleep(Duration::from_millis(rtt_ms) + CHANGE_TAKES).await;
    all.iter().for_each(|id| cluster.start(*id));
    assert_elected("restart", &all, ELECTION_MAX).await;
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_cluster_works_at_200_ms_rtt() {
    simulate(3, async |cluster| life_cycle(cluster, 200, 2).await);
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_cluster_works_at_250_ms_per_fsync() {
    simulate(3, async |cluster| life_cycle(cluster, 10, 250).await);
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_cluster_works_at_1_s_per_fsync() {
    simulate(5, async |cluster| life_cycle(cluster, 10, 1_000).await);
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_cluster_works_with_slow_links_and_slow_disks_together() {
    simulate(3, async |cluster| life_cycle(cluster, 200, 500).await);
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn requests_succeed_although_the_lease_is_shorter_than_two_round_trips() {
    simulate(3, async |cluster| {
        set_rtt(cluster, 300);
        assert_elected("first start", &cluster.members(), LIMIT).await;
        for rtt_ms in [300, 260, 360] {
            set_rtt(cluster, rtt_ms);
            assert_stable(&cluster.members()).await;
        }
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn members_with_fast_disks_wait_for_the_vote_of_a_very_slow_one() {
    simulate(3, async |cluster| {
        let all = cluster.members();
        assert_elected("first start", &all, ELECTION_MAX).await;
        let followers = all_but(cluster, leader_at(1).await.0);
        // Longer than a connection may stay silent.
        set_fsync(cluster, &followers[..all.len() / 2], 3_000);
        assert_failover(cluster, 3 * ELECTION_MAX).await;
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn failover_on_fast_machines_takes_at_most_one_election_timeout() {
    simulate(3, async |cluster| {
        set_rtt(cluster, 2);
        set_fsync(cluster, &cluster.members(), 2);
        assert_elected("first start", &cluster.members(), ELECTION_MAX).await;
        sleep(Duration::from_secs(2)).await;

        let (leader, _) = leader_at(1).await;
        cluster.kill(leader);
        sleep(Timing::default().election_timeout_max).await;
        assert_elected("the first read", &all_but(cluster, leader), Duration::from_millis(100)).await;
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn followers_whose_disks_hang_stop_counting_towards_the_quorum() {
    simulate(3, async |cluster| {
        assert_elected("first start", &cluster.members(), ELECTION_MAX).await;
        let (leader, _) = leader_at(1).await;
        let port = 80_i64.try_into().unwrap();
        let node = NodeAddress { ns: "shop".parse().unwrap(), host: "127.0.0.1".parse().unwrap(), port };
        api(leader).register(&node, Metadata::default()).await.acknowledged();

        set_fsync(cluster, &all_but(cluster, leader), 3_600_000);
        assert!(!api(leader).set_weight(&node, 7).await.is_acknowledged());
        sleep(Duration::from_secs(2)).await;
        assert!(!api(leader).heartbeat(&node).await.is_acknowledged());
    });
}
