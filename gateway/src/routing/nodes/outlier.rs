//! Outlier detection: ejects a node that keeps returning 5xx while its siblings succeed. Reads no clock.
//!
//! *Siblings* are nodes among which requests are distributed at random. An error that is caused by the request (a bad URL) or by a
//! shared dependency is equally likely on each of them, so counting consecutive errors would eject healthy nodes. Instead, a node
//! is compared with its siblings over the same period, and ejected when chance cannot explain the difference. The period has no
//! fixed length, so that detection takes the same number of requests at any request rate.

use std::time::Duration;

use tokio::time::Instant;

use kenger_types::reason::{self, Reason};

use super::endpoint::Responses;

/// An outlier has at least this many errors, this error rate, and this difference to the error rate of its siblings.
const ERRORS_MIN: u64 = 5;
const ERROR_RATE_MIN: f64 = 0.4;
const ERROR_RATE_GAP_MIN: f64 = 0.25;
/// The log-likelihood ratio that ejects a node. With one healthy sibling of the same weight, it takes 13 errors. Chance reaches it
/// in about one of 10^8 comparisons.
const EVIDENCE_MIN: f64 = 18.0;
/// The same for a node that was ejected recently.
const REPEAT_EVIDENCE_MIN: f64 = 6.0;
/// An ejection ends early if the siblings do no better than the node did, over at least this many errors.
const SIBLING_ERRORS_MIN: u64 = 20;
/// The ejection time doubles with each ejection, up to this multiple of the first. It is reset when the node has served for as long.
const BACKOFF_FACTOR_MAX: u32 = 10;
/// How long a run of errors counts for [`OutlierState::returns_errors`].
const ERRORS_REMEMBERED: Duration = Duration::from_secs(30);

/// The responses of a node and of its siblings.
#[derive(Debug, Clone, Copy, Default)]
struct Comparison {
    node: Responses,
    siblings: Responses,
}

impl Comparison {
    fn is_node_worse(&self) -> bool {
        let rate = self.node.error_rate();
        rate >= ERROR_RATE_MIN && rate - self.siblings.error_rate() >= ERROR_RATE_GAP_MIN
    }

    /// Returns the log-likelihood ratio of two error rates against a common one (the G-test). It is 0 if the siblings have not
    /// responded.
    fn evidence(&self) -> f64 {
        log_likelihood(self.node) + log_likelihood(self.siblings) - log_likelihood(self.node + self.siblings)
    }
}

fn log_likelihood(responses: Responses) -> f64 {
    let total = responses.total() as f64;
    let counts = [responses.successes, responses.errors].into_iter().filter(|count| *count > 0);
    counts.map(|count| count as f64 * (count as f64 / total).ln()).sum()
}

/// An ejection in effect.
#[derive(Debug)]
pub(in crate::routing) struct Ejection {
    pub(in crate::routing) until: Instant,
    duration: Duration,
    cause: Comparison,
    /// The responses of the siblings since they last did better than the node.
    siblings: Responses,
}

/// The outlier detection state of one node.
#[derive(Debug, Default)]
pub(in crate::routing) struct OutlierState {
    /// The counters of the endpoint at the last sample.
    baseline: Option<Responses>,
    /// The responses since the node began to do worse than its siblings.
    comparison: Comparison,
    ejection: Option<Ejection>,
    /// The end and the duration of the previous ejection.
    previous: Option<(Instant, Duration)>,
    /// The latest responses, as long as their error rate is that of an outlier.
    error_run: Responses,
    /// When such a run last reached [`ERRORS_MIN`].
    error_run_at: Option<Instant>,
}

impl OutlierState {
    pub(in crate::routing) fn ejection(&self) -> Option<&Ejection> {
        self.ejection.as_ref()
    }

    /// Takes the counters of the endpoint. Returns the responses since the last sample.
    pub(in crate::routing) fn sample(&mut self, totals: Responses) -> Responses {
        let baseline = self.baseline.replace(totals).filter(|_| self.ejection.is_none());
        baseline.map_or_else(Responses::default, |baseline| totals - baseline)
    }

    /// Returns whether the node has lately failed as an outlier does. Without a sibling that serves, that ejects no node.
    pub(in crate::routing) fn returns_errors(&self, now: Instant) -> bool {
        self.error_run_at.is_some_and(|at| now - at < ERRORS_REMEMBERED)
    }

    /// Adds a sample. Returns true if the node begins to [return errors](Self::returns_errors).
    pub(in crate::routing) fn count_errors(&mut self, sample: Responses, now: Instant) -> bool {
        let before = self.returns_errors(now);
        let run = std::mem::take(&mut self.error_run) + sample;
        if run.error_rate() >= ERROR_RATE_MIN {
            if run.errors < ERRORS_MIN {
                self.error_run = run;
            } else {
                self.error_run_at = Some(now);
            }
        }
        !before && self.returns_errors(now)
    }

    /// Must be called when the node's share of the requests changes, because earlier responses are not comparable.
    pub(in crate::routing) fn discard_samples(&mut self) {
        self.baseline = None;
        self.comparison = Comparison::default();
    }

    /// Ends the ejection, if there is one.
    pub(in crate::routing) fn readmit(&mut self, now: Instant) {
        if let Some(ejection) = self.ejection.take() {
            self.previous = Some((now, ejection.duration));
        }
        self.discard_samples();
    }

    /// Adds a sample of a node that serves. Returns the duration of its ejection if it is an outlier.
    fn judge(&mut self, sample: Comparison, base: Duration, now: Instant) -> Option<Duration> {
        let comparison = Comparison {
            node: self.comparison.node + sample.node,
            siblings: self.comparison.siblings + sample.siblings,
        };
        self.comparison = if comparison.is_node_worse() { comparison } else { Comparison::default() };
        // The sample itself must agree, or the node may have recovered since the earlier errors.
        if !sample.is_node_worse() || self.comparison.node.errors < ERRORS_MIN {
            return None;
        }

        let longest = base * BACKOFF_FACTOR_MAX;
        let (evidence_min, duration) = match self.previous {
            Some((ended, duration)) if now - ended < longest => {
                (REPEAT_EVIDENCE_MIN, longest.min(2 * duration))
            }
            _ => (EVIDENCE_MIN, base),
        };
        (comparison.evidence() >= evidence_min).then_some(duration)
    }
}

impl Ejection {
    pub(in crate::routing) fn describe(&self) -> Reason {
        let Comparison { node, siblings } = self.cause;
        let duration = format!("{:?}", self.duration);
        reason::ejected(duration, node.errors, node.total(), siblings.errors, siblings.total())
    }

    /// Adds a sample of the siblings. Returns true if they now fail, too, perhaps because the ejection has overloaded them.
    fn is_useless(&mut self, siblings: Responses) -> bool {
        let comparison = Comparison { node: self.cause.node, siblings: self.siblings + siblings };
        self.siblings = if comparison.is_node_worse() { Responses::default() } else { comparison.siblings };
        self.siblings.errors >= SIBLING_ERRORS_MIN
    }
}

/// Returns how many of these siblings may be ejected: half of them, rounded up, but never all.
pub(in crate::routing) fn ejected_max(siblings: usize) -> usize {
    siblings.div_ceil(2).min(siblings.saturating_sub(1))
}

/// Ejects and readmits siblings by their latest [samples](OutlierState::sample). `base` is the duration of a first ejection.
/// Returns whether anything has changed.
pub(in crate::routing) fn detect(
    siblings: &mut [(Responses, &mut OutlierState)],
    base: Duration,
    now: Instant,
) -> bool {
    let all = siblings.iter().fold(Responses::default(), |sum, (sample, _)| sum + *sample);
    let ejected = siblings.iter().filter(|(_, state)| state.ejection.is_some()).count();
    let mut allowance = ejected_max(siblings.len()).saturating_sub(ejected);
    let mut has_changed = false;

    for (sample, state) in siblings {
        let sample = Comparison { node: *sample, siblings: all - *sample };
        if let Some(ejection) = &mut state.ejection {
            if ejection.is_useless(sample.siblings) {
                state.readmit(now);
                has_changed = true;
            }
        } else if let Some(duration) = state.judge(sample, base, now)
            && allowance > 0
        {
            let cause = state.comparison;
            state.ejection =
                Some(Ejection { until: now + duration, duration, cause, siblings: Responses::default() });
            allowance -= 1;
            has_changed = true;
        }
    }
    has_changed
}
