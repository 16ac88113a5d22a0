//! Samples what the paths of a version do between rollouts. The rollout of a quiet site is too short to learn that.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kenger_types::step_report::PathCounts;

use super::{Attempt, Path, Shard, Tables};
use crate::Arm;

/// The sample takes one request per interval on average, and this many at once.
const INTERVAL_MS: u64 = 500;
const BURST: u64 = 20;
/// The current period and the one before are kept.
const PERIOD_REQUESTS: u64 = 2_000;

/// A bounded sample of the latest requests to a stable version.
#[derive(Debug, Default)]
pub struct History {
    /// The time until which the sampled requests have used up the rate.
    used_until_ms: AtomicU64,
    periods: Mutex<Periods>,
}

#[derive(Debug, Default)]
struct Periods {
    requests: u64,
    current: Option<Arc<Shard>>,
    previous: Option<Arc<Shard>>,
}

impl History {
    /// Returns whether a request at this time, since any fixed moment, belongs to the sample.
    #[inline]
    pub fn samples(&self, now: Duration) -> bool {
        let now_ms = now.as_millis() as u64;
        let take = |used: u64| (used < now_ms + BURST * INTERVAL_MS).then(|| used.max(now_ms) + INTERVAL_MS);
        self.used_until_ms.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    /// Counts a request of the sample.
    pub fn begin(&self, method: &[u8], path: &[u8]) -> Attempt {
        let mut periods = self.periods.lock().unwrap_or_else(PoisonError::into_inner);
        if periods.requests.is_multiple_of(PERIOD_REQUESTS) {
            periods.previous = periods.current.take();
        }
        periods.requests += 1;

        let new = || Arc::new(Shard { index: 0, cells: Box::default(), tables: Tables::new(1) });
        let shard = periods.current.get_or_insert_with(new);
        Attempt::begin(shard, Path::of(&shard.tables, method, path), Arm::Stable, None)
    }

    pub(super) fn report(&self) -> Vec<PathCounts> {
        let periods = self.periods.lock().unwrap_or_else(PoisonError::into_inner);
        periods
            .current
            .iter()
            .chain(&periods.previous)
            .flat_map(|shard| shard.tables.paths.report())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::outcome::Outcome;

    use super::*;

    #[test]
    fn the_rate_is_bounded() {
        let history = History::default();
        let sampled = |second| (0..100).filter(|_| history.samples(Duration::from_secs(second))).count();
        assert_eq!([0, 1, 1_000].map(sampled), [20, 2, 20]);
    }

    #[test]
    fn a_path_is_forgotten_after_two_periods() {
        let history = History::default();
        history.begin(b"GET", b"/old").finish(Outcome::Success, "");
        for is_known in [true, false] {
            (0..PERIOD_REQUESTS).for_each(|_| history.begin(b"GET", b"/").finish(Outcome::Success, ""));
            assert_eq!(history.report().iter().any(|path| path.pattern == "GET /old"), is_known);
        }
    }
}
