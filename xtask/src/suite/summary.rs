//! The summary at the end of a run: steps with their durations, the slowest tests, and the reasons of skipped tests.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::tally::Tally;

const SLOWEST_SHOWN: usize = 10;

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
    /// The commands that run further tests.
    pub(super) left_out: &'static [&'static str],
}

impl Summary {
    pub(crate) fn add(&mut self, name: &str, outcome: Outcome, tally: Tally, took: Duration) {
        self.lines.push(Line { name: name.to_owned(), outcome, tally, took });
    }

    /// Returns why tests could not run, as `name: reason`.
    fn skips(&self) -> BTreeSet<&str> {
        self.lines.iter().flat_map(|line| &line.tally.skips).map(String::as_str).collect()
    }

    /// Returns the names of skipped steps and tests that start with none of `expected`.
    pub(crate) fn unexpected_skips(&self, expected: &[&str]) -> Vec<&str> {
        let steps = self.lines.iter().filter(|line| matches!(line.outcome, Outcome::Skipped(_)));
        let tests = self.skips().into_iter().map(|skip| skip.split_once(": ").map_or(skip, |(name, _)| name));
        let names = steps.map(|line| line.name.as_str()).chain(tests);
        names.filter(|name| !expected.iter().any(|prefix| name.starts_with(prefix))).collect()
    }

    pub(crate) fn is_success(&self) -> bool {
        self.totals().failed == 0
    }

    /// Returns the total of tests and steps. A step with tests counts by its tests; it is counted itself only if it failed
    /// without a failed test.
    fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for line in &self.lines {
            let Tally { passed, failed, skipped, .. } = line.tally;
            totals.passed += passed;
            totals.failed += failed;
            totals.skipped += skipped;
            match line.outcome {
                Outcome::Passed if passed + failed + skipped > 0 => {}
                Outcome::Passed => totals.passed += 1,
                Outcome::Failed(_) if failed > 0 => {}
                Outcome::Failed(_) => totals.failed += 1,
                Outcome::Skipped(_) => totals.skipped += 1,
            }
        }
        totals
    }

    /// Returns the text of the summary, for a run of this duration.
    pub(crate) fn text(&self, took: Duration) -> String {
        let mut text = Vec::new();

        let mut durations: Vec<_> = self.lines.iter().flat_map(|line| &line.tally.durations).collect();
        durations.sort_by(|a, b| b.cmp(a));
        if !durations.is_empty() {
            text.push("\n── slowest tests".to_owned());
            let slowest = durations.iter().take(SLOWEST_SHOWN);
            text.extend(slowest.map(|(took, name)| format!("{:>14.1} s  {name}", took.as_secs_f64())));
        }

        text.push("\n── summary".to_owned());
        for line in &self.lines {
            text.push(line.text());
            text.extend(line.tally.failures.iter().map(|failure| format!("{:20}{failure}", "")));
        }
        text.extend(self.skips().iter().map(|skip| format!("{:18}{skip}", "SKIPPED")));
        text.push(format!("{:>14} s  in total", took.as_secs()));

        if !self.left_out.is_empty() {
            text.push(format!("\n── left out\n{}", self.left_out.join("\n")));
        }

        let Totals { passed, failed, skipped } = self.totals();
        text.push(format!("\n{passed} passed, {failed} failed, {skipped} skipped\n"));
        text.join("\n")
    }
}

impl Line {
    fn text(&self) -> String {
        let Self { name, outcome, tally, took } = self;
        let seconds = took.as_secs();
        let counts = match tally {
            Tally { passed: 0, failed: 0, skipped: 0, .. } => String::new(),
            Tally { passed, failed, skipped, .. } => {
                format!(" ({passed} passed, {failed} failed, {skipped} skipped)")
            }
        };

        match outcome {
            Outcome::Passed => format!("passed   {seconds:>5} s  {name}{counts}"),
            Outcome::Failed(why) => format!("FAILED   {seconds:>5} s  {name}{counts}: {why}"),
            Outcome::Skipped(why) => format!("SKIPPED  {seconds:>5} s  {name}: {why}"),
        }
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
        summary.lines[0].tally.skips = skips.iter().map(|&skip| skip.to_owned()).collect();
        summary
    }

    fn tally(passed: u64, failed: u64, skipped: u64) -> Tally {
        Tally { passed, failed, skipped, ..Tally::default() }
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
        let sum = summary(&[(Outcome::Passed, tally(0, 0, 1))], &["power cut: no root"]);
        assert_eq!(sum.totals(), Totals { passed: 0, failed: 0, skipped: 1 });
        assert!(sum.is_success());
        assert!(sum.text(Duration::ZERO).contains("SKIPPED           power cut: no root\n"));
    }

    #[test]
    fn the_ten_slowest_tests_of_all_steps_are_shown() {
        let step = |seconds: std::ops::Range<u64>| {
            let durations = seconds.map(|n| (Duration::from_secs(n), format!("test{n}"))).collect();
            (Outcome::Passed, Tally { durations, ..tally(6, 0, 0) })
        };
        let text = summary(&[step(0..6), step(6..12)], &[]).text(Duration::ZERO);

        let shown: Vec<_> =
            text.lines().filter_map(|line| line.split_once(" s  test")?.1.parse::<u64>().ok()).collect();
        assert_eq!(shown, (2..12).rev().collect::<Vec<_>>());
        assert!(text.ends_with("\n12 passed, 0 failed, 0 skipped\n"), "{text}");
    }

    #[test]
    fn the_commands_for_further_tests_precede_the_last_line() {
        let summary = Summary { left_out: crate::suite::Tier::Default.left_out(), ..Summary::default() };
        let text = summary.text(Duration::ZERO);
        assert!(
            text.contains("── left out\ncargo xtask test --ci ") && text.contains("test --all "),
            "{text}"
        );
        assert!(text.ends_with("\n0 passed, 0 failed, 0 skipped\n"), "{text}");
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
        assert_eq!(sum.unexpected_skips(&[]), ["step", "page", "power cut"]);
        assert_eq!(sum.unexpected_skips(&["step", "power"]), ["page"]);
    }

    #[test]
    fn a_skipped_step_is_not_a_failure() {
        assert!(summary(&[(Outcome::Skipped("x".into()), tally(0, 0, 0))], &[]).is_success());
    }
}
