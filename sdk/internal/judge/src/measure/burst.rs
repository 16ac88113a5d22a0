//! Recognizes the bursts of a sticky client, such as a scraper. All of a burst reaches one version, so it is a single sample.

/// The usual rate is the mean over about this time.
const MEMORY_SECONDS: f64 = 120.0;
/// A burst has more requests in a second than this many times the usual rate, plus a few.
const RATE_FACTOR: f64 = 3.0;
const REQUESTS_MIN: f64 = 2.0;

/// Follows the requests of a cohort.
#[derive(Debug, Default)]
pub(crate) struct BurstDetector {
    /// Per second. A rate that lasts becomes the usual one.
    usual_rate: f64,
    is_in_burst: bool,
}

impl BurstDetector {
    /// Adds the requests of the latest of `seconds`. Returns how many of the `rejected` ones only repeat the first of a burst.
    pub(crate) fn repetitions(&mut self, requests: f64, rejected: u64, seconds: u32) -> u64 {
        self.usual_rate += (requests - self.usual_rate) / f64::from(seconds).clamp(1.0, MEMORY_SECONDS);
        let is_first = !self.is_in_burst;
        self.is_in_burst = requests > RATE_FACTOR * self.usual_rate + REQUESTS_MIN;
        if self.is_in_burst { rejected.saturating_sub(is_first.into()) } else { 0 }
    }
}
