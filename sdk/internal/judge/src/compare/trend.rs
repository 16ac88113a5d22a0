//! Tells a canary that is warming up from one that stays slow.
//!
//! The measure is the mean number of latency bounds that a request exceeds, which is a logarithm of its latency.

use std::collections::VecDeque;

use kenger_types::outcome::{Counter, Counts, LATENCY_BOUNDS};

use crate::measure::signal::timed;

/// A trend is judged from this many times the warm-up on, over at most that many, and over at most [`SECONDS_MAX`].
pub(crate) const WARM_UPS_MIN: u32 = 3;
const WARM_UPS_MAX: u32 = 30;
const SECONDS_MAX: u32 = 600;
/// Standard deviations of the bounds of an improvement.
const Z: f64 = 2.0;
/// An improvement earns a larger share, so it must be clear even to a test that looks each second.
const CLEAR_FACTOR: f64 = 1.75;

#[derive(Debug, Clone, Copy, Default)]
struct Moments {
    requests: f64,
    sum: f64,
    squares: f64,
}

impl Moments {
    fn new(counts: &Counts) -> Self {
        let mut moments = Self { requests: timed(counts), ..Self::default() };
        for bound in 0..LATENCY_BOUNDS {
            let slower = counts.get(Counter::SlowerThan(bound)) as f64;
            moments.sum += slower;
            moments.squares += slower * f64::from(2 * bound + 1);
        }
        moments
    }

    fn merge(self, other: &Self) -> Self {
        Self {
            requests: self.requests + other.requests,
            sum: self.sum + other.sum,
            squares: self.squares + other.squares,
        }
    }

    fn mean(self) -> f64 {
        self.sum / self.requests.max(1.0)
    }

    /// A request varies by at least one bound, however alike a few of them are.
    fn variance_of_mean(self) -> f64 {
        (self.squares / self.requests - self.mean().powi(2)).max(1.0) / self.requests
    }
}

/// The canary's latency, second by second, since it began to look slow.
#[derive(Debug, Default)]
pub(crate) struct Trend {
    seconds: VecDeque<Moments>,
    /// It has become faster, beyond chance.
    pub(crate) improves: bool,
    /// Waiting longer will not make the canary as fast as the stable version.
    pub(crate) stagnates: bool,
}

impl Trend {
    /// Adds the canary's latest second, and compares the two halves of the time so far.
    pub(crate) fn add(&mut self, latest: &Counts, stable: &Counts, warm_up_seconds: u32) {
        let [shortest, longest] = [WARM_UPS_MIN, WARM_UPS_MAX]
            .map(|factor| warm_up_seconds.saturating_mul(factor).min(SECONDS_MAX) as usize);
        self.seconds.push_back(Moments::new(latest));
        if self.seconds.len() > longest {
            self.seconds.pop_front();
        }

        let length = self.seconds.len();
        let early = self.seconds.range(..length / 2).fold(Moments::default(), Moments::merge);
        let late = self.seconds.range(length / 2..).fold(Moments::default(), Moments::merge);
        let improvement = early.mean() - late.mean();
        let error = Z * (early.variance_of_mean() + late.variance_of_mean()).sqrt();

        self.improves = length >= shortest && improvement > CLEAR_FACTOR * error;
        self.stagnates = if length == longest {
            improvement < error
        } else {
            // At this pace, it would catch up within the longest time.
            let gap = late.mean() - Moments::new(stable).mean();
            length >= shortest && improvement + error < gap * (length / 2) as f64 / longest as f64
        };
    }
}
