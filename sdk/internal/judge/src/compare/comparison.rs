//! The rates of one signal in both versions, for one set of requests.

use kenger_types::outcome::Counter;

use crate::Arm;
use crate::measure::account::Account;
use crate::measure::rate::Rate;
use crate::measure::signal::{Signal, confirmed_successes};

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Comparison {
    /// In the evidence window.
    pub(crate) canary: Rate,
    pub(crate) stable: Rate,
    /// Since the previous observation.
    pub(crate) latest_canary: Rate,
    pub(crate) latest_stable: Rate,
    /// The stable version in earlier steps.
    pub(crate) baseline: Rate,
    /// The stable version's rate for the sticky clients that the canary has now.
    pub(crate) matched: Option<Rate>,
    /// The clients differ so much that the other requests to the stable version are no reference.
    pub(crate) is_diverse: bool,
    /// The canary's successful responses in the window.
    pub(crate) successes: f64,
    /// The canary's bad requests that the stable version served: in the window, and the latest.
    pub(crate) confirmed: f64,
    pub(crate) latest_confirmed: f64,
    /// The canary's bad requests that failed on the stable version too: in the window, and the latest.
    pub(crate) shared: f64,
    pub(crate) latest_shared: f64,
    /// One or two sticky clients may have caused most of the canary's bad requests.
    pub(crate) is_narrow: bool,
    /// The stable version gets no more of these requests.
    pub(crate) is_alone: bool,
    /// An additional fraction of bad requests that is tolerated.
    pub(crate) slack: f64,
}

impl Comparison {
    pub(crate) fn new(account: &Account, signal: Signal) -> Self {
        let Account { window, latest, baseline, .. } = account;
        Self {
            canary: signal.rate(&window.canary, Arm::Canary),
            stable: signal.rate(&window.stable, Arm::Stable),
            latest_canary: signal.rate(&latest.canary, Arm::Canary),
            latest_stable: signal.rate(&latest.stable, Arm::Stable),
            baseline: signal.rate(baseline, Arm::Stable),
            successes: confirmed_successes(&window.canary),
            confirmed: signal.retried(&window.canary, Counter::FailedOnCanaryOnly),
            latest_confirmed: signal.retried(&latest.canary, Counter::FailedOnCanaryOnly),
            shared: signal.retried(&window.canary, Counter::FailedOnBoth),
            latest_shared: signal.retried(&latest.canary, Counter::FailedOnBoth),
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.canary += other.canary;
        self.stable += other.stable;
        self.latest_canary += other.latest_canary;
        self.latest_stable += other.latest_stable;
        self.baseline += other.baseline;
        self.successes += other.successes;
        self.confirmed += other.confirmed;
        self.latest_confirmed += other.latest_confirmed;
        self.shared += other.shared;
        self.latest_shared += other.latest_shared;
    }

    /// Returns whether the stable version served most of the canary's bad requests when they were retried.
    pub(crate) fn is_confirmed(&self) -> bool {
        2.0 * self.confirmed > self.canary.bad
    }

    /// Returns all requests to the stable version.
    pub(crate) fn history(&self) -> Rate {
        self.baseline + self.stable
    }

    /// Returns the sample that shows best how the stable version would serve the canary's requests. Earlier steps count unless
    /// conditions have changed, because the last step leaves the stable version few requests, and perhaps no sticky client.
    pub(crate) fn reference(&self) -> Rate {
        let pooled = if self.stable.differs_from(self.baseline) { self.stable } else { self.history() };
        let observed = match self.matched {
            Some(matched) if self.is_diverse => matched,
            // The bad requests of other clients excuse only what is plausible for these.
            Some(matched) => Rate { bad: pooled.bad.min(matched.upper(1.0) * pooled.total), ..pooled },
            None => pooled,
        };

        // Only failed requests are retried, so this is a lower bound, and matters only if it contradicts the sample.
        let retried = Rate { bad: self.shared, total: self.canary.total };
        if retried.fraction() > observed.upper(2.0) { retried } else { observed }
    }
}
