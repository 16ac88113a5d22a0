//! The command line of `cargo xtask test`.

use super::steps::{self, Selection, Step, Tier};

/// Selects the tests.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Options {
    /// Run only the tests that need nothing but Rust.
    #[arg(long, alias = "quick", conflicts_with = "all", overrides_with = "ci")]
    unit: bool,
    /// Also run the lints, and the other tests that CI runs for each push.
    #[arg(long)]
    ci: bool,
    /// Also run the slow tests: all faults and mutants, packages, containers, upgrades and other registries' clients.
    #[arg(long, alias = "upgrade", overrides_with = "ci")]
    all: bool,
    /// With `--ci`, leave out the tests that run without it.
    #[arg(long, requires = "ci", conflicts_with_all = ["unit", "all", "steps", "filters"])]
    skip_default: bool,
    /// Print all steps, or those of the given tier, steps or filters.
    #[arg(long)]
    pub(super) list: bool,
    /// Run only these steps of any tier, and those that they need. With `--all`, run their long form.
    #[arg(long = "step", value_name = "NAME,…", value_delimiter = ',', value_parser = steps::parse)]
    #[arg(conflicts_with_all = ["unit", "filters"])]
    steps: Vec<&'static Step>,
    /// Install missing system packages with apt-get, which needs root. Otherwise their tests are skipped.
    #[arg(long)]
    pub(super) install: bool,
    /// Leave out the tests with containers.
    #[arg(long)]
    pub(super) no_docker: bool,
    /// With `CI` set, accept skipped tests and steps whose name starts with this. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub(super) allow_skip: Vec<String>,
    /// Run only these tests of any tier: a part of the name of Rust tests, or the start (`test_…`) or file of Python tests.
    #[arg(value_name = "FILTER")]
    pub(super) filters: Vec<String>,
}

impl Options {
    pub(super) fn selection(&self) -> Selection {
        if !self.steps.is_empty() {
            Selection::with_prerequisites(&self.steps, self.tier())
        } else if self.skip_default {
            Selection::after_default()
        } else {
            Selection::of_tier(self.tier())
        }
    }

    /// Returns whether the user has named steps or tests, instead of a whole tier.
    pub(super) fn has_names(&self) -> bool {
        !self.steps.is_empty() || !self.filters.is_empty()
    }

    fn tier(&self) -> Tier {
        if self.unit {
            Tier::Unit
        } else if self.all {
            Tier::All
        } else if self.ci || !self.steps.is_empty() {
            Tier::Ci
        } else if self.list || !self.filters.is_empty() {
            Tier::All
        } else {
            Tier::Default
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    fn parse(line: &str) -> Result<Options, clap::Error> {
        let command = Options::augment_args(Command::new("test").no_binary_name(true));
        Options::from_arg_matches(&command.try_get_matches_from(line.split_whitespace())?)
    }

    #[test]
    fn flags_select_the_tier() {
        for (line, tier) in [
            ("", Tier::Default),
            ("--no-docker --allow-skip page --install", Tier::Default),
            ("--quick", Tier::Unit),
            ("--unit routing::", Tier::Unit),
            ("--ci --unit", Tier::Unit),
            ("--ci --skip-default", Tier::Ci),
            ("--step tests", Tier::Ci),
            ("routing::", Tier::All),
            ("--list", Tier::All),
            ("--upgrade", Tier::All),
            ("--ci --all --step simulation", Tier::All),
        ] {
            assert_eq!(parse(line).unwrap().selection().tier, tier, "{line}");
        }
    }

    #[test]
    fn only_ci_can_skip_the_default_tier() {
        for others in ["", "--all", "--ci --unit", "--ci routing::", "--ci --step tests"] {
            assert!(parse(&format!("--skip-default {others}")).is_err(), "{others}");
        }
    }
}
