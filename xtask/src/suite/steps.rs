//! The names of all steps, their tiers and their prerequisites. [`plan`](super::plan) runs the selected ones.

use std::collections::BTreeSet;

use super::Tier::{self, All, Standard, Unit};

#[derive(Debug)]
pub(super) struct Step {
    name: &'static str,
    /// The first tier that has it.
    tier: Tier,
    /// Earlier steps whose results it uses.
    needs: &'static [&'static str],
}

const fn step(name: &'static str, tier: Tier, needs: &'static [&'static str]) -> Step {
    Step { name, tier, needs }
}

const BUILD: &str = "build";
const SYSTEM: &str = "system packages";
const PYTHON: &str = "python packages";

/// In the order in which they start.
const STEPS: &[Step] = &[
    step("build", Unit, &[]),
    step("formatting", Standard, &[]),
    step("tidy", Standard, &[]),
    step("system packages", Standard, &[]),
    step("java", All, &[]),
    step("python packages", Standard, &[]),
    step("licenses and bans", Standard, &[]),
    step("workflows", Standard, &[]),
    step("ruff format", Standard, &[PYTHON]),
    step("ruff", Standard, &[PYTHON]),
    step("mypy", Standard, &[PYTHON]),
    step("python sdk: ruff format", Standard, &[PYTHON]),
    step("python sdk: ruff", Standard, &[PYTHON]),
    step("python sdk: mypy", Standard, &[PYTHON]),
    step("simulation", Standard, &[BUILD]),
    step("clippy", Standard, &[]),
    step("doc tests", Standard, &[]),
    step("rustdoc", All, &[]),
    step("build of the latest release", All, &[]),
    step("build of 0.3", All, &[]),
    step("build of 0.1", All, &[]),
    step("tests", Unit, &[BUILD, SYSTEM, PYTHON]),
    step("python sdk", Standard, &[BUILD, SYSTEM, PYTHON]),
    step("original python package", Standard, &[BUILD, SYSTEM, PYTHON]),
    step("compatibility", Standard, &[BUILD, SYSTEM, PYTHON]),
    step("openapi", Standard, &[BUILD, SYSTEM, PYTHON]),
    step("discovery protocols", Standard, &[BUILD, SYSTEM, PYTHON]),
    step("label agent", Standard, &[BUILD, PYTHON]),
    step("availability", Standard, &[BUILD, SYSTEM, PYTHON]),
    step("clusters under faults", Standard, &[BUILD, SYSTEM, PYTHON]),
    step("mutants", Standard, &[BUILD, SYSTEM, PYTHON]),
    step("traefik", All, &[]),
    step("consul", All, &[]),
    step("discovery", All, &[BUILD, SYSTEM, PYTHON, "java", "traefik", "consul"]),
    step("restrictions before real servers", All, &[BUILD, SYSTEM, PYTHON, "java"]),
    step("releases of real sites", All, &[BUILD, SYSTEM, PYTHON]),
    step("availability beside nginx", All, &[BUILD, SYSTEM, PYTHON]),
    step("python servers", All, &[PYTHON]),
    step("python sdk under real servers", All, &[BUILD, SYSTEM, "python servers"]),
    step("go", All, &[]),
    step("build of discovery applications", All, &[SYSTEM, PYTHON, "java", "go"]),
    step("discovery applications", All, &[BUILD, "consul", "build of discovery applications"]),
    step("upgrade under load", All, &[BUILD, SYSTEM, PYTHON, "build of the latest release"]),
    step("upgrade under faults", All, &[BUILD, SYSTEM, PYTHON, "build of the latest release"]),
    step("rollouts with the latest release", All, &[BUILD, SYSTEM, PYTHON, "build of the latest release"]),
    step("rollouts and upgrade with 0.3", All, &[BUILD, SYSTEM, PYTHON, "build of 0.3"]),
    step("upgrade from 0.1", All, &[BUILD, SYSTEM, PYTHON, "build of 0.1"]),
    step("package", All, &[BUILD, SYSTEM]),
    step("next package", All, &["package"]),
    step("package contents", All, &[PYTHON, "next package"]),
    step("docker", All, &[]),
    step("docker image", All, &[BUILD, "docker"]),
    step("containers", All, &[SYSTEM, PYTHON, "docker image"]),
    step("current compose", All, &["docker"]),
    step("docker image with servers", All, &["docker"]),
    step(
        "labelled containers",
        All,
        &[SYSTEM, PYTHON, "docker image", "current compose", "docker image with servers"],
    ),
    step(
        "stateful containers",
        All,
        &[PYTHON, "docker image", "current compose", "docker image with servers"],
    ),
    step(
        "docker servers",
        All,
        &[SYSTEM, PYTHON, "docker image", "current compose", "docker image with servers"],
    ),
    step("docker image with systemd", All, &["docker"]),
    step("docker image with Celery", All, &["docker image with systemd"]),
    step("docker machines", All, &[PYTHON, "next package", "docker image", "docker image with Celery"]),
    step("accelerated year", All, &[PYTHON, "next package", "docker image with systemd"]),
    step("gitea", All, &[]),
    step("docker image with PostgreSQL", All, &["docker image with systemd"]),
    step("real applications", All, &[PYTHON, "next package", "gitea", "docker image with PostgreSQL"]),
    step(
        "applications of the latest release",
        All,
        &[PYTHON, "next package", "docker image with systemd", "build of the latest release"],
    ),
];

/// The steps of one run.
pub(super) struct Selection(BTreeSet<&'static str>);

impl Selection {
    pub(super) fn of_tier(tier: Tier) -> Self {
        Self(STEPS.iter().filter(|step| step.tier <= tier).map(|step| step.name).collect())
    }

    pub(super) fn with_prerequisites(steps: &[&Step]) -> Self {
        let mut names: BTreeSet<_> = steps.iter().map(|step| step.name).collect();
        for step in STEPS.iter().rev() {
            if names.contains(step.name) {
                names.extend(step.needs);
            }
        }
        Self(names)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        assert!(STEPS.iter().any(|step| step.name == name), "add the step {name:?} to STEPS");
        self.0.contains(name)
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
                Standard => "default",
                All => "--all",
            };
            let needs: Vec<_> = step.needs.iter().copied().map(argument).collect();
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
        let selection = Selection::with_prerequisites(&[parse("next-package").unwrap()]);
        assert_eq!(selection.0, [BUILD, SYSTEM, "package", "next package"].into());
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
        let mut suite = super::super::Suite::new(root.path(), Selection::with_prerequisites(&[]));
        suite.run_steps(&super::super::Options::default());
        assert!(suite.summary.text(std::time::Duration::ZERO).ends_with("\n0 passed, 0 failed, 0 skipped\n"));
    }
}
