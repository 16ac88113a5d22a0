//! Reads how many tests ran from the closing lines of the test runners.

/// Numbers of tests that the runners have reported so far.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Tally {
    pub passed: u64,
    pub failed: u64,
    /// Tests with `#[ignore]`.
    pub ignored: u64,
    /// The first failed tests and their causes, for the summary: of a long output, often only the end is kept.
    pub failures: Vec<String>,
}

/// Most lines about failed tests, and most characters of each.
const FAILURES_MAX: usize = 40;
const FAILURE_LENGTH_MAX: usize = 400;

impl Tally {
    /// Reads one line of output. Most lines report no numbers.
    pub fn read_line(&mut self, line: &str) {
        let line = without_colours(line);
        // nextest repeats the output of failed tests with an indentation. It has counted them already.
        let counted = nextest(line.trim()).or_else(|| libtest(&line)).or_else(|| pytest(line.trim_end()));
        if let Some(counted) = counted {
            self.add(&counted);
        }
        if let Some(text) = failure(&line).or_else(|| cause(&line))
            && self.failures.len() < FAILURES_MAX
        {
            let text = text.chars().take(FAILURE_LENGTH_MAX).collect();
            if !self.failures.contains(&text) {
                self.failures.push(text);
            }
        }
    }

    /// Adds the numbers of another run.
    pub fn add(&mut self, other: &Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.ignored += other.ignored;
    }
}

/// Returns the name of a failed test: from `FAIL [   1.082s] (1/2) CRATE TEST` of nextest, which prints it twice; from
/// `test NAME ... FAILED`; from `FAILED FILE::TEST - ERROR` of pytest; or from `- run 6, UNKNOWN: REASON` of `jepsen-tests`.
fn failure(line: &str) -> Option<&str> {
    let nextest = || {
        let (state, rest) = line.trim().split_once(" [")?;
        let (_, name) = rest.split_once("] ")?;
        matches!(state, "FAIL" | "TIMEOUT" | "SIGABRT" | "SIGSEGV" | "LEAK-FAIL").then_some(name)
    };
    let libtest = || line.strip_prefix("test ")?.trim_end().strip_suffix(" ... FAILED");
    let run = || line.strip_prefix("- run ").map(str::trim_end);
    let pytest = || line.strip_prefix("FAILED ")?.split_whitespace().next();
    let name = nextest().or_else(libtest).or_else(pytest).or_else(run)?;
    // Without the number of the test among all, which differs between the two lines.
    Some(name.split_once(") ").filter(|(number, _)| number.starts_with('(')).map_or(name, |(_, name)| name))
}

/// Returns a line of a pytest traceback: a place such as `tests/test_a.py:12: in test_b`, or the error after `E`.
fn cause(line: &str) -> Option<&str> {
    let is_place =
        line.split_once(".py:").is_some_and(|(file, _)| !file.contains(' ')) && line.contains(": in ");
    (is_place || line.starts_with("E   ")).then_some(line.trim_end())
}

/// Reads `Summary [   0.005s] 3/4 tests run: 2 passed (1 slow), 1 timed out, 0 skipped`. A test that ran and did not pass
/// has failed, whatever nextest calls it.
fn nextest(line: &str) -> Option<Tally> {
    let (_, rest) = line.strip_prefix("Summary [")?.split_once(']')?;
    let (ran, results) = rest.split_once(" run:")?;
    let ran: u64 = ran.trim().split([' ', '/']).next()?.parse().ok()?;
    let passed = count(results, "passed");
    Some(Tally {
        passed,
        failed: ran.saturating_sub(passed),
        ignored: count(results, "skipped"),
        ..Tally::default()
    })
}

/// Reads `test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s`.
fn libtest(line: &str) -> Option<Tally> {
    let results = line.strip_prefix("test result:")?.split_once('.')?.1;
    Some(Tally {
        passed: count(results, "passed"),
        failed: count(results, "failed"),
        ignored: count(results, "ignored"),
        ..Tally::default()
    })
}

/// Reads `===== 3 passed, 1 failed, 1 skipped in 0.12s =====`.
fn pytest(line: &str) -> Option<Tally> {
    let results = line.trim_matches('=').trim();
    let is_summary = line.starts_with("==") && line.ends_with("==") && results.contains(" in ");
    let failed = count(results, "failed") + count(results, "error") + count(results, "errors");
    is_summary.then(|| Tally {
        passed: count(results, "passed"),
        failed,
        ignored: count(results, "skipped"),
        ..Tally::default()
    })
}

/// Returns the number before `what` in a list such as `2 passed (1 slow), 1 failed`.
fn count(results: &str, what: &str) -> u64 {
    let parts = results.split([',', ';']).map(str::trim);
    let mut numbers = parts.filter_map(|part| {
        let (number, name) = part.split_once(' ')?;
        (name.split(' ').next() == Some(what)).then(|| number.parse().ok()).flatten()
    });
    numbers.next().unwrap_or(0)
}

/// Removes terminal escapes (`ESC [ … letter`).
fn without_colours(line: &str) -> String {
    let mut text = String::with_capacity(line.len());
    let mut chars = line.chars();
    while let Some(char) = chars.next() {
        if char == '\u{1b}' {
            chars.by_ref().find(char::is_ascii_alphabetic);
        } else {
            text.push(char);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn reads(line: &str, passed: u64, failed: u64, ignored: u64) {
        let mut tally = Tally::default();
        tally.read_line(line);
        assert_eq!(tally, Tally { passed, failed, ignored, failures: Vec::new() });
    }

    #[test]
    fn the_summary_of_nextest_is_read() {
        reads("     Summary [   1.205s] 30 tests run: 30 passed (2 slow), 4 skipped", 30, 0, 4);
        reads(
            "     Summary [   1.205s] 5 tests run: 2 passed, 1 failed, 1 timed out, 1 exec failed, 0 skipped",
            2,
            3,
            0,
        );
        reads("     Summary [   1.205s] 3/30 tests run: 2 passed, 1 failed, 0 skipped", 2, 1, 0);
        reads("     Summary [   0.005s] 1 test run: 1 passed, 0 skipped", 1, 0, 0);
        reads(
            "\u{1b}[32;1m     Summary\u{1b}[0m [   1.2s] \u{1b}[1m3\u{1b}[0m tests run: \u{1b}[1m3\u{1b}[0m passed",
            3,
            0,
            0,
        );
    }

    #[test]
    fn the_summary_of_cargo_test_is_read() {
        reads(
            "test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 7 filtered out; finished in 0.00s",
            3,
            0,
            1,
        );
        reads("test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out", 3, 2, 0);
    }

    #[test]
    fn the_summary_of_pytest_is_read() {
        reads("===== 1 failed, 3 passed, 1 skipped, 1 error in 0.12s =====\n", 3, 2, 1);
    }

    #[test]
    fn failed_tests_are_named_once() {
        let mut tally = Tally::default();
        for line in [
            "        FAIL [   1.082s] (123/235) gateway::it admin::metrics",
            "    test admin::metrics ... FAILED",
            "        FAIL [   1.082s] (  1/235) gateway::it admin::metrics",
            "        PASS [   1.082s] (  2/235) gateway::it admin::other",
            "test doc.rs - (line 1) ... FAILED",
            "- run 6, UNKNOWN: coverage/no_evidence",
        ] {
            tally.read_line(line);
        }
        let names = ["gateway::it admin::metrics", "doc.rs - (line 1)", "6, UNKNOWN: coverage/no_evidence"];
        assert_eq!(tally.failures, names);
    }

    #[test]
    fn a_failure_of_pytest_has_its_place_and_error() {
        let mut tally = Tally::default();
        for line in [
            "tests/test_a.py .F                      [100%]\n",
            "tests/test_a.py:12: in test_b\n",
            "    assert get() == 200\n",
            "E   assert 502 == 200\n",
            "FAILED tests/test_a.py::test_b - assert 502 == 200\n",
        ] {
            tally.read_line(line);
        }
        let lines = ["tests/test_a.py:12: in test_b", "E   assert 502 == 200", "tests/test_a.py::test_b"];
        assert_eq!(tally.failures, lines);
    }

    #[test]
    fn other_lines_are_ignored() {
        reads("5 passed, 1 failed", 0, 0, 0);
        reads("=== warnings ===", 0, 0, 0);
        reads("", 0, 0, 0);
    }
}
