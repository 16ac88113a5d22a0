//! A follower catches up over a slow link that keeps failing. The bounds are in simulated time.

use std::io::ErrorKind;
use std::time::Duration;

use jepsen_tests::harness::eventually;
use kenger_cluster::MemberChange;
use kenger_cluster::config::Compaction;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::half_working::{megabit, problem_list, problems, restart, simulate_seed, status, write};
use super::latency::set_rtt;
use super::settings;
use crate::cluster::links::Uplink;
use crate::cluster::{CHANGE_TAKES, Cluster, Settings};

const SECOND: Duration = Duration::from_secs(1);

/// Keeps the entries of a minute with one write per second.
fn short_log() -> Settings {
    let compaction = Compaction { snapshot_after_entries: 10, keep_entries: 70, ..Compaction::default() };
    Settings { compaction, ..settings(3) }
}

/// Kills `follower`, and writes `values` of 100 kB and 100 small ones. A snapshot has each value twice, because of the audit log.
async fn miss_writes(cluster: &Cluster, leader: u64, follower: u64, values: usize) {
    cluster.kill(follower);
    for bytes in [100_000].repeat(values).into_iter().chain([1; 100]) {
        assert!(write(leader, bytes).await);
    }
    sleep(SECOND).await;
}

/// Starts `follower` again after [`miss_writes`]. Returns the revision that it must reach.
async fn fall_behind(cluster: &Cluster, leader: u64, follower: u64, values: usize, uplink: Uplink) -> u64 {
    miss_writes(cluster, leader, follower, values).await;
    set_rtt(cluster, 60);
    cluster.machine(follower).set_uplink(uplink);
    cluster.start(follower);
    sleep(SECOND).await;
    revision(leader).await
}

/// Drops all packets of `member` for 5 s of every 15. The seed chooses when that begins.
fn interrupt(cluster: &Cluster, member: u64, uplink: Uplink, seed: u64) -> JoinHandle<()> {
    let machine = cluster.machine(member).clone();
    spawn_local(async move {
        sleep(Duration::from_millis(seed * 3_700 % 10_000)).await;
        loop {
            machine.set_uplink(Uplink { drops_everything: true, ..uplink });
            sleep(5 * SECOND).await;
            machine.set_uplink(uplink);
            sleep(10 * SECOND).await;
        }
    })
}

async fn revision(id: u64) -> u64 {
    let status = super::api(id).with_timeout(10 * SECOND).status().await;
    status.map_or(0, |status| status.revision.0)
}

async fn assert_reaches(follower: u64, target: u64, limit: Duration) {
    let started = turmoil::elapsed();
    while revision(follower).await < target {
        assert!(turmoil::elapsed() - started < limit, "member {follower} is behind after {limit:?}");
        sleep(SECOND / 2).await;
    }
    println!("caught up after {:?}", turmoil::elapsed() - started);
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_snapshot_arrives_between_outages_while_the_leader_takes_newer_ones() {
    for seed in 1..=3 {
        simulate_seed(seed, &short_log(), async move |cluster, leader, followers| {
            let target = fall_behind(cluster, leader, followers[0], 8, megabit()).await;
            interrupt(cluster, followers[0], megabit(), seed);
            spawn_local(async move {
                while write(leader, 1).await {
                    sleep(SECOND).await;
                }
            });

            assert_reaches(followers[0], target, 45 * SECOND).await;
        });
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_snapshot_arrives_between_outages_that_cost_the_leader_its_majority() {
    for seed in 1..=3 {
        simulate_seed(seed, &short_log(), async move |cluster, leader, followers| {
            let target = fall_behind(cluster, leader, followers[0], 8, megabit()).await;
            cluster.kill(leader);
            interrupt(cluster, followers[0], megabit(), seed);

            assert_reaches(followers[0], target, 90 * SECOND).await;
            eventually("a write", 20 * SECOND, async || write(followers[1], 1).await).await;
        });
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn log_entries_and_a_snapshot_arrive_between_outages_of_an_even_slower_link() {
    let uplink = Uplink { bytes_per_second: Some(60_000), ..Uplink::default() };
    // Between two outages, 240 KiB of the snapshot arrive. The next chunk, of 256 KiB, may be lost each time.
    for (settings, values, limit) in [(settings(3), 16, 90 * SECOND), (short_log(), 8, 135 * SECOND)] {
        simulate_seed(1, &settings, async move |cluster, leader, followers| {
            let target = fall_behind(cluster, leader, followers[0], values, uplink).await;
            interrupt(cluster, followers[0], uplink, 1);

            assert_reaches(followers[0], target, limit).await;
        });
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_transfer_begins_again_if_either_end_has_restarted() {
    for restarts_leader in [false, true] {
        simulate_seed(1, &short_log(), async move |cluster, leader, followers| {
            let target = fall_behind(cluster, leader, followers[0], 8, megabit()).await;
            sleep(6 * SECOND).await;
            restart(cluster, if restarts_leader { leader } else { followers[0] }).await;
            sleep(SECOND).await;

            assert_reaches(followers[0], target, 22 * SECOND).await;
        });
    }
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn the_status_names_a_member_that_receives_a_snapshot() {
    simulate_seed(1, &short_log(), async |cluster, leader, followers| {
        let (behind, successor) = (followers[0], followers[1]);
        let target = fall_behind(cluster, leader, behind, 16, megabit()).await;
        // Unlike a leader that was still trying to send them, the successor has surely deleted the old entries.
        cluster.kill(leader);
        sleep(CHANGE_TAKES).await;
        let advises_to_wait = async || {
            let outage = problem_list(successor).await.problems.remove(0);
            (outage.reason.code(), outage.remedy.code()) == ("not_committing", "await_snapshot")
        };
        eventually("the advice to wait", 15 * SECOND, advises_to_wait).await;

        cluster.start(leader);
        sleep(SECOND).await;
        let expected = [format!("receiving_snapshot {behind}")];
        for asked in [successor, behind, leader] {
            eventually("the transfer is listed", 10 * SECOND, async || problems(asked).await == expected)
                .await;
        }
        assert_eq!(status(successor).await["failure_tolerance"], 0, "writes need both other members");

        assert_reaches(behind, target, 40 * SECOND).await;
        assert_eq!(problems(successor).await, [""; 0]);
        assert_eq!(status(successor).await["commits"], true);
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_member_that_dies_during_a_transfer_is_down_and_receives_nothing() {
    simulate_seed(1, &short_log(), async |cluster, leader, followers| {
        fall_behind(cluster, leader, followers[0], 8, megabit()).await;
        sleep(4 * SECOND).await;
        cluster.machine(followers[0]).set_uplink(Uplink { drops_everything: true, ..megabit() });

        sleep(SECOND).await;
        assert_eq!(problems(leader).await, [format!("member_down {}", followers[0])]);
    });
}

/// Leaves `behind` without the room for the snapshot that it needs. `leader` follows afterwards.
async fn deny_snapshot(cluster: &Cluster, leader: u64, behind: u64, error: ErrorKind) -> u64 {
    const FREE_BYTES: u64 = 800_000;

    miss_writes(cluster, leader, behind, 8).await;
    let target = revision(leader).await;

    // This leader keeps the entries that it is still trying to send. Its successor must send a snapshot.
    cluster.kill(leader);
    cluster.machine(behind).disk().limit_new_files(FREE_BYTES, error);
    cluster.start(behind);
    sleep(5 * SECOND).await;
    cluster.start(leader);
    sleep(10 * SECOND).await;
    target
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_snapshot_that_does_not_fit_rules_its_member_out_as_a_spare_and_a_successor() {
    simulate_seed(1, &short_log(), async move |cluster, leader, followers| {
        deny_snapshot(cluster, leader, followers[0], ErrorKind::StorageFull).await;
        // The member without the snapshot would win each rehearsal.
        cluster.machine(followers[0]).disk().set_sync_time(1..=1);

        for [from, to] in [[followers[1], leader], [leader, followers[1]]].repeat(3) {
            assert_eq!(super::api(from).metric("kenger_raft_voters_reachable").await.unwrap(), "2");
            let transferred = cluster.machine(from).change(MemberChange::TransferLeadership(None)).await;
            assert_eq!(transferred.unwrap().id.0, to);
            assert!(write(to, 1).await);
            sleep(5 * SECOND).await;
        }
    });
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_snapshot_that_does_not_fit_is_named_and_rarely_sent_again() {
    for (error, attempts_max, cause, recovery) in [
        (ErrorKind::StorageFull, 1, "of free space", 10 * SECOND),
        (ErrorKind::QuotaExceeded, 8, "quota", 70 * SECOND),
    ] {
        simulate_seed(1, &short_log(), async move |cluster, leader, followers| {
            let behind = followers[0];
            let disk = cluster.machine(behind).disk();
            let target = deny_snapshot(cluster, leader, behind, error).await;

            for asked in [leader, behind, followers[1]].repeat(4) {
                let listed = problem_list(asked).await.problems;
                let [problem] = &listed[..] else { panic!("{listed:?}") };
                assert_eq!(
                    (problem.reason.code(), &problem.name),
                    ("snapshot_not_stored", &behind.to_string()),
                    "{problem}"
                );
                assert!(problem.reason.text().contains(cause), "{problem}");
                assert_eq!(status(asked).await["failure_tolerance"], 0);
                sleep(5 * SECOND).await;
            }
            assert!(disk.failed_writes() <= attempts_max, "{} attempts", disk.failed_writes());

            disk.limit_new_files(100 << 30, error);
            assert_reaches(behind, target, recovery).await;
            assert_eq!(problems(leader).await, [""; 0]);
            assert_eq!(status(leader).await["failure_tolerance"], 1);
        });
    }
}
