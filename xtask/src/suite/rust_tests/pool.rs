//! Runs tests concurrently, and prints the output of those that fail.

use std::cmp::Reverse;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Duration;

use super::programs::Test;
use super::tiers;
use crate::process::{self, Output};
use crate::suite::{Done, Environment, Outcome, Tier, machine, now};
use crate::tally::Tally;

/// Ends a test that hangs. On a busy machine, a test that computes may get only a tenth of a core.
const TEST_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The longest tests of `--all` compute for minutes.
const SLOW_TEST_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The start of the line about a test that has passed.
pub(in crate::suite) const PASSED: &str = "pass ";

struct Finished<'a> {
    test: &'a Test,
    took: Duration,
    result: Result<(), String>,
    /// As `name: reason`.
    skips: Vec<String>,
    output: String,
}

pub(in crate::suite) fn run(mut tests: Vec<&Test>, environment: &Environment, output: &Output) -> Done {
    if tests.is_empty() {
        return Outcome::Failed("no test was selected".to_owned()).into();
    }

    // The slow tiers start first, so that the run does not end with one long test alone.
    tests.sort_by_key(|test| Reverse(tiers::tier(test)));
    let total = tests.len();
    let queue = Mutex::new(tests.into_iter());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();

    let mut tally = Tally::default();
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        for sender in std::iter::repeat_n(sender, machine::workers()) {
            scope.spawn(move || {
                std::iter::from_fn(next).try_for_each(|test| sender.send(run_one(test, environment)).ok())
            });
        }
        results.into_iter().for_each(|finished| output.print(&report(finished, total, &mut tally)));
    });

    let result = if tally.failed == 0 { Ok(()) } else { Err("their output is above".to_owned()) };
    Done { outcome: result.into(), tally }
}

fn run_one<'a>(test: &'a Test, environment: &Environment) -> Finished<'a> {
    let mut command = Command::new(&test.program);
    command.args(["--exact", &test.name, "--nocapture", "--include-ignored"]).current_dir(&test.directory);
    command.envs(environment).env("CARGO_MANIFEST_DIR", &test.directory);

    let started = now();
    let buffer = Arc::new(Mutex::new(Vec::new()));
    let timeout = if tiers::tier(test) == Tier::All { SLOW_TEST_TIMEOUT } else { TEST_TIMEOUT };
    let ended = process::run_into(&mut command, timeout, &Output::Memory(Arc::clone(&buffer)));
    let output = String::from_utf8_lossy(&buffer.lock().unwrap_or_else(PoisonError::into_inner)).into_owned();

    let result = match ended.result {
        Ok(()) if ended.has_leaked => Err("the test left a process running".to_owned()),
        result => result,
    };
    Finished { test, took: started.elapsed(), result, skips: ended.tally.skips, output }
}

/// Counts one of `total` tests, and returns the lines about it.
fn report(finished: Finished<'_>, total: usize, tally: &mut Tally) -> String {
    let Finished { test, took, result, skips, output } = finished;
    let (verdict, count) = match result {
        Err(_) => ("FAIL ", &mut tally.failed),
        Ok(()) if skips.is_empty() => (PASSED, &mut tally.passed),
        Ok(()) => ("skip ", &mut tally.skipped),
    };
    *count += 1;
    let number = tally.passed + tally.failed + tally.skipped;
    let mut text = format!("{verdict}{number:>4}/{total} {:>6.2} s  {}\n", took.as_secs_f64(), test.id);

    if let Err(why) = result {
        text.extend(output.lines().chain([why.as_str()]).map(|line| format!("    {line}\n")));
        tally.note_failure(&test.id);
        // The place of the first panic, and its message.
        let panic = output.lines().skip_while(|line| !line.contains("panicked at"));
        panic.chain([why.as_str()]).take(2).for_each(|line| tally.note_failure(&format!("  {line}")));
    }
    tally.skips.extend(skips);
    tally.durations.push((took, test.id.clone()));
    text
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::suite::rust_tests::programs::tests_of;

    /// Runs these shell scripts as tests. The shell gets them in place of a test's name.
    fn run_scripts(scripts: &[&str]) -> Done {
        let program = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/suite/rust_tests/fake_test.sh");
        let tests = tests_of("fake ", &program, &std::env::temp_dir()).unwrap();
        let [slow, listed] = &tests[..] else { panic!("{tests:?}") };
        assert!(listed.is_quick && !slow.is_quick);

        let test = |script: &&str| Test {
            id: "fake".to_owned(),
            name: (*script).to_owned(),
            program: listed.program.clone(),
            directory: listed.directory.clone(),
            is_quick: true,
        };
        let tests: Vec<Test> = scripts.iter().map(test).collect();
        run(
            tests.iter().collect(),
            &Environment::from([("GIVEN", "yes".into())]),
            &Output::Memory(Arc::default()),
        )
    }

    #[test]
    fn each_test_counts_once_as_passed_failed_or_skipped() {
        let skipping = "echo 'SKIPPED: a: no root'; echo 'SKIPPED: b: no java' >&2";
        let failing = "echo 'thread panicked at a.rs:1'; echo 'the reason'; exit 101";
        let Done { outcome, tally } = run_scripts(&["test $GIVEN = yes", skipping, failing, "kill -9 $$"]);

        assert!(matches!(outcome, Outcome::Failed(_)));
        assert_eq!((tally.passed, tally.failed, tally.skipped), (1, 2, 1));
        assert_eq!((tally.skips.len(), tally.durations.len()), (2, 4));
        assert!(tally.failures.contains(&"  the reason".to_owned()), "{:?}", tally.failures);
    }

    #[test]
    fn a_test_that_leaves_a_process_running_fails() {
        // The process ends when this test's process closes the pipe.
        let Done { tally, .. } = run_scripts(&["while echo; do sleep 0.1; done &"]);
        assert_eq!(tally.failures[1], "  the test left a process running");
    }

    #[test]
    fn an_empty_selection_fails() {
        assert!(matches!(run_scripts(&[]).outcome, Outcome::Failed(_)));
    }
}
