//! The synthetic checks of rollouts (`rollout start --check PATH`).
//!
//! A *round* requests one path from one node of each version concurrently. A namespace has one round in flight, and pauses for at
//! least as long as the round took, so that even a service with a single slow worker remains available to its clients.

mod request;
mod supervisor;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::outcome::Outcome;
use kenger_types::rollout_options::AllowedChange;
use kenger_types::rollout_plan::CHECKS_PER_SECOND;
use kenger_types::{HealthPath, Revision};
use tokio::time::Instant;

use self::request::{Check, CheckReport, HostChoice, grpc_call};
pub(crate) use self::supervisor::run_synthetic_checks;
use super::client::{Request, host_header};
use crate::config::ProxyConfig;
use crate::dial::Dialer;
use crate::routing::{SharedTable, Side, Table};

const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(1_000 / CHECKS_PER_SECOND as u64);
/// Once one version has succeeded, the other hangs if it takes this many times as long as the path's slowest success so far.
const HANG_FACTOR: u32 = 10;
/// Added to that time, so that jitter is no hang on a path that takes a millisecond.
const HANG_SLACK: Duration = Duration::from_secs(2);

/// Sends the checks of one namespace.
#[derive(Debug)]
struct SyntheticChecks {
    table: SharedTable,
    dialer: Arc<Dialer>,
    config: ProxyConfig,
    /// The rollout that `paths` belongs to.
    rollout: Option<Revision>,
    paths: Vec<CheckedPath>,
    rounds: usize,
}

#[derive(Debug)]
struct CheckedPath {
    path: HealthPath,
    host: HostChoice,
    slowest_success: Duration,
}

struct Round {
    path_index: usize,
    canary: Check,
    /// `None` if no node of the stable version is reachable.
    stable: Option<Check>,
    allows_latency: bool,
}

impl SyntheticChecks {
    fn new(table: SharedTable, dialer: Arc<Dialer>, config: ProxyConfig) -> Self {
        Self { table, dialer, config, rollout: None, paths: Vec::new(), rounds: 0 }
    }

    /// Runs as long as the namespace has a rollout with checks.
    async fn run(mut self) {
        while has_checks(&self.table.load()) {
            let began = Instant::now();
            if let Some(round) = self.next_round() {
                self.send(round).await;
            }
            tokio::time::sleep_until(began + ROUND_INTERVAL_MIN.max(began.elapsed() * 2)).await;
        }
    }

    /// Takes paths and nodes round-robin. Returns `None` while the canary cannot serve.
    fn next_round(&mut self) -> Option<Round> {
        let table = self.table.load();
        let active = table.rollout.as_ref()?;
        // The canary would call the old versions of the other services, because their new ones have no share yet.
        if active.rollout.step == 0 && !active.rollout.with.is_empty() {
            return None;
        }
        if self.rollout.replace(active.rollout.id) != Some(active.rollout.id) {
            self.paths = active.options.checks.iter().map(CheckedPath::new).collect();
        }

        let turn = self.rounds.checked_div(self.paths.len())?;
        let path_index = self.rounds % self.paths.len();
        let CheckedPath { path, host, .. } = &self.paths[path_index];
        let origin = table.side_backends(Side::Old).find_map(|backend| backend.endpoint.public_origin.get());
        let timeouts = self.config.timeouts(table.policy.timeouts);
        let check = |side| {
            let node_index = turn.checked_rem(table.side_backends(side).count())?;
            let backend = table.side_backends(side).nth(node_index)?;
            let endpoint = &backend.endpoint;
            let health_host =
                host_header(table.policy.health.host.as_ref(), &endpoint.transport, &endpoint.authority);
            let mut head = host.request_head(path, health_host, origin);
            if let Some(mark) = table.mark(backend, None) {
                mark.write(&mut head);
            }
            let attempt = active.begin_check(side, &head);
            let call = grpc_call(path, table.policy.health.grpc.as_ref());
            Some(Check::new(Arc::clone(endpoint), Request { head, call }, attempt, timeouts))
        };

        let allows_latency = active.options.allow.contains(&AllowedChange::Latency);
        let round = Round { path_index, canary: check(Side::New)?, stable: check(Side::Old), allows_latency };
        self.rounds += 1;
        Some(round)
    }

    async fn send(&mut self, round: Round) {
        let Round { path_index, mut canary, stable, allows_latency } = round;
        let path = &mut self.paths[path_index];
        let Some(mut stable) = stable else {
            canary.send(&self.dialer, &self.config.upstream).await;
            canary.finish();
            return;
        };

        {
            let mut to_canary = pin!(canary.send(&self.dialer, &self.config.upstream));
            let mut to_stable = pin!(stable.send(&self.dialer, &self.config.upstream));
            let (first, other) = tokio::select! {
                first = &mut to_canary => (first, to_stable),
                first = &mut to_stable => (first, to_canary),
            };
            // A quick error says nothing about how long a success takes.
            if first.outcome == Outcome::Success && !allows_latency {
                let patience = first.duration.max(path.slowest_success) * HANG_FACTOR + HANG_SLACK;
                // `finish` counts an incomplete check as timed out.
                let _ = tokio::time::timeout(patience, other).await;
            } else {
                other.await;
            }
        }

        // Together, so that the faster version is never a request ahead.
        path.learn(canary.finish(), stable.finish());
    }
}

fn has_checks(table: &Table) -> bool {
    table.rollout.as_ref().is_some_and(|active| !active.options.checks.is_empty())
}

impl CheckedPath {
    fn new(path: &HealthPath) -> Self {
        Self { path: path.clone(), host: HostChoice::HealthCheck, slowest_success: Duration::ZERO }
    }

    fn learn(&mut self, canary: CheckReport, stable: CheckReport) {
        for report in [canary, stable].iter().filter(|report| report.outcome == Outcome::Success) {
            self.slowest_success = self.slowest_success.max(report.duration);
        }

        // Django responds with 400 to a host outside of `ALLOWED_HOSTS`. Others redirect to their canonical origin.
        let rejects =
            |report: CheckReport| matches!(report.outcome, Outcome::Redirect | Outcome::ClientError);
        if matches!(canary.status, Some(400 | 421)) || (rejects(stable) && canary.outcome != Outcome::Success)
        {
            self.host = self.host.next();
        }
    }
}
