//! Samples what the paths of a service do between rollouts. The rollout of a quiet site is too short to learn that.

use std::sync::Arc;
use std::time::Duration;

use kenger_types::outcome::Counts;
use kenger_types::step_report::{PathCounts, StepReport};
use serde::{Deserialize, Serialize};

use super::{Attempt, Meter, Path, Shard, Tables};
use crate::measure::signal::{requests, successes};
use crate::{Arm, add_example};

/// A period ends once it has both. Its counts then replace the earlier ones.
const PERIOD_REQUESTS: u64 = 2_000;
const PERIOD: Duration = Duration::from_hours(1);
/// Fewer requests do not show what a path usually does, and are added to the earlier ones.
pub(crate) const SAMPLE_REQUESTS: f64 = 20.0;
/// A path is forgotten if this many versions in a row have had no request for it.
const AGE_MAX: u8 = 8;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct KnownPath {
    pub(super) pattern: String,
    pub(super) counts: Counts,
    pub(super) statuses: Vec<u16>,
    /// The number of releases since the version that has served it.
    age: u8,
}

/// The latest requests for each path. The serving version is counted as a canary, because it is compared with its predecessors.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct History {
    version: String,
    /// The most recent first.
    known: Vec<KnownPath>,
    #[serde(skip)]
    period: Option<Period>,
}

#[derive(Debug)]
struct Period {
    shard: Arc<Shard>,
    began: Duration,
    requests: u64,
}

impl History {
    /// Counts a request at this time, since any fixed moment.
    pub fn begin(&mut self, method: &[u8], path: &[u8], now: Duration) -> Attempt {
        if self.period.as_ref().is_some_and(|it| it.requests >= PERIOD_REQUESTS && now >= it.began + PERIOD) {
            *self = self.snapshot();
        }

        let period = self.period.get_or_insert_with(|| {
            let tables = Tables::new(1);
            tables.history.get_or_init(|| self.known.clone());
            Period {
                shard: Arc::new(Shard { index: 0, cells: Box::default(), tables }),
                began: now,
                requests: 0,
            }
        });
        period.requests += 1;
        Attempt::begin(&period.shard, Path::of(&period.shard.tables, method, path), Arm::Canary, None)
    }

    /// Notes which version serves. If it is another one, `rollout` has the requests that it has served as a canary.
    pub fn set_version(&mut self, version: &str, rollout: Option<&Meter>) {
        if self.version == version {
            return;
        }

        let mut known = self.paths();
        known.retain(|path| path.age < AGE_MAX);
        known.iter_mut().for_each(|path| path.age += 1);
        let tested = rollout.map(|meter| meter.tables.paths.report()).unwrap_or_default();
        *self = Self { version: version.to_owned(), known: merge(known, tested), period: None };
    }

    /// Returns a copy to store. A path that has not yet worked on this version keeps the counts of its predecessor.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        let mut current = self.current();
        current.retain(|path| successes(&path.canary) > 0.0 || !self.is_inherited(&path.pattern));
        Self { version: self.version.clone(), known: merge(self.known.clone(), current), period: None }
    }

    /// Continues the history of an earlier process.
    pub fn restore(&mut self, mut stored: Self) {
        if self.period.is_some() || !self.version.is_empty() {
            stored.set_version(&self.version, None);
        }
        stored.known = merge(stored.known, self.current());
        *self = stored;
    }

    /// Returns the requests since the release for the paths that only an earlier version had served, with that version's history.
    pub(crate) fn untested_paths(&self) -> Vec<PathCounts> {
        let paths = self.period.iter().flat_map(|period| period.shard.tables.report_paths());
        paths.filter(|path| self.is_inherited(&path.pattern)).collect()
    }

    pub(super) fn paths(&self) -> Vec<KnownPath> {
        merge(self.known.clone(), self.current())
    }

    fn is_inherited(&self, pattern: &str) -> bool {
        self.known.iter().any(|path| path.pattern == pattern && path.age > 0)
    }

    fn current(&self) -> Vec<PathCounts> {
        self.period.iter().flat_map(|period| period.shard.tables.paths.report()).collect()
    }
}

fn merge(mut known: Vec<KnownPath>, newer: Vec<PathCounts>) -> Vec<KnownPath> {
    for path in newer.into_iter().filter(|path| requests(&path.canary) > 0.0) {
        let PathCounts { pattern, canary: mut counts, canary_statuses: mut statuses, .. } = path;
        for old in known.extract_if(.., |old| old.pattern == pattern) {
            if old.age == 0 && requests(&counts) < SAMPLE_REQUESTS {
                counts.add(&old.counts);
                old.statuses.into_iter().for_each(|status| add_example(&mut statuses, status));
            }
        }
        known.insert(0, KnownPath { pattern, counts, statuses, age: 0 });
    }

    // Crawlers and scanners must not displace a rare write.
    known.sort_by_key(|path| (successes(&path.counts) == 0.0, path.pattern.starts_with("GET ")));
    known.truncate(StepReport::PATHS_MAX);
    known
}

#[cfg(test)]
mod tests {
    use kenger_types::outcome::Outcome;

    use super::*;

    fn send(history: &mut History, path: &str, status: u16, now: Duration) {
        let mut attempt = history.begin(b"GET", path.as_bytes(), now);
        attempt.record_head(status);
        attempt.finish(Outcome::of_status(status), "");
    }

    fn statuses(history: &History, pattern: &str) -> Vec<u16> {
        history
            .paths()
            .into_iter()
            .filter(|path| path.pattern == pattern)
            .flat_map(|path| path.statuses)
            .collect()
    }

    #[test]
    fn a_later_period_replaces_only_the_paths_that_it_has() {
        let mut history = History::default();
        send(&mut history, "/rare", 200, Duration::ZERO);
        (0..PERIOD_REQUESTS).for_each(|_| send(&mut history, "/", 200, Duration::ZERO));
        (0..30).for_each(|_| send(&mut history, "/", 404, PERIOD));

        assert_eq!(statuses(&history, "GET /rare"), [200]);
        assert_eq!(statuses(&history, "GET /"), [404]);
    }

    #[test]
    fn an_unused_path_outlasts_some_releases() {
        let mut history = History::default();
        send(&mut history, "/rare", 200, Duration::ZERO);
        for release in 1..=AGE_MAX + 1 {
            history.set_version(&release.to_string(), None);
            assert_eq!(history.paths().is_empty(), release > AGE_MAX);
        }
    }
}
