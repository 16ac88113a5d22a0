//! The requests that wait for a node of one namespace, and the pace at which they may try again. Reads no clock.
//!
//! Each *round* queues the requests that have failed since the last one, and gives them turns, oldest first. Only
//! [`TURNS`] requests have a turn at a time, so a node that returns gets them as fast as it responds. Without a node, each try
//! fails immediately and the round is soon over.
//!
//! Long polls would keep their turns. So a [`Schedule`] adds turns whenever the responses fall behind it.

use std::collections::BTreeMap;
use std::task::Waker;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Further requests fail immediately.
const WAITING_MAX: usize = 4_096;
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// Those of two gateways fit into an nginx with 128 connections, which needs two for each request. A node that responds
/// within 50 ms gets 1,000 requests in two seconds.
const TURNS: usize = 24;
/// The time in which all queued requests get their turn. The manual promises ten seconds.
const SCHEDULE_LENGTH: Duration = Duration::from_secs(9);
/// The slowest pace, which applies to a short queue.
const TURN_INTERVAL_MAX: Duration = Duration::from_millis(100);
/// Fast responses get ahead of the schedule by at most this time, which is how long later long polls can stall the queue.
const LEAD_MAX: Duration = Duration::from_secs(1);

/// Orders requests by their first wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

#[derive(Debug, Default)]
pub(crate) struct HoldQueue(Mutex<State>);

/// A ticket that is in neither map has a turn.
#[derive(Debug, Default)]
struct State {
    tickets: u64,
    /// These wait for the next round.
    failed: BTreeMap<Ticket, Waker>,
    /// These wait for a turn.
    queued: BTreeMap<Ticket, Waker>,
    /// At most [`TURNS`]. The schedule's turns do not count, but free one when they end, so the allowance grows by them.
    turns_taken: usize,
    next_round: Option<Instant>,
    schedule: Option<Schedule>,
}

/// Spreads the turns of the queued requests evenly up to its end.
#[derive(Debug)]
struct Schedule {
    next_turn: Instant,
    end: Instant,
}

impl HoldQueue {
    /// Returns the number of waiting requests.
    pub(crate) fn waiting(&self) -> usize {
        self.lock().waiting()
    }

    /// Lets a new request wait for the next round. It must finally call [`Self::leave`]. Returns `None` if the queue is full.
    pub(crate) fn join(&self, has_node: bool, now: Instant) -> Option<Ticket> {
        let mut state = self.lock();
        // Those with a turn may come back.
        if state.waiting() + state.turns_taken >= WAITING_MAX {
            return None;
        }

        state.tickets += 1;
        let ticket = Ticket(state.tickets);
        state.fail(ticket, has_node);
        // The request had no turn to end. But without a node, long polls of an earlier gap must give theirs up.
        if !has_node {
            state.end_turn(now);
        }
        Some(ticket)
    }

    /// Ends the turn of a failed try, and lets the request wait for the next round.
    pub(crate) fn retry(&self, ticket: Ticket, has_node: bool, now: Instant) {
        let mut state = self.lock();
        state.fail(ticket, has_node);
        state.end_turn(now);
    }

    /// Returns `None` if it is the request's turn. Otherwise it must ask again when it is woken, or at the returned time.
    pub(crate) fn poll_turn(&self, ticket: Ticket, waker: &Waker, now: Instant) -> Option<Instant> {
        let state = &mut *self.lock();
        if state.next_round.is_none_or(|at| at <= now) {
            state.next_round = Some(now + ROUND_INTERVAL);
            state.queued.append(&mut state.failed);
            state.give_turns(now);
        }

        state.queued.get_mut(&ticket).or_else(|| state.failed.get_mut(&ticket))?.clone_from(waker);
        state.next_round
    }

    pub(crate) fn leave(&self, ticket: Ticket, now: Instant) {
        let mut state = self.lock();
        if state.queued.remove(&ticket).is_none() && state.failed.remove(&ticket).is_none() {
            state.end_turn(now);
        } else if state.queued.is_empty() {
            state.schedule = None;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn waiting(&self) -> usize {
        self.failed.len() + self.queued.len()
    }

    /// The schedule starts only once there is a node.
    fn fail(&mut self, ticket: Ticket, has_node: bool) {
        self.failed.insert(ticket, Waker::noop().clone());
        self.schedule.take_if(|_| !has_node);
    }

    fn end_turn(&mut self, now: Instant) {
        self.turns_taken = self.turns_taken.saturating_sub(1);
        self.give_turns(now);
    }

    fn give_turns(&mut self, now: Instant) {
        while let Some(oldest) = self.queued.first_entry() {
            if self.turns_taken < TURNS {
                self.turns_taken += 1;
            } else if now < self.schedule.get_or_insert_with(|| Schedule::new(now)).next_turn {
                return;
            }

            oldest.remove().wake();
            if let Some(schedule) = &mut self.schedule {
                schedule.count_turn(self.queued.len(), now);
            }
        }
        self.schedule = None;
    }
}

impl Schedule {
    fn new(now: Instant) -> Self {
        Self { next_turn: now + TURN_INTERVAL_MAX, end: now + SCHEDULE_LENGTH }
    }

    fn count_turn(&mut self, still_queued: usize, now: Instant) {
        let turns = u32::try_from(still_queued.max(1)).unwrap_or(u32::MAX);
        let interval = self.end.saturating_duration_since(self.next_turn) / turns;
        self.next_turn = (self.next_turn + interval.min(TURN_INTERVAL_MAX)).min(now + LEAD_MAX);
    }
}

#[cfg(test)]
mod tests;
