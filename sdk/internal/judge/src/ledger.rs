//! Sums the cumulative reports of all gateways, and keeps the earlier sums that the tests subtract.

use std::collections::BTreeMap;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::ProcessId;
use kenger_types::outcome::Counts;
use kenger_types::step_report::{OutcomeDetail, PathCounts, StepReport};

use crate::Arm;
use crate::cohort::COHORTS;
use crate::rate::Rate;
use crate::signal::{Signal, requests};

/// Maximum number of gateway processes in one rollout whose reports are kept after they have ended.
const PROCESSES_MAX: usize = 2_000;
/// Maximum number of path patterns of all gateways together.
const PATHS_MAX: usize = 4 * StepReport::PATHS_MAX;
/// The first report of a gateway covers at most this many seconds, unless another leader got the earlier ones.
const FRESH_SECONDS: u32 = 2;
/// A new leader repeats the step if the stable version has failed more than this fraction of it.
const INHERITED_FAILURES_MAX: f64 = 0.2;
/// In an outage, this fraction fails on both versions.
pub(crate) const OUTAGE_FRACTION: f64 = 0.9;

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
#[derive(Debug, Default)]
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
    /// For a path pattern or a check.
    pub(crate) details: Vec<OutcomeDetail>,
    previous: Arms,
    before_window: Arms,
}

impl Account {
    fn open(&mut self) {
        self.previous.clone_from(&self.reported);
        if !mutant::is(Mutant::CountReportsTwice) {
            self.reported = Arms::default();
        }
        self.details.clear();
    }

    fn close(&mut self) {
        self.latest = self.reported.since(&self.previous);
        self.window = self.reported.since(&self.before_window);
    }

    fn restart_window(&mut self) {
        self.before_window.clone_from(&self.reported);
        self.window = Arms::default();
    }
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) step: u8,
    /// Seconds since the step took effect.
    pub(crate) seconds: u32,
    /// The value of `seconds` when the evidence window began.
    window_began: u32,
    /// The latest counts include a longer time that was not observed second by second.
    pub(crate) is_catching_up: bool,
    pub(crate) cohorts: BTreeMap<usize, Account>,
    pub(crate) paths: BTreeMap<String, Account>,
    pub(crate) checks: BTreeMap<String, Account>,
    /// By cohort, the stable version's requests in outages: of earlier steps, and of this one.
    discarded_baseline: BTreeMap<usize, Counts>,
    discarded_in_step: BTreeMap<usize, Counts>,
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

    pub(crate) fn is_empty(&self) -> bool {
        self.reports.is_empty()
    }

    /// Continues a step that another leader began. The sums of paths mix all steps, and those of cohorts may include an outage.
    pub(crate) fn take_over(&mut self) {
        for account in self.paths.values_mut() {
            account.baseline.add(&account.window.stable);
            account.restart_window();
        }

        let stable = self.total(|account| &account.window).stable;
        if Signal::SERVER_FAILURES.rate(&stable, Arm::Stable).fraction() > INHERITED_FAILURES_MAX {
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

fn add_paths(accounts: &mut BTreeMap<String, Account>, paths: &[PathCounts]) {
    for path in paths {
        if accounts.len() < PATHS_MAX && !accounts.contains_key(&path.pattern) {
            accounts.insert(path.pattern.clone(), Account::default());
        }
        if let Some(account) = accounts.get_mut(&path.pattern) {
            account.reported.add(&path.canary, &path.stable);
            account.details.extend_from_slice(&path.details);
        }
    }
}
