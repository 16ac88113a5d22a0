//! What the steps do, and their order. A step that is not selected does nothing.
//!
//! Most tests wait more than they compute, so steps that only compute run beside them, see [`background`](super::background).

use std::process::Command;

use super::background::{BackgroundStep, Schedule};
use super::rust_tests::{self, Test};
use super::{Done, Options, Outcome, Suite, Tier, lints, machine};
use crate::tools;
use crate::upgrade::{self, OLD_BIN};
use crate::workspace::find_program;

/// The Traefik that reads our discovery protocols.
const TEST_TRAEFIK: &str = "KENGER_TEST_TRAEFIK";
/// The Consul whose keys move in and back.
const TEST_CONSUL: &str = "KENGER_TEST_CONSUL";
/// The compiler of the Go applications.
const TEST_GO: &str = "KENGER_TEST_GO";
/// The files in `tests/discovery` that have their own steps.
const PROTOCOL_TESTS: &str = "test_protocol_";
const APPLICATION_TESTS: &str = "test_apps_";
/// Its schedule takes minutes, and has deadlines.
const NGINX_CONTROL: &str = "tests/availability/test_beside_nginx.py";

/// The earlier releases that upgrades start from, with the names of the steps that build them.
const RELEASES: [(&str, &str); 3] = [
    ("build of the latest release", upgrade::LATEST_RELEASE),
    ("build of 0.3", upgrade::RELEASE_0_3),
    ("build of 0.1", upgrade::FIRST_RELEASE),
];

/// Clusters under faults mostly wait, so several run concurrently.
const CLUSTERS: &str = "3";

impl Suite {
    pub(super) fn run_steps(&mut self, options: &Options) {
        let tier = options.tier();
        if tier == Tier::Unit || !options.filters.is_empty() {
            let build = Ok(rust_tests::build_command(tier));
            if self.check("build", build) {
                self.step("tests", |suite| suite.filtered_tests(options));
            }
            return;
        }

        let build = Ok(rust_tests::build_command(tier));
        let build = self.background("build", Schedule::Normal, build);
        self.text_checks();
        self.step("system packages", |suite| suite.require(machine::TOOLS).into());
        self.step("java", |suite| suite.require(machine::JAVA).into());
        self.step("python packages", Self::python_packages);
        self.prepare_and_check("licenses and bans", |suite| lints::licenses_and_bans(&suite.target));
        self.prepare_and_check("workflows", |suite| lints::workflows(&suite.root, &suite.target));
        self.python_lints();

        let mut tests = Vec::new();
        if self.selection.has("build") {
            if self.join(build).is_none() {
                return;
            }
            // It needs cargo's lock, which the background steps hold.
            tests = rust_tests::list(&self.root, tier).unwrap_or_else(|why| {
                self.record("list of tests", |_| Outcome::Failed(why).into());
                Vec::new()
            });
        }

        let computing = self.start_computing_steps(tier);
        self.step("tests", |suite| suite.run_tests(rust_tests::of_tier(&tests, tier)));
        self.python_sdk();
        self.interfaces();
        self.faults(tier);
        self.discovery();
        self.check("restrictions before real servers", self.pytest(&["tests/access"]));
        for step in computing {
            self.join(step);
        }

        // Rollouts compare latencies, so nothing compiles beside them.
        self.check(
            "releases of real sites",
            self.pytest(&["--numprocesses=4", "--dist=worksteal", "tests/releases"]),
        );
        self.check("availability beside nginx", self.pytest(&[NGINX_CONTROL]));
        self.python_servers();
        self.discovery_applications();
        self.upgrades(&tests);
        self.packages_and_containers(options, &tests);
    }

    pub(super) fn text_checks(&mut self) {
        self.check("formatting", lints::formatting());
        self.step("tidy", |suite| super::tidy_step(&suite.root).into());
    }

    fn start_computing_steps(&mut self, tier: Tier) -> Vec<Option<BackgroundStep>> {
        let simulation = self.background("simulation", Schedule::Low, Ok(self.simulation(tier)));

        let mut builds = vec![
            ("clippy", lints::clippy(tier)),
            ("doc tests", Ok(lints::doc_tests())),
            ("rustdoc", Ok(lints::rustdoc())),
        ];
        builds.extend(RELEASES.map(|(name, commit)| {
            (name, self.require_commit(commit).map(|()| upgrade::build_command(&self.root, commit)))
        }));

        // Each of them holds cargo's lock, so they take turns.
        let mut steps: Vec<Option<BackgroundStep>> = Vec::new();
        for (name, command) in builds {
            let previous = steps.iter().flatten().last();
            steps.push(self.background(name, Schedule::LowAfter(previous), command));
        }
        steps.push(simulation);
        steps
    }

    /// Returns the command that simulates clusters. The first seeds run twice, and both histories must be equal.
    fn simulation(&self, tier: Tier) -> Command {
        let (seeds, twice) = if tier == Tier::All { ("0..16", "4") } else { ("0..1", "1") };
        let mut command = self.built("kenger-sim", &["run", "--seeds", seeds, "--twice", twice, "--folder"]);
        command.arg(self.target.join("sim"));
        command
    }

    fn filtered_tests(&self, options: &Options) -> Done {
        let tests = match rust_tests::list(&self.root, options.tier()) {
            Ok(tests) => tests,
            Err(why) => return Outcome::Failed(why).into(),
        };

        let filters = &options.filters;
        let is_wanted =
            |test: &&Test| filters.is_empty() || filters.iter().any(|text| test.id.contains(text));
        self.run_tests(rust_tests::of_tier(&tests, options.tier()).filter(is_wanted))
    }

    pub(super) fn run_tests<'a>(&self, tests: impl Iterator<Item = &'a Test>) -> Done {
        self.with_output(|output| rust_tests::run(tests.collect(), &self.environment, output))
    }

    /// Tests what other programs rely on. Each of these steps runs one test at a time, so they run concurrently.
    fn interfaces(&mut self) {
        let commands = [
            ("compatibility", self.pytest(&["tests/compatibility"])),
            ("openapi", self.pytest(&["tests/openapi"])),
            ("discovery protocols", self.pytest(&["tests/discovery", "-k", PROTOCOL_TESTS])),
            ("label agent", self.pytest(&[super::artifacts::SCRIPTED_AGENT])),
            ("availability", self.pytest(&["tests/availability", "--ignore", NGINX_CONTROL])),
        ];
        for step in commands.map(|(name, command)| self.background(name, Schedule::Normal, command)) {
            self.join(step);
        }
    }

    /// Runs clusters under faults. Mutants break a rule on purpose, to show that the checkers notice.
    fn faults(&mut self, tier: Tier) {
        let mut mix = self.built("jepsen-tests", &["mix", "--short", "--jobs", CLUSTERS]);
        let mut mutants = self.built("jepsen-tests", &["mutants", "--seed", "1", "--jobs", CLUSTERS]);
        if tier < Tier::All {
            // A killed leader and partitions; a gateway during restarts and clock jumps; power cuts.
            mix.args(["--only", "1,3,4"]);
            mutants.args(["--only", "apply-twice"]);
        }

        self.check("clusters under faults", Ok(mix));
        self.check("mutants", Ok(mutants));
    }

    /// Runs the clients of other registries.
    fn discovery(&mut self) {
        self.step("traefik", |suite| {
            let program = lints::downloaded("Traefik", || tools::traefik(&suite.target));
            program.map(|program| suite.export(TEST_TRAEFIK, program)).into()
        });
        self.step("consul", |suite| {
            let program = lints::downloaded("Consul", || tools::consul(&suite.target));
            program.map(|program| suite.export(TEST_CONSUL, program)).into()
        });
        // Its tests mostly wait for leases to end.
        let others = format!("not {PROTOCOL_TESTS} and not {APPLICATION_TESTS}");
        self.check("discovery", self.pytest(&["--numprocesses=5", "tests/discovery", "-k", &others]));
    }

    /// Runs Java, Go and Node applications. They have deadlines, so all are built first.
    fn discovery_applications(&mut self) {
        let has_go = self.step("go", |suite| {
            let program =
                find_program("go").map_or_else(|| lints::downloaded("Go", || tools::go(&suite.target)), Ok);
            program.map(|program| suite.export(TEST_GO, program)).into()
        });
        let build = self.python().map(|python| {
            let mut command = Command::new(python);
            command.args(["-B", "tests/discovery/applications.py"]).env("PYTHONPATH", "tests/support");
            command
        });
        if has_go && self.check("build of discovery applications", build) {
            let arguments =
                ["--numprocesses=4", "--dist=worksteal", "tests/discovery", "-k", APPLICATION_TESTS];
            self.check("discovery applications", self.pytest(&arguments));
        }
    }

    fn upgrades(&mut self, tests: &[Test]) {
        self.with_release("upgrade under load", upgrade::LATEST_RELEASE, |suite| {
            let mut command = suite.built("jepsen-tests", &[]);
            upgrade::under_load(&mut command, upgrade::SECONDS_DEFAULT);
            suite.run(&mut command)
        });
        self.with_release("upgrade under faults", upgrade::LATEST_RELEASE, |suite| {
            let mut command = suite.built("jepsen-tests", &["run", "--nodes", "3", "--time-limit", "20"]);
            suite.run(command.args(["--nemesis", "during-upgrade", "--workload", "gateway,probes"]))
        });
        self.with_release("rollouts with the latest release", upgrade::LATEST_RELEASE, |suite| {
            let tests = rust_tests::named(tests, rust_tests::MIXED_RELEASES);
            suite.run_tests(tests.filter(|test| !test.id.starts_with(rust_tests::PLAINTEXT_MEMBERS)))
        });
        self.with_release("rollouts and upgrade with 0.3", upgrade::RELEASE_0_3, |suite| {
            suite.run_tests(rust_tests::named(tests, rust_tests::MIXED_RELEASES))
        });
        self.with_release("upgrade from 0.1", upgrade::FIRST_RELEASE, |suite| {
            suite.run_tests(rust_tests::named(tests, rust_tests::UPGRADE))
        });
    }

    /// Runs a step with `kenger` of a released commit.
    pub(super) fn with_release(&mut self, name: &str, commit: &str, test: impl FnOnce(&Self) -> Done) {
        self.step(name, |suite| {
            if let Err(skipped) = suite.require_commit(commit) {
                return skipped.into();
            }
            match upgrade::build(&suite.root, commit) {
                Ok(old) => suite.export(OLD_BIN, old),
                Err(why) => return Outcome::Failed(why).into(),
            }

            let done = test(suite);
            suite.environment.remove(OLD_BIN);
            done
        });
    }

    fn require_commit(&self, commit: &str) -> Result<(), Outcome> {
        if machine::succeeds(&["git", "-C", &self.root.to_string_lossy(), "cat-file", "-e", commit]) {
            return Ok(());
        }
        Err(Outcome::Skipped(format!("the git history has no commit {commit}; use a full clone")))
    }
}
