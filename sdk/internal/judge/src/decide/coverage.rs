//! Says what a rollout has tested, and finds the failures of the other paths afterwards.

use std::collections::BTreeSet;

use kenger_types::ProcessId;
use kenger_types::outcome::{Counter, Counts, Outcome};
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::Rollout;
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::step_report::{PageState, StepReport};

use crate::Pattern;
use crate::compare::gap::{self, GapKind};
use crate::compare::verdict;
use crate::measure::account::Account;
use crate::measure::ledger::Ledger;
use crate::measure::meter::{History, OTHER_PATHS, without_query};
use crate::measure::signal::{settled, successes};

/// Fewer 4xx responses after a release may be a mistyped password.
const REJECTIONS_MIN: u64 = 3;

/// The paths that the canary has served, and those that only the stable version has. Writes come first, because no check can stand
/// in for them.
pub(crate) struct Coverage<'a> {
    exercised: Vec<&'a str>,
    missed: Vec<&'a str>,
    pub(crate) misses_writes: bool,
    /// The stable version has had a success, and the canary none.
    pub(crate) is_untested: bool,
    has_served_content: bool,
    has_had_clients: bool,
}

impl<'a> Coverage<'a> {
    pub(crate) fn new(ledger: &'a Ledger) -> Self {
        let names = |is_listed: fn(&Account) -> bool| -> BTreeSet<_> {
            let accounts = ledger.paths.iter().chain(&ledger.checks);
            accounts.filter(|(_, account)| is_listed(account)).map(|(name, _)| without_query(name)).collect()
        };
        let pages = ledger.pages_with(PageState::Served).map(without_query).collect();
        let exercised = &names(|it| successes(&it.reported.canary) > 0.0) | &pages;
        let known =
            names(|it| successes(&it.reported.stable) + successes(&it.history) > 0.0 && !it.is_accepted);
        let content = &names(|it| has_content(&it.reported.canary)) | &pages;

        let unreached = unreached_checks(ledger);
        let tried = &(&pages | &names(|it| settled(&it.reported.canary) > 0.0)) - &unreached;
        let checked = ledger.checks.keys().filter(|name| tried.contains(without_query(name)));
        let patterns = Vec::from_iter(checked.filter_map(|name| pattern(name)));
        let mut missed = Vec::from_iter(&known - &tried);
        missed.retain(|name| is_comparable(name) && patterns.iter().all(|pattern| pattern.as_str() != *name));
        missed.splice(..0, &unreached - &known);

        let has_succeeded = !exercised.is_empty();
        let mut exercised = Vec::from_iter(&exercised - &unreached);
        let is_write = |name: &str| ledger.paths.get(name).is_some_and(|account| account.is_write);
        missed.sort_by_key(|name| !is_write(name));
        exercised.sort_by_key(|name| !is_write(name));

        let misses_writes = missed.first().is_some_and(|name| is_write(name));
        let has_had_clients = ledger
            .cohorts
            .values()
            .chain(ledger.paths.values())
            .any(|it| successes(&it.reported.canary) > 0.0);
        let is_untested = !has_succeeded && !has_had_clients && !known.is_empty();
        Self {
            exercised,
            missed,
            is_untested,
            misses_writes,
            has_served_content: !content.is_empty(),
            has_had_clients,
        }
    }

    /// Appends the coverage to the summary of a step.
    pub(crate) fn describe(&self, mut summary: Reason, has_checks: bool) -> Reason {
        if !self.exercised.is_empty() {
            summary = reason::exercised(summary, verdict::list(&self.exercised));
        }
        if !self.has_served_content && (has_checks || !self.exercised.is_empty()) {
            summary = reason::weak_evidence(summary);
        }
        match self.missed.is_empty() {
            true if self.has_had_clients => summary,
            true => reason::only_checked(summary),
            false => reason::not_tested(summary, verdict::list(&self.missed)),
        }
    }
}

/// A check of `/posts/7` stands for the visitors' `/posts/*`.
fn pattern(check: &str) -> Option<Pattern> {
    Some(Pattern::new(b"GET", check.strip_prefix("GET ")?.as_bytes()))
}

/// Returns the configured paths whose page neither checks nor clients have got from the canary, as with a typo or behind a login.
fn unreached_checks(ledger: &Ledger) -> BTreeSet<&str> {
    let is_reached = |name: &str, check: &Account| {
        let clients = pattern(name).and_then(|pattern| ledger.paths.get(pattern.as_str()));
        if clients.is_some_and(|it| has_content(&it.history) || has_content(&it.reported.stable)) {
            clients.into_iter().chain([check]).any(|it| has_content(&it.reported.canary))
        } else {
            // Every automatic rollout checks `/`, which an API may not have.
            successes(&check.reported.canary) > 0.0 || name == "GET /"
        }
    };
    let with = |wanted: bool| -> BTreeSet<_> {
        let checks =
            ledger.checks.iter().filter(|(name, it)| (it.is_accepted || is_reached(name, it)) == wanted);
        checks.map(|(name, _)| without_query(name)).collect()
    };
    &with(false) - &with(true)
}

fn has_content(counts: &Counts) -> bool {
    successes(counts) > counts.get(Counter::Ended(Outcome::Redirect)) as f64
}

/// Each build has its own names for scripts and stylesheets.
fn is_comparable(name: &str) -> bool {
    name != OTHER_PATHS && ![".js", ".mjs", ".css"].iter().any(|extension| name.ends_with(extension))
}

/// Describes a path that a completed rollout has not tested, and that would have held it. `conceal` returns the name that
/// reports have for a pattern.
pub fn regression(
    history: &History,
    rollout: &Rollout,
    options: &RolloutOptions,
    conceal: &dyn Fn(&str) -> String,
) -> Option<Reason> {
    let mut report = StepReport::new(rollout.id, 0, 0);
    report.paths = history.untested_paths();
    report.paths.retain(|path| is_comparable(&path.pattern) && successes(&path.history) > 0.0);
    report.paths.iter_mut().for_each(|path| path.pattern = conceal(&path.pattern));

    let mut ledger = Ledger::default();
    ledger.record(vec![(ProcessId(0), report)]);
    ledger.accept(&options.accepted);
    let gap = gap::gaps(&ledger, options, false).into_iter().find(|gap| {
        let responses = gap.subject.account(&ledger).map_or(0.0, |account| settled(&account.reported.canary));
        responses as u64 >= REJECTIONS_MIN || (gap.kind == GapKind::Failing && gap.signal.is_server_failure())
    })?;
    Some(verdict::describe(&ledger, &gap.subject, gap.signal, rollout.to.label(), rollout.from.label()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(outcome: Outcome) -> Counts {
        let mut counts = Counts::ZERO;
        counts.increase(Counter::Requests, 1);
        counts.increase(Counter::Accepted, (outcome != Outcome::ClientError).into());
        counts.increase(Counter::Ended(outcome), 1);
        counts
    }

    fn ledger(checks: &[(&str, Outcome)], visited: &[&str]) -> Ledger {
        let mut ledger = Ledger::default();
        for &(name, outcome) in checks {
            ledger.checks.entry(name.to_owned()).or_default().reported.canary = response(outcome);
        }
        for &name in visited {
            ledger.paths.entry(name.to_owned()).or_default().history = response(Outcome::Success);
        }
        ledger
    }

    #[test]
    fn a_checked_url_covers_the_reads_of_its_pattern() {
        let ledger = ledger(
            &[("GET /posts/7?a=1", Outcome::Success)],
            &["GET /posts/*", "GET /users/*", "PUT /posts/*"],
        );
        assert_eq!(Coverage::new(&ledger).missed, ["GET /users/*", "PUT /posts/*"]);
    }

    #[test]
    fn a_check_that_never_gets_its_page_has_not_tested_it() {
        let checks = [
            ("GET /", Outcome::ClientError),
            ("GET /typo", Outcome::ClientError),
            ("GET /dashboard", Outcome::Redirect),
            ("GET /old", Outcome::Redirect),
        ];
        let ledger = ledger(&checks, &["GET /dashboard"]);
        let coverage = Coverage::new(&ledger);
        assert_eq!(coverage.missed, ["GET /typo", "GET /dashboard"]);
        assert_eq!(coverage.exercised, ["GET /old"]);
    }
}
