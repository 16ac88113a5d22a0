//! Behaviour that takes minutes, and so is tested in simulated time.

mod catch_up;
mod half_working;
mod latency;
mod membership;

use std::sync::Arc;
use std::time::Duration;

use jepsen_tests::harness::{Api, eventually};
use kenger_cluster::backup::Survivor;
use kenger_cluster::config::{Compaction, LeaseTimes};
use kenger_types::Metadata;
use kenger_types::api::NodeAddress;
use tokio::time::{Instant, sleep};

use super::{API_PORT, CHANGE_TAKES, Requests, Settings, host, run};

const LIMIT: Duration = Duration::from_secs(60);

fn settings(members: u64) -> Settings {
    Settings {
        members,
        spares: 0,
        lease: LeaseTimes::default(),
        compaction: Compaction::default(),
        feed_ring_revisions: 100,
    }
}

fn api(id: u64) -> Api {
    Api::over(Arc::new(Requests), id, &format!("{}:{API_PORT}", host(id)), None)
}

/// Registers a node again and again, at all members, until `id` leads or does not lead any more.
async fn until(apis: &[Api], leads: impl Fn(u64) -> bool) -> u64 {
    let end = Instant::now() + LIMIT;
    for port in (1_000_i64..).flat_map(|port| [port; 3]) {
        let (ns, host) = ("shop".parse().unwrap(), "192.0.2.1".parse().unwrap());
        let node = NodeAddress { ns, host, port: port.try_into().unwrap() };
        let api = &apis[usize::try_from(port).unwrap() % apis.len()];
        api.register(&node, Metadata::default()).await;
        let leader = api.status().await.and_then(|status| status.leader_id);
        if let Some(leader) = leader.filter(|leader| leads(leader.0)) {
            return leader.0;
        }
        assert!(Instant::now() < end, "not within {LIMIT:?}");
        sleep(Duration::from_millis(100)).await;
    }
    unreachable!("the ports have no end")
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_leader_with_a_slow_disk_transfers_leadership_to_a_faster_member() {
    let scenario = |cluster: super::Cluster| async move {
        let apis = [1, 2, 3].map(api);
        let slow = until(&apis, |_| true).await;
        cluster.machine(slow).disk().set_sync_time(50..=300);
        let next = until(&apis, |leader| leader != slow).await;
        assert_ne!(next, slow);
        Ok(())
    };
    run(1, &settings(3), 3 * LIMIT, scenario).unwrap();
}

#[test]
fn one_long_sync_does_not_make_a_disk_slow() {
    let scenario = |cluster: super::Cluster| async move {
        let apis = [1, 2, 3].map(api);
        let leader = until(&apis, |_| true).await;
        let (disk, api) = (cluster.machine(leader).disk(), api(leader));
        let term = api.status().await.unwrap().term;

        // Each measurement covers so few syncs that the long one would raise their mean above the limit.
        for port in 1..=20_i64 {
            if port == 10 {
                disk.set_sync_time(2_000..=2_000);
            }
            let (ns, host) = ("blog".parse().unwrap(), "192.0.2.1".parse().unwrap());
            let node = NodeAddress { ns, host, port: port.try_into().unwrap() };
            api.register(&node, Metadata::default()).await.acknowledged();
            disk.reset_sync_time();
            sleep(Duration::from_millis(1_500)).await;
        }
        assert_eq!(api.status().await.unwrap().term, term);
        Ok(())
    };
    run(1, &settings(3), 3 * LIMIT, scenario).unwrap();
}

#[test]
#[ignore = "slow; see `cargo xtask test NAME`"]
fn a_power_cut_at_any_moment_of_a_recovery_keeps_the_state() {
    let scenario = |cluster: super::Cluster| async move {
        let (api, machine) = (api(1), cluster.machine(1).clone());
        let has_namespace = async || api.namespaces().await.is_some_and(|all| !all.is_empty());
        until(std::slice::from_ref(&api), |_| true).await;
        for calls in 0.. {
            cluster.kill(1);
            sleep(CHANGE_TAKES).await;
            let survivor = Survivor::read(machine.environment(), &machine.config()).await.unwrap();
            survivor.recover().unwrap();
            machine.disk().end_session();
            machine.disk().cut_power_after(calls);
            cluster.start(1);
            sleep(Duration::from_secs(2)).await;
            let is_done = machine.disk().keep_power();
            cluster.cut_power(1);
            sleep(CHANGE_TAKES).await;
            machine.take_exit();
            cluster.start(1);
            let state = format!("the state after a power cut at call {calls}");
            eventually(&state, LIMIT, has_namespace).await;
            if is_done {
                assert!(calls > 20, "each call was interrupted");
                return Ok(());
            }
        }
        Ok(())
    };
    run(1, &settings(1), 1_000 * LIMIT, scenario).unwrap();
}
