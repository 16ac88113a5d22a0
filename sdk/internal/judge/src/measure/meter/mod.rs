//! Counts the requests of a rollout in a gateway. Reads no clock.
//!
//! In its cohort, a request belongs to the step in which it began, however late it ends. Paths and checks are counted over the
//! whole rollout, because a rare path needs all its requests.

mod cell;
mod history;
mod paths;
mod pattern;

use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kenger_types::outcome::{Counter, LATENCY_BOUNDS, Outcome, latency_bound_us};
use kenger_types::step_report::{CohortCounts, PageReport, PageState, PathCounts, StepReport};
use kenger_types::{Reason, Revision};
use parking_lot::Mutex;

use self::cell::Cell;
pub use self::history::History;
use self::history::KnownPath;
pub(crate) use self::history::SAMPLE_REQUESTS;
use self::paths::{PathEntry, PathTable};
pub use self::pattern::{Pattern, without_query};
use crate::measure::cohort::{self, COHORTS, INDEPENDENT};
use crate::{Arm, EXAMPLES_MAX, add_example};

/// Further workers share their counters. A shard takes 60 kB per step.
const SHARDS_MAX: usize = 8;
/// A request with a new pattern is counted by path before its response if it takes this long, so that a hanging one is seen.
pub(super) const HANGING: Duration = Duration::from_secs(1);
/// Counts the requests without a pattern in the table: those of scanners, and all for which there is no room.
pub(crate) const OTHER_PATHS: &str = "ANY /**";

/// How a request got its version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    /// At random, independently of all other requests.
    Independent,
    /// Together with other requests of its client, which gets the canary once the share exceeds this rank (0 to 9999).
    Sticky(u16),
    /// A hold has moved it to the stable version. It counts only for its path, which may turn out to fail there too.
    Withdrawn,
    /// It is a synthetic check.
    Check,
}

/// The tables that all steps and shards share.
#[derive(Debug)]
struct Tables {
    paths: PathTable,
    /// The slot of [`OTHER_PATHS`].
    other_paths: Option<usize>,
    checks: PathTable,
    pages: Mutex<Vec<PageReport>>,
    history: OnceLock<Vec<KnownPath>>,
}

impl Tables {
    fn new(shards: usize) -> Arc<Self> {
        let paths = PathTable::new(shards);
        let other_paths = paths.admit_verbatim(OTHER_PATHS.as_bytes());
        Arc::new(Self {
            paths,
            other_paths,
            checks: PathTable::new(shards),
            pages: Mutex::default(),
            history: OnceLock::new(),
        })
    }

    fn history(&self) -> &[KnownPath] {
        self.history.get().map_or(&[], Vec::as_slice)
    }

    fn report_paths(&self) -> Vec<PathCounts> {
        let mut paths = self.paths.report();
        for known in self.history() {
            let index = paths.iter().position(|path| path.pattern == known.pattern).unwrap_or_else(|| {
                paths.push(PathCounts::default());
                paths.len() - 1
            });
            let path = &mut paths[index];
            path.pattern.clone_from(&known.pattern);
            path.history.clone_from(&known.counts);
            known.statuses.iter().for_each(|status| add_example(&mut path.stable_statuses, *status));
        }
        paths.truncate(StepReport::PATHS_MAX);
        paths
    }
}

/// The counters of one worker in one step. Aligned, so that workers do not share the cache line of a reference count.
#[derive(Debug)]
#[repr(align(64))]
struct Shard {
    index: usize,
    /// By cohort and arm.
    cells: Box<[[Cell; 2]]>,
    tables: Arc<Tables>,
}

#[derive(Debug, Clone)]
struct StepCells(Vec<Arc<Shard>>);

impl StepCells {
    fn new(shards: usize, tables: &Arc<Tables>) -> Self {
        let shard = |index| {
            let cells = (0..COHORTS).map(|_| Default::default()).collect();
            Arc::new(Shard { index, cells, tables: Arc::clone(tables) })
        };
        Self((0..shards).map(shard).collect())
    }

    fn of(&self, cohort: usize, arm: Arm) -> impl Iterator<Item = &Cell> {
        self.0.iter().map(move |shard| &shard.cells[cohort][arm as usize])
    }

    fn has_requests(&self, cohort: usize, arm: Arm) -> bool {
        self.of(cohort, arm).any(|cell| cell.requests() > 0)
    }

    fn requests(&self) -> u64 {
        self.0.iter().flat_map(|shard| shard.cells.as_flattened()).map(Cell::requests).sum()
    }
}

/// The counters of one step of a rollout.
#[derive(Debug)]
pub struct Meter {
    rollout: Revision,
    step: u8,
    current: StepCells,
    /// With the number of requests in each.
    earlier: Vec<(StepCells, u64)>,
    tables: Arc<Tables>,
}

impl Meter {
    pub fn new(rollout: Revision, step: u8, workers: usize) -> Self {
        let shards = workers.clamp(1, SHARDS_MAX);
        let tables = Tables::new(shards);
        Self { rollout, step, current: StepCells::new(shards, &tables), earlier: Vec::new(), tables }
    }

    /// Returns the meter for a later step of the same rollout.
    #[must_use]
    pub fn next_step(&self, step: u8) -> Self {
        let mut earlier = self.earlier.clone();
        earlier.push((self.current.clone(), self.current.requests()));

        let current = StepCells::new(self.current.0.len(), &self.tables);
        Self { rollout: self.rollout, step, current, earlier, tables: Arc::clone(&self.tables) }
    }

    /// Counts a request. `path` may have a query.
    pub fn begin(&self, worker: usize, arm: Arm, client: Client, method: &[u8], path: &[u8]) -> Attempt {
        let cohort = match client {
            Client::Independent => Some(INDEPENDENT),
            Client::Sticky(rank) => Some(cohort::of_rank(rank)),
            Client::Withdrawn | Client::Check => None,
        };
        let path = if client == Client::Check {
            self.tables
                .checks
                .admit_verbatim(&[method, b" ", path].concat())
                .map_or(Path::Uncounted, Path::Check)
        } else {
            Path::of(&self.tables, method, path)
        };

        let shard = &self.current.0[worker % self.current.0.len()];
        Attempt::begin(shard, path, arm, cohort.map(|cohort| cohort as u8))
    }

    /// Adds what the stable version did before the rollout to the reports. Only the first history with paths counts.
    pub fn set_history(&self, history: &History) {
        if self.tables.history.get().is_none()
            && let paths = history.paths()
            && !paths.is_empty()
        {
            self.tables.history.get_or_init(|| paths);
        }
    }

    /// Replaces the results of the checks' pages. A report has room to describe only the worst few.
    pub fn set_pages(&self, mut pages: Vec<PageReport>) {
        pages.sort_by_key(|page| Reverse(page.state));
        pages.iter_mut().skip(EXAMPLES_MAX).for_each(|page| page.difference = None);
        *self.tables.pages.lock() = pages;
    }

    /// Returns all counts. The caller adds the health of the versions.
    pub fn report(&self, seconds: u32) -> StepReport {
        let mut report = StepReport::new(self.rollout, self.step, seconds);
        report.cohorts = (0..COHORTS).filter_map(|cohort| self.report_cohort(cohort)).collect();
        report.paths = self.tables.report_paths();
        report.checks = self.tables.checks.report();
        report.pages.clone_from(&self.tables.pages.lock());
        report.unvisited = report.pages.iter().filter(|page| page.state >= PageState::Pending).count() as u32;
        report
    }

    fn report_cohort(&self, cohort: usize) -> Option<CohortCounts> {
        let earlier = || self.earlier.iter().filter(|(step, _)| step.has_requests(cohort, Arm::Stable));
        let is_active =
            [Arm::Canary, Arm::Stable].into_iter().any(|arm| self.current.has_requests(cohort, arm));
        if !is_active && earlier().next().is_none() {
            return None;
        }

        let mut counts = CohortCounts::default();
        counts.cohort = cohort as u8;
        counts.canary = Cell::sum(self.current.of(cohort, Arm::Canary));
        counts.stable = Cell::sum(self.current.of(cohort, Arm::Stable));
        counts.baseline = Cell::sum(earlier().flat_map(|(step, _)| step.of(cohort, Arm::Stable)));
        counts.baseline_of = earlier().map(|(_, requests)| requests).sum();
        Some(counts)
    }
}

#[derive(Debug)]
enum Path {
    Known(usize),
    New(Box<Pattern>),
    Check(usize),
    Uncounted,
}

impl Path {
    fn of(tables: &Tables, method: &[u8], path: &[u8]) -> Self {
        let pattern = Pattern::new(method, path);
        tables.paths.find(&pattern).map_or_else(|| Self::New(Box::new(pattern)), Self::Known)
    }
}

/// A request in flight. It counts as in flight until [`Attempt::finish`] or [`Attempt::dismiss`] is called.
#[derive(Debug)]
#[must_use]
pub struct Attempt {
    shard: Arc<Shard>,
    path: Path,
    arm: Arm,
    /// `None` for a check, a withdrawn client, and between rollouts.
    cohort: Option<u8>,
    /// The number of latency bounds that the request has exceeded.
    exceeded: u8,
    status: Option<u16>,
    retry: Option<Counter>,
    fault: Option<Reason>,
}

impl Attempt {
    fn begin(shard: &Arc<Shard>, path: Path, arm: Arm, cohort: Option<u8>) -> Self {
        let shard = Arc::clone(shard);
        let attempt = Self { shard, path, arm, cohort, exceeded: 0, status: None, retry: None, fault: None };
        attempt.increment(Counter::Requests);
        attempt
    }

    /// Records that the node has been silent for this time, before the response head or within the body. Calling it while the
    /// silence lasts makes a hanging version visible before any timeout.
    pub fn record_silence(&mut self, silence: Duration) {
        let before = self.exceeded;
        while self.next_bound().is_some_and(|bound| silence >= bound) {
            self.exceeded += 1;
        }
        if self.exceeded > before {
            self.cells().for_each(|cell| cell.exceed(before..self.exceeded));
        }
        if silence >= HANGING {
            self.admit_path(Outcome::NoResponse);
        }
    }

    /// Returns the shortest silence that would change a counter.
    pub fn next_bound(&self) -> Option<Duration> {
        (self.exceeded < LATENCY_BOUNDS).then(|| Duration::from_micros(latency_bound_us(self.exceeded)))
    }

    /// Records the status of the final response head.
    pub fn record_head(&mut self, status: u16) {
        if self.status.is_some() {
            return;
        }

        self.status = Some(status);
        self.admit_path(Outcome::of_status(status));
        self.path_entry().inspect(|entry| entry.add_status(self.arm, status));
        if status < 400 {
            self.increment(Counter::Accepted);
        }
    }

    /// Records that the response is a redirect back to the form. See [`Counter::SentBack`].
    pub fn record_sent_back(&mut self) {
        self.admit_path(Outcome::Redirect);
        self.increment(Counter::SentBack);
    }

    /// Records the result of retrying a failed request of the canary on the stable version.
    pub fn record_retry(&mut self, has_failed: bool) {
        self.retry = Some(if has_failed { Counter::FailedOnBoth } else { Counter::FailedOnCanaryOnly });
    }

    /// Makes the request a server failure, whatever its status. In a verdict, `fault` follows a count such as "3 of 4".
    pub fn record_fault(&mut self, fault: Reason) {
        self.fault.get_or_insert(fault);
    }

    /// Records the outcome. `node` is the address of the node, for the verdict.
    pub fn finish(mut self, outcome: Outcome, node: &str) {
        let outcome = match (&self.fault, self.status) {
            (None, _) => outcome,
            (Some(_), Some(..400)) => Outcome::BrokenBody,
            (Some(_), _) => Outcome::ServerError,
        };

        // A WebSocket is rejected only after its upgrade.
        if outcome == Outcome::ClientError && self.status.take_if(|status| *status < 400).is_some() {
            self.cells().for_each(|cell| cell.decrement(Counter::Accepted));
        }

        self.admit_path(outcome);
        if self.arm == Arm::Canary
            && outcome != Outcome::Success
            && let Some(entry) = self.path_entry()
        {
            entry.describe(outcome, self.status, node, self.cohort.unwrap_or_default(), self.fault.as_ref());
        }

        if matches!(outcome, Outcome::ClientError | Outcome::ServerError) {
            self.retract_latency();
        }
        if let Some(retry) = self.retry {
            self.increment(retry);
        }
        self.increment(Counter::Ended(outcome));
    }

    /// Ends a request without a response head that is evidence neither of failure nor of success.
    pub fn dismiss(mut self) {
        self.retract_latency();
        self.increment(Counter::Dismissed);
    }

    /// How long an error takes says nothing about the speed of a version.
    fn retract_latency(&mut self) {
        let exceeded = std::mem::take(&mut self.exceeded);
        self.cells().for_each(|cell| cell.retract(0..exceeded));
    }

    /// Adds a new pattern only once the response is known, so that a scanner cannot fill the table with 404s.
    fn admit_path(&mut self, outcome: Outcome) {
        let Path::New(pattern) = &self.path else { return };
        let tables = &self.shard.tables;
        let is_known = || tables.history().iter().any(|known| pattern.belongs_to(&known.pattern));
        let slot =
            if outcome != Outcome::ClientError || is_known() { tables.paths.admit(pattern) } else { None };
        self.path = slot.or(tables.other_paths).map_or(Path::Uncounted, Path::Known);

        if let Some(cell) = self.path_cell() {
            cell.increment(Counter::Requests);
            cell.exceed(0..self.exceeded);
        }
    }

    fn path_entry(&self) -> Option<&PathEntry> {
        match self.path {
            Path::Known(slot) => self.shard.tables.paths.entry(slot),
            Path::Check(slot) => self.shard.tables.checks.entry(slot),
            Path::New(_) | Path::Uncounted => None,
        }
    }

    fn path_cell(&self) -> Option<&Cell> {
        self.path_entry().map(|entry| entry.cell(self.shard.index, self.arm))
    }

    fn cells(&self) -> impl Iterator<Item = &Cell> {
        let cohort = self.cohort.map(|cohort| &self.shard.cells[usize::from(cohort)][self.arm as usize]);
        cohort.into_iter().chain(self.path_cell())
    }

    fn increment(&self, counter: Counter) {
        self.cells().for_each(|cell| cell.increment(counter));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(meter: &Meter, method: &str, path: &str, status: u16) {
        let mut attempt =
            meter.begin(0, Arm::Canary, Client::Independent, method.as_bytes(), path.as_bytes());
        attempt.record_head(status);
        attempt.finish(Outcome::of_status(status), "127.0.0.1:1");
    }

    #[test]
    fn a_request_is_visible_in_flight_and_ends_in_the_step_in_which_it_began() {
        let first = Meter::new(Revision(1), 1, 2);
        let mut attempt = first.begin(1, Arm::Stable, Client::Sticky(9_999), b"GET", b"/");
        attempt.record_silence(Duration::from_millis(12));
        attempt.record_silence(Duration::from_millis(9));
        let stable = &first.report(0).cohorts[0].stable;
        assert_eq!([0, 1, 2].map(|bound| stable.get(Counter::SlowerThan(bound))), [1, 1, 0]);

        let second = first.next_step(2);
        attempt.finish(Outcome::Abandoned, "127.0.0.1:1");
        let cohort = &second.report(0).cohorts[0];
        assert!(cohort.stable.is_zero());
        assert_eq!(cohort.baseline.get(Counter::Ended(Outcome::Abandoned)), 1);
    }

    #[test]
    fn a_rejected_websocket_is_no_success() {
        let meter = Meter::new(Revision(1), 1, 1);
        let mut attempt = meter.begin(0, Arm::Canary, Client::Independent, b"GET", b"/");
        attempt.record_head(101);
        attempt.finish(Outcome::ClientError, "127.0.0.1:1");
        assert_eq!(meter.report(0).paths[0].canary.get(Counter::Accepted), 0);
    }

    #[test]
    fn scanners_and_crawlers_leave_room_for_a_rare_path() {
        let meter = Meter::new(Revision(1), 1, 1);
        let mut random = fastrand::Rng::with_seed(1);
        let mut word = || (0..8).map(|_| random.lowercase()).collect::<String>();
        (0..1_000).for_each(|_| send(&meter, "POST", &format!("/{}", word()), 404));
        (0..1_000).for_each(|_| send(&meter, "GET", &format!("/blog/{}/", word()), 200));
        (0..1_000).for_each(|_| send(&meter, "GET", &format!("/{}/{}", word(), word()), 200));
        send(&meter, "POST", "/checkout", 502);
        (0..1_000).for_each(|_| send(&meter, "PUT", &format!("/{}/{}", word(), word()), 200));

        let paths = meter.report(0).paths;
        let find = |pattern: &str| paths.iter().find(|path| path.pattern == pattern).unwrap();
        assert_eq!(paths.len(), StepReport::PATHS_MAX);
        assert_eq!(find("GET /blog/**").canary.get(Counter::Requests), 968);
        assert_eq!(find("POST /checkout").details[0].statuses, [502]);
    }
}
