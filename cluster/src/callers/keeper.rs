//! Brings reports of calls to the leader. During a rollout, the leader exchanges what it knows with the other members each second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use kenger_judge::{CallLedger, OnlineNode, StepReports};
use kenger_state::{NamespaceRecord, Schema};
use kenger_types::NamespaceName;
use kenger_types::calls::{CallReceipt, CallReport};
use kenger_types::reason::{Reason, code};
use kenger_types::rollout::{Rollout, RolloutState};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::sightings::{CallerKind, Callers, Excerpt, Sightings};
use crate::error::ReadError;
use crate::leader::{Leader, LeaderCall, Rounds};
use crate::peer::{PeerAddress, Purpose, Request, Response};
use crate::raft::StateHandle;

/// A follower gathers reports for this time, so that the leader gets few messages.
const GATHER: Duration = Duration::from_millis(50);
/// So many reports of the largest size fit into a message between members.
const REPORTS_PER_MESSAGE: usize = 128;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// An exchange does not wait longer for a member.
const EXCHANGE_TIMEOUT: Duration = Duration::from_millis(500);

/// Sent as JSON, so that a later release can add fields. The response is an [`Excerpt`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    /// To the leader.
    Reports(Vec<CallReport>),
    /// From the leader.
    Ledger(NamespaceName, CallLedger),
    /// Brings the sender's sightings, and asks for the receiver's in the same namespaces.
    Sightings(Excerpt),
}

/// Dropping it ends its tasks.
pub(crate) struct CallerKeeper {
    shared: Arc<Shared>,
    relay: Rounds<CallReport, ()>,
    /// The namespaces of the leader's last look.
    active: watch::Sender<Vec<NamespaceName>>,
    _tasks: JoinSet<()>,
}

struct Shared {
    leader: LeaderCall,
    state: StateHandle,
    sightings: Mutex<Sightings>,
    ledgers: Mutex<BTreeMap<NamespaceName, CallLedger>>,
}

impl CallerKeeper {
    pub(crate) fn start(leader: LeaderCall, state: StateHandle) -> Self {
        let shared =
            Arc::new(Shared { leader, state, sightings: Mutex::default(), ledgers: Mutex::default() });
        let (active, looks) = watch::channel(Vec::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&shared).share_after_looks(looks).boxed());

        let of_relay = Arc::clone(&shared);
        let relay = Rounds::start(move |reports| Arc::clone(&of_relay).relay(reports));
        Self { shared, relay, active, _tasks: tasks }
    }

    /// Clients choose the names, so only a namespace that exists is noted.
    pub(crate) fn note(&self, ns: &NamespaceName, kind: CallerKind) {
        if self.shared.state.load().namespace(ns).is_some() {
            self.shared.sightings.lock().note(ns, kind, self.shared.leader.env.now());
        }
    }

    /// Asks all members for the callers of these namespaces.
    pub(crate) async fn of(&self, names: &[NamespaceName]) -> Vec<Callers> {
        self.shared.exchange_sightings(names).await;
        names.iter().map(|ns| self.shared.callers(ns)).collect()
    }

    /// # Errors
    /// There is no leader.
    pub(crate) async fn report(&self, report: CallReport) -> Result<CallReceipt, ReadError> {
        // A follower has a copy of the leader's ledger.
        let processes = self.shared.ledgers.lock().get(&report.ns).map_or(0, CallLedger::reporting_processes);
        if self.shared.record(std::slice::from_ref(&report)).is_err() {
            self.relay.next(report).await?;
        }
        Ok(CallReceipt::among(processes))
    }

    /// Adds the direct calls to the reports of gateways. The leader must call it once a second for each active rollout.
    pub(crate) fn look(
        &self,
        namespace: &NamespaceRecord,
        rollout: &Rollout,
        canary: &[OnlineNode],
        reports: &mut StepReports,
    ) {
        let ns = &namespace.name;
        let mut ledgers = self.shared.ledgers.lock();
        let ledger = ledger(&mut ledgers, ns, rollout);
        let block = namespace.rollout_reason(rollout).filter(|_| rollout.state == RolloutState::Blocked);
        if ledger.inherits(block.as_ref()) {
            let is_unseen =
                |block: Reason| block.has(code::unreported_calls) || block.has(code::calls_without_status);
            if block.is_some_and(is_unseen) {
                // The sightings are lost too, and such callers may not look the service up again for minutes.
                self.note(ns, CallerKind::Lookup);
            } else {
                reports.has_lost_calls = true;
            }
        }

        let callers = self.shared.callers(ns);
        // A process can be killed before it has reported an outcome.
        let should_report = callers.has_reporting() || !ledger.is_empty();
        reports.has_unreported_calls = callers.has_unreported() || (should_report && !ledger.has_outcomes());
        if callers.can_report() || !ledger.is_empty() {
            ledger.look(rollout, canary, reports);
        }
    }

    /// Starts an exchange with the other members about these namespaces.
    pub(crate) fn share(&self, names: Vec<NamespaceName>) {
        self.active.send_replace(names);
    }

    pub(crate) fn forget_ended_rollouts(&self) {
        let state = self.shared.state.load();
        let is_active =
            |ns: &NamespaceName| state.namespace(ns).is_some_and(|it| it.active_rollout().is_some());
        self.shared.ledgers.lock().retain(|ns, _| is_active(ns));
    }

    /// Responds to another member.
    ///
    /// # Errors
    /// The message is for the leader, or this member does not understand it.
    pub(crate) fn answer(&self, message: &[u8]) -> Result<Bytes, ReadError> {
        let shared = &self.shared;
        let mut excerpt = Excerpt::new();
        match serde_json::from_slice(message).map_err(|error| unreadable(&error))? {
            Message::Reports(reports) => shared.record(&reports)?,
            // This member knows more than an earlier leader.
            Message::Ledger(..) if shared.leads() => {}
            Message::Ledger(ns, ledger) => drop(shared.ledgers.lock().insert(ns, ledger)),
            Message::Sightings(theirs) => {
                let now = shared.leader.env.now();
                let mut sightings = shared.sightings.lock();
                excerpt = sightings.excerpt(theirs.keys(), now);
                sightings.merge(&theirs, now);
            }
        }
        encode(&excerpt)
    }
}

impl Shared {
    fn leads(&self) -> bool {
        self.leader.observer.lead().is_some()
    }

    fn callers(&self, ns: &NamespaceName) -> Callers {
        self.sightings.lock().of(ns, self.leader.env.now())
    }

    fn record(&self, reports: &[CallReport]) -> Result<(), ReadError> {
        if !self.leads() {
            return Err(ReadError::NoLeader("this member does not lead".to_owned()));
        }

        let state = self.state.load();
        let mut ledgers = self.ledgers.lock();
        for report in reports {
            if let Some(rollout) = state.namespace(&report.ns).and_then(|it| it.active_rollout()) {
                ledger(&mut ledgers, &report.ns, rollout).record(rollout, report);
            }
        }
        Ok(())
    }

    async fn relay(self: Arc<Self>, reports: Vec<CallReport>) -> Result<(), ReadError> {
        for part in reports.chunks(REPORTS_PER_MESSAGE) {
            let message = encode(&Message::Reports(part.to_vec()))?;
            let deliver = async |leader| match leader {
                Leader::This => self.record(part),
                Leader::Other(address) => self.send(&address, message.clone()).await.map(drop),
            };
            self.leader.until_answered(deliver).await?;
        }
        sleep(GATHER).await;
        Ok(())
    }

    async fn share_after_looks(self: Arc<Self>, mut looks: watch::Receiver<Vec<NamespaceName>>) {
        while looks.changed().await.is_ok() {
            let names = looks.borrow_and_update().clone();
            let ledgers = join_all(names.iter().map(|ns| self.share_ledger(ns)));
            tokio::join!(self.exchange_sightings(&names), ledgers);
        }
    }

    async fn share_ledger(&self, ns: &NamespaceName) {
        let ledger =
            self.ledgers.lock().get(ns).filter(|ledger| !ledger.is_empty()).map(CallLedger::for_followers);
        if let Some(ledger) = ledger {
            self.broadcast(&Message::Ledger(ns.clone(), ledger)).await;
        }
    }

    async fn exchange_sightings(&self, names: &[NamespaceName]) {
        let own = self.sightings.lock().excerpt(names.iter(), self.leader.env.now());
        for theirs in self.broadcast(&Message::Sightings(own)).await {
            self.sightings.lock().merge(&theirs, self.leader.env.now());
        }
    }

    /// Returns the responses of the members that respond in time.
    async fn broadcast(&self, message: &Message) -> Vec<Excerpt> {
        let Ok(message) = encode(message) else { return Vec::new() };
        let others = self.leader.observer.others();
        let sending =
            others.iter().map(|address| timeout(EXCHANGE_TIMEOUT, self.send(address, message.clone())));
        join_all(sending).await.into_iter().flatten().flatten().collect()
    }

    async fn send(&self, address: &PeerAddress, message: Bytes) -> Result<Excerpt, ReadError> {
        if self.state.load().schema() < Schema::V9 {
            return Err(ReadError::NoLeader("not all members run release 0.13 yet".to_owned()));
        }

        let answer = |response| match response {
            Response::Callers(answer) => Ok(answer),
            other => Err(other),
        };
        let request = Request::Callers(message);
        let json: Bytes = self.leader.ask(address, Purpose::Client, &request, ANSWER_TIMEOUT, answer).await?;
        serde_json::from_slice(&json).map_err(|error| unreadable(&error))
    }
}

fn ledger<'a>(
    ledgers: &'a mut BTreeMap<NamespaceName, CallLedger>,
    ns: &NamespaceName,
    rollout: &Rollout,
) -> &'a mut CallLedger {
    let ledger = ledgers.entry(ns.clone()).or_insert_with(|| CallLedger::new(rollout));
    if !ledger.is_about(rollout) {
        *ledger = CallLedger::new(rollout);
    }
    ledger
}

fn encode(value: &impl Serialize) -> Result<Bytes, ReadError> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|error| unreadable(&error))
}

fn unreadable(error: &serde_json::Error) -> ReadError {
    ReadError::NoLeader(error.to_string())
}
