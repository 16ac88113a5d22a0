//! Reads from the output of test runners how many tests ran, which were skipped or failed, and how long they took.

use std::time::Duration;

/// What the runners have reported so far.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Tally {
    pub passed: u64,
    pub failed: u64,
    pub skipped: u64,
    /// Why tests could not run, as `name: reason`.
    pub skips: Vec<String>,
    /// The first failed tests and their causes, for the summary: of a long output, often only the end is kept.
    pub failures: Vec<String>,
    pub durations: Vec<(Duration, String)>,
}

/// Maximum number of lines about failed tests, and of characters in each.
const FAILURES_MAX: usize = 40;
const FAILURE_LENGTH_MAX: usize = 400;

impl Tally {
    /// Reads one line of output. Most lines report nothing.
    pub fn read_line(&mut self, line: &str) {
        let line = without_colours(line);
        if let Some(counted) = libtest(&line).or_else(|| pytest(line.trim_end())) {
            self.passed += counted.passed;
            self.failed += counted.failed;
            self.skipped += counted.skipped;
        }
        if let Some(text) = failure(&line).or_else(|| cause(&line)) {
            self.note_failure(text);
        }
        self.skips.extend(skip(&line).map(str::to_owned));
        self.durations.extend(duration(&line));
    }

    /// Adds a line about a failed test.
    pub fn note_failure(&mut self, text: &str) {
        let text = text.chars().take(FAILURE_LENGTH_MAX).collect();
        if self.failures.len() < FAILURES_MAX && !self.failures.contains(&text) {
            self.failures.push(text);
        }
    }
}

/// Returns the name of a failed test: from `test NAME ... FAILED`; from `FAILED FILE::TEST - ERROR` of pytest; or from
/// `- run 6, UNKNOWN: REASON` of `jepsen-tests`.
fn failure(line: &str) -> Option<&str> {
    let libtest = || line.strip_prefix("test ")?.trim_end().strip_suffix(" ... FAILED");
    let run = || line.strip_prefix("- run ").map(str::trim_end);
    let pytest = || {
        let rest = line.strip_prefix("FAILED ").or_else(|| line.strip_prefix("ERROR "))?;
        // Captured log lines also start with `ERROR`, and then have more spaces.
        rest.trim_end().split(" - ").next().filter(|name| name.contains(".py") && !name.starts_with(' '))
    };
    libtest().or_else(pytest).or_else(run)
}

/// Reads `SKIPPED: NAME: REASON`, or pytest's `SKIPPED [2] FILE:LINE: REASON`.
fn skip(line: &str) -> Option<&str> {
    let pytest = || Some(line.strip_prefix("SKIPPED [")?.split_once("] ")?.1);
    // Other output of a test may precede it on the line.
    line.split_once("SKIPPED: ").map(|(_, skip)| skip).or_else(pytest).map(str::trim_end)
}

/// Reads pytest's `12.34s call     FILE::TEST`.
fn duration(line: &str) -> Option<(Duration, String)> {
    let (seconds, test) = line.split_once("s call ")?;
    Some((Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?, test.trim().to_owned()))
}

/// Returns a line of a pytest traceback: a place such as `tests/test_a.py:12: in test_b`, or the error after `E`.
fn cause(line: &str) -> Option<&str> {
    let is_place =
        line.split_once(".py:").is_some_and(|(file, _)| !file.contains(' ')) && line.contains(": in ");
    (is_place || line.starts_with("E   ")).then_some(line.trim_end())
}

/// Reads `test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s`.
fn libtest(line: &str) -> Option<Tally> {
    let results = line.strip_prefix("test result:")?.split_once('.')?.1;
    Some(Tally {
        passed: count(results, "passed"),
        failed: count(results, "failed"),
        skipped: count(results, "ignored"),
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
        skipped: count(results, "skipped"),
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
    fn reads(line: &str, passed: u64, failed: u64, skipped: u64) {
        let mut tally = Tally::default();
        tally.read_line(line);
        assert_eq!(tally, Tally { passed, failed, skipped, ..Tally::default() });
    }

    #[test]
    fn skips_and_durations_are_read() {
        let mut tally = Tally::default();
        for line in [
            "SKIPPED: power cut: no root\n",
            "test page ... SKIPPED: page: no browser\n",
            "\u{1b}[33mSKIPPED\u{1b}[0m [2] tests/test_a.py:7: no java\n",
            "1.50s call     tests/test_a.py::test_b\n",
            "0.20s setup    tests/test_a.py::test_b\n",
        ] {
            tally.read_line(line);
        }

        assert_eq!(tally.skips, ["power cut: no root", "page: no browser", "tests/test_a.py:7: no java"]);
        assert_eq!(tally.durations, [(Duration::from_millis(1500), "tests/test_a.py::test_b".to_owned())]);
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
            "test doc.rs - (line 1) ... FAILED",
            "test doc.rs - (line 1) ... FAILED",
            "- run 6, UNKNOWN: coverage/no_evidence",
        ] {
            tally.read_line(line);
        }
        let names = ["doc.rs - (line 1)", "6, UNKNOWN: coverage/no_evidence"];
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
    fn a_test_whose_fixture_fails_is_named_with_its_case() {
        let mut tally = Tally::default();
        tally.read_line("ERROR    kengerkit:client.py:3 no member responds\n");
        tally.read_line("ERROR tests/test_a.py::test_b[with workers] - TimeoutError\n");
        assert_eq!(tally.failures, ["tests/test_a.py::test_b[with workers]"]);
    }

    #[test]
    fn other_lines_are_ignored() {
        reads("5 passed, 1 failed", 0, 0, 0);
        reads("=== warnings ===", 0, 0, 0);
        reads("", 0, 0, 0);
    }
}
