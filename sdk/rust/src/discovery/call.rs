//! Counts the calls of a view during a rollout, and reports them at most once a second.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::calls::{CallGroup, CallReport, Method};
use kenger_types::outcome::{Arm, Outcome};
use kenger_types::rollout::Rollout;
use kenger_types::{NamespaceName, Node, ProcessId, Revision};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::Client;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Between the reports of an idle process. The leader takes 8 seconds of silence for its end.
const IDLE_INTERVAL: Duration = Duration::from_secs(3);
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
    created: Instant,
    /// Locked while a report is sent, so that none overtakes another.
    sent: tokio::sync::Mutex<Sent>,
    calls: Mutex<Calls>,
    begun: Notify,
}

#[derive(Debug, Default)]
struct Sent {
    seq: u64,
    /// When the next report is due even without calls. `None` after a last one.
    due: Option<Instant>,
}

#[derive(Debug, Default)]
struct Calls {
    /// `None` while nothing is counted.
    rollout: Option<Revision>,
    last_id: u64,
    in_flight: HashMap<u64, (CallGroup, Instant)>,
    /// The calls since the last report. Each key stands for one call.
    ended: BTreeMap<CallGroup, u32>,
}

impl CallCounter {
    pub(super) fn new(client: Client, ns: NamespaceName) -> Self {
        let process = ProcessId(fastrand::u128(..));
        Self {
            client,
            ns,
            process,
            created: Instant::now(),
            sent: Default::default(),
            calls: Mutex::default(),
            begun: Notify::new(),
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
            let outcome = Some(status.map_or(Outcome::NoResponse, Outcome::of_status));
            let call = CallGroup { outcome, status, latency: CallGroup::latency_of(began.elapsed()), ..call };
            *calls.ended.entry(call).or_default() += 1;
        }
    }

    /// Sleeps until the first call of a rollout. `active_rollout` reads the view.
    pub(super) async fn keep_reporting(&self, active_rollout: impl Fn() -> Option<Revision>) -> Infallible {
        loop {
            self.begun.notified().await;
            while let Some(pause) = self.report(&active_rollout, false).await {
                sleep(pause).await;
            }
        }
    }

    /// Returns the time until the next report, or `None` if that waits for a call.
    pub(super) async fn report(
        &self,
        active_rollout: impl Fn() -> Option<Revision>,
        last: bool,
    ) -> Option<Duration> {
        let mut sent = self.sent.lock().await;
        let (rollout, calls) = self.take(active_rollout)?;
        if calls.is_empty() && !last && Instant::now() < sent.due? {
            return Some(REPORT_INTERVAL);
        }
        *sent = Sent { seq: sent.seq + 1, due: (!last).then(|| Instant::now() + IDLE_INTERVAL) };

        let uptime = self.created.elapsed().as_secs() as u32;
        let report = CallReport {
            ns: self.ns.clone(),
            rollout,
            process: self.process,
            seq: sent.seq,
            uptime,
            last,
            calls,
        };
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
