//! Lists what a rollout has exercised.

use std::collections::BTreeSet;

use kenger_types::outcome::{Counter, Outcome};
use kenger_types::reason::{self, Reason};
use kenger_types::step_report::PageState;

use crate::compare::verdict;
use crate::measure::ledger::{Arms, Ledger};
use crate::measure::meter::{OTHER_PATHS, without_query};
use crate::measure::signal::{settled, successes};

/// The paths that the canary has served, and those that only the stable version has. Writes come first, because no check can stand
/// in for them.
pub(crate) struct Coverage<'a> {
    exercised: Vec<&'a str>,
    missed: Vec<&'a str>,
    pub(crate) misses_writes: bool,
    has_served_content: bool,
}

impl<'a> Coverage<'a> {
    pub(crate) fn new(ledger: &'a Ledger) -> Self {
        let accounts = || ledger.paths.iter().chain(&ledger.checks).filter(|(name, _)| *name != OTHER_PATHS);
        let names = |is_listed: fn(&Arms) -> bool| -> BTreeSet<_> {
            accounts()
                .filter(|(_, account)| is_listed(&account.with_history().reported))
                .map(|(name, _)| name.as_str())
                .collect()
        };

        let mut exercised = names(|counts| settled(&counts.canary) > 0.0);
        exercised.extend(ledger.pages_with(PageState::Served).map(without_query));
        let mut missed = Vec::from_iter(&names(|counts| successes(&counts.stable) > 0.0) - &exercised);
        // Each build has its own names for these.
        missed.retain(|name| ![".js", ".mjs", ".css"].iter().any(|extension| name.ends_with(extension)));
        let mut exercised = Vec::from_iter(exercised);
        let is_write = |name: &str| ledger.paths.get(name).is_some_and(|account| account.is_write);
        missed.sort_by_key(|name| !is_write(name));
        exercised.sort_by_key(|name| !is_write(name));

        let content =
            names(|it| successes(&it.canary) > it.canary.get(Counter::Ended(Outcome::Redirect)) as f64);
        let misses_writes = missed.first().is_some_and(|name| is_write(name));
        Self {
            exercised,
            missed,
            misses_writes,
            has_served_content: !content.is_empty() || ledger.pages_with(PageState::Served).count() > 0,
        }
    }

    /// Appends the coverage to the summary of a step.
    pub(crate) fn describe(&self, mut summary: Reason) -> Reason {
        if !self.exercised.is_empty() {
            summary = reason::exercised(summary, verdict::list(&self.exercised));
            if !self.has_served_content {
                summary = reason::weak_evidence(summary);
            }
        }
        if self.missed.is_empty() {
            summary
        } else {
            reason::never_exercised(summary, verdict::list(&self.missed))
        }
    }
}
