//! Membership changes while a follower is silent.

use std::time::Duration;

use jepsen_tests::harness::eventually;
use kenger_cluster::{MemberChange, MembershipError};
use kenger_types::MemberId;
use tokio::time::sleep;

use super::{LIMIT, api, settings, until};
use crate::cluster::{CHANGE_TAKES, Cluster, host, run};

/// Long enough for the leader to count a follower as silent.
const SILENCE: Duration = Duration::from_millis(1_200);

/// Makes a change that needs the silent follower. It must succeed if that follower responds a moment later, and
/// must be rejected if it does not. `change` gets the leader, the silent follower and the other one.
fn assert_waits_for_the_follower(change: fn([MemberId; 3]) -> MemberChange) {
    for responds in [true, false] {
        let scenario = move |cluster: Cluster| async move {
            let leader = until(&[1, 2, 3].map(api), |_| true).await;
            let silent = 1 + leader % 3;
            let change = change([leader, silent, 1 + silent % 3].map(MemberId));
            sleep(SILENCE).await;
            cluster.change(move |sim| sim.hold(host(leader), host(silent)));
            sleep(SILENCE).await;

            let heal = async {
                sleep(Duration::from_millis(100)).await;
                if responds {
                    cluster.change(move |sim| sim.release(host(leader), host(silent)));
                }
            };
            match tokio::join!(cluster.machine(leader).change(change), heal).0 {
                Ok(_) if responds => {}
                Err(MembershipError::Refused(why)) if !responds => assert!(why.contains("respond"), "{why}"),
                outcome => panic!("responds: {responds}, but {outcome:?}"),
            }
            Ok(())
        };
        run(1, &settings(3), LIMIT, scenario).unwrap();
    }
}

#[test]
fn a_transfer_waits_for_a_delayed_follower() {
    assert_waits_for_the_follower(|[_, silent, _]| MemberChange::TransferLeadership(Some(silent)));
}

#[test]
fn the_removal_of_the_leader_waits_for_a_delayed_follower() {
    assert_waits_for_the_follower(|[leader, ..]| MemberChange::Remove(leader));
}

#[test]
fn the_removal_of_another_member_waits_for_a_delayed_follower() {
    assert_waits_for_the_follower(|[.., other]| MemberChange::Remove(other));
}

#[test]
fn a_member_that_has_just_crashed_or_lost_its_disk_does_not_count_for_a_majority() {
    for (removes_leader, only_hangs) in [(false, false), (true, false), (false, true), (true, true)] {
        let scenario = move |cluster: Cluster| async move {
            let leader = until(&[1, 2, 3].map(api), |_| true).await;
            let crashed = 1 + leader % 3;
            let removed = if removes_leader { leader } else { 1 + crashed % 3 };
            sleep(SILENCE).await;
            if only_hangs {
                cluster.machine(crashed).disk().set_sync_time(3_600_000..=3_600_000);
            } else {
                cluster.kill(crashed);
            }
            sleep(CHANGE_TAKES).await;

            let remove = |id| cluster.machine(leader).change(MemberChange::Remove(MemberId(id)));
            let outcome = remove(removed).await;
            assert!(matches!(outcome, Err(MembershipError::Refused(_))), "{outcome:?}");
            remove(crashed).await.unwrap();
            assert!(api(leader).nodes().await.is_some());
            Ok(())
        };
        run(1, &settings(3), LIMIT, scenario).unwrap();
    }
}

#[test]
fn a_removal_is_not_done_until_it_is_committed() {
    let scenario = |cluster: Cluster| async move {
        let leader = until(&[1, 2, 3].map(api), |_| true).await;
        let slow = 1 + leader % 3;
        let remove = || cluster.machine(leader).change(MemberChange::Remove(MemberId(1 + slow % 3)));
        cluster.machine(1 + slow % 3).let_exit();
        sleep(SILENCE).await;

        // The disk stores the entry of the roll call, and hangs at the next one.
        let disk = cluster.machine(slow).disk();
        disk.set_sync_time(300..=300);
        let hang = async {
            sleep(Duration::from_millis(150)).await;
            disk.set_sync_time(20_000..=20_000);
        };
        let (first, ()) = tokio::join!(remove(), hang);
        assert!(matches!(first, Err(MembershipError::Unknown(_))), "{first:?}");
        let retry = remove().await;
        assert!(matches!(retry, Err(MembershipError::Pending)), "{retry:?}");

        disk.reset_sync_time();
        eventually("the removal is committed", LIMIT, async || remove().await.is_ok()).await;
        Ok(())
    };
    run(1, &settings(3), LIMIT, scenario).unwrap();
}
