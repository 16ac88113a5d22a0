//! Counts the one final [`Outcome`] of an attempt: in the stats of the node's version, and in the meter of an active rollout.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use kenger_judge::Attempt;
use kenger_types::Reason;
use kenger_types::outcome::Outcome;
use tokio::time::Instant;

use super::form::is_sent_back;
use crate::head::RequestHead;
use crate::proxy::dispatch::{Destination, ResponseTimeout};
use crate::routing::{Endpoint, TrafficCounters, VersionSlot};

/// A shorter silence is recorded only when it ends, so that fast requests set no timer.
pub(super) const SILENCE_TIMER_MIN: Duration = Duration::from_millis(250);

/// Identifies the stats in which an attempt counts.
pub(super) struct Account {
    pub(super) destination: Rc<Destination>,
    pub(super) version: VersionSlot,
    pub(super) worker: usize,
    /// The shares of the split have chosen the version.
    pub(super) is_drawn: bool,
}

impl Account {
    fn counters(&self) -> Option<&TrafficCounters> {
        self.destination.table.traffic.of(self.version, self.worker, self.is_drawn)
    }

    /// Returns whether the route expects silence, so that its requests are never late.
    fn is_untimed(&self) -> bool {
        self.destination.timeout == ResponseTimeout::Off
    }
}

pub(super) struct AttemptOutcome {
    pub(super) began: Instant,
    account: Account,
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

impl AttemptOutcome {
    /// Counts the attempt.
    pub(super) fn begin(began: Instant, account: Account, attempt: Option<Attempt>) -> Self {
        account.counters().inspect(|counters| counters.requests.increment());
        let metered = attempt.map(|attempt| Box::new(Metered { attempt, silent_since: None }));
        Self {
            began,
            account,
            status: Cell::new(None),
            is_finished: Cell::new(false),
            metered: RefCell::new(metered),
        }
    }

    /// Returns whether a rollout counts the attempt.
    pub(super) fn is_metered(&self) -> bool {
        self.metered.borrow().is_some()
    }

    pub(super) fn is_upgrade(&self) -> bool {
        self.status.get() == Some(http::StatusCode::SWITCHING_PROTOCOLS.as_u16())
    }

    /// Notes that the gateway waits for the node, which has been silent since this time. Returns the length of the silence at
    /// which [`AttemptOutcome::record_silence`] is due, if ever.
    pub(super) fn await_node(&self, since: Instant) -> Option<Duration> {
        let mut metered = self.metered.borrow_mut();
        let metered = metered.as_mut().filter(|_| !self.account.is_untimed())?;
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

    pub(super) fn record_head(&self, now: Instant) {
        if !self.account.is_untimed() {
            self.account.counters().inspect(|counters| counters.heads.record(now - self.began));
        }
    }

    pub(super) fn record_status(&self, status: u16) {
        self.status.set(Some(status));
        if let Some(metered) = &mut *self.metered.borrow_mut() {
            metered.attempt.record_head(status);
        }
    }

    /// Records whether a redirect leads back to the form.
    #[cold]
    pub(super) fn record_redirect(&self, request: &RequestHead, response: &[u8]) {
        if let Some(metered) = &mut *self.metered.borrow_mut()
            && is_sent_back(request, response)
        {
            metered.attempt.record_sent_back();
        }
    }

    /// Records the result of the retry on the stable version.
    pub(super) fn record_retry(&self, has_failed: bool) {
        if let Some(metered) = &mut *self.metered.borrow_mut() {
            metered.attempt.record_retry(has_failed);
        }
    }

    /// Counts the outcome; later calls have no effect. See [`Outcome::of_request`] for `transfer`.
    pub(super) fn finish(&self, transfer: Outcome, endpoint: &Endpoint) {
        if self.is_finished.replace(true) {
            return;
        }

        let Some(outcome) = self.judge(transfer) else { return self.dismiss() };
        if outcome != Outcome::Success {
            self.account.counters().inspect(|counters| counters.count(outcome));
        }
        if let Some(metered) = self.metered.take() {
            metered.attempt.finish(outcome, &endpoint.authority);
        }
    }

    /// Counts a server failure that the status hides. Must precede [`AttemptOutcome::record_status`].
    #[cold]
    pub(super) fn fail(&self, fault: Reason, endpoint: &Endpoint) {
        if let Some(metered) = &mut *self.metered.borrow_mut() {
            metered.attempt.record_fault(fault);
        }
        self.finish(Outcome::ServerError, endpoint);
    }

    /// Leaves it to the caller to finish the attempt in the rollout's meter.
    pub(super) fn take_metered(&self) -> Option<Attempt> {
        self.metered.take().map(|metered| metered.attempt)
    }

    /// Ends an attempt that says nothing about its version. It has no outcome, so it is evidence neither of failure nor of success.
    pub(super) fn dismiss(&self) {
        self.is_finished.set(true);
        if let Some(metered) = self.metered.take() {
            metered.attempt.dismiss();
        }
    }

    fn judge(&self, transfer: Outcome) -> Option<Outcome> {
        let outcome = Outcome::of_request(self.status.get(), transfer);
        (outcome != Outcome::Abandoned || !self.account.is_untimed()).then_some(outcome)
    }
}

/// The task of an evicted client connection is dropped. Its request must not look like one that hangs forever.
impl Drop for AttemptOutcome {
    fn drop(&mut self) {
        let Some(metered) = self.metered.get_mut().take() else { return };
        match self.judge(Outcome::Abandoned) {
            Some(outcome) => metered.attempt.finish(outcome, "an unknown node"),
            None => metered.attempt.dismiss(),
        }
    }
}
