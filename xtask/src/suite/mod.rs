//! `cargo xtask test`: runs a tier of tests or named steps, on a fresh Linux machine. [`steps`] lists them, and [`plan`] runs them.
//!
//! A failed step does not keep later steps from running, so that one run reports everything. Only a failed build leaves out the
//! tests. A test that cannot run on this machine prints `SKIPPED: name: reason`; the summary repeats these lines, and with `CI` set
//! an unexpected one fails the run. The last line is `N passed, N failed, N skipped`.

mod artifacts;
mod background;
mod cross;
mod filter;
mod lints;
mod log;
mod machine;
mod options;
mod plan;
mod python;
mod python_tests;
mod rust_tests;
mod steps;
mod summary;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use background::{BackgroundStep, Schedule};
use filter::Matches;
use log::Log;
pub(crate) use options::Options;
use steps::{Selection, Tier};
use summary::{Outcome, Summary};

use crate::packages;
use crate::process::{self, Ended, Output};
use crate::tally::Tally;
use crate::workspace::target;

/// The directory of the built programs.
const BIN_DIR: &str = "KENGER_BIN_DIR";

/// Ends a step that hangs. Background steps have a low priority, so their duration depends on the other steps.
const STEP_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// Runs the tests of the repository at `root`.
pub(crate) fn run(root: &Path, options: &Options) -> ExitCode {
    let mut suite = Suite::new(root, options.selection());
    if !options.filters.is_empty() && !suite.record("search", |suite| suite.search(&options.filters)) {
        return suite.finish();
    }
    if options.list {
        if options.no_docker {
            suite.selection.remove("docker");
        }
        print!("{}", suite.selection.table());
        return ExitCode::SUCCESS;
    }

    suite.is_verbose = options.has_names();
    suite.may_install = options.install || (is_ci() && packages::can_install());
    machine::facts().iter().for_each(|fact| println!("{fact}"));
    let before = suite.changed_files();

    suite.run_steps(options);

    // While a developer edits files, a difference says nothing about the tests.
    if is_ci() {
        suite.record("the work tree is as it was", |suite| suite.nothing_changed(before));
        suite.record("no unexpected skips", |suite| suite.no_unexpected_skips(options));
    }
    if !options.has_names() {
        suite.summary.left_out = suite.selection.tier.left_out();
    }
    suite.finish()
}

/// Runs the checks of the Rust code that need no build.
pub(crate) fn lint(root: &Path) -> ExitCode {
    let mut suite = Suite::new(root, Selection::of_tier(Tier::All));
    suite.text_checks();
    suite.check("clippy", lints::clippy(Tier::All));
    suite.finish()
}

/// Checks the house rules and prints the findings.
pub(crate) fn tidy_step(root: &Path) -> Result<(), String> {
    let report =
        crate::tidy::check(root).map_err(|error| format!("the repository cannot be read: {error}"))?;
    report.warnings.iter().for_each(|warning| println!("warning: {warning}"));
    report.findings.iter().for_each(|finding| println!("{finding}"));
    match report.findings.len() {
        0 => Ok(()),
        count => Err(format!("{count} findings")),
    }
}

/// Environment variables of every program that the suite starts.
type Environment = BTreeMap<&'static str, OsString>;

struct Suite {
    root: PathBuf,
    target: PathBuf,
    environment: Environment,
    selection: Selection,
    /// Is `None` without filters.
    matches: Option<Matches>,
    /// Whether system packages may be installed.
    may_install: bool,
    /// Whether to print all output. Otherwise it goes to logs, and only that of failures is printed.
    is_verbose: bool,
    /// The name of the step in the foreground.
    current_step: String,
    summary: Summary,
    started: Instant,
}

impl Suite {
    fn new(root: &Path, selection: Selection) -> Self {
        let target = target(root);
        let environment = Environment::from([
            (BIN_DIR, target.join("debug").into()),
            ("PYTHONPYCACHEPREFIX", target.join("pycache").into()),
            // If the user has set it, each Python process would compile the standard library.
            ("PYTHONDONTWRITEBYTECODE", OsString::new()),
        ]);
        Self {
            root: root.to_path_buf(),
            target,
            environment,
            selection,
            matches: None,
            may_install: false,
            is_verbose: true,
            current_step: String::new(),
            summary: Summary::default(),
            started: now(),
        }
    }

    fn finish(self) -> ExitCode {
        print!("{}", self.summary.text(self.started.elapsed()));
        if self.summary.is_success() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    /// Sets a variable for all later steps.
    fn export(&mut self, name: &'static str, value: impl Into<OsString>) {
        self.environment.insert(name, value.into());
    }

    /// Returns a command that runs a program of this workspace.
    fn built(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.target.join("debug").join(program));
        command.args(arguments);
        command
    }

    fn log_path(&self, step: &str) -> PathBuf {
        self.target.join("suite").join(format!("{}.log", steps::argument(step)))
    }

    /// Starts a background step if it is selected, unless `command` says that this machine cannot run it.
    fn background(
        &mut self,
        name: &str,
        schedule: Schedule<'_>,
        command: Result<Command, Outcome>,
    ) -> Option<BackgroundStep> {
        if !self.selection.has(name) {
            return None;
        }

        let log = self.log_path(name);
        let started = command.and_then(|mut command| {
            command.current_dir(&self.root).envs(&self.environment);
            BackgroundStep::start(name, command, schedule, STEP_TIMEOUT, &log).map_err(Outcome::Failed)
        });
        started.map_err(|outcome| self.summary.add(name, outcome, Tally::default(), Duration::ZERO)).ok()
    }

    /// Waits for a background step. If it passed, returns the last line of its output.
    fn join(&mut self, background: Option<BackgroundStep>) -> Option<String> {
        let background = background?;
        let name = background.name.clone();
        println!("── {name}");

        let (Done { outcome, tally }, took, printed) = background.join();
        if self.is_verbose || outcome != Outcome::Passed {
            print!("{printed}");
        }
        let last =
            (outcome == Outcome::Passed).then(|| printed.lines().last().unwrap_or_default().to_owned());
        self.summary.add(&name, outcome, tally, took);
        last
    }

    /// Runs steps at the same time, and waits for all of them.
    fn check_concurrently<const N: usize>(&mut self, steps: [(&str, Result<Command, Outcome>); N]) {
        for step in steps.map(|(name, command)| self.background(name, Schedule::NORMAL, command)) {
            self.join(step);
        }
    }

    /// Runs a program as a step, unless `command` says that this machine cannot run it. Returns false if it failed.
    fn check(&mut self, name: &str, command: Result<Command, Outcome>) -> bool {
        self.prepare_and_check(name, |_| command)
    }

    /// As [`Self::check`], for a command whose preparation installs something.
    fn prepare_and_check(
        &mut self,
        name: &str,
        prepare: impl FnOnce(&Self) -> Result<Command, Outcome>,
    ) -> bool {
        self.step(name, |suite| prepare(suite).map_or_else(Done::from, |mut command| suite.run(&mut command)))
    }

    /// Runs a step if it is selected. Returns false if it failed.
    fn step(&mut self, name: &str, run: impl FnOnce(&mut Self) -> Done) -> bool {
        !self.selection.has(name) || self.record(name, run)
    }

    /// Runs something and adds its outcome to the summary. Returns false if it failed.
    fn record(&mut self, name: &str, run: impl FnOnce(&mut Self) -> Done) -> bool {
        println!("── {name}");
        name.clone_into(&mut self.current_step);
        let started = now();
        let Done { outcome, tally } = run(self);
        let failed = matches!(outcome, Outcome::Failed(_));
        self.summary.add(name, outcome, tally, started.elapsed());
        !failed
    }

    fn run(&self, command: &mut Command) -> Done {
        if command.get_current_dir().is_none() {
            command.current_dir(&self.root);
        }
        command.envs(&self.environment);
        self.with_output(|output| process::run_into(command, STEP_TIMEOUT, output).into())
    }

    /// Gives `work` the destination for the output of the current step.
    fn with_output(&self, work: impl FnOnce(&Output) -> Done) -> Done {
        if self.is_verbose {
            return work(&Output::Terminal);
        }
        let log = match Log::create(&self.log_path(&self.current_step)) {
            Ok(log) => log,
            Err(why) => return Outcome::Failed(why).into(),
        };

        let done = log.follow(|| work(&log.output));
        if done.outcome != Outcome::Passed {
            log.text()
                .lines()
                .filter(|line| !line.starts_with(rust_tests::PASSED))
                .for_each(|line| println!("{line}"));
        }
        done
    }

    fn no_unexpected_skips(&self, options: &Options) -> Done {
        // The module belongs to the original system and is not in this repository.
        let mut expected = vec!["original lua module"];
        expected.extend(options.no_docker.then_some("docker"));
        expected.extend(options.allow_skip.iter().map(String::as_str));

        let unexpected = self.summary.unexpected_skips(&expected);
        if unexpected.is_empty() {
            return Outcome::Passed.into();
        }
        Outcome::Failed(format!("{}; fix the cause, or pass --allow-skip NAME", unexpected.join(", "))).into()
    }

    /// Returns changed and new files as git lists them, or `None` outside of a clone.
    fn changed_files(&self) -> Option<String> {
        let mut git = Command::new("git");
        let output = git.args(["status", "--porcelain"]).current_dir(&self.root).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn nothing_changed(&self, before: Option<String>) -> Done {
        match (before, self.changed_files()) {
            (Some(before), Some(after)) if before == after => Outcome::Passed.into(),
            (Some(_), Some(after)) => {
                Outcome::Failed(format!("the tests left files in the repository:\n{after}")).into()
            }
            _ => Outcome::Skipped("this is no git clone".to_owned()).into(),
        }
    }
}

fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| !["", "0", "false"].contains(&value.as_str()))
}

fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new("cargo");
    command.args(arguments);
    command
}

/// The result of a step.
struct Done {
    outcome: Outcome,
    tally: Tally,
}

impl From<Ended> for Done {
    fn from(ended: Ended) -> Self {
        Self { outcome: ended.result.into(), tally: ended.tally }
    }
}

impl From<Outcome> for Done {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, tally: Tally::default() }
    }
}

impl From<Result<(), String>> for Done {
    fn from(result: Result<(), String>) -> Self {
        Outcome::from(result).into()
    }
}

impl From<Result<(), Outcome>> for Done {
    fn from(result: Result<(), Outcome>) -> Self {
        result.err().unwrap_or(Outcome::Passed).into()
    }
}

#[expect(clippy::disallowed_methods, reason = "the durations of steps are only reported")]
fn now() -> Instant {
    Instant::now()
}
