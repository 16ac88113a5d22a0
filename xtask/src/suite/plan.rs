//! What the steps do, and their order. A step that is not selected does nothing.
//!
//! Most tests wait more than they compute, so steps that only compute run beside them, see [`background`](super::background).

use std::hash::{BuildHasher, RandomState};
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
/// proptest prefers this to the seed in a test's source.
const PROPERTY_SEED: &str = "PROPTEST_RNG_SEED";

/// Clusters under faults mostly wait, so several run concurrently.
const CLUSTERS: &str = "3";

impl Suite {
    pub(super) fn run_steps(&mut self, options: &Options) {
        let tier = self.selection.tier;
        let programs = self.background("programs", Schedule::NORMAL, Ok(rust_tests::build_programs(tier)));
        // On a busy machine, a low priority would make it ten times slower. Only the later tiers have tests that it could disturb.
        let priority = if tier > Tier::Default { Schedule::LOW } else { Schedule::NORMAL };
        let build =
            self.background("build", priority.after(programs.as_ref()), Ok(rust_tests::build_tests(tier)));
        self.text_checks();
        let tools = if tier > Tier::Default { machine::CI_TOOLS } else { machine::DEFAULT_TOOLS };
        self.step("system packages", |suite| suite.require(tools).into());
        self.step("java", |suite| suite.require(machine::JAVA).into());
        self.step("postgresql", |suite| suite.require(machine::POSTGRESQL).into());
        self.step("python packages", Self::python_packages);
        self.prepare_and_check("licenses and bans", |suite| lints::licenses_and_bans(&suite.target));
        self.prepare_and_check("workflows", |suite| lints::workflows(&suite.root, &suite.target));
        self.python_lints();
        if self.selection.has("programs") && self.join(programs).is_none() {
            self.join(build);
            return;
        }

        let simulation = self.background("simulation", Schedule::LOW, Ok(self.simulation(tier)));
        self.python_sdk();
        self.interfaces();
        self.fault_run_and_mutant();
        let Some(tests) = self.built_tests(build) else {
            self.join(simulation);
            return;
        };

        let builds = self.start_further_builds(tier);
        self.step("tests", |suite| {
            if tier == Tier::All {
                suite.choose_property_seed();
            }
            suite.run_tests(rust_tests::selected(&tests, &suite.selection))
        });
        self.faults(tier);
        self.discovery();
        self.check_pytest("restrictions before real servers", &[]);
        self.check_pytest("generated requests", &[]);
        // The few containers of CI mostly wait, and need no build, so they run beside clippy.
        if tier < Tier::All {
            self.packages_and_containers(options, &tests);
        }
        for step in builds.into_iter().chain([simulation]) {
            self.join(step);
        }

        // Rollouts compare latencies, so nothing compiles beside them.
        self.check_pytest("releases of real sites", &["--numprocesses=4", "--dist=worksteal"]);
        // One test at a time: 50 callers and their members need most of two cores, or the rollback comes late.
        self.check_pytest("rollouts of direct calls", &[]);
        self.check_pytest("availability beside nginx", &[]);
        self.python_servers();
        self.discovery_applications();
        self.upgrades(&tests);
        self.prepare_and_check("installation from git", |suite| {
            suite.require(machine::GIT)?;
            suite.pytest("installation from git", &[])
        });
        self.other_systems();
        if tier == Tier::All {
            self.packages_and_containers(options, &tests);
        }
    }

    pub(super) fn text_checks(&mut self) {
        self.check("formatting", lints::formatting());
        self.step("tidy", |suite| super::tidy_step(&suite.root).into());
    }

    /// The other tiers use seed 1, so that an unrelated change cannot fail by chance.
    fn choose_property_seed(&mut self) {
        let seed =
            std::env::var(PROPERTY_SEED).unwrap_or_else(|_| RandomState::new().hash_one(()).to_string());
        println!("the property tests use {PROPERTY_SEED}={seed}");
        self.export(PROPERTY_SEED, seed);
    }

    /// Waits for the build of the Rust tests, and lists them. Returns `None` if that fails.
    fn built_tests(&mut self, build: Option<BackgroundStep>) -> Option<Vec<Test>> {
        if !self.selection.has("build") {
            return Some(Vec::new());
        }
        self.join(build)?;

        // It needs cargo's lock, so it must precede further builds.
        let tests = rust_tests::list(&self.root, self.selection.tier);
        tests.map_err(|why| self.record("list of tests", |_| Outcome::Failed(why).into())).ok()
    }

    fn start_further_builds(&mut self, tier: Tier) -> Vec<Option<BackgroundStep>> {
        let mut builds = vec![
            ("clippy", lints::clippy(tier)),
            ("doc tests", Ok(lints::doc_tests())),
            ("rustdoc", Ok(lints::rustdoc())),
        ];
        let latest = upgrade::LATEST_RELEASE;
        let build = self.require_commit(latest).map(|()| upgrade::build_command(&self.root, latest));
        builds.push(("build of the latest release", build));

        // Each of them holds cargo's lock, so they take turns.
        let mut steps: Vec<Option<BackgroundStep>> = Vec::new();
        for (name, command) in builds {
            let previous = steps.iter().flatten().last();
            steps.push(self.background(name, Schedule::LOW.after(previous), command));
        }
        steps
    }

    /// Returns the command that simulates clusters. The first seeds run twice, and both histories must be equal.
    fn simulation(&self, tier: Tier) -> Command {
        let (seeds, twice) = if tier == Tier::All { ("0..16", "4") } else { ("0..1", "1") };
        let mut command = self.built("kenger-sim", &["run", "--seeds", seeds, "--twice", twice, "--folder"]);
        command.arg(self.target.join("sim"));
        command
    }

    pub(super) fn run_tests<'a>(&self, tests: impl Iterator<Item = &'a Test>) -> Done {
        let tests =
            tests.filter(|test| self.matches.as_ref().is_none_or(|matches| matches.ids.contains(&test.id)));
        self.with_output(|output| rust_tests::run(tests.collect(), &self.environment, output))
    }

    /// Tests what other programs rely on. The steps run concurrently, because each must run one test at a time: the recordings of
    /// releases, for example, name fixed addresses.
    fn interfaces(&mut self) {
        let steps = [
            "compatibility",
            "openapi",
            "discovery protocols",
            "label agent",
            "availability",
            "allow lists behind proxies",
        ];
        self.check_concurrently(steps.map(|step| (step, self.pytest(step, &[]))));
    }

    /// Kills and cuts off leaders, and shows that the checkers notice a broken rule. Proxies make the partitions without root.
    fn fault_run_and_mutant(&mut self) {
        let mut run =
            self.built("jepsen-tests", &["run", "--nodes", "3", "--time-limit", "16", "--seed", "1"]);
        run.args([
            "--workload",
            "register,feed",
            "--nemesis",
            "kill-leader,partition-leader",
            "--backend",
            "proxy",
        ]);
        let mutant = self.built("jepsen-tests", &["mutants", "--seed", "1", "--only", "apply-twice"]);
        self.check_concurrently([("fault run", Ok(run)), ("mutant", Ok(mutant))]);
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
        self.check_pytest("discovery", &["--numprocesses=5"]);
    }

    /// Runs Java, Go and Node applications. They have deadlines, so all are built first.
    fn discovery_applications(&mut self) {
        let has_go = self.step("go", |suite| {
            let program =
                find_program("go").map_or_else(|| lints::downloaded("Go", || tools::go(&suite.target)), Ok);
            program.map(|program| suite.export(TEST_GO, program)).into()
        });
        if has_go {
            self.check_pytest("openapi-generator", &[]);
        }

        let build = self.python().map(|python| {
            let mut command = Command::new(python);
            command.args(["-B", "tests/discovery/applications.py"]).env("PYTHONPATH", "tests/support");
            command
        });
        if has_go && self.check("build of discovery applications", build) {
            self.check_pytest("discovery applications", &["--numprocesses=4", "--dist=worksteal"]);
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
            suite.run_tests(rust_tests::named(tests, rust_tests::MIXED_RELEASES))
        });
        self.with_release("rolling upgrade", upgrade::LATEST_RELEASE, |suite| {
            suite.run_tests(rust_tests::named(tests, rust_tests::ROLLING_UPGRADE))
        });
        self.with_release("refusal of old members", upgrade::RELEASE_0_12, |suite| {
            suite.run_tests(rust_tests::named(tests, rust_tests::OLD_MEMBERS))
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
