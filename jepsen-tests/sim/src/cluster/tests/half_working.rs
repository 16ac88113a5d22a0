//! A healthy majority is enough, equal slowness moves nothing, and the problem list says what is wrong. The bounds are in
//! simulated time.

use std::time::Duration;

use jepsen_tests::harness::eventually;
use kenger_cluster::MemberChange;
use kenger_cluster::config::{Compaction, LeaseTimes};
use kenger_types::api::{NodeAddress, path};
use kenger_types::problem::{ProblemList, Subject};
use kenger_types::{MemberId, Metadata, NodeStatus};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::latency::{all_but, assert_elected, assert_stable, leader_at, set_fsync, set_rtt};
use super::{LIMIT, api, settings};
use crate::cluster::links::Uplink;
use crate::cluster::{CHANGE_TAKES, Cluster, Settings, host, run};

const SECOND: Duration = Duration::from_secs(1);
const FOREVER_MS: u64 = 3_600_000;

pub(super) fn megabit() -> Uplink {
    Uplink { bytes_per_second: Some(125_000), ..Uplink::default() }
}

fn black_hole() -> Uplink {
    Uplink { drops_large_sent: true, drops_large_received: true, ..Uplink::default() }
}

fn firewall() -> Uplink {
    Uplink { drops_new_connections: true, ..Uplink::default() }
}

fn simulate(settings: &Settings, scenario: impl AsyncFnOnce(&Cluster, u64, &[u64]) + 'static) {
    simulate_seed(1, settings, scenario);
}

/// Runs `scenario` with the leader and the followers of a cluster that has settled.
pub(super) fn simulate_seed(
    seed: u64,
    settings: &Settings,
    scenario: impl AsyncFnOnce(&Cluster, u64, &[u64]) + 'static,
) {
    let scenario = |cluster: Cluster| async move {
        set_uplinks(&cluster, Uplink::default());
        assert_elected("first start", &cluster.members(), LIMIT).await;
        sleep(4 * SECOND).await;
        let (leader, _) = leader_at(1).await;
        scenario(&cluster, leader, &all_but(&cluster, leader)).await;
        Ok(())
    };
    run(seed, settings, 5 * LIMIT, scenario).unwrap();
}

fn set_uplinks(cluster: &Cluster, uplink: Uplink) {
    cluster.machines.iter().for_each(|machine| machine.set_uplink(uplink));
}

pub(super) async fn restart(cluster: &Cluster, id: u64) {
    cluster.kill(id);
    sleep(50 * CHANGE_TAKES).await;
    cluster.start(id);
}

pub(super) async fn write(id: u64, bytes: usize) -> bool {
    let key = format!("key-{id}-{}", turmoil::elapsed().as_millis());
    let body = json!({"key": key, "value": "v".repeat(bytes), "value_type": "str"});
    api(id).with_timeout(LIMIT).post::<Value>(path::CONFIG_ADD, &body).await.is_acknowledged()
}

/// Sends writes without waiting for earlier ones.
async fn assert_writes_within(id: u64, bytes: usize, limit: Duration) {
    let started = Instant::now();
    let mut writes = tokio::task::JoinSet::new();
    while !std::iter::from_fn(|| writes.try_join_next()).any(Result::unwrap) {
        assert!(started.elapsed() < limit, "no write through member {id} within {limit:?}");
        writes.spawn_local(write(id, bytes));
        sleep(SECOND / 10).await;
    }
    println!("a write after {:?}", started.elapsed());
}

pub(super) async fn problem_list(id: u64) -> ProblemList {
    api(id).with_timeout(LIMIT).get(path::CLUSTER_PROBLEMS).await.acknowledged()
}

/// Returns the code and the name of each problem.
pub(super) async fn problems(id: u64) -> Vec<String> {
    let problems = problem_list(id).await.problems;
    problems.iter().map(|problem| format!("{} {}", problem.reason.code(), problem.name)).collect()
}

pub(super) async fn status(id: u64) -> Value {
    api(id).get(path::CLUSTER_STATUS).await.acknowledged()
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_leader_behind_a_new_firewall_fails_no_request_and_is_replaced() {
    simulate(&settings(3), async |cluster, leader, followers| {
        cluster.machine(leader).set_uplink(firewall());
        assert_stable(followers).await;

        eventually("another leader", 10 * SECOND, async || leader_at(followers[0]).await.0 != leader).await;
        assert_stable(&cluster.members()).await;
        assert_eq!(problems(followers[0]).await, [format!("inbound_link_failing {leader}")]);
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_transfer_without_a_target_avoids_a_follower_that_half_works() {
    for sick in 0..2 {
        for has_firewall in [true, false] {
            simulate(&settings(3), async move |cluster, leader, followers| {
                if has_firewall {
                    cluster.machine(followers[sick]).set_uplink(firewall());
                } else {
                    // Nothing is written, so only a rehearsal reveals this.
                    set_fsync(cluster, &[followers[sick]], FOREVER_MS);
                }
                sleep(10 * SECOND).await;

                let transferred =
                    cluster.machine(leader).change(MemberChange::TransferLeadership(None)).await;
                assert_eq!(transferred.unwrap().id.0, followers[1 - sick], "firewall: {has_firewall}");
            });
        }
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn no_node_expires_while_the_followers_cannot_reconnect_to_the_leader() {
    let lease = LeaseTimes { ttl: 10 * SECOND, ..LeaseTimes::default() };
    simulate(&Settings { lease, ..settings(3) }, async |cluster, leader, followers| {
        let port = 80_i64.try_into().unwrap();
        let node = NodeAddress { ns: "shop".parse().unwrap(), host: "127.0.0.1".parse().unwrap(), port };
        let registered = api(leader).register(&node, Metadata::default()).await.acknowledged();
        cluster.machine(leader).set_uplink(firewall());
        for follower in followers {
            restart(cluster, *follower).await;
        }

        for _ in 0..15 {
            api(followers[0]).heartbeat(&node).await;
            sleep(SECOND).await;
        }
        let now = api(followers[0]).nodes().await.unwrap().remove(0);
        assert_eq!((now.status, now.mod_revision), (NodeStatus::Online, registered.mod_revision));
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_leader_whose_disk_hangs_is_replaced() {
    for (members, restarts) in [(3, false), (3, true), (5, true)] {
        simulate(&settings(members), async move |cluster, leader, followers| {
            set_fsync(cluster, &[leader], FOREVER_MS);
            if restarts {
                restart(cluster, followers[1]).await;
            }
            assert_writes_within(followers[0], 10, 4 * SECOND).await;

            sleep(6 * SECOND).await;
            assert_ne!(leader_at(followers[0]).await.0, leader);
            assert_stable(followers).await;
            assert_eq!(problems(followers[0]).await, [format!("disk_stalled {leader}")]);
            assert_eq!(status(followers[0]).await["failure_tolerance"], members / 2 - 1);

            let started = Instant::now();
            assert!(!write(leader, 10).await && started.elapsed() < SECOND / 2, "clients are sent away");
        });
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_leader_whose_links_drop_large_packets_is_replaced_and_follows_after_the_repair() {
    for (members, uplink, limit) in [
        (3, black_hole(), 4 * SECOND),
        (5, black_hole(), 4 * SECOND),
        (3, Uplink { drops_large_received: false, ..black_hole() }, 3 * SECOND),
        (3, Uplink { drops_large_sent: false, ..black_hole() }, 5 * SECOND),
    ] {
        simulate(&settings(members), async move |cluster, leader, followers| {
            cluster.machine(leader).set_uplink(uplink);
            tokio::task::spawn_local(write(leader, 3_000));
            sleep(SECOND / 10).await;
            assert_writes_within(followers[0], 3_000, limit).await;

            sleep(10 * SECOND).await;
            assert_stable(followers).await;
            let listed = problems(followers[0]).await;
            let blames_leader = |problem: &String| problem.ends_with(&format!("_link_failing {leader}"));
            assert!(!listed.is_empty() && listed.iter().all(blames_leader), "{uplink:?}: {listed:?}");

            cluster.machine(leader).set_uplink(Uplink::default());
            eventually("no problem", 5 * SECOND, async || problems(leader).await.is_empty()).await;
        });
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_follower_that_half_works_sends_its_clients_away_and_does_not_get_elected() {
    for is_disk in [true, false] {
        simulate(&settings(5), async move |cluster, leader, followers| {
            // The highest id is the first to ask for votes.
            let (sick, healthy) = followers.split_last().unwrap();
            if is_disk {
                set_fsync(cluster, &[*sick], FOREVER_MS);
            } else {
                cluster.machine(*sick).set_uplink(black_hole());
            }
            assert!(write(leader, 3_000).await);
            assert_stable(healthy).await;
            assert_eq!(leader_at(leader).await.0, leader);
            assert_eq!(status(*sick).await["leader_id"], Value::Null);

            cluster.kill(leader);
            sleep(CHANGE_TAKES).await;
            assert_writes_within(healthy[0], 3_000, 3 * SECOND / 2).await;
        });
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_leader_whose_link_alone_is_too_slow_is_replaced() {
    simulate(&settings(3), async |cluster, leader, followers| {
        set_rtt(cluster, 2);
        cluster.machine(leader).set_uplink(Uplink { bytes_per_second: Some(50_000), ..Uplink::default() });
        tokio::task::spawn_local(write(leader, 250_000));
        sleep(SECOND / 10).await;
        assert_writes_within(followers[0], 10, 5 * SECOND).await;
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_follower_catches_up_in_the_time_that_its_link_needs_and_keeps_the_leader_in_office() {
    let only_snapshots = Compaction { snapshot_after_entries: 1, keep_entries: 0, ..Compaction::default() };
    for (rtt_ms, compaction) in
        [(2, Compaction::default()), (200, Compaction::default()), (2, only_snapshots)]
    {
        simulate(&Settings { compaction, ..settings(3) }, async move |cluster, leader, followers| {
            let behind = followers[0];
            cluster.kill(behind);
            // 1 MB. A snapshot has each value twice, because of the audit log.
            for _ in 0..if compaction == only_snapshots { 2 } else { 4 } {
                assert!(write(leader, 250_000).await);
            }
            sleep(SECOND).await;
            let revision = status(leader).await["revision"].clone();

            set_rtt(cluster, rtt_ms);
            cluster.machine(behind).set_uplink(megabit());
            cluster.start(behind);
            let deadline = Instant::now() + 10 * SECOND + Duration::from_millis(15 * rtt_ms);
            sleep(3 * SECOND).await;

            // From here on, each read needs a heartbeat over the busy link.
            cluster.kill(followers[1]);
            while status(behind).await["revision"] != revision {
                assert!(Instant::now() < deadline, "{rtt_ms} ms, {compaction:?}");
                assert!(api(leader).with_timeout(SECOND).namespaces().await.is_some(), "{rtt_ms} ms");
            }
        });
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn leadership_stays_when_all_members_are_equally_slow() {
    for (members, fsync_ms, uplink, bytes) in [
        (3, 1_200..=1_200, Uplink::default(), 10),
        (3, 4_000..=4_000, Uplink::default(), 10),
        (5, 500..=2_500, Uplink::default(), 10),
        (3, 2..=2, megabit(), 250_000),
        (5, 2..=2, megabit(), 250_000),
        (3, 2..=2, black_hole(), 3_000),
        (3, 2..=2, firewall(), 10),
    ] {
        simulate(&settings(members), async move |cluster, leader, _| {
            let before = leader_at(leader).await;
            set_uplinks(cluster, uplink);
            cluster.machines.iter().for_each(|machine| machine.disk().set_sync_time(fsync_ms.clone()));

            let started = Instant::now();
            while started.elapsed() < 30 * SECOND {
                write(leader, bytes).await;
                sleep(3 * SECOND).await;
            }
            assert_eq!(leader_at(leader).await, before, "{members} members, {fsync_ms:?} ms, {uplink:?}");
        });
    }
}

#[test]
fn a_write_that_was_forwarded_to_a_frozen_leader_ends_within_two_seconds() {
    simulate(&settings(3), async |cluster, leader, followers| {
        for &follower in followers {
            cluster.change(move |sim| sim.hold(host(leader), host(follower)));
        }
        sleep(CHANGE_TAKES).await;

        let started = Instant::now();
        assert!(!write(followers[0], 10).await);
        assert!(write(followers[0], 10).await);
        assert!(started.elapsed() < 2 * SECOND, "{:?}", started.elapsed());
    });
}

#[test]
fn a_late_report_of_the_leader_is_no_outage() {
    simulate(&settings(3), async |cluster, leader, followers| {
        let asked = followers[0];
        for other in [leader, followers[1]] {
            cluster.change(move |sim| sim.set_link_latency(host(asked), host(other), SECOND * 27 / 100));
        }
        sleep(3 * SECOND).await;

        assert!(write(asked, 10).await);
        let problems = problem_list(asked).await.problems;
        assert!(problems.iter().all(|problem| problem.subject != Subject::Cluster), "{problems:?}");
    });
}

#[test]
fn no_survivor_of_a_lost_majority_reports_a_working_cluster_or_advises_a_write() {
    simulate(&settings(5), async |cluster, leader, followers| {
        assert_eq!(status(leader).await["failure_tolerance"], 2);
        followers[1..].iter().for_each(|id| cluster.kill(*id));
        sleep(CHANGE_TAKES).await;

        for id in [followers[0], leader].repeat(10) {
            let problems = problem_list(id).await.problems;
            assert_eq!(problems[0].reason.code(), "no_quorum");
            assert!(problems.iter().all(|problem| !problem.to_string().contains("replace")), "{problems:?}");
            assert_eq!(status(id).await["leader_id"], Value::Null);
            sleep(SECOND / 5).await;
        }
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn the_problem_list_finds_disks_that_began_to_hang_in_an_idle_cluster() {
    for members in [1, 3] {
        simulate(&settings(members), async |cluster, leader, _| {
            set_fsync(cluster, &cluster.members(), FOREVER_MS);
            assert_eq!(problems(leader).await[0], "not_committing ");

            sleep(2 * SECOND).await;
            assert_eq!(status(leader).await["commits"], false);
            let listed = problems(leader).await;
            assert_eq!(listed[..2], ["not_committing ", "disk_stalled 1"]);
        });
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn leadership_stays_when_the_leader_is_only_the_first_to_notice_a_followers_fault() {
    for uplink in [firewall(), Uplink { drops_large_received: false, ..black_hole() }] {
        simulate(&settings(3), async move |cluster, leader, followers| {
            // The other follower now tests its connections four seconds after the leader.
            restart(cluster, followers[0]).await;
            sleep(11 * SECOND / 2).await;
            let before = leader_at(leader).await;

            cluster.machine(followers[1]).set_uplink(uplink);
            write(followers[1], 3_000).await;
            sleep(15 * SECOND).await;
            assert_eq!(leader_at(leader).await, before, "{uplink:?}");
        });
    }
}

#[test]
fn a_member_that_is_cut_off_keeps_no_client_waiting() {
    simulate(&settings(3), async |cluster, leader, followers| {
        for &follower in followers {
            cluster.change(move |sim| sim.hold(host(leader), host(follower)));
        }
        sleep(CHANGE_TAKES).await;

        for limit in [3 * SECOND, SECOND / 5] {
            let started = Instant::now();
            assert!(!write(leader, 10).await);
            assert!(started.elapsed() < limit, "{:?}", started.elapsed());
            sleep(SECOND).await;
        }
    });
}

#[test]
fn a_member_that_fails_during_the_first_election_blocks_no_kind_of_write() {
    let scenario = |cluster: Cluster| async move {
        // It responds to the founder's probes, and then cannot store the founder's start.
        set_fsync(&cluster, &[3], FOREVER_MS);
        assert_elected("first start", &[1, 2], LIMIT).await;
        assert_writes_within(2, 10, SECOND).await;
        Ok(())
    };
    run(1, &settings(3), 2 * LIMIT, scenario).unwrap();
}

#[test]
fn a_member_that_starts_long_before_the_others_keeps_responding() {
    simulate(&settings(3), async |cluster, leader, followers| {
        followers.iter().for_each(|id| cluster.kill(*id));
        restart(cluster, leader).await;
        sleep(4 * SECOND).await;
        assert_eq!(problems(leader).await[0], "no_quorum ");

        cluster.start(followers[0]);
        assert_writes_within(leader, 10, 3 * SECOND).await;
    });
}

#[test]
fn a_member_that_has_missed_its_removal_promises_no_election() {
    simulate(&settings(3), async |cluster, leader, followers| {
        let removed = followers[0];
        cluster.kill(removed);
        cluster.machine(leader).change(MemberChange::Remove(MemberId(removed))).await.unwrap();
        cluster.kill(followers[1]);
        sleep(SECOND).await;

        cluster.start(removed);
        sleep(11 * SECOND).await;
        assert_eq!(problem_list(removed).await.problems[0].remedy.code(), "regain_quorum");
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn lost_packets_put_no_member_down() {
    simulate(&settings(3), async |cluster, leader, followers| {
        set_rtt(cluster, 150);
        // Linux retransmits after a round trip and at least 200 ms.
        set_uplinks(cluster, Uplink { loss: Some((50, Duration::from_millis(400))), ..Uplink::default() });
        for _ in 0..100 {
            let members = api(leader).status().await.unwrap().members;
            assert!(members.iter().all(|member| member.is_reachable()), "{members:?}");
        }

        cluster.kill(followers[0]);
        sleep(2 * SECOND).await;
        assert_eq!(problems(leader).await, [format!("member_down {}", followers[0])]);
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_slow_disk_moves_no_leadership_to_a_member_that_rehearses_worse() {
    simulate(&settings(3), async |cluster, leader, followers| {
        let before = leader_at(leader).await;
        set_fsync(cluster, &[leader, followers[0]], 120);
        cluster
            .machine(followers[1])
            .set_uplink(Uplink { bytes_per_second: Some(40_000), ..Uplink::default() });
        for _ in 0..40 {
            assert!(write(leader, 1).await);
            sleep(SECOND / 2).await;
        }
        assert_eq!(leader_at(leader).await, before);
    });
}
