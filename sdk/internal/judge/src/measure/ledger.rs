//! Sums the cumulative reports of all gateways, and keeps the earlier sums that the tests subtract.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::outcome::Counts;
use kenger_types::step_report::{PageReport, PageState, PathCounts, StepReport};
use kenger_types::{HealthPath, ProcessId, Share};

use super::account::{Account, Arms};
use super::burst::BurstDetector;
use super::calls::{CALLERS, is_direct};
use super::cohort::{COHORTS, INDEPENDENT};
use super::meter::Pattern;
use super::rate::Rate;
use super::signal::{Signal, confirmed_successes, requests, settled};
use super::stall::{self, StallDetector};
use crate::Arm;

/// Maximum number of gateway processes in one rollout whose reports are kept after they have ended.
const PROCESSES_MAX: usize = 2_000;
/// Maximum number of path patterns of all gateways together.
const PATHS_MAX: usize = 4 * StepReport::PATHS_MAX;
/// The first report of a gateway covers at most this many seconds, unless another leader got the earlier ones.
const FRESH_SECONDS: u32 = 2;
/// A new leader repeats the step if the stable version has failed more than this fraction of it.
const INHERITED_FAILURES_MAX: f64 = 0.2;
const MONITORED_SEGMENTS: [&str; 8] =
    ["health", "healthz", "live", "metrics", "ping", "ready", "status", "up"];
/// In an outage, this fraction fails on both versions.
pub(crate) const OUTAGE_FRACTION: f64 = 0.9;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) step: u8,
    /// The canary's share.
    pub(crate) share: Share,
    /// The stable version has responded on some path, so that another one can be called new.
    pub(crate) knows_stable: bool,
    /// The most pages that the checks of a gateway have yet to load.
    pub(crate) unvisited: u32,
    /// Seconds since the step took effect.
    pub(crate) seconds: u32,
    /// The value of `seconds` when the evidence window began.
    window_began: u32,
    /// The latest counts include a longer time that was not observed second by second.
    pub(crate) is_catching_up: bool,
    pub(crate) cohorts: BTreeMap<usize, Account>,
    pub(crate) paths: BTreeMap<String, Account>,
    pub(crate) checks: BTreeMap<String, Account>,
    /// Those of the gateways that still report.
    pub(crate) pages: Vec<PageReport>,
    /// By cohort, the stable version's requests in outages: of earlier steps, and of this one.
    discarded_baseline: BTreeMap<usize, Counts>,
    discarded_in_step: BTreeMap<usize, Counts>,
    bursts: BTreeMap<usize, BurstDetector>,
    stall: StallDetector,
    /// The number of observations.
    looks: u32,
    /// The last report of each process, which may be about an earlier step.
    reports: BTreeMap<ProcessId, StepReport>,
}

impl Ledger {
    pub(crate) fn begin_step(&mut self, step: u8) {
        self.step = step;
        self.seconds = 0;
        self.cohorts.clear();
        for (cohort, counts) in std::mem::take(&mut self.discarded_in_step) {
            self.discarded_baseline.entry(cohort).or_default().add(&counts);
        }
        for account in self.paths.values_mut().chain(self.checks.values_mut()) {
            account.baseline.add(&account.window.stable);
        }
        self.restart_window();
    }

    pub(crate) fn has_gateways(&self) -> bool {
        self.reports.keys().any(|process| *process != CALLERS)
    }

    /// Returns whether a request of a client or a caller has succeeded that proves more than a check. Uptime monitors request `/`, a
    /// health path, or a page that is checked anyway.
    pub(crate) fn has_clients(&self, health_paths: &BTreeSet<&HealthPath>) -> bool {
        let checks = self.checks.keys().filter_map(|name| name.strip_prefix("GET "));
        let targets = checks.chain(health_paths.iter().map(|path| path.as_str())).chain(["/"]);
        let checked: Vec<_> = targets
            .flat_map(|target| [&b"GET"[..], b"HEAD"].map(|method| Pattern::new(method, target.as_bytes())))
            .collect();

        let has_succeeded =
            |Arms { canary, stable }: &Arms| confirmed_successes(canary) + confirmed_successes(stable) > 0.0;
        let mut succeeded = self.paths.iter().filter(|(_, account)| has_succeeded(&account.reported));
        succeeded
            .any(|(name, _)| !is_monitored(name) && checked.iter().all(|pattern| pattern.as_str() != name))
    }

    /// Returns the accounts of direct calls.
    pub(crate) fn direct_calls(&self) -> impl Iterator<Item = &Account> {
        self.paths.iter().filter(|(name, _)| is_direct(name)).map(|(_, account)| account)
    }

    /// Continues a step that another leader began. The sums of paths mix all steps, and those of cohorts may include an outage, or
    /// lack the withdrawn clients.
    pub(crate) fn take_over(&mut self, is_on_hold: bool) {
        for account in self.paths.values_mut() {
            account.baseline.add(&account.window.stable);
            account.restart_window();
        }

        let stable = self.total(|account| &account.window).stable;
        if is_on_hold
            || Signal::SERVER_FAILURES.rate(&stable, Arm::Stable).fraction() > INHERITED_FAILURES_MAX
        {
            self.restart_window();
        }
    }

    pub(crate) fn window_seconds(&self) -> u32 {
        self.seconds - self.window_began
    }

    /// Discards the evidence of the step so far.
    pub(crate) fn restart_window(&mut self) {
        self.window_began = self.seconds;
        self.accounts().for_each(Account::restart_window);
    }

    /// Also keeps those requests out of the baseline, where they would excuse a failing canary later.
    pub(crate) fn discard_outage(&mut self) {
        let failures = |account: &Account| Signal::SERVER_FAILURES.rate(&account.baseline, Arm::Stable);
        let began_earlier = self.cohorts.values().map(failures).sum::<Rate>().fraction() > OUTAGE_FRACTION;
        for (cohort, account) in &self.cohorts {
            self.discarded_in_step.entry(*cohort).or_default().add(&account.window.stable);
            if began_earlier {
                self.discarded_baseline.entry(*cohort).or_default().add(&account.baseline);
            }
        }
        self.restart_window();
    }

    /// Takes reports about the current step.
    pub(crate) fn record(&mut self, reports: Vec<(ProcessId, StepReport)>) {
        if self.reports.len() > PROCESSES_MAX {
            self.reports.retain(|known, _| reports.iter().any(|(process, _)| process == known));
        }
        // Gateways that were restarted count the step from 0 again.
        let oldest = reports.iter().map(|(_, report)| report.seconds).max();
        if oldest.is_some_and(|oldest| oldest < self.seconds.saturating_sub(FRESH_SECONDS)) {
            self.seconds = self.seconds.saturating_add(1);
        }

        let checking = reports.iter().filter(|(_, report)| !report.checks.is_empty());
        self.unvisited = checking.map(|(_, report)| report.unvisited).max().unwrap_or(0);
        if reports.iter().any(|(process, _)| *process != CALLERS) {
            let pages =
                reports.iter().flat_map(|(_, report)| report.pages.iter().take(StepReport::PATHS_MAX));
            self.pages = pages.cloned().collect();
        }

        self.is_catching_up = false;
        for (process, report) in reports {
            let is_old = report.seconds > FRESH_SECONDS;
            self.seconds = self.seconds.max(report.seconds);
            self.is_catching_up |= self.reports.insert(process, report).is_none() && is_old;
        }

        self.accounts().for_each(Account::open);
        self.sum_cohorts();
        for report in self.reports.values() {
            add_paths(&mut self.paths, &report.paths);
            add_paths(&mut self.checks, &report.checks);
        }
        self.accounts().for_each(Account::close);
        self.discount_bursts();
        if !self.is_catching_up && self.stall.observe(&self.checks) {
            for account in self.cohorts.values_mut().chain(self.paths.values_mut()) {
                account.discount(&stall::delays(&account.latest.canary));
            }
        }
        self.knows_stable = self
            .paths
            .values()
            .chain(self.checks.values())
            .any(|account| settled(&account.reported.stable) > 0.0);
    }

    /// Marks the paths and checks with these names. Returns whether one of them was not marked before.
    pub(crate) fn accept(&mut self, names: &BTreeSet<String>) -> bool {
        let mut has_news = false;
        for (name, account) in self.paths.iter_mut().chain(&mut self.checks) {
            has_news |= names.contains(name) && !std::mem::replace(&mut account.is_accepted, true);
        }
        has_news
    }

    /// Returns the name of each page in this state.
    pub(crate) fn pages_with(&self, state: PageState) -> impl Iterator<Item = &str> {
        self.pages.iter().filter(move |page| page.state == state).map(|page| page.pattern.as_str())
    }

    /// Sums one kind of counts over all cohorts.
    pub(crate) fn total(&self, of: fn(&Account) -> &Arms) -> Arms {
        let mut total = Arms::default();
        self.cohorts.values().map(of).for_each(|arms| total.add(&arms.canary, &arms.stable));
        total
    }

    /// Returns the report of a gateway that has stopped the canary.
    pub(crate) fn stopping_report(&self) -> Option<&StepReport> {
        self.reports.values().find(|report| report.stopped.is_some())
    }

    /// Keeps one 4xx response of each burst. Paths are not counted by cohort, so they share the rest in proportion.
    fn discount_bursts(&mut self) {
        self.looks += 1;
        let all: f64 = self.cohorts.values().map(|account| account.latest_rejections() as f64).sum();
        let mut discounted = 0.0;
        for (cohort, account) in self.cohorts.range_mut(INDEPENDENT + 1..) {
            let detector = self.bursts.entry(*cohort).or_default();
            let count =
                detector.repetitions(account.latest.requests(), account.latest_rejections(), self.looks);
            if count > 0 {
                account.discount_rejections(count);
                discounted += count as f64;
            }
        }

        if discounted > 0.0 {
            for account in self.paths.values_mut() {
                account.discount_rejections((account.latest_rejections() as f64 * discounted / all) as u64);
            }
        }
    }

    fn sum_cohorts(&mut self) {
        for account in self.cohorts.values_mut() {
            account.baseline = Counts::ZERO;
            account.baseline_of = 0.0;
        }

        for report in self.reports.values() {
            let all: f64 = report.cohorts.iter().map(|it| requests(&it.canary) + requests(&it.stable)).sum();
            for counts in report.cohorts.iter().filter(|counts| usize::from(counts.cohort) < COHORTS) {
                let account = self.cohorts.entry(counts.cohort.into()).or_default();
                account.baseline.add(&counts.baseline);
                account.baseline_of += counts.baseline_of as f64;
                if report.step == self.step {
                    account.reported.add(&counts.canary, &counts.stable);
                } else if !counts.stable.is_zero() {
                    account.baseline.add(&counts.stable);
                    account.baseline_of += all;
                }
            }
        }

        for (cohort, discarded) in &self.discarded_baseline {
            if let Some(account) = self.cohorts.get_mut(cohort) {
                let before = requests(&account.baseline).max(1.0);
                account.baseline = account.baseline.since(discarded);
                account.baseline_of *= requests(&account.baseline) / before;
            }
        }
    }

    fn accounts(&mut self) -> impl Iterator<Item = &mut Account> {
        self.cohorts.values_mut().chain(self.paths.values_mut()).chain(self.checks.values_mut())
    }
}

/// Returns whether a pattern is that of a usual health path, whichever the nodes have registered. One with an id is not.
fn is_monitored(name: &str) -> bool {
    let is_read = name.starts_with("GET /") || name.starts_with("HEAD /");
    let last = name.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    is_read && !name.contains('*') && MONITORED_SEGMENTS.contains(&last)
}

fn add_paths(accounts: &mut BTreeMap<String, Account>, paths: &[PathCounts]) {
    for path in paths {
        if accounts.len() < PATHS_MAX && !accounts.contains_key(&path.pattern) {
            let is_write =
                ["POST ", "PUT ", "PATCH ", "DELETE "].iter().any(|method| path.pattern.starts_with(method));
            accounts.insert(path.pattern.clone(), Account { is_write, ..Account::default() });
        }
        if let Some(account) = accounts.get_mut(&path.pattern) {
            account.reported.add(&path.canary, &path.stable);
            account.history.add(&path.history);
            for (known, statuses) in
                account.statuses.iter_mut().zip([&path.canary_statuses, &path.stable_statuses])
            {
                known.extend(statuses.iter().filter(|status| (100..600).contains(*status)));
            }
            account.details.extend_from_slice(&path.details);
        }
    }
}
