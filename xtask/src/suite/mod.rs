//! `cargo xtask test`: runs all tests with one command, on a fresh Linux machine.
//!
//! A failed step does not keep later steps from running, so that one run reports everything. Only a failed
//! build leaves out the tests. A test that cannot run on this machine appends a line `SKIPPED: name: reason` to
//! the file in `KENGER_SKIP_LOG`; the summary repeats these lines, and with `CI` set an unexpected one fails the
//! run. The last line is `N passed, N failed, N skipped`.
//!
//! Most tests wait more than they compute, so steps that only compute run beside them, see [`background`].

mod artifacts;
mod background;
mod lints;
mod machine;
mod summary;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use kenger_testkit::{SKIP_LOG, TEST_PYTHON};

use crate::tally::Tally;
use crate::workspace::{find_program, target};
use crate::{docker, process, tools, upgrade};
use artifacts::can_build_images;
use background::{BackgroundStep, Schedule};
use summary::{Outcome, Summary};

/// The directory of the built programs.
const BIN_DIR: &str = "KENGER_BIN_DIR";
/// The `kenger` of an earlier release.
const OLD_BIN: &str = "KENGER_OLD_BIN";
/// The image that the Docker test starts.
const TEST_IMAGE: &str = "KENGER_TEST_IMAGE";
/// The image with systemd, in which the package is installed.
const MACHINE_IMAGE: &str = "KENGER_TEST_MACHINE_IMAGE";
/// The Debian package of the debug build.
const TEST_DEB: &str = "KENGER_TEST_DEB";
/// The same with a higher revision, to upgrade to.
const TEST_DEB_NEXT: &str = "KENGER_TEST_DEB_NEXT";
/// The Traefik that reads our discovery protocols.
const TEST_TRAEFIK: &str = "KENGER_TEST_TRAEFIK";
/// The output of `cargo nextest list`, in the target directory.
const TEST_BINARIES: &str = "suite/test-binaries.json";
/// The module and its options. The summary repeats short tracebacks.
const PYTEST: &[&str] = &["pytest", "-p", "no:cacheprovider", "--tb=short"];

const CHECK_LIMIT: Duration = Duration::from_secs(20 * 60);
const TEST_LIMIT: Duration = Duration::from_secs(50 * 60);
/// Twice the usual duration on two cores.
const MIX_LIMIT: Duration = Duration::from_secs(20 * 60);
/// Most background steps have the lowest priority, so their duration depends on the other steps.
const BACKGROUND_LIMIT: Duration = Duration::from_secs(60 * 60);
/// The simulated seeds. The first `SEEDS_TWICE` run twice, and both histories must be equal.
const SEEDS: &str = "0..16";
const SEEDS_TWICE: &str = "4";
/// Clusters under faults mostly wait, so several run at the same time.
const CLUSTERS: &str = "3";
/// Selects the tests that need the image, for nextest.
const CONTAINERS: &str = "binary_id(xtask::docker)";
/// Selects the test that needs release 0.1.
const UPGRADE: &str = "binary_id(jepsen-tests::process) & test(/^upgrade::/)";
/// Selects the tests that need the latest release.
const MIXED_RELEASES: &str = "binary_id(jepsen-tests::process) & test(/^mixed_releases::/)";
/// Several times the usual duration on two cores.
const MUTANTS_LIMIT: Duration = Duration::from_secs(25 * 60);

/// Selects parts of the suite.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Leave out the tests with containers.
    #[arg(long)]
    no_docker: bool,
    /// Also build release 0.1 from the history and upgrade a cluster of it; takes some minutes more.
    #[arg(long)]
    upgrade: bool,
    /// Only format, house rules and clippy.
    #[arg(long)]
    quick: bool,
    /// With `CI` set, accept skipped tests and steps whose name starts with this. Can be repeated.
    #[arg(long, value_name = "NAME")]
    allow_skip: Vec<String>,
}

/// Runs the suite in the repository at `root`.
pub(crate) fn run(root: &Path, options: &Options) -> ExitCode {
    let mut suite = Suite::new(root);
    machine::facts().iter().for_each(|fact| println!("{fact}"));
    let before = suite.changed_files();
    suite.checks();
    if options.quick {
        suite.check("clippy", lints::clippy());
    } else {
        suite.everything(options);
    }
    suite.summary.read_skips(&suite.skip_log);
    // While a developer edits files, a difference says nothing about the tests.
    if std::env::var_os("CI").is_some() {
        suite.step("the work tree is as it was", |suite| suite.nothing_changed(before));
        suite.step("no unexpected skips", |suite| suite.no_unexpected_skips(options));
    }
    suite.summary.print();
    if suite.summary.is_success() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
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

struct Suite {
    root: PathBuf,
    target: PathBuf,
    skip_log: PathBuf,
    /// Environment variables of every program that the suite starts.
    environment: Vec<(&'static str, PathBuf)>,
    summary: Summary,
}

impl Suite {
    fn new(root: &Path) -> Self {
        let target = target(root);
        let skip_log = target.join("skipped-tests.txt");
        // It is from the previous run; a first run has none.
        let _ = std::fs::remove_file(&skip_log);
        let environment = vec![(SKIP_LOG, skip_log.clone()), (BIN_DIR, target.join("debug"))];
        let root = root.to_path_buf();
        Self { root, target, skip_log, environment, summary: Summary::default() }
    }

    /// Runs the checks that need no build.
    fn checks(&mut self) {
        self.check("formatting", lints::formatting());
        self.step("tidy", |suite| tidy_step(&suite.root).into());
    }

    fn everything(&mut self, options: &Options) {
        let build = self.background("build", Schedule::Normal, |_| {
            Ok(cargo(&["build", "--locked", "--workspace", "--all-targets"]))
        });
        let engine = !options.no_docker && docker::engine_answers();
        self.step("system packages", |suite| suite.system_packages(engine));
        self.step("python packages", Self::python_packages);
        self.step("traefik", Self::traefik);
        self.step("licenses and bans", |suite| match tools::cargo_deny(&suite.target) {
            Ok(cargo_deny) => suite.run(&mut lints::licenses_and_bans(&cargo_deny), CHECK_LIMIT),
            Err(why) => Outcome::Failed(why).into(),
        });
        self.check("workflows", lints::workflows(&self.target));
        for (name, arguments) in lints::PYTHON {
            self.step(name, |suite| suite.python(arguments));
        }
        self.step("docker image with systemd", |suite| match can_build_images(options, engine) {
            Ok(()) => {
                let image = docker::machine_image(&suite.target);
                image.map(|name| suite.environment.push((MACHINE_IMAGE, name.into()))).into()
            }
            Err(skipped) => skipped.into(),
        });

        if self.join("build", build).is_some() {
            self.after_build(options, engine);
        } else {
            let why = "the build failed";
            self.summary.add("tests", Outcome::Failed(why.to_owned()), Tally::default(), Duration::ZERO);
        }
    }

    fn after_build(&mut self, options: &Options, engine: bool) {
        if has_nextest() {
            self.step("list of tests", |suite| suite.list_tests().into());
        }
        // debootstrap starts thousands of short processes, and hardly advances at the lowest priority.
        let image =
            self.background("docker image", Schedule::Normal, |suite| suite.docker_image(options, engine));
        let simulation = self.background("simulation", Schedule::Idle, |suite| Ok(suite.simulation()));
        let deb = self.background("package", Schedule::Idle, |suite| Ok(suite.deb("1")));
        let next_deb =
            self.background("next package", Schedule::IdleAfter(deb.as_ref()), |suite| Ok(suite.deb("2")));

        // Each of these holds cargo's lock. The one that other steps need comes first.
        let release = self.background("build of 0.3", Schedule::Idle, |suite| {
            suite.require_commit(upgrade::LATEST_RELEASE)?;
            Ok(upgrade::build_command(&suite.root, upgrade::LATEST_RELEASE))
        });
        let clippy = self.background("clippy", Schedule::IdleAfter(release.as_ref()), |_| lints::clippy());
        let rustdoc =
            self.background("rustdoc", Schedule::IdleAfter(clippy.as_ref()), |_| Ok(lints::rustdoc()));
        let doc_tests = self.background("doc tests", Schedule::IdleAfter(rustdoc.as_ref()), |_| {
            Ok(cargo(&["test", "--locked", "--doc", "--workspace"]))
        });

        self.step("tests", Self::tests);
        self.step("compatibility", |suite| suite.pytest("tests/compatibility"));
        self.step("openapi", |suite| suite.pytest("tests/openapi"));
        // Its tests mostly wait for leases to end.
        self.step("discovery", |suite| suite.pytest_with(&["--numprocesses=5", "tests/discovery"]));
        self.step("clusters under faults", Self::short_mix);
        self.step("mutants", Self::mutants);

        self.join("build of 0.3", release);
        if let Some(name) = self.join("docker image", image) {
            self.environment.push((TEST_IMAGE, name.into()));
        }
        if let Some(path) = self.join("next package", next_deb) {
            self.environment.push((TEST_DEB_NEXT, path.into()));
        }
        if let Some(path) = self.join("package", deb) {
            self.environment.push((TEST_DEB, path.into()));
            self.step("package contents", |suite| suite.pytest("tests/package"));
        }
        // It is a single cluster that mostly waits for Docker.
        let containers = self.background("containers", Schedule::Normal, |suite| Ok(suite.containers()));
        self.step("upgrade under load", Self::upgrade_latest_release);
        self.join("containers", containers);
        let machines = self.background("docker machines", Schedule::Normal, Self::machines);
        self.step("rollouts with 0.3", Self::mixed_releases);
        self.join("docker machines", machines);

        self.join("clippy", clippy);
        self.join("rustdoc", rustdoc);
        self.join("doc tests", doc_tests);
        if options.upgrade {
            self.step("upgrade from 0.1", Self::upgrade_first_release);
        }
        self.join("simulation", simulation);
    }

    /// Starts a background step, unless `command` says that this machine cannot run it.
    fn background(
        &mut self,
        name: &str,
        schedule: Schedule<'_>,
        command: impl FnOnce(&Self) -> Result<Command, Outcome>,
    ) -> Option<BackgroundStep> {
        let log = self.target.join("suite").join(format!("{}.log", name.replace(' ', "-")));
        let started = command(self).and_then(|mut command| {
            let environment = self.environment.iter().map(|(name, value)| (name, value));
            command.current_dir(&self.root).envs(environment);
            BackgroundStep::start(command, schedule, BACKGROUND_LIMIT, &log).map_err(Outcome::Failed)
        });
        started.map_err(|outcome| self.summary.add(name, outcome, Tally::default(), Duration::ZERO)).ok()
    }

    /// Waits for a background step. If it passed, returns the last line of its output.
    fn join(&mut self, name: &str, background: Option<BackgroundStep>) -> Option<String> {
        let background = background?;
        println!("\n── {name}");
        let (Done { outcome, tally }, took, printed) = background.join();
        let last =
            (outcome == Outcome::Passed).then(|| printed.lines().last().unwrap_or_default().to_owned());
        self.summary.add(name, outcome, tally, took);
        last
    }

    /// Runs a static check as a step, unless `command` says that this machine cannot run it.
    fn check(&mut self, name: &str, command: Result<Command, Outcome>) {
        self.step(name, |suite| command.map_or_else(Done::from, |mut it| suite.run(&mut it, CHECK_LIMIT)));
    }

    /// Runs one step and adds its outcome to the summary. Returns false if it failed.
    fn step(&mut self, name: &str, run: impl FnOnce(&mut Self) -> Done) -> bool {
        println!("\n── {name}");
        let started = now();
        let Done { outcome, tally } = run(self);
        let failed = matches!(outcome, Outcome::Failed(_));
        self.summary.add(name, outcome, tally, started.elapsed());
        !failed
    }

    /// Runs a module of the Python with the pinned packages.
    fn python(&self, arguments: &[&str]) -> Done {
        match self.environment.iter().find(|(name, _)| *name == TEST_PYTHON) {
            Some((_, python)) => {
                self.run(Command::new(python).args(["-B", "-m"]).args(arguments), CHECK_LIMIT)
            }
            None => Outcome::Skipped("the Python packages are not installed".to_owned()).into(),
        }
    }

    fn pytest(&self, directory: &str) -> Done {
        self.pytest_with(&[directory])
    }

    fn pytest_with(&self, arguments: &[&str]) -> Done {
        self.python(&[PYTEST, arguments].concat())
    }

    fn run(&self, command: &mut Command, limit: Duration) -> Done {
        let environment = self.environment.iter().map(|(name, value)| (name, value));
        command.current_dir(&self.root).envs(environment);
        let ended = process::run(command, limit);
        Done { outcome: Outcome::from(ended.result), tally: ended.tally }
    }

    fn system_packages(&self, docker_engine_answers: bool) -> Done {
        match machine::install_tools(docker_engine_answers) {
            Ok(missing) if missing.is_empty() => Outcome::Passed.into(),
            Ok(missing) => {
                Outcome::Skipped(format!("install by hand (needs root): {}", missing.join(", "))).into()
            }
            Err(why) => Outcome::Failed(why).into(),
        }
    }

    fn python_packages(&mut self) -> Done {
        if find_program("python3").is_none() {
            return Outcome::Skipped("this machine has no python3".to_owned()).into();
        }
        let python = machine::python(&self.target);
        python.map(|python| self.environment.push((TEST_PYTHON, python))).into()
    }

    fn traefik(&mut self) -> Done {
        if find_program("micromamba").is_none() {
            return Outcome::Skipped("this machine has no micromamba to install Traefik".to_owned()).into();
        }
        tools::traefik(&self.target).map(|program| self.environment.push((TEST_TRAEFIK, program))).into()
    }

    /// Returns the command that simulates clusters.
    fn simulation(&self) -> Command {
        let mut command = Command::new(self.target.join("debug/kenger-sim"));
        command.args(["run", "--seeds", SEEDS, "--twice", SEEDS_TWICE, "--folder"]);
        command.arg(self.target.join("sim"));
        command
    }

    /// Runs unit and integration tests, except those with containers. Without nextest, heavy tests are not kept apart, so all
    /// tests run one by one.
    fn tests(&mut self) -> Done {
        if has_nextest() {
            let filter = format!("not ({CONTAINERS} | ({UPGRADE}) | ({MIXED_RELEASES}))");
            return self.run(&mut self.nextest(&filter), TEST_LIMIT);
        }
        println!("cargo-nextest is not installed: running one test at a time with `cargo test`");
        let all = [
            "test",
            "--locked",
            "--workspace",
            "--exclude",
            "xtask",
            "--all-targets",
            "--no-fail-fast",
            "--",
            "--test-threads=1",
            "--skip=a_cluster_of_release_0_1",
            "--skip=mixed_releases::",
        ];
        self.run(&mut cargo(&all), TEST_LIMIT)
    }

    /// Saves the list of test binaries, with which nextest does not wait for cargo's lock.
    fn list_tests(&self) -> Result<(), String> {
        let path = self.target.join(TEST_BINARIES);
        let file = File::create(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let mut list = cargo(&["nextest", "list", "--locked", "--workspace"]);
        list.args(["--list-type=binaries-only", "--message-format=json"])
            .current_dir(&self.root)
            .stdout(file);
        match list.status() {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(format!("`cargo nextest list` failed ({status})")),
            Err(error) => Err(format!("`cargo nextest list` did not start: {error}")),
        }
    }

    /// Returns the command that runs the tests that `filter` selects.
    fn nextest(&self, filter: &str) -> Command {
        let mut command = cargo(&["nextest", "run", "-E", filter, "--binaries-metadata"]);
        command.arg(self.target.join(TEST_BINARIES));
        command
    }

    /// Returns the command that runs the tests with containers.
    fn containers(&self) -> Command {
        if has_nextest() {
            return self.nextest(CONTAINERS);
        }
        cargo(&["test", "--locked", "--package", "xtask", "--all-targets"])
    }

    /// Runs clusters under faults. After the tests, so that they have the machine for themselves.
    fn short_mix(&mut self) -> Done {
        self.run(
            Command::new(self.target.join("debug/jepsen-tests")).args(["mix", "--short", "--jobs", CLUSTERS]),
            MIX_LIMIT,
        )
    }

    /// Runs clusters that break a rule on purpose, to show that the checkers notice. Only rules whose break is noticed within a
    /// minute or two.
    fn mutants(&mut self) -> Done {
        let mut command = Command::new(self.target.join("debug/jepsen-tests"));
        self.run(command.args(["mutants", "--suite", "--jobs", CLUSTERS]), MUTANTS_LIMIT)
    }

    fn upgrade_latest_release(&mut self) -> Done {
        self.with_release(upgrade::LATEST_RELEASE, |suite, old| {
            let mut command = Command::new(suite.target.join("debug/jepsen-tests"));
            upgrade::under_load(&mut command, &old, upgrade::SECONDS_DEFAULT);
            suite.run(&mut command, MIX_LIMIT)
        })
    }

    fn mixed_releases(&mut self) -> Done {
        self.with_release(upgrade::LATEST_RELEASE, |suite, old| {
            let mut command = match has_nextest() {
                true => suite.nextest(MIXED_RELEASES),
                false => cargo(&["test", "--locked", "--workspace", "--test=process", "mixed_releases::"]),
            };
            suite.run(command.env(OLD_BIN, old), TEST_LIMIT)
        })
    }

    fn upgrade_first_release(&mut self) -> Done {
        self.with_release(upgrade::FIRST_RELEASE, |suite, old| {
            suite.environment.push((OLD_BIN, old));
            suite.run(&mut suite.nextest(UPGRADE), TEST_LIMIT)
        })
    }

    /// Builds `kenger` of a released commit, and passes its path to `test`.
    fn with_release(&mut self, commit: &str, test: impl FnOnce(&mut Self, PathBuf) -> Done) -> Done {
        if let Err(skipped) = self.require_commit(commit) {
            return skipped.into();
        }
        match upgrade::build(&self.root, commit) {
            Ok(old) => test(self, old),
            Err(why) => Outcome::Failed(why).into(),
        }
    }

    fn require_commit(&self, commit: &str) -> Result<(), Outcome> {
        if machine::succeeds(&["git", "-C", &self.root.to_string_lossy(), "cat-file", "-e", commit]) {
            return Ok(());
        }
        Err(Outcome::Skipped(format!("the git history has no commit {commit}; use a full clone")))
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

fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new("cargo");
    command.args(arguments);
    command
}

fn has_nextest() -> bool {
    machine::succeeds(&["cargo", "nextest", "--version"])
}

/// The result of a step.
struct Done {
    outcome: Outcome,
    tally: Tally,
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

#[expect(clippy::disallowed_methods, reason = "the durations of steps are only printed")]
fn now() -> Instant {
    Instant::now()
}
