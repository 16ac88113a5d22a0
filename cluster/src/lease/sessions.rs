//! Keeps the leases while this member leads, in step with the applied state.
//!
//! One short lock guards three things that must fit together: the applied state, the table that was built
//! from it, and the session that the table belongs to. No code waits while it holds the lock.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use kenger_state::{Command, LeaseEffect, State};
use kenger_types::NodeId;
use parking_lot::{Mutex, MutexGuard};

use super::clock::{LeaseClock, LeaseTime};
use super::table::{LeaseStats, LeaseTable, Liveness, ProposedExpiry};
use crate::config::{LeaseTimes, millis};
use crate::env::Env;
use crate::feed::FeedFilter;
use crate::leader::LeadTerm;
use crate::outcome::NodeAges;

/// Most nodes in one `Expire` command.
pub(super) const EXPIRE_MAX_NODES: usize = 1_000;

/// `Expire` is the clock of the replicated state. While the state remembers nodes that left, one is proposed
/// at least this often, without nodes if none expired.
const EXPIRE_EVERY: Duration = Duration::from_secs(60 * 60);

/// Most leases that are looked up for a list of nodes under one lock.
const LOOKUP_MAX_NODES: usize = 1_000;

/// The leases of a member. There are none while it does not lead.
pub(crate) struct LeaseSessions {
    env: Env,
    times: LeaseTimes,
    inner: Mutex<Inner>,
    /// Number of the open session, or 0. Changed under the lock, and read without it.
    current: AtomicU64,
}

struct Inner {
    /// The applied state.
    state: Arc<State>,
    open: Option<OpenSession>,
    /// The expiries that the last session proposed and that may still be committed in its term.
    left: Option<(LeadTerm, Vec<ProposedExpiry>)>,
    /// Sessions since the start of the member.
    sessions: u64,
    /// Number of [`Pause`]s that are held.
    pauses: usize,
}

struct OpenSession {
    session: Session,
    clock: LeaseClock,
    table: LeaseTable,
    /// Time of the last proposed expiry, or of the beginning of the session if there was none.
    expired_at: LeaseTime,
}

impl OpenSession {
    /// Returns true if the state needs an expiry, perhaps without nodes, to forget old records.
    fn is_forgetting_due(&self, state: &State, at: LeaseTime) -> bool {
        state.has_overdue_records()
            || (state.has_temporary_records() && at >= self.expired_at.after(EXPIRE_EVERY))
    }
}

/// Identifies one table of leases. A session belongs to one term, and is never opened again after it was
/// closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Session {
    number: u64,
    /// The term in which this member leads.
    pub(super) term: LeadTerm,
}

/// While a pause is held, no heartbeat is acknowledged and no node expires. If the member still leads after
/// that, a new session begins, with a full time to live for every node.
#[derive(Debug)]
#[must_use = "dropping the pause ends it"]
pub(crate) struct Pause {
    sessions: Arc<LeaseSessions>,
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.sessions.lock().pauses -= 1;
    }
}

impl LeaseSessions {
    /// Begins for a member that has applied `state`.
    pub(crate) fn new(env: Env, times: LeaseTimes, state: Arc<State>) -> Self {
        let inner = Inner { state, open: None, left: None, sessions: 0, pauses: 0 };
        Self { env, times, inner: Mutex::new(inner), current: AtomicU64::new(0) }
    }

    /// Follows an applied command. `state` is the state after it. Called from within `apply`, in order and
    /// before the proposer is answered, so it must not wait.
    pub(crate) fn observe(&self, state: &Arc<State>, effects: &[LeaseEffect]) {
        let mut inner = self.lock();
        let before = std::mem::replace(&mut inner.state, Arc::clone(state));
        if let Some(open) = &mut inner.open
            && !effects.is_empty()
        {
            let at = self.lease_time(&mut open.clock);
            for effect in effects {
                open.table.observe(*effect, at, self.env.now());
            }
        }
        drop(inner);
        drop(before);
    }

    /// Follows a snapshot that has replaced the state. Closes the session, because its table cannot follow.
    pub(crate) fn replaced(&self, state: &Arc<State>) {
        let mut inner = self.lock();
        let before = std::mem::replace(&mut inner.state, Arc::clone(state));
        let closed = self.close_open(&mut inner);
        drop(inner);
        drop((before, closed));
    }

    /// Returns the session of `term` with the applied state, and begins it if necessary. `None` during a
    /// [`Pause`], or if `term` is over.
    pub(super) fn open(&self, term: LeadTerm) -> Option<(Session, Arc<State>)> {
        let mut inner = self.lock();
        if inner.pauses > 0 || inner.open.as_ref().is_some_and(|open| open.session.term > term) {
            return None;
        }
        let session = match &inner.open {
            Some(open) if open.session.term == term => open.session,
            _ => {
                let _closed = self.close_open(&mut inner);
                self.begin(&mut inner, term)
            }
        };
        Some((session, Arc::clone(&inner.state)))
    }

    fn begin(&self, inner: &mut Inner, term: LeadTerm) -> Session {
        inner.sessions += 1;
        let session = Session { number: inner.sessions, term };
        let mut clock = LeaseClock::start(self.env.now(), self.times.tick);
        let began_at = self.lease_time(&mut clock);
        let mut table = LeaseTable::full(&inner.state, began_at, self.env.now(), self.times);
        // An expiry that an earlier session of the same term proposed may still be committed.
        if let Some((_, proposed)) = inner.left.take().filter(|(of, _)| *of == term) {
            table.mark_again(&proposed);
        }
        inner.open = Some(OpenSession { session, clock, table, expired_at: began_at });
        self.current.store(session.number, Ordering::SeqCst);
        tracing::info!(
            term = term.0,
            nodes = inner.state.total_counts().0,
            "this member leads; every node has its full time to live from now on"
        );
        session
    }

    /// Closes the session, because this member no longer leads.
    pub(super) fn close(&self) {
        let mut inner = self.lock();
        let closed = self.close_open(&mut inner);
        drop(inner);
        drop(closed);
    }

    /// Closes the session, and opens none while the pause is held.
    pub(super) fn pause(self: &Arc<Self>) -> Pause {
        let mut inner = self.lock();
        inner.pauses += 1;
        let closed = self.close_open(&mut inner);
        drop(inner);
        drop(closed);
        Pause { sessions: Arc::clone(self) }
    }

    /// Closes the session. The caller drops the result after it has released the lock, because that takes
    /// long.
    fn close_open(&self, inner: &mut Inner) -> impl Sized + use<> {
        self.current.store(0, Ordering::SeqCst);
        let closed = inner.open.take();
        if let Some(open) = &closed {
            inner.left = Some((open.session.term, open.table.proposed()));
        }
        closed
    }

    pub(super) fn times(&self) -> &LeaseTimes {
        &self.times
    }

    /// Returns true if the session is still open.
    pub(super) fn is_current(&self, session: Session) -> bool {
        self.current.load(Ordering::SeqCst) == session.number
    }

    /// Records heartbeats. `None` if the session is over.
    pub(super) fn renew(&self, session: Session, ids: &[Option<NodeId>]) -> Option<Vec<Liveness>> {
        self.with(session, |open| {
            let (at, now) = (self.lease_time(&mut open.clock), self.env.now());
            let renew =
                |id: &Option<NodeId>| id.map_or(Liveness::Unknown, |id| open.table.renew(id, at, now));
            ids.iter().map(renew).collect()
        })
    }

    /// Returns the current liveness of nodes. `None` if the session is over.
    pub(super) fn liveness(&self, session: Session, ids: &[NodeId]) -> Option<Vec<Liveness>> {
        self.with(session, |open| ids.iter().map(|id| open.table.liveness(*id)).collect())
    }

    /// Counts a tick, and returns true if an expiry must be proposed. `counts` is explained at
    /// [`LeaseClock::tick`].
    pub(super) fn tick(&self, session: Session, counts: bool) -> bool {
        let state = Arc::clone(&self.lock().state);
        let is_due = self.with(session, |open| {
            open.clock.tick(self.env.now(), counts);
            let at = self.lease_time(&mut open.clock);
            open.table.is_due(at) || open.is_forgetting_due(&state, at)
        });
        is_due.unwrap_or(false)
    }

    /// Returns the next expiry to propose in this session. See [`LeaseTable::expire`].
    pub(super) fn expire(&self, session: Session) -> Option<Command> {
        let state = Arc::clone(&self.lock().state);
        self.with(session, |open| {
            let at = self.lease_time(&mut open.clock);
            let without_nodes = || Command::Expire { offline: Vec::new(), delete: Vec::new() };
            let expiry = open
                .table
                .expire(at, EXPIRE_MAX_NODES)
                .or_else(|| open.is_forgetting_due(&state, at).then(without_nodes));
            if expiry.is_some() {
                open.expired_at = at;
            }
            expiry
        })?
    }

    /// Returns true if the table has not yet observed the effect of an expiry that was proposed.
    pub(super) fn has_open_expiries(&self, session: Session) -> bool {
        self.with(session, |open| open.table.has_open_expiries()).unwrap_or(false)
    }

    /// Returns the last heartbeat of each node in this session, in milliseconds since 1970. Computed from the
    /// monotonic clock and the current wall clock. `None` if the session is over.
    pub(super) fn last_heard(&self, session: Session, filter: &FeedFilter) -> Option<HashMap<NodeId, u64>> {
        let state = Arc::clone(&self.lock().state);
        let wanted = filter.namespaces_in(&state);
        let ids: Vec<NodeId> =
            wanted.flat_map(|namespace| state.nodes_of(namespace.id)).map(|node| node.id).collect();
        let (now, unix_ms) = (self.env.now(), self.env.unix_ms());
        let mut heard_at_ms = HashMap::with_capacity(ids.len());
        for ids in ids.chunks(LOOKUP_MAX_NODES) {
            self.with(session, |open| {
                for id in ids {
                    if let Some(heard) = open.table.last_heard(*id) {
                        let age = now.saturating_duration_since(heard);
                        let age_ms = millis(age);
                        heard_at_ms.insert(*id, unix_ms.saturating_sub(age_ms));
                    }
                }
            })?;
        }
        Some(heard_at_ms)
    }

    /// Omits unknown nodes. `None` if the session is over.
    pub(super) fn ages(&self, session: Session, ids: &[NodeId]) -> Option<Vec<NodeAges>> {
        let now = self.env.now();
        self.with(session, |open| ids.iter().filter_map(|id| open.table.ages(*id, now)).collect())
    }

    /// Returns counts for metrics. `None` if no session is open.
    pub(super) fn stats(&self) -> Option<LeaseStats> {
        let inner = self.lock();
        let open = inner.open.as_ref()?;
        Some(LeaseStats { given_back: open.clock.given_back(), ..open.table.stats() })
    }

    fn lease_time(&self, clock: &mut LeaseClock) -> LeaseTime {
        if mutant::is(Mutant::WallClockLeases) {
            return LeaseTime::START.after(Duration::from_millis(self.env.unix_ms()));
        }
        clock.read(self.env.now())
    }

    fn with<T>(&self, session: Session, act: impl FnOnce(&mut OpenSession) -> T) -> Option<T> {
        let mut inner = self.lock();
        inner.open.as_mut().filter(|open| open.session == session).map(act)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl std::fmt::Debug for LeaseSessions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LeaseSessions")
    }
}
