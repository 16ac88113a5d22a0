//! The names of all steps, their tiers and their prerequisites. [`plan`](super::plan) runs the selected ones.

use std::collections::BTreeSet;

use Tier::{All, Ci, Default, Unit};

/// Each tier includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    /// Needs only Rust.
    Unit,
    /// Shows a newcomer that Kenger works. Needs no root, and only the programs that the README names.
    Default,
    /// Runs for each push.
    Ci,
    /// Takes hours, and is run by hand.
    All,
}

impl Tier {
    /// Returns what the later tiers add.
    pub(super) fn left_out(self) -> &'static [&'static str] {
        const LINES: &[&str] = &[
            "cargo xtask test         real clusters, the data of all releases, the README, the Python SDK, a fault run",
            "cargo xtask test --ci    lints, most integration tests, disk faults, simulations, real applications, Docker",
            "cargo xtask test --all   all faults and mutants, upgrades, containers, other registries' clients",
            "Some need root, and system packages that --install adds. CONTRIBUTING.md has the details.",
        ];
        if self == All { &[] } else { &LINES[self as usize..] }
    }
}

#[derive(Debug)]
pub(super) struct Step {
    name: &'static str,
    /// The first tier that has it.
    pub(super) tier: Tier,
    /// Earlier steps whose results it uses.
    needs: &'static [&'static str],
}

const fn step(name: &'static str, tier: Tier, needs: &'static [&'static str]) -> Step {
    Step { name, tier, needs }
}

const PROGRAMS: &str = "programs";
/// Builds the Rust tests.
const BUILD: &str = "build";
const SYSTEM: &str = "system packages";
const PYTHON: &str = "python packages";
const COMPOSE: &[&str] = &[SYSTEM, PYTHON, "docker image", "current compose", "docker image with servers"];

/// The steps of earlier tiers that have further tests in that of CI.
const LONGER_IN_CI: [&str; 3] = ["tests", "python sdk", "compatibility"];

/// In the order in which they start.
const STEPS: &[Step] = &[
    step("programs", Default, &[]),
    step("build", Unit, &[PROGRAMS]),
    step("formatting", Ci, &[]),
    step("tidy", Ci, &[]),
    step("system packages", Default, &[]),
    step("java", All, &[]),
    step("postgresql", All, &[]),
    step("python packages", Default, &[]),
    step("licenses and bans", Ci, &[]),
    step("workflows", Ci, &[]),
    step("ruff format", Ci, &[PYTHON]),
    step("ruff", Ci, &[PYTHON]),
    step("mypy", Ci, &[PYTHON]),
    step("python sdk: ruff format", Ci, &[PYTHON]),
    step("python sdk: ruff", Ci, &[PYTHON]),
    step("python sdk: mypy", Ci, &[PYTHON]),
    step("simulation", Ci, &[PROGRAMS]),
    step("python sdk", Default, &[PROGRAMS, SYSTEM, PYTHON]),
    step("original python package", Ci, &[PROGRAMS, SYSTEM, PYTHON]),
    step("compatibility", Default, &[PROGRAMS, SYSTEM, PYTHON]),
    step("openapi", Ci, &[PROGRAMS, SYSTEM, PYTHON]),
    step("discovery protocols", Ci, &[PROGRAMS, SYSTEM, PYTHON]),
    step("label agent", Ci, &[PROGRAMS, PYTHON]),
    step("availability", Ci, &[PROGRAMS, SYSTEM, PYTHON]),
    step("allow lists behind proxies", Ci, &[PROGRAMS, PYTHON]),
    step("fault run", Default, &[PROGRAMS]),
    step("mutant", Default, &[PROGRAMS]),
    step("clippy", Ci, &[]),
    step("doc tests", Ci, &[]),
    step("rustdoc", All, &[]),
    step("build of the latest release", All, &[]),
    step("tests", Unit, &[BUILD, SYSTEM, PYTHON]),
    step("clusters under faults", Ci, &[PROGRAMS, SYSTEM, PYTHON]),
    step("mutants", All, &[PROGRAMS, SYSTEM, PYTHON]),
    step("traefik", All, &[]),
    step("consul", All, &[]),
    step("discovery", All, &[PROGRAMS, SYSTEM, PYTHON, "java", "traefik", "consul"]),
    step("restrictions before real servers", All, &[PROGRAMS, SYSTEM, PYTHON, "java"]),
    step("generated requests", All, &[PROGRAMS, SYSTEM, PYTHON]),
    step("releases of real sites", All, &[PROGRAMS, SYSTEM, PYTHON]),
    step("rollouts of direct calls", All, &[PROGRAMS, SYSTEM, PYTHON]),
    step("availability beside nginx", All, &[PROGRAMS, SYSTEM, PYTHON]),
    step("python servers", All, &[PYTHON]),
    step("python sdk under real servers", All, &[PROGRAMS, SYSTEM, "python servers"]),
    step("go", All, &[]),
    step("openapi-generator", All, &[PROGRAMS, SYSTEM, PYTHON, "java", "go"]),
    step("build of discovery applications", All, &[SYSTEM, PYTHON, "java", "go"]),
    step("discovery applications", All, &[PROGRAMS, "consul", "build of discovery applications"]),
    step("upgrade under load", All, &[PROGRAMS, SYSTEM, PYTHON, "build of the latest release"]),
    step("upgrade under faults", All, &[PROGRAMS, SYSTEM, PYTHON, "build of the latest release"]),
    step("rollouts with the latest release", All, &[BUILD, SYSTEM, PYTHON, "build of the latest release"]),
    step("rolling upgrade", All, &[BUILD, SYSTEM, PYTHON, "build of the latest release"]),
    step("refusal of old members", All, &[BUILD, SYSTEM, PYTHON]),
    step("installation from git", All, &[PROGRAMS, SYSTEM, PYTHON]),
    step("client for macOS", All, &[PYTHON]),
    step("rust sdk for macOS", All, &[PYTHON]),
    step("build for arm64", All, &[]),
    step("arm64 under qemu", All, &[PROGRAMS, SYSTEM, PYTHON, "build for arm64"]),
    step("package", All, &[PROGRAMS, SYSTEM]),
    step("next package", All, &["package"]),
    step("package contents", All, &[PYTHON, "next package"]),
    step("docker", Ci, &[]),
    step("docker image", Ci, &[PROGRAMS, "docker"]),
    step("containers", All, &[BUILD, SYSTEM, PYTHON, "docker image"]),
    step("current compose", Ci, &["docker"]),
    step("releases on an engine", Ci, &[SYSTEM, PYTHON, "docker image", "current compose"]),
    step("docker image with servers", All, &["docker"]),
    step("labelled containers", All, COMPOSE),
    step("releases of containers", All, COMPOSE),
    step("docker tutorials", All, COMPOSE),
    step("stateful containers", All, COMPOSE),
    step("scope of releases", All, COMPOSE),
    step("plans and verdicts", All, COMPOSE),
    step(
        "docker servers",
        All,
        &[
            SYSTEM,
            PYTHON,
            "docker image",
            "current compose",
            "docker image with servers",
            "build of the latest release",
        ],
    ),
    step("docker image with systemd", All, &["docker"]),
    step("docker image with Celery", All, &["docker image with systemd"]),
    step("docker machines", All, &[PYTHON, "next package", "docker image", "docker image with Celery"]),
    step("accelerated year", All, &[PYTHON, "next package", "docker image with systemd"]),
    step("gitea", All, &["docker"]),
    step("docker image with PostgreSQL", All, &["docker image with systemd"]),
    step("real applications", All, &[PYTHON, "next package", "gitea", "docker image with PostgreSQL"]),
    step(
        "applications of the latest release",
        All,
        &[PYTHON, "next package", "docker image with systemd", "build of the latest release"],
    ),
];

/// The steps of one run.
pub(super) struct Selection {
    names: BTreeSet<&'static str>,
    /// Selects the form of the steps that have more tests in a later tier.
    pub(super) tier: Tier,
    /// The tests of earlier tiers are left out.
    first_tier: Tier,
}

impl Selection {
    pub(super) fn of_tier(tier: Tier) -> Self {
        let names = STEPS.iter().filter(|step| step.tier <= tier).map(|step| step.name).collect();
        Self { names, tier, first_tier: Unit }
    }

    /// Selects what the tier of CI adds to the default one.
    pub(super) fn after_default() -> Self {
        let steps = STEPS.iter().filter(|step| step.tier == Ci || LONGER_IN_CI.contains(&step.name));
        Self { first_tier: Ci, ..Self::with_prerequisites(&steps.collect::<Vec<_>>(), Ci) }
    }

    pub(super) fn with_prerequisites(steps: &[&Step], tier: Tier) -> Self {
        let mut names: BTreeSet<_> = steps.iter().map(|step| step.name).collect();
        for step in STEPS.iter().rev() {
            if names.contains(step.name) {
                names.extend(step.needs);
            }
        }
        Self { names, tier, first_tier: Unit }
    }

    /// Removes a step, and those that need it.
    pub(super) fn remove(&mut self, name: &str) {
        self.names.remove(name);
        for step in STEPS.iter().filter(|step| step.needs.contains(&name)) {
            self.remove(step.name);
        }
    }

    pub(super) fn has_tests_of(&self, tier: Tier) -> bool {
        (self.first_tier..=self.tier).contains(&tier)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        assert!(STEPS.iter().any(|step| step.name == name), "add the step {name:?} to STEPS");
        self.names.contains(name)
    }

    /// Returns the table of `--list`.
    pub(super) fn table(&self) -> String {
        let width = STEPS.iter().map(|step| step.name.len()).max().unwrap_or_default();
        let line = |name: &str, tier: &str, needs: &str| {
            format!("{name:width$}  {tier:7}  {needs}").trim_end().to_owned() + "\n"
        };

        let mut table = line("STEP", "TIER", "NEEDS");
        for step in STEPS.iter().filter(|step| self.has(step.name)) {
            let tier = match step.tier {
                Unit => "--unit",
                Default => "default",
                Ci => "--ci",
                All => "--all",
            };
            let needs: Vec<_> =
                step.needs.iter().copied().filter(|need| self.has(need)).map(argument).collect();
            table += &line(&argument(step.name), tier, &needs.join(", "));
        }
        table
    }
}

/// Finds a step by its name in the list or in a summary.
pub(super) fn parse(name: &str) -> Result<&'static Step, String> {
    let found = STEPS.iter().find(|step| argument(step.name) == argument(name));
    found.ok_or_else(|| "there is no such step; `cargo xtask test --list` prints their names".to_owned())
}

/// Returns a name that needs no quotes in a shell.
pub(super) fn argument(name: &str) -> String {
    name.trim().to_lowercase().replace(':', "").replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_prerequisites_come_first() {
        let mut earlier = BTreeSet::new();
        for step in STEPS {
            assert!(step.needs.iter().all(|need| earlier.contains(&argument(need))), "{step:?}");
            assert!(earlier.insert(argument(step.name)), "{step:?}");
        }
    }

    #[test]
    fn a_step_brings_the_prerequisites_of_its_prerequisites() {
        let selection = Selection::with_prerequisites(&[parse("next-package").unwrap()], Ci);
        assert_eq!(selection.names, [PROGRAMS, SYSTEM, "package", "next package"].into());
    }

    #[test]
    fn a_removed_step_takes_its_dependants_but_not_their_prerequisites() {
        let mut selection = Selection::with_prerequisites(&[parse("containers").unwrap()], All);
        selection.remove("docker");
        assert_eq!(selection.names, [PROGRAMS, BUILD, SYSTEM, PYTHON].into());
    }

    #[test]
    fn the_two_commands_of_ci_run_each_check_once() {
        let first = Selection::of_tier(Default);
        let second = Selection::after_default();
        assert_eq!(&first.names | &second.names, Selection::of_tier(Ci).names);

        let preparations = [PROGRAMS, BUILD, SYSTEM, PYTHON];
        assert_eq!(&first.names & &second.names, preparations.into_iter().chain(LONGER_IN_CI).collect());
        for tier in [Unit, Default, Ci] {
            assert_ne!(first.has_tests_of(tier), second.has_tests_of(tier), "{tier:?}");
        }
    }

    #[test]
    fn a_name_is_that_of_the_list_or_of_the_summary() {
        assert_eq!(parse("python-sdk-mypy").unwrap().name, parse("python sdk: mypy").unwrap().name);
        assert!(parse("python").unwrap_err().contains("--list"));
    }

    /// The plan asks about each step, so this also finds one that is not listed.
    #[test]
    fn nothing_runs_unless_it_is_selected() {
        let root = tempfile::tempdir().unwrap();
        let mut suite = super::super::Suite::new(root.path(), Selection::with_prerequisites(&[], Ci));
        suite.run_steps(&super::super::Options::default());
        assert!(suite.summary.text(std::time::Duration::ZERO).ends_with("\n0 passed, 0 failed, 0 skipped\n"));
    }
}
