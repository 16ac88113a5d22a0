//! The sequential tests that roll a canary back, for one signal in one set of requests.
//!
//! Both are likelihood ratios, as decimal logarithms ("scores"), that restart at 0 (CUSUM), so that a canary that turns bad late
//! is found just as soon. One second adds at most 1, because failures come in bursts.
//!
//! - The *concurrent* test asks which version each bad request of a second came from. The odds are known from the division of
//!   the traffic, whatever happens to both versions. While the canary is tolerable, 10^score is a supermartingale, so by Ville's
//!   inequality a run reaches 4 with a chance of at most 1 in 10,000, however often one looks.
//! - The *reference* test compares the canary with an upper confidence bound of the stable version's rate. It keeps its power
//!   when the stable version has little traffic left, and successes lower it. It can mistake an outage for a defect, so alone it
//!   holds the rollout, and rolls back only a canary that stays worse.

use std::f64::consts::LN_10;

use kenger_mutant::{self as mutant, Mutant};

use super::comparison::Comparison;
use crate::measure::rate::Rate;
use crate::measure::signal::{FLOOR, Signal};

/// The concurrent score that rolls back.
pub(crate) const CONCURRENT_LIMIT: f64 = 4.0;
/// The reference score that holds the rollout, and the one that rolls back if it persists.
const DOUBT_LIMIT: f64 = 2.0;
const PERSISTENT_LIMIT: f64 = 6.0;
/// Bounds the time that a score needs to return to 0.
const SCORE_MAX: f64 = 8.0;
/// Maximum gain from one second, and from the sums that a new leader finds.
const GAIN_MAX: f64 = 1.0;
const CATCH_UP_GAIN_MAX: f64 = 3.0;

/// How long a canary must stay worse, and how long if a client or an outage could be the cause.
const PERSISTENT_SECONDS: u32 = 30;
const AMBIGUOUS_SECONDS: u32 = 120;

/// The reference test looks for these additional fractions of bad requests.
const DEFECTS: [f64; 3] = [0.005, 0.06, 0.5];
/// Standard deviations of the stable version's upper bound.
const REFERENCE_Z: f64 = 2.0;
/// A canary cannot be clearly worse than this.
const TOLERATED_MAX: f64 = 0.95;
/// The stable version's last requests replace the reference from this [surprise](Rate::surprise) on.
const OUTAGE_SURPRISE: f64 = 2.0;
const RECENT_REQUESTS: f64 = 8.0;
/// This many requests to the stable version show whether it suffers too.
const WITNESSES_MIN: f64 = 3.0;
/// The concurrent test assumes a healthy service with the weight of this many requests.
const PRIOR_REQUESTS: f64 = 1_000.0;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    #[default]
    Unremarkable,
    /// The canary looks worse, and must not advance.
    Doubtful,
    /// The canary is worse.
    Worse,
}

/// A run of seconds in which the evidence against the canary has not returned to 0.
#[derive(Debug, Default)]
pub(crate) struct Suspicion {
    pub(crate) standing: Standing,
    /// The length of the run.
    pub(crate) seconds: u32,
    /// The latest second has added evidence.
    pub(crate) is_rising: bool,
    concurrent: f64,
    /// One score for each of [`DEFECTS`].
    reference: [f64; DEFECTS.len()],
    /// The stable version's requests in the run, and its last ones.
    stable: Rate,
    recent_stable: Rate,
}

impl Suspicion {
    /// Adds the latest second.
    pub(crate) fn add(&mut self, signal: Signal, rates: &Comparison, is_catching_up: bool) {
        let mut rates = *rates;
        if mutant::is(Mutant::EqualTraffic) {
            rates.canary.total = rates.stable.total;
            rates.latest_canary.total = rates.latest_stable.total;
        }
        let gain_max = match is_catching_up {
            _ if mutant::is(Mutant::NoCap) => f64::INFINITY,
            true => CATCH_UP_GAIN_MAX,
            false => GAIN_MAX,
        };
        let add = |score: &mut f64, gain: f64| *score = (*score + gain.min(gain_max)).clamp(0.0, SCORE_MAX);

        self.seconds += 1;
        self.stable += rates.latest_stable;
        self.recent_stable = self.recent_stable.scaled_to(self.recent_stable.total.min(RECENT_REQUESTS));
        self.recent_stable += rates.latest_stable;
        add(&mut self.concurrent, concurrent_gain(signal, &rates));

        let tolerated = signal.tolerated(self.stable_bound(signal, &rates)) + rates.slack;
        let mut is_rising = false;
        for (score, defect) in self.reference.iter_mut().zip(DEFECTS) {
            let gain = reference_gain(signal, rates.latest_canary, tolerated, defect);
            is_rising |= gain > 0.0;
            add(score, gain);
        }

        self.is_rising = is_rising;
        self.standing = self.assess(signal, &rates, is_rising);
    }

    /// Keeps only enough evidence to hold the rollout until later requests confirm or refute it.
    pub(crate) fn reduce_to_doubt(&mut self) {
        *self = Self { reference: self.reference.map(|score| score.min(DOUBT_LIMIT)), ..Self::default() };
    }

    /// Returns whether the run has ended.
    pub(crate) fn is_over(&self) -> bool {
        self.reference_score() == 0.0
    }

    /// Returns whether the stable version has had enough requests in the run to reveal an outage.
    pub(crate) fn has_witnesses(&self) -> bool {
        self.stable.total >= WITNESSES_MIN
    }

    /// Returns the evidence on a scale on which [`CONCURRENT_LIMIT`] rolls back.
    pub(crate) fn score(&self) -> f64 {
        let score = self.concurrent.max(self.reference_score() * CONCURRENT_LIMIT / PERSISTENT_LIMIT);
        match self.standing {
            Standing::Worse => score.max(CONCURRENT_LIMIT),
            Standing::Doubtful | Standing::Unremarkable => score.min(0.99 * CONCURRENT_LIMIT),
        }
    }

    pub(super) fn reference_score(&self) -> f64 {
        self.reference.into_iter().fold(0.0, f64::max)
    }

    /// Returns the highest rate that the stable version could plausibly have now.
    fn stable_bound(&self, signal: Signal, rates: &Comparison) -> f64 {
        let mut bound = rates.reference().upper(REFERENCE_Z);
        if let Some(matched) = rates.matched.filter(|_| !rates.is_confirmed()) {
            bound = bound.max(matched.upper(if rates.is_narrow { REFERENCE_Z } else { REFERENCE_Z / 2.0 }));
        }
        if signal.is_delayed() && !rates.is_diverse {
            // In earlier steps the stable version had the load that the canary has now, and its requests had time to age.
            bound = bound.max(rates.baseline.fraction());
        }

        let retried = Rate { bad: rates.latest_shared, total: rates.latest_canary.total };
        let raised =
            [self.stable, self.recent_stable].into_iter().filter(|it| it.surprise(bound) >= OUTAGE_SURPRISE);
        raised.chain([retried]).map(Rate::fraction).fold(bound, f64::max)
    }

    fn assess(&self, signal: Signal, rates: &Comparison, is_rising: bool) -> Standing {
        if self.reference_score() < DOUBT_LIMIT {
            return Standing::Unremarkable;
        }

        let is_confirmed = rates.is_confirmed();
        let may_be_client = rates.is_narrow && !is_confirmed;
        // At 100%, no witness will come, and each second of patience fails the requests of all users.
        let is_urgent = rates.is_alone && signal.is_server_failure();
        let may_be_outage = !self.has_witnesses() && !is_confirmed && !is_urgent;
        let is_ambiguous = may_be_outage || (may_be_client && !signal.is_server_failure());
        let patience = if is_ambiguous { AMBIGUOUS_SECONDS } else { PERSISTENT_SECONDS };

        let is_proved = self.concurrent >= CONCURRENT_LIMIT && !may_be_client;
        // At 100%, retries that succeed on the stable version take the place of the concurrent test.
        let has_waited = self.seconds >= patience || (rates.is_alone && is_confirmed);
        let persists = self.reference_score() >= PERSISTENT_LIMIT && has_waited;
        if (is_proved || persists) && (is_rising || self.standing == Standing::Worse) {
            Standing::Worse
        } else {
            Standing::Doubtful
        }
    }
}

/// Returns the log-likelihood ratio of a much worse canary to a just tolerable one, given the bad requests of both versions.
fn concurrent_gain(signal: Signal, rates: &Comparison) -> f64 {
    let Comparison { latest_canary: canary, latest_stable: stable, .. } = *rates;
    if rates.stable.total == 0.0 || rates.is_alone {
        return 0.0;
    }

    let before = rates.stable - stable;
    let usual = (before.bad + PRIOR_REQUESTS * FLOOR) / (before.total + PRIOR_REQUESTS);
    let tolerated = signal.tolerated(usual);
    let times_worse = tolerated.min(TOLERATED_MAX).powf(-1.0 / 3.0);

    let ratio = rates.canary.total / rates.stable.total;
    let odds = ratio * tolerated / (usual + FLOOR);
    let more_bad = (times_worse * odds + 1.0) / (odds + 1.0);
    let floor = FLOOR * (canary.total + stable.total) / (1.0 + ratio) * (1.0 - 1.0 / more_bad);
    (canary.bad * times_worse.ln() - (canary.bad + stable.bad) * more_bad.ln() - floor) / LN_10
}

/// Returns the log-likelihood ratio of a canary with this defect to a just tolerable one.
fn reference_gain(signal: Signal, canary: Rate, tolerated: f64, defect: f64) -> f64 {
    if tolerated >= TOLERATED_MAX {
        return -canary.total;
    }

    let defective = tolerated + (1.0 - tolerated) * defect;
    let gain = match signal.is_delayed() {
        // The bad requests of a second are not among those that began in it: a Poisson count.
        true => canary.bad * (defective / tolerated).ln() - canary.total * (defective - tolerated),
        false => canary.likelihood(defective) - canary.likelihood(tolerated),
    };
    gain / LN_10
}
