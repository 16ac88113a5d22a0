//! Makes the active health checks that are due, and runs outlier detection after 5xx responses. The router decides what the
//! results mean and when the next check of a node is due. [`synthetic`] sends the checks of rollouts. Both use one [`client`].

mod client;
mod probe;
mod synthetic;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::counters::Counter;
use crate::dial::Dialer;
use crate::routing::{CheckId, CheckResult, DueCheck, Router};
use probe::probe;
pub(crate) use synthetic::run_synthetic_checks;

/// Most checks at the same time. The router limits each namespace to half of them.
const CONCURRENT_CHECKS_MAX: usize = 256;
/// Results are collected for this time before they go to the router, because each call may rebuild a table,
/// and when a service fails, many results arrive at once. Requests do not wait for the new table: they read
/// the state of the endpoint.
const COLLECT_FOR: Duration = Duration::from_millis(5);
/// The pause after a run of outlier detection. It grows with the number of nodes, because a run reads the counters of all.
const DETECTION_PAUSE: Duration = Duration::from_millis(50);
const DETECTION_PAUSE_PER_NODE: Duration = Duration::from_micros(100);

#[derive(Debug, Default)]
pub(crate) struct HealthCounters {
    pub(crate) good: Counter,
    pub(crate) bad: Counter,
}

/// Makes the health checks of the router. Runs as long as the router exists.
pub(crate) async fn run(dialer: Arc<Dialer>, router: Arc<Router>, counters: Arc<HealthCounters>) {
    let mut registry_changed = router.registry_changed();
    let mut running: JoinSet<(CheckId, CheckResult)> = JoinSet::new();
    let mut results = Vec::new();
    let mut has_reachability_changed = false;
    let mut report_at = None;
    let mut detect_after = Instant::now();
    loop {
        let places = CONCURRENT_CHECKS_MAX - running.len();
        let due = router.next_check(places);
        let rebuild_at = router.next_rebuild();
        let soon = || Some(Instant::now() + COLLECT_FOR);
        tokio::select! {
            () = sleep_until(report_at) => {
                report_at = None;
                if std::mem::take(&mut has_reachability_changed) {
                    router.update_reachability();
                }
                router.record_checks(results.drain(..));
            }
            () = router.reachability_changed() => {
                has_reachability_changed = true;
                report_at = report_at.or_else(soon);
            }
            () = error_counted_after(&router, detect_after) => {
                let nodes = u32::try_from(router.detect_outliers()).unwrap_or(u32::MAX);
                detect_after = Instant::now() + DETECTION_PAUSE + DETECTION_PAUSE_PER_NODE * nodes;
            }
            Some(ended) = running.join_next() => {
                if let Ok((id, result)) = ended {
                    results.push((id, result));
                    report_at = report_at.or_else(soon);
                }
            }
            () = sleep_until(rebuild_at) => router.record_checks([]),
            () = sleep_until(due) => {
                for check in router.take_due_checks(places) {
                    running.spawn(run_check(check, Arc::clone(&dialer), Arc::clone(&counters)));
                }
            }
            changed = registry_changed.changed() => {
                // The next turn of the loop finds the checks of new nodes.
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}

async fn error_counted_after(router: &Router, at: Instant) {
    tokio::time::sleep_until(at).await;
    router.error_counted().await;
}

async fn run_check(
    check: DueCheck,
    dialer: Arc<Dialer>,
    counters: Arc<HealthCounters>,
) -> (CheckId, CheckResult) {
    let result = probe(&check, &dialer).await;
    if result.is_tolerated(&check.config) { &counters.good } else { &counters.bad }.increment();

    tracing::debug!(host = %check.endpoint.host, port = %check.endpoint.port, ?result, "a health check has ended");
    (check.id, result)
}

/// Waits forever if there is no time.
async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
