//! Counts the one final [`Outcome`] of an attempt: in the stats of the node's version, and in the meter of an active rollout.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use kenger_judge::Attempt;
use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use crate::routing::{Endpoint, SharedBadUsers, TrafficCounters, final_outcome};

/// A shorter silence is recorded only when it ends, so that fast requests set no timer.
pub(super) const SILENCE_TIMER_MIN: Duration = Duration::from_millis(250);

pub(super) struct AttemptOutcome<'a> {
    pub(super) began: Instant,
    counters: Option<&'a TrafficCounters>,
    /// The place of a sticky user, and the users with bad responses. Only leaders of release 0.3 read them.
    user: Option<(u16, &'a SharedBadUsers)>,
    status: Cell<Option<u16>>,
    is_finished: Cell<bool>,
    /// Boxed, so that idle connections need no memory for it.
    metered: RefCell<Option<Box<Metered>>>,
}

/// An attempt that a rollout counts.
struct Metered {
    attempt: Attempt,
    /// `None` while the gateway waits for the client.
    silent_since: Option<Instant>,
}

impl<'a> AttemptOutcome<'a> {
    /// Counts the attempt.
    pub(super) fn begin(
        began: Instant,
        counters: Option<&'a TrafficCounters>,
        user: Option<(u16, &'a SharedBadUsers)>,
        attempt: Option<Attempt>,
    ) -> Self {
        counters.inspect(|counters| counters.requests.increment());
        let metered = attempt.map(|attempt| Box::new(Metered { attempt, silent_since: None }));
        Self {
            began,
            counters,
            user,
            status: Cell::new(None),
            is_finished: Cell::new(false),
            metered: RefCell::new(metered),
        }
    }

    /// Notes that the gateway waits for the node, which has been silent since this time. Returns the length of the silence at
    /// which [`AttemptOutcome::record_silence`] is due, if ever.
    pub(super) fn await_node(&self, since: Instant) -> Option<Duration> {
        let mut metered = self.metered.borrow_mut();
        let metered = metered.as_mut()?;
        metered.silent_since = Some(since);
        metered.attempt.next_bound().map(|bound| bound.max(SILENCE_TIMER_MIN))
    }

    /// Ends a wait that began with [`AttemptOutcome::await_node`], if there is one.
    pub(super) fn record_silence(&self) {
        if let Some(metered) = &mut *self.metered.borrow_mut()
            && let Some(since) = metered.silent_since.take()
        {
            metered.attempt.record_silence(since.elapsed());
        }
    }

    pub(super) fn record_head(&self, status: u16, now: Instant) {
        self.status.set(Some(status));
        self.counters.inspect(|counters| counters.heads.record(now - self.began));
        if let Some(metered) = &mut *self.metered.borrow_mut() {
            metered.attempt.record_head(status);
        }
    }

    /// Records the result of the retry on the stable version.
    pub(super) fn record_retry(&self, has_failed: bool) {
        if let Some(metered) = &mut *self.metered.borrow_mut() {
            metered.attempt.record_retry(has_failed);
        }
    }

    /// Counts the outcome; later calls have no effect. See [`final_outcome`] for `transfer`.
    pub(super) fn finish(&self, transfer: Outcome, endpoint: &Endpoint) {
        if self.is_finished.replace(true) {
            return;
        }

        let outcome = final_outcome(self.status.get(), transfer);
        self.counters.inspect(|counters| counters.count(outcome));
        self.user.inspect(|(place, users)| users.insert(*place, outcome));
        if let Some(metered) = self.metered.take() {
            metered.attempt.finish(outcome, &endpoint.authority);
        }
    }
}

/// The task of an evicted client connection is dropped. Its request must not look like one that hangs forever.
impl Drop for AttemptOutcome<'_> {
    fn drop(&mut self) {
        if let Some(metered) = self.metered.get_mut().take() {
            metered.attempt.finish(final_outcome(self.status.get(), Outcome::Abandoned), "an unknown node");
        }
    }
}
