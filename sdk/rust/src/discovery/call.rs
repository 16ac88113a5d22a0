//! Counts the calls of a view during a rollout, and reports them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::calls::{CallGroup, CallReport, Method};
use kenger_types::outcome::{Arm, Outcome};
use kenger_types::rollout::Rollout;
use kenger_types::{NamespaceName, Node, ProcessId, Revision};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::Client;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Outlasts an election.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a rejection, which usually means that the token may not report.
const REJECTED_PAUSE: Duration = Duration::from_secs(30);

/// One call to a node, from [`Discovery::call`](super::Discovery::call). Dropping it unfinished counts as a failure.
#[derive(Debug)]
#[must_use = "a call that is dropped unfinished counts as a failure"]
pub struct Call {
    node: Arc<Node>,
    /// `None` outside of a rollout.
    counted: Option<(Arc<CallCounter>, u64)>,
    status: Option<u16>,
}

impl Call {
    /// Returns the node to call.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Ends the call with the HTTP status of its response. For another protocol, pass 200, 400 or 500.
    pub fn finish(mut self, status: u16) {
        self.status = Some(status);
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some((counter, id)) = &self.counted {
            counter.end(*id, self.status);
        }
    }
}

#[derive(Debug)]
pub(super) struct CallCounter {
    client: Client,
    ns: NamespaceName,
    process: ProcessId,
    /// The number of the last report. Locked while one is sent, so that none overtakes another.
    seq: tokio::sync::Mutex<u64>,
    calls: Mutex<Calls>,
    begun: Notify,
    /// A call has failed in a new way. That often ends the program, so the report does not wait.
    failed: Notify,
}

#[derive(Debug, Default)]
struct Calls {
    /// `None` while nothing is counted.
    rollout: Option<Revision>,
    last_id: u64,
    in_flight: HashMap<u64, (CallGroup, Instant)>,
    /// The calls since the last report. Each key stands for one call.
    ended: BTreeMap<CallGroup, u32>,
    /// The kinds of failures in this rollout.
    failures: BTreeSet<(Arm, Method, Outcome)>,
}

impl CallCounter {
    pub(super) fn new(client: Client, ns: NamespaceName) -> Self {
        let process = ProcessId(fastrand::u128(..));
        Self {
            client,
            ns,
            process,
            seq: Default::default(),
            calls: Mutex::default(),
            begun: Notify::new(),
            failed: Notify::new(),
        }
    }

    /// `rollout` is the namespace's active one.
    pub(super) fn begin(self: &Arc<Self>, node: Arc<Node>, method: &str, rollout: Option<&Rollout>) -> Call {
        let counted = rollout.and_then(|rollout| {
            let version = match node.metadata.version().unwrap_or_default() {
                version if version == rollout.to.as_str() => Arm::Canary,
                version if version == rollout.from.as_str() => Arm::Stable,
                _ => return None,
            };
            let method = Method::named(method);
            let call = CallGroup {
                step: rollout.step,
                version,
                method,
                outcome: None,
                status: None,
                latency: 0,
                rerouted: false,
                count: 1,
            };

            let mut calls = self.calls.lock();
            calls.follow(Some(rollout.id));
            calls.last_id += 1;
            let id = calls.last_id;
            calls.in_flight.insert(id, (call, Instant::now()));
            self.begun.notify_one();
            Some((Arc::clone(self), id))
        });
        Call { node, counted, status: None }
    }

    fn end(&self, id: u64, status: Option<u16>) {
        let mut calls = self.calls.lock();
        if let Some((call, began)) = calls.in_flight.remove(&id) {
            let outcome = status.map_or(Outcome::NoResponse, Outcome::of_status);
            let latency = CallGroup::latency_of(began.elapsed());
            let ended = CallGroup { outcome: Some(outcome), status, latency, ..call };
            *calls.ended.entry(ended).or_default() += 1;

            let has_failed = !matches!(outcome, Outcome::Success | Outcome::Redirect);
            if has_failed && calls.failures.insert((call.version, call.method, outcome)) {
                self.failed.notify_one();
            }
        }
    }

    /// Sleeps while there are no calls to report. `active_rollout` reads the view.
    pub(super) async fn keep_reporting(&self, active_rollout: impl Fn() -> Option<Revision>) -> Infallible {
        loop {
            self.begun.notified().await;
            while let Some(pause) = self.report(&active_rollout).await {
                let _ = timeout(pause, self.failed.notified()).await;
            }
        }
    }

    /// Returns the time until the next report, or `None` if that waits for a call.
    pub(super) async fn report(&self, active_rollout: impl Fn() -> Option<Revision>) -> Option<Duration> {
        let mut seq = self.seq.lock().await;
        let (rollout, calls) = self.take(active_rollout).filter(|(_, calls)| !calls.is_empty())?;
        *seq += 1;

        let report = CallReport { ns: self.ns.clone(), rollout, process: self.process, seq: *seq, calls };
        Some(match timeout(REPORT_TIMEOUT, self.client.report_calls(&report)).await {
            Ok(Ok(receipt)) => Duration::from_secs(receipt.interval_seconds.into()).max(REPORT_INTERVAL),
            Ok(Err(error)) if !error.is_retryable() => {
                tracing::warn!(namespace = %self.ns, %error, "the rollout does not learn the outcomes of calls");
                REJECTED_PAUSE
            }
            _ => REPORT_INTERVAL,
        })
    }

    /// Returns the contents of the next report, if calls were made in the active rollout.
    fn take(&self, active_rollout: impl Fn() -> Option<Revision>) -> Option<(Revision, Vec<CallGroup>)> {
        let mut calls = self.calls.lock();
        if calls.rollout != active_rollout() {
            calls.follow(None);
        }

        let mut groups = std::mem::take(&mut calls.ended);
        for (call, began) in calls.in_flight.values() {
            *groups
                .entry(CallGroup { latency: CallGroup::latency_of(began.elapsed()), ..*call })
                .or_default() += 1;
        }
        let groups = groups.into_iter().map(|(call, count)| CallGroup { count, ..call });
        let groups = Vec::from_iter(groups.take(CallReport::GROUPS_MAX));
        calls.rollout.map(|rollout| (rollout, groups))
    }
}

impl Calls {
    /// Forgets the calls of any other rollout.
    fn follow(&mut self, rollout: Option<Revision>) {
        if self.rollout != rollout {
            *self = Self { rollout, last_id: self.last_id, ..Self::default() };
        }
    }
}
