//! The sums of one cohort, path pattern or check.

use std::borrow::Cow;
use std::collections::BTreeSet;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::outcome::{Counter, Counts, LATENCY_BOUNDS, Outcome};
use kenger_types::step_report::OutcomeDetail;

use super::meter::SAMPLE_REQUESTS;
use super::signal::{OVERDUE_BOUND, Signal, requests, successes};
use crate::Arm;

/// Counts of both versions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Arms {
    pub(crate) canary: Counts,
    pub(crate) stable: Counts,
}

impl Arms {
    pub(crate) fn add(&mut self, canary: &Counts, stable: &Counts) {
        self.canary.add(canary);
        self.stable.add(stable);
    }

    pub(crate) fn requests(&self) -> f64 {
        requests(&self.canary) + requests(&self.stable)
    }

    fn since(&self, earlier: &Self) -> Self {
        Self { canary: self.canary.since(&earlier.canary), stable: self.stable.since(&earlier.stable) }
    }
}

/// The requests of a cohort, a path pattern or a check.
#[derive(Debug, Clone, Default)]
pub(crate) struct Account {
    /// As reported: of the step for a cohort, otherwise of the rollout.
    pub(crate) reported: Arms,
    /// Since the evidence window began, usually with the step.
    pub(crate) window: Arms,
    /// Since the previous observation.
    pub(crate) latest: Arms,
    /// Requests to the stable version in earlier steps.
    pub(crate) baseline: Counts,
    /// For a cohort, the requests of all cohorts in those steps.
    pub(crate) baseline_of: f64,
    /// For a path pattern, requests to the stable version before the rollout.
    pub(crate) history: Counts,
    /// For a path pattern or a check.
    pub(crate) details: Vec<OutcomeDetail>,
    /// By [`Arm`].
    pub(crate) statuses: [BTreeSet<u16>; 2],
    /// An operator has said that its change is intended.
    pub(crate) is_accepted: bool,
    /// Its method changes data.
    pub(crate) is_write: bool,
    /// The canary's responses since the last observation with a server failure.
    pub(crate) clean_run: f64,
    /// The canary's counts that are left out: 4xx responses in bursts, and delays while both versions stalled.
    pub(super) discounted: Counts,
    pub(super) previous: Arms,
    pub(super) before_window: Arms,
}

impl Account {
    /// Fills up a small sample of the stable version from its history. Conditions may have changed since, so current requests
    /// replace it.
    pub(crate) fn with_history(&self) -> Cow<'_, Self> {
        let missing = SAMPLE_REQUESTS - requests(&self.reported.stable);
        if missing <= 0.0 || self.hangs_on_stable() || self.history.is_zero() {
            return Cow::Borrowed(self);
        }

        let weight = (missing / requests(&self.history)).min(1.0);
        let scaled: Vec<_> = Vec::from(self.history.clone())
            .into_iter()
            .map(|count| (count as f64 * weight).round() as u64)
            .collect();
        let mut account = self.clone();
        account.reported.stable.add(&scaled.into());
        Cow::Owned(account)
    }

    /// Returns whether requests for it are overdue on the stable version, and none has succeeded.
    pub(crate) fn hangs_on_stable(&self) -> bool {
        successes(&self.reported.stable) == 0.0
            && self.reported.stable.get(Counter::SlowerThan(OVERDUE_BOUND)) > 0
    }

    pub(crate) fn hangs_on_both(&self) -> bool {
        self.hangs_on_stable() && self.statuses[Arm::Canary as usize].is_empty()
    }

    pub(super) fn open(&mut self) {
        advance(&mut self.previous.canary, &self.reported.canary);
        advance(&mut self.previous.stable, &self.reported.stable);
        if !mutant::is(Mutant::CountReportsTwice) {
            self.reported = Arms::default();
        }
        self.history = Counts::ZERO;
        self.details.clear();
    }

    pub(super) fn latest_rejections(&self) -> u64 {
        self.latest.canary.get(Counter::Ended(Outcome::ClientError))
    }

    pub(super) fn discount_rejections(&mut self, count: u64) {
        let mut burst = Counts::ZERO;
        burst.increase(Counter::Requests, count);
        burst.increase(Counter::Ended(Outcome::ClientError), count);
        self.discount(&burst);
    }

    pub(super) fn discount(&mut self, counts: &Counts) {
        self.discounted.add(counts);
        for arms in [&mut self.reported, &mut self.window, &mut self.latest] {
            arms.canary = arms.canary.since(counts);
        }
    }

    pub(super) fn close(&mut self) {
        self.reported.canary = self.reported.canary.since(&self.discounted);
        self.latest = self.reported.since(&self.previous);
        self.window = self.reported.since(&self.before_window);

        let latest = Signal::SERVER_FAILURES.rate(&self.latest.canary, Arm::Canary);
        self.clean_run = if latest.bad > 0.0 { 0.0 } else { self.clean_run + latest.total };
    }

    pub(super) fn restart_window(&mut self) {
        self.before_window.clone_from(&self.reported);
        self.window = Arms::default();
    }
}

/// A slow request leaves the latency counters when it gets an error status. They keep their highest value here, so that such
/// requests do not add up from second to second.
fn advance(previous: &mut Counts, reported: &Counts) {
    let before = std::mem::replace(previous, reported.clone());
    for counter in (0..LATENCY_BOUNDS).map(Counter::SlowerThan).take_while(|counter| before.get(*counter) > 0)
    {
        previous.increase(counter, before.get(counter).saturating_sub(reported.get(counter)));
    }
}
