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

/// A call in flight that a rollout counts.
#[derive(Debug)]
pub(super) struct Counted {
    counter: Arc<CallCounter>,
    id: u64,
}

impl Counted {
    /// The latency of a call ends here, because its reader sets the pace of the body.
    pub(super) fn record_head(&self, status: u16) {
        if let Some((call, began)) = self.counter.calls.lock().in_flight.get_mut(&self.id) {
            *call = CallGroup { status: Some(status), ..with_latency(*call, *began) };
        }
    }

    pub(super) fn end(self, outcome: Outcome, rerouted: bool) {
        let mut calls = self.counter.calls.lock();
        let Some((call, began)) = calls.in_flight.remove(&self.id) else { return };
        let ended = CallGroup { outcome: Some(outcome), rerouted, ..with_latency(call, began) };
        *calls.ended.entry(ended).or_default() += 1;

        let has_failed = !matches!(outcome, Outcome::Success | Outcome::Redirect | Outcome::Interrupted);
        if has_failed && calls.failures.insert((call.version, call.method, outcome)) {
            self.counter.failed.notify_one();
        }
    }
}

fn with_latency(call: CallGroup, began: Instant) -> CallGroup {
    match call.status {
        Some(_) => call,
        None => CallGroup { latency: CallGroup::latency_of(began.elapsed()), ..call },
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

    /// `rollout` is the namespace's active one. Returns `None` if the call is to neither of its versions.
    pub(super) fn begin(
        self: &Arc<Self>,
        node: &Node,
        method: &str,
        rollout: Option<&Rollout>,
    ) -> Option<Counted> {
        let rollout = rollout?;
        let version = match node.metadata.version().unwrap_or_default() {
            version if version == rollout.to.as_str() => Arm::Canary,
            version if version == rollout.from.as_str() => Arm::Stable,
            _ => return None,
        };
        let call = CallGroup {
            step: rollout.step,
            version,
            method: Method::named(method),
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
        Some(Counted { counter: Arc::clone(self), id })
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

        let mut pause = REPORT_INTERVAL;
        for part in calls.chunks(CallReport::GROUPS_MAX) {
            *seq += 1;
            let report = CallReport {
                ns: self.ns.clone(),
                rollout,
                process: self.process,
                seq: *seq,
                calls: part.to_vec(),
            };
            match timeout(REPORT_TIMEOUT, self.client.report_calls(&report)).await {
                Ok(Ok(receipt)) => pause = pause.max(Duration::from_secs(receipt.interval_seconds.into())),
                Ok(Err(error)) if !error.is_retryable() => {
                    tracing::warn!(namespace = %self.ns, %error, "the rollout does not learn the outcomes of calls");
                    return Some(REJECTED_PAUSE);
                }
                _ => break,
            }
        }
        Some(pause)
    }

    /// Returns the calls to report, if any were made in the active rollout. Those in flight come last, because each report replaces
    /// them.
    fn take(&self, active_rollout: impl Fn() -> Option<Revision>) -> Option<(Revision, Vec<CallGroup>)> {
        let mut calls = self.calls.lock();
        if calls.rollout != active_rollout() {
            calls.follow(None);
        }

        let mut in_flight = BTreeMap::new();
        for (call, began) in calls.in_flight.values() {
            *in_flight.entry(with_latency(*call, *began)).or_default() += 1;
        }
        let groups = std::mem::take(&mut calls.ended).into_iter().chain(in_flight);
        let groups = groups.map(|(call, count)| CallGroup { count, ..call }).collect();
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

#[cfg(test)]
mod tests {
    use std::io;

    use http::HeaderMap;
    use serde_json::{Value, json};

    use super::*;
    use crate::discovery::Call;

    fn contract(text: &str) -> Value {
        serde_json::from_str(text).unwrap()
    }

    /// Returns the report of one call to the canary.
    fn report_of(make: impl FnOnce(Call)) -> CallGroup {
        let mut rollout = contract(include_str!("../../../contract/rollout_resume.json"));
        let rollout: Rollout =
            serde_json::from_value(rollout["valid"][0]["response"]["data"].take()).unwrap();
        let mut node =
            contract(include_str!("../../../contract/watch.json"))["events"][0]["data"]["nodes"][0].take();
        node["metadata"] = json!({"version": rollout.to});
        let node: Node = serde_json::from_value(node).unwrap();

        let client = Client::builder().endpoints(["127.0.0.1:1"]).build().unwrap();
        let counter = Arc::new(CallCounter::new(client, node.ns.clone()));
        let counted = counter.begin(&node, "GET", Some(&rollout));
        make(Call::new(Arc::new(node), counted, Arc::default()));

        let (_, groups) = counter.take(|| Some(rollout.id)).unwrap();
        let [group] = groups[..] else { panic!("{groups:?}") };
        group
    }

    #[tokio::test]
    async fn outcomes_follow_the_contract() {
        for case in contract(include_str!("../../../contract/discovery/outcomes.json")).as_array().unwrap() {
            let group = report_of(|mut call| {
                let mut headers = HeaderMap::new();
                for value in case["kenger_outcome"].as_array().into_iter().flatten() {
                    headers.append("Kenger-Outcome", value.as_str().unwrap().parse().unwrap());
                }
                if let Some(status) = case["status"].as_u64() {
                    call.record_response(status.try_into().unwrap(), &headers);
                }
                if case["transfer"] == "complete" {
                    call.end();
                }
            });
            assert_eq!(json!(group.outcome), case["outcome"], "{}", case["name"]);
        }
    }

    #[tokio::test]
    async fn a_caller_that_reaches_no_node_reroutes_only_refused_calls() {
        for (kind, rerouted) in [(io::ErrorKind::ConnectionRefused, true), (io::ErrorKind::TimedOut, false)] {
            let group = report_of(|mut call| call.record_connect_error(&io::Error::from(kind)));
            assert_eq!((group.outcome, group.rerouted), (Some(Outcome::NoResponse), rerouted));
        }
    }
}
