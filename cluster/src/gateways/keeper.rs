//! Takes reports, passes them on to the leader, and lets clients wait until all gateways have applied a change.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use kenger_judge::StepReports;
use kenger_state::{Command, NodeRecord, State};
use kenger_types::api::{RolloutDetails, RolloutNow};
use kenger_types::gateway::{Delay, ForgetOutcome, Gateway, GatewayReport, WithDiagnostics};
use kenger_types::{Extended, GatewayName, NamespaceName, Revision};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::known::SILENT_AFTER;
use super::message::{Answer, Condition, Key, KnownReader, Question, Reader};
use super::table::{GATEWAYS_MAX, GatewayTable, REJECTED_MAX};
use super::verdict::Verdicts;
use crate::config::millis;
use crate::error::ReadError;
use crate::leader::{LeadTerm, Leader, LeaderCall, Rounds};
use crate::peer::{PeerAddress, Purpose, Request, Response};
use crate::raft::StateHandle;
use crate::turns::Turns;

/// The leader holds a question about delays for this time, so that the answer comes as soon as there are none. Requests
/// between members must not wait for long, because the number of them under way is limited.
const HOLD_MAX: Duration = Duration::from_millis(500);

/// Most questions about delays that this member asks at the same time. Others wait.
const HELD_MAX: usize = 256;
const HELD_PER_NAMESPACE_MAX: usize = HELD_MAX / 4 * 3;

/// Gateways are asked for reports about the same revision only this often.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(500);

/// Longest wait for the reports that a client has asked for.
const REFRESH_MAX: Duration = Duration::from_millis(300);

/// The leader may take this long for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Notes about clients that cannot report are gathered for this time.
const NOTES_GATHER: Duration = Duration::from_millis(100);

/// The leader sends the list of gateways to the other members this often, so that the next leader can name silent ones.
const SHARE_INTERVAL: Duration = Duration::from_secs(5);

/// A new leader may not know all gateways. They connect to it and report within this time.
const FIRST_REPORTS_WITHIN: Duration = Duration::from_secs(3);

/// Before a gateway is forgotten, it is asked for this many reports, with this time for each. A gateway that has no feed
/// reconnects at least once a second.
const LIVENESS_PROBES: usize = 2;
const LIVENESS_PROBE_WAIT: Duration = Duration::from_millis(750);

/// Longest wait for the followers to forget a gateway. Shorter than [`ANSWER_TIMEOUT`].
const REMOVAL_SHARE_TIMEOUT: Duration = Duration::from_secs(1);

type GatewayList = Arc<Vec<WithDiagnostics<Gateway>>>;

/// Knows the gateways on the leader, and asks the leader on other members. Dropping it ends its tasks.
pub(crate) struct GatewayKeeper {
    shared: Arc<Shared>,
    lists: Rounds<(), GatewayList>,
    _tasks: JoinSet<()>,
}

struct Shared {
    leader: LeaderCall,
    state: StateHandle,
    table: Mutex<GatewayTable>,
    /// Notifies when the table has changed.
    changed: watch::Sender<()>,
    /// Counts the requests for reports. Watch streams pass them on to the gateways.
    wanted: watch::Sender<u64>,
    /// The last revision that reports were wanted for, and the time.
    asked: Mutex<Option<(Revision, Instant)>>,
    held: Semaphore,
    held_by_namespace: Turns<Option<NamespaceName>>,
    /// Clients that were sent data since the last message to the leader.
    notes: Mutex<BTreeMap<Key, Reader>>,
    noted: Notify,
    /// The figures of the active rollouts, while this member leads.
    rollouts: Mutex<BTreeMap<NamespaceName, Extended<RolloutNow, RolloutDetails>>>,
    /// The last term in which this member has led, and the time from which on it knows all gateways.
    complete: Mutex<Option<(LeadTerm, Instant)>>,
    /// See [`GatewayKeeper::can_succeed`].
    has_list: AtomicBool,
    /// Sends the list to the followers after removals.
    removals: Rounds<(), ()>,
}

impl GatewayKeeper {
    /// Spawns the tasks.
    pub(crate) fn start(
        leader: LeaderCall,
        state: StateHandle,
        lead: watch::Receiver<Option<LeadTerm>>,
    ) -> Self {
        let shared = Arc::new_cyclic(|shared| Shared {
            leader,
            state,
            table: Mutex::default(),
            changed: watch::Sender::default(),
            wanted: watch::Sender::default(),
            asked: Mutex::default(),
            held: Semaphore::new(HELD_MAX),
            held_by_namespace: Turns::new(HELD_PER_NAMESPACE_MAX),
            notes: Mutex::default(),
            noted: Notify::new(),
            rollouts: Mutex::default(),
            complete: Mutex::default(),
            has_list: AtomicBool::default(),
            removals: Shared::removal_rounds(Weak::clone(shared)),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&shared).share_while_leading(lead).boxed());
        tasks.spawn(Arc::clone(&shared).send_notes().boxed());
        tasks.spawn(Arc::clone(&shared).fetch_list().boxed());

        let of_lists = Arc::clone(&shared);
        let lists = Rounds::start(move |_| Arc::clone(&of_lists).list());
        Self { shared, lists, _tasks: tasks }
    }

    /// Returns false after the start, until this member knows the gateways and could replace the leader. Otherwise the cluster would
    /// forget silent gateways when all members are restarted one after the other.
    pub(crate) fn can_succeed(&self) -> bool {
        self.shared.has_list.load(Ordering::Relaxed)
    }

    /// Takes the report of a gateway.
    ///
    /// # Errors
    /// There is no leader, or it knows too many gateways already.
    pub(crate) async fn report(&self, report: WithDiagnostics<GatewayReport>) -> Result<(), ReadError> {
        self.shared.ask(&Question::Report(Box::new(report))).await.map(drop)
    }

    /// Lists the gateways. Asks them for new reports, which arrive later.
    ///
    /// # Errors
    /// There is no leader.
    pub(crate) async fn list(&self) -> Result<Vec<WithDiagnostics<Gateway>>, ReadError> {
        self.lists.next(()).await.map(Arc::unwrap_or_clone)
    }

    /// Makes the leader ask all gateways for reports, and waits for them for a moment.
    ///
    /// # Errors
    /// There is no leader.
    pub(crate) async fn refresh(&self) -> Result<(), ReadError> {
        self.shared.ask(&Question::Refresh).await.map(drop)
    }

    /// See [`GatewayTable::forget`].
    ///
    /// # Errors
    /// There is no leader.
    pub(crate) async fn forget(&self, name: &GatewayName, force: bool) -> Result<ForgetOutcome, ReadError> {
        let first = self.forget_silent(name, SILENT_AFTER, force).await?;
        if first.running == 0 {
            return Ok(first);
        }

        // A process that has reported recently may have died since.
        let env = &self.shared.leader.env;
        let began = env.now();
        for _ in 0..LIVENESS_PROBES {
            self.refresh().await?;
            tokio::time::sleep(LIVENESS_PROBE_WAIT).await;
        }

        let mut outcome = self.forget_silent(name, env.now() - began, force).await?;
        outcome.forgotten += first.forgotten;
        Ok(outcome)
    }

    async fn forget_silent(
        &self,
        name: &GatewayName,
        silent_for: Duration,
        force: bool,
    ) -> Result<ForgetOutcome, ReadError> {
        let question = Question::Forget { name: name.clone(), silent_ms: millis(silent_for), force };
        match self.shared.ask(&question).await? {
            Answer::Forgotten(outcome) => Ok(outcome),
            _ => Err(unexpected()),
        }
    }

    /// Returns the present figures of all active rollouts.
    ///
    /// # Errors
    /// There is no leader.
    pub(crate) async fn rollouts(
        &self,
    ) -> Result<BTreeMap<NamespaceName, Extended<RolloutNow, RolloutDetails>>, ReadError> {
        match self.shared.ask(&Question::Rollouts).await? {
            Answer::Rollouts(figures) => Ok(figures),
            _ => Err(unexpected()),
        }
    }

    /// Sets the answer to [`GatewayKeeper::rollouts`] on this leader.
    pub(crate) fn set_rollouts(
        &self,
        figures: BTreeMap<NamespaceName, Extended<RolloutNow, RolloutDetails>>,
    ) {
        *self.shared.rollouts.lock() = figures;
    }

    /// Asks the gateways for reports to this leader, and returns those about a rollout of each of these namespaces.
    pub(crate) async fn step_reports<'a>(
        &self,
        namespaces: impl IntoIterator<Item = &'a NamespaceName>,
    ) -> BTreeMap<NamespaceName, StepReports> {
        self.shared.refresh(self.shared.leader.env.now()).await;
        let now = self.shared.leader.env.now();
        let table = self.shared.table.lock();
        namespaces.into_iter().map(|name| (name.clone(), table.step_reports(name, now))).collect()
    }

    /// Returns the number of gateways that meet the condition, and the other gateways. Waits for them, for at most
    /// `wait` and half a second.
    ///
    /// # Errors
    /// There is no leader.
    pub(crate) async fn delays(
        &self,
        condition: Condition,
        wait: Duration,
    ) -> Result<(u64, Vec<Delay>), ReadError> {
        let _turn = self.shared.held_by_namespace.take(condition.namespace.clone()).await;
        let _place = self.shared.held.acquire().await.map_err(|_| ReadError::Stopping)?;
        let wait_ms = millis(wait.min(HOLD_MAX));
        match self.shared.ask(&Question::Delays { condition, wait_ms }).await? {
            Answer::Delays(done, delays) => Ok((done, delays)),
            _ => Err(unexpected()),
        }
    }

    /// See [`GatewayTable::is_lost`]. Only the leader knows.
    pub(crate) fn is_lost(&self, node: &NodeRecord) -> Option<bool> {
        self.shared.table.lock().is_lost(node)
    }

    /// See [`Verdicts::next`]. A new leader keeps all marks until the gateways have had time to report to it.
    pub(super) fn next_verdict(&self, verdicts: &mut Verdicts, state: &State) -> Option<Command> {
        let now = self.shared.leader.env.now();
        if self.shared.first_reports(now).is_some() {
            return None;
        }
        verdicts.next(state, &self.shared.table.lock().ballots(now), now)
    }

    /// Notes that a client was sent data and may route by it. Gateways that report themselves may be noted, too.
    pub(crate) fn note(&self, reader: Reader) {
        let mut notes = self.shared.notes.lock();
        // Clients with ended tokens must leave room for the others.
        let room = if reader.rejection.is_some() { REJECTED_MAX } else { GATEWAYS_MAX };
        if notes.len() < room {
            notes.insert(reader.key(), reader);
            self.shared.noted.notify_one();
        }
    }

    /// Returns whether this member has the client in its list, which on a follower is some seconds old.
    pub(crate) fn knows(&self, reader: &Reader) -> bool {
        self.shared.table.lock().contains(&reader.key())
    }

    /// Notifies when gateways shall report at once.
    pub(crate) fn wanted(&self) -> watch::Receiver<u64> {
        self.shared.wanted.subscribe()
    }

    /// Answers another member.
    ///
    /// # Errors
    /// This member does not lead, or does not understand the question.
    pub(crate) async fn answer(&self, question: &[u8]) -> Result<Bytes, ReadError> {
        let question =
            serde_json::from_slice(question).map_err(|error| ReadError::NoLeader(error.to_string()))?;
        let answer = self.shared.answer(&question).await?;
        serde_json::to_vec(&answer).map(Bytes::from).map_err(|error| ReadError::NoLeader(error.to_string()))
    }
}

impl Shared {
    async fn list(self: Arc<Self>) -> Result<GatewayList, ReadError> {
        let (mut gateways, mut after) = (Vec::new(), None);
        loop {
            let Answer::Gateways(part, last) = self.ask(&Question::List(after)).await? else {
                return Err(unexpected());
            };
            gateways.extend(part);
            if last.is_none() {
                return Ok(Arc::new(gateways));
            }
            after = last;
        }
    }

    /// Answers a question on the leader.
    async fn ask(&self, question: &Question) -> Result<Answer, ReadError> {
        self.leader.until_answered(|leader| self.ask_once(leader, question)).await
    }

    async fn ask_once(&self, leader: Leader, question: &Question) -> Result<Answer, ReadError> {
        match leader {
            Leader::This => self.answer(question).await,
            Leader::Other(address) => self.ask_member(&address, question).await,
        }
    }

    async fn ask_member(&self, address: &PeerAddress, question: &Question) -> Result<Answer, ReadError> {
        let json = serde_json::to_vec(question).map_err(|error| ReadError::NoLeader(error.to_string()))?;
        let answer = |response| match response {
            Response::Gateways(answer) => Ok(answer.and_then(|answer: Bytes| {
                serde_json::from_slice(&answer).map_err(|error| ReadError::NoLeader(error.to_string()))
            })),
            other => Err(other),
        };
        self.leader
            .ask(address, Purpose::Client, &Request::Gateways(json.into()), ANSWER_TIMEOUT, answer)
            .await
    }

    async fn answer(&self, question: &Question) -> Result<Answer, ReadError> {
        let now = self.leader.env.now();
        let leads = self.leader.observer.lead().is_some();
        if let Question::Known(readers) = question {
            self.adopt(readers);
            return Ok(Answer::Noted);
        }
        if !leads {
            return Err(ReadError::NoLeader("this member does not lead".to_owned()));
        }
        match question {
            Question::Report(report) => {
                let mut report = WithDiagnostics::clone(report);
                // A revision that this leader has not reached may belong to another history, for example after the only member
                // was started from an old copy of its directory.
                if report.revision > self.state.load().revision() {
                    report.inner.revision = Revision(0);
                }
                let has_stopped = report.stopped;
                let has_room = self.table.lock().report(report, now);
                self.changed.send_replace(());
                if has_stopped {
                    self.share_removal().await;
                }
                if has_room { Ok(Answer::Noted) } else { Err(ReadError::TooMany(GATEWAYS_MAX)) }
            }
            Question::Readers(readers) => {
                let mut table = self.table.lock();
                readers.iter().for_each(|reader| table.note(reader.clone(), now));
                drop(table);
                self.changed.send_replace(());
                Ok(Answer::Noted)
            }
            Question::List(after) => {
                let newest = self.state.load().revision();
                let (gateways, last) = self.table.lock().list(after.as_ref(), newest, now);
                Ok(Answer::Gateways(gateways, last))
            }
            Question::Delays { condition, wait_ms } => {
                let until = now + Duration::from_millis(*wait_ms).min(HOLD_MAX);
                let (done, delays) = self.hold(condition, until).await;
                Ok(Answer::Delays(done, delays))
            }
            Question::AllKnown => Ok(Answer::Known(self.table.lock().known(now))),
            Question::Rollouts => Ok(Answer::Rollouts(self.rollouts.lock().clone())),
            Question::Refresh => {
                self.refresh(now).await;
                Ok(Answer::Noted)
            }
            Question::Forget { name, silent_ms, force } => {
                let outcome = self.table.lock().forget(name, Duration::from_millis(*silent_ms), *force, now);
                if outcome.forgotten > 0 {
                    tracing::info!(gateway = %name, force = *force, "an operator has removed a gateway");
                    self.changed.send_replace(());
                    self.share_removal().await;
                }
                Ok(Answer::Forgotten(outcome))
            }
            Question::Known(_) => Ok(Answer::Noted),
        }
    }

    fn adopt(&self, readers: &[KnownReader]) {
        self.has_list.store(true, Ordering::Relaxed);
        // The leader knows more than an earlier one.
        if self.leader.observer.lead().is_none() {
            self.table.lock().adopt(readers, self.leader.env.now());
        }
    }

    /// Asks the leader for the list of gateways, until this member has it.
    async fn fetch_list(self: Arc<Self>) {
        while !self.has_list.load(Ordering::Relaxed) {
            match self.ask(&Question::AllKnown).await {
                Ok(Answer::Known(readers)) => self.adopt(&readers),
                Err(ReadError::Stopping) => return,
                _ => {}
            }
        }
    }

    /// Waits until all gateways meet the condition, or until this time.
    async fn hold(&self, condition: &Condition, until: Instant) -> (u64, Vec<Delay>) {
        let mut changed = self.changed.subscribe();
        loop {
            // Marked as seen before the table is read, so that no report is missed.
            changed.borrow_and_update();
            let now = self.leader.env.now();
            let (done, mut delays) = self.table.lock().delays(condition, now);
            delays.extend(self.first_reports(now));
            if delays.is_empty() || now >= until {
                return (done, delays);
            }
            self.ask_for_reports(condition.revision, now);
            let _ = timeout_at(until, changed.changed()).await;
        }
    }

    /// Asks the gateways for reports, and waits until they have arrived. Ignores slow gateways.
    async fn refresh(&self, now: Instant) {
        let mut changed = self.changed.subscribe();
        let asked_at = self.ask_for_reports(self.state.load().revision(), now);
        loop {
            changed.borrow_and_update();
            if self.table.lock().have_all_reported_since(asked_at) {
                return;
            }
            if timeout_at(now + REFRESH_MAX, changed.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Asks the gateways for reports, unless they were just asked for the same revision. Otherwise clients that wait for a
    /// silent gateway would keep all others busy. Returns the time of the last question.
    fn ask_for_reports(&self, revision: Revision, now: Instant) -> Instant {
        let mut asked = self.asked.lock();
        match *asked {
            Some((last, at)) if revision <= last && now - at < ASK_AGAIN_AFTER => at,
            _ => {
                *asked = Some((revision, now));
                self.wanted.send_modify(|count| *count += 1);
                now
            }
        }
    }

    /// Returns this member as a delay while gateways may be missing in its table.
    fn first_reports(&self, now: Instant) -> Option<Delay> {
        let is_complete = self.leader.observer.lead().is_some_and(|term| self.complete_at(term, now) <= now);
        let gateway = GatewayName::lossy(&format!("member {}", self.leader.observer.id()));
        let reason = "has just become the leader, and gateways are reporting to it".to_owned();
        (!is_complete).then_some(Delay { gateway, reason })
    }

    /// Returns the time from which on this leader knows all gateways.
    fn complete_at(&self, term: LeadTerm, now: Instant) -> Instant {
        let mut complete = self.complete.lock();
        match *complete {
            Some((known, at)) if known == term => at,
            _ => complete.insert((term, now + FIRST_REPORTS_WITHIN)).1,
        }
    }

    /// Sends the list of gateways to the other members while this member leads.
    async fn share_while_leading(self: Arc<Self>, mut lead: watch::Receiver<Option<LeadTerm>>) {
        loop {
            let Some(term) = *lead.borrow_and_update() else {
                if lead.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let now = self.leader.env.now();
            self.complete_at(term, now);
            self.share(now).await;
            if let Ok(Err(_)) = timeout_at(now + SHARE_INTERVAL, lead.changed()).await {
                return;
            }
        }
    }

    /// Sends the list after a gateway was removed, so that the next leader does not wait for that gateway. Concurrent removals
    /// use one message. A follower that misses it gets the list again within [`SHARE_INTERVAL`].
    async fn share_removal(&self) {
        let _ = timeout(REMOVAL_SHARE_TIMEOUT, self.removals.next(())).await;
    }

    fn removal_rounds(shared: Weak<Self>) -> Rounds<(), ()> {
        Rounds::start(move |_| {
            let shared = shared.upgrade();
            async move {
                let shared = shared.ok_or(ReadError::Stopping)?;
                let _ = timeout(REMOVAL_SHARE_TIMEOUT, shared.share(shared.leader.env.now())).await;
                Ok(())
            }
        })
    }

    async fn share(&self, now: Instant) {
        let question = Question::Known(self.table.lock().known(now));
        let others = self.leader.observer.others();
        join_all(others.iter().map(|address| self.ask_member(address, &question))).await;
    }

    /// Sends notes to the leader, those of a short time in one message.
    async fn send_notes(self: Arc<Self>) {
        loop {
            self.noted.notified().await;
            tokio::time::sleep(NOTES_GATHER).await;
            let readers: Vec<_> = std::mem::take(&mut *self.notes.lock()).into_values().collect();
            if let Err(error) = self.ask(&Question::Readers(readers)).await {
                tracing::debug!(%error, "the leader did not get the notes about gateways");
            }
        }
    }
}

fn unexpected() -> ReadError {
    ReadError::NoLeader("the leader sent an unexpected response".to_owned())
}
