//! The summary at the end of a run: steps with their durations, numbers of tests, and reasons of skipped tests.

use std::path::Path;
use std::time::Duration;

use crate::tally::Tally;

/// The outcome of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    /// Has the reason.
    Failed(String),
    /// Has the reason.
    Skipped(String),
}

impl From<Result<(), String>> for Outcome {
    fn from(result: Result<(), String>) -> Self {
        result.map_or_else(Outcome::Failed, |()| Outcome::Passed)
    }
}

#[derive(Debug)]
struct Line {
    name: String,
    outcome: Outcome,
    tally: Tally,
    took: Duration,
}

/// All steps so far.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    lines: Vec<Line>,
    /// Tests that could not run, as `name: reason`.
    skips: Vec<String>,
}

impl Summary {
    pub(crate) fn add(&mut self, name: &str, outcome: Outcome, tally: Tally, took: Duration) {
        self.lines.push(Line { name: name.to_owned(), outcome, tally, took });
    }

    /// Reads the reasons of skipped tests. Without a file, no test was skipped.
    pub(crate) fn read_skips(&mut self, log: &Path) {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        let lines = text.lines().map(|line| line.strip_prefix("SKIPPED: ").unwrap_or(line).to_owned());
        self.skips.extend(lines.filter(|line| !line.is_empty()));
        self.skips.sort();
        self.skips.dedup();
    }

    /// Returns the names of skipped steps and tests that start with none of `expected`.
    pub(crate) fn unexpected_skips(&self, expected: &[&str]) -> Vec<&str> {
        let steps = self.lines.iter().filter(|line| matches!(line.outcome, Outcome::Skipped(_)));
        let tests = self.skips.iter().map(|skip| skip.split_once(": ").map_or(&**skip, |(name, _)| name));
        let names = steps.map(|line| line.name.as_str()).chain(tests);
        names.filter(|name| !expected.iter().any(|prefix| name.starts_with(prefix))).collect()
    }

    pub(crate) fn is_success(&self) -> bool {
        self.totals().failed == 0
    }

    /// Returns the total of tests and steps. A step with tests counts by its tests; it is counted itself only if it failed
    /// without a failed test. Test runners count a skipped test as passed; here it counts as skipped.
    fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for line in &self.lines {
            let Tally { passed, failed, ignored, .. } = line.tally;
            totals.passed += passed;
            totals.failed += failed;
            totals.skipped += ignored;
            let ran_tests = passed + failed > 0;
            match line.outcome {
                Outcome::Passed if ran_tests => {}
                Outcome::Passed => totals.passed += 1,
                Outcome::Failed(_) if failed > 0 => {}
                Outcome::Failed(_) => totals.failed += 1,
                Outcome::Skipped(_) => totals.skipped += 1,
            }
        }
        let could_not_run = self.skips.len() as u64;
        totals.skipped += could_not_run;
        totals.passed = totals.passed.saturating_sub(could_not_run);
        totals
    }

    pub(crate) fn print(&self) {
        println!("\n── summary");
        for Line { name, outcome, tally, took } in &self.lines {
            let seconds = took.as_secs();
            let counts = match tally {
                Tally { passed: 0, failed: 0, .. } => String::new(),
                Tally { passed, failed, .. } => format!(" ({passed} passed, {failed} failed)"),
            };
            match outcome {
                Outcome::Passed => println!("passed   {seconds:>5} s  {name}{counts}"),
                Outcome::Failed(why) => println!("FAILED   {seconds:>5} s  {name}{counts}: {why}"),
                Outcome::Skipped(why) => println!("SKIPPED  {seconds:>5} s  {name}: {why}"),
            }
            tally.failures.iter().for_each(|name| println!("                    {name}"));
        }
        self.skips.iter().for_each(|skip| println!("SKIPPED           {skip}"));
        let Totals { passed, failed, skipped } = self.totals();
        println!("\n{passed} passed, {failed} failed, {skipped} skipped");
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Totals {
    passed: u64,
    failed: u64,
    skipped: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(lines: &[(Outcome, Tally)], skips: &[&str]) -> Summary {
        let mut summary = Summary::default();
        for (outcome, tally) in lines {
            summary.add("step", outcome.clone(), tally.clone(), Duration::ZERO);
        }
        summary.skips = skips.iter().map(|&skip| skip.to_owned()).collect();
        summary
    }

    fn tally(passed: u64, failed: u64, ignored: u64) -> Tally {
        Tally { passed, failed, ignored, ..Tally::default() }
    }

    #[test]
    fn tests_and_steps_are_summed_up() {
        let lines = [
            (Outcome::Passed, tally(0, 0, 0)),
            (Outcome::Passed, tally(10, 0, 1)),
            (Outcome::Failed("x".into()), tally(3, 2, 0)),
            (Outcome::Skipped("x".into()), tally(0, 0, 0)),
        ];
        assert_eq!(summary(&lines, &[]).totals(), Totals { passed: 14, failed: 2, skipped: 2 });
    }

    #[test]
    fn a_test_that_could_not_run_did_not_pass() {
        let sum = summary(&[(Outcome::Passed, tally(10, 0, 0))], &["power cut: no root"]);
        assert_eq!(sum.totals(), Totals { passed: 9, failed: 0, skipped: 1 });
        assert!(sum.is_success());
    }

    #[test]
    fn a_runner_that_fails_without_a_failed_test_is_a_failure() {
        let sum = summary(&[(Outcome::Failed("killed".into()), tally(10, 0, 0))], &[]);
        assert_eq!(sum.totals(), Totals { passed: 10, failed: 1, skipped: 0 });
        assert!(!sum.is_success());
    }

    #[test]
    fn skipped_steps_and_tests_are_unexpected_unless_named() {
        let lines = [(Outcome::Passed, tally(2, 0, 0)), (Outcome::Skipped("x".into()), tally(0, 0, 0))];
        let sum = summary(&lines, &["power cut: no root", "page: no browser"]);
        assert_eq!(sum.unexpected_skips(&[]), ["step", "power cut", "page"]);
        assert_eq!(sum.unexpected_skips(&["step", "power"]), ["page"]);
    }

    #[test]
    fn a_skipped_step_is_not_a_failure() {
        assert!(summary(&[(Outcome::Skipped("x".into()), tally(0, 0, 0))], &[]).is_success());
    }
}
