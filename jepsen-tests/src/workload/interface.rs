//! The interface of a workload.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::actors::{Clients, Setup};
use crate::history::Floor;

/// A workload ends within this time after `clients.stop` was cancelled.
pub const STOP_LIMIT: Duration = Duration::from_secs(15);

/// Uses the cluster in one way.
pub trait Workload {
    /// Changes the members' settings before the cluster starts.
    fn prepare(&mut self, _setup: &mut Setup) {}

    /// Returns the minimum that a run of this length must achieve with this workload. A run with several
    /// workloads must achieve the highest value of each field, except that the lowest `acknowledged_per_key`
    /// counts, because it applies to the keys of all workloads.
    fn floor(&self, seconds: u64) -> Floor;

    /// Works until `clients.stop` is cancelled. The clients note requests and outcomes; checkers judge them
    /// later.
    ///
    /// # Errors
    /// The workload cannot work, for a reason that is not the cluster's fault. That ends the run.
    fn run(self: Box<Self>, clients: Clients) -> LocalBoxFuture<'static, Result<(), String>>;
}

/// An entry of the list of workloads.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// The name for `--workload`.
    pub name: &'static str,
    pub about: &'static str,
    pub create: fn() -> Box<dyn Workload>,
}

/// Draws an even weight for a service to declare, and an odd one for an operator. The checkers expect an override, which the
/// declared weight would end.
pub(super) fn distinct_weights(rng: &mut fastrand::Rng) -> (u32, u32) {
    let declared = rng.u32(0..10_000) & !1;
    (declared, declared + 1)
}

/// Waits for a random time from this range of milliseconds, or until the workload must stop.
pub(super) async fn pause(rng: &mut fastrand::Rng, ms: Range<u64>, clients: &Clients) {
    pause_for(Duration::from_millis(rng.u64(ms)), clients).await;
}

/// Waits for this time, or until the workload must stop.
pub(super) async fn pause_for(time: Duration, clients: &Clients) {
    tokio::select! {
        () = sleep(time) => {}
        () = clients.stop.cancelled() => {}
    }
}

/// Waits until all clients of a workload have ended.
pub(super) async fn join_all(mut tasks: JoinSet<Result<(), String>>) -> Result<(), String> {
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(|error| format!("a client failed: {error}"))??;
    }
    Ok(())
}
