//! Measures the time from the kill of a leader to the next acknowledged write.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::Plan;
use crate::clock::{now, pause};
use crate::cluster::{Cluster, Product};
use crate::etcd::Etcd;
use crate::load::quantile;
use crate::members::Members;
use crate::table::Row;

/// Longest wait for an acknowledged write after a leader was killed.
const WRITE_LIMIT: Duration = Duration::from_secs(30);
const READY_LIMIT: Duration = Duration::from_secs(60);
/// Pause before the next kill, so that all members are connected again.
const SETTLE: Duration = Duration::from_millis(1_000);
/// Of both products. Timers run from the last heartbeat, so the kills are spread evenly over this interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a failed write.
const PAUSE: Duration = Duration::from_millis(2);

pub(crate) fn run(
    members: &mut Members<'_>,
    etcd: Option<&mut Cluster<'_, Etcd>>,
    plan: &Plan,
) -> Result<Vec<Row>, String> {
    let ours = rounds(members, plan.failover_rounds)?;
    let mut row = Row::new("leader killed to next write", summary(&ours));
    if let Some(etcd) = etcd {
        let theirs = rounds(etcd, plan.failover_rounds)?;
        row = row
            .compared_with(format!("etcd {}", summary(&theirs)), quantile(ours, 0.5) / quantile(theirs, 0.5));
    }
    let conditions = format!(
        "kill -9, default timers, {} rounds; writes to the other two members are repeated when they fail or take 250 ms; ratio of medians",
        plan.failover_rounds
    );
    Ok(vec![row.conditions(conditions)])
}

fn summary(seconds: &[f64]) -> String {
    let of = |q| 1_000.0 * quantile(seconds.iter().copied(), q);
    format!("p50 {:.0} ms, p99 {:.0} ms, max {:.0} ms", of(0.5), of(0.99), of(1.0))
}

fn rounds<P: Product>(cluster: &mut Cluster<'_, P>, count: usize) -> Result<Vec<f64>, String> {
    (0..count).map(|number| round(cluster, HEARTBEAT_INTERVAL * number as u32 / count as u32)).collect()
}

fn round<P: Product>(cluster: &mut Cluster<'_, P>, delay: Duration) -> Result<f64, String> {
    let leader = cluster.wait_for_leader()?;
    pause(delay);
    let killed = now();
    cluster.kill(leader);
    let written = first_write(cluster, leader).ok_or("no write was acknowledged after a kill")?;
    cluster.restart(leader)?;
    for place in 0..cluster.servers().len() {
        cluster.wait_ready(place, READY_LIMIT)?;
    }
    pause(SETTLE);
    Ok((written - killed).as_secs_f64())
}

/// Returns when a member other than the killed one first acknowledges a write.
fn first_write<P: Product>(cluster: &Cluster<'_, P>, killed: usize) -> Option<Instant> {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    let (is_done, deadline) = (AtomicBool::new(false), now() + WRITE_LIMIT);
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        for (_, server) in cluster.servers().into_iter().enumerate().filter(|(place, _)| *place != killed) {
            let (is_done, sender) = (&is_done, sender.clone());
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) && now() < deadline {
                    if P::write(&server, NUMBER.fetch_add(1, Ordering::Relaxed)) {
                        is_done.store(true, Ordering::Relaxed);
                        // The receiver is gone if the other member was first.
                        let _ = sender.send(now());
                        return;
                    }
                    pause(PAUSE);
                }
            });
        }
        drop(sender);
    });
    receiver.into_iter().min()
}
