//! Finds the tests that filters name, in any tier, and the steps that run them.

use std::collections::BTreeSet;
use std::path::Path;

use super::python_tests::{self, TestFile};
use super::rust_tests::{self, Test};
use super::{Done, Outcome, Selection, Suite, Tier, steps};

/// The tests that filters have found.
#[derive(Debug, Default)]
pub(super) struct Matches {
    /// The ids of Rust tests, and the paths of files with Python tests.
    names: BTreeSet<String>,
    /// The filters that have found Python tests.
    pub(super) python_filters: Vec<String>,
    steps: BTreeSet<&'static str>,
    last_tier: Option<Tier>,
}

impl Suite {
    /// Narrows the selection to the tests that `filters` find in it. Each filter must find one.
    pub(super) fn search(&mut self, filters: &[String]) -> Done {
        let found = self.find(filters).and_then(|matches| {
            self.selection = matches.selection().map_err(Outcome::Failed)?;
            self.matches = Some(matches);
            Ok(())
        });
        found.into()
    }

    /// Returns whether a Rust test or a file with Python tests passes the filters, if there are any.
    pub(super) fn is_wanted(&self, name: &str) -> bool {
        self.matches.as_ref().is_none_or(|matches| matches.names.contains(name))
    }

    fn find(&self, filters: &[String]) -> Result<Matches, Outcome> {
        let tier = self.selection.tier;
        let mut matches = Matches::default();

        let mut files = python_tests::list(&self.root).map_err(Outcome::Failed)?;
        files.retain(|file| file.tier <= tier);
        let others: Vec<_> =
            filters.iter().filter(|filter| !matches.add_python(filter, &self.root, &files)).collect();
        if others.is_empty() {
            return Ok(matches);
        }

        if let failed @ Outcome::Failed(_) = self.run(&mut rust_tests::build_tests(tier)).outcome {
            return Err(failed);
        }
        let mut tests = rust_tests::list(&self.root, tier).map_err(Outcome::Failed)?;
        tests.retain(|test| rust_tests::tier(test) <= tier);
        for filter in others {
            if !matches.add_rust(filter, &tests) {
                let hint =
                    if tier < Tier::All { "; without --unit and --ci, all tiers are searched" } else { "" };
                return Err(Outcome::Failed(format!("no test matches {filter:?}{hint}")));
            }
        }
        Ok(matches)
    }
}

impl Matches {
    /// Adds the files that have a test whose name starts with `filter`. Returns false if there is none.
    fn add_python(&mut self, filter: &str, root: &Path, files: &[TestFile]) -> bool {
        if !filter.starts_with("test_") {
            return false;
        }

        let definition = format!("def {filter}");
        let has_test = |file: &&TestFile| {
            std::fs::read_to_string(root.join(&file.path)).is_ok_and(|text| text.contains(&definition))
        };
        let found: Vec<_> = files.iter().filter(has_test).collect();
        if found.is_empty() {
            return false;
        }

        found.iter().for_each(|file| self.add(&file.path, file.step, file.tier));
        self.python_filters.push(filter.to_owned());
        true
    }

    /// Adds the tests whose id contains `filter`. Returns false if there is none.
    fn add_rust(&mut self, filter: &str, tests: &[Test]) -> bool {
        let found: Vec<_> = tests.iter().filter(|test| test.id.contains(filter)).collect();
        // A word such as `gateway` must not build images and earlier releases.
        let has_ordinary = found.iter().any(|test| rust_tests::own_step(&test.id).is_none());
        for test in &found {
            match rust_tests::own_step(&test.id) {
                Some(_) if has_ordinary => {
                    println!("left out, unless a filter finds only such tests: {}", test.id);
                }
                step => self.add(&test.id, step.unwrap_or("tests"), rust_tests::tier(test)),
            }
        }
        !found.is_empty()
    }

    fn add(&mut self, name: &str, step: &'static str, tier: Tier) {
        self.names.insert(name.to_owned());
        self.steps.insert(step);
        self.last_tier = self.last_tier.max(Some(tier));
    }

    fn selection(&self) -> Result<Selection, String> {
        let steps: Vec<_> = self.steps.iter().copied().map(steps::parse).collect::<Result<_, _>>()?;
        Ok(match self.last_tier {
            // Unit tests need no packages.
            None | Some(Tier::Unit) => Selection::of_tier(Tier::Unit),
            Some(tier) => Selection::with_prerequisites(&steps, tier),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_rust(filter: &str) -> Option<Matches> {
        let tests = [
            Test::fake("kenger-gateway routing::hosts", true),
            Test::fake("kenger-gateway::it varnish::hits", false),
            Test::fake("xtask::docker a_gateway_restarts", false),
        ];
        let mut matches = Matches::default();
        matches.add_rust(filter, &tests).then_some(matches)
    }

    #[test]
    fn a_filter_selects_only_what_its_tests_need() {
        let selection = |filter| find_rust(filter).unwrap().selection().unwrap();
        assert!(selection("routing::").has("tests") && !selection("routing::").has("python packages"));
        assert!(selection("varnish").has_tests_of(Tier::All) && selection("varnish").has("python packages"));
        assert!(selection("restarts").has("docker image") && !selection("restarts").has("tests"));
        assert!(find_rust("misspelled").is_none());
    }

    #[test]
    fn a_broad_filter_starts_no_containers() {
        let matches = find_rust("gateway").unwrap();
        assert_eq!((matches.names.len(), matches.steps), (2, ["tests"].into()));
    }

    #[test]
    fn a_python_test_is_found_by_the_start_of_its_name() {
        let root = crate::workspace::root();
        let files = python_tests::list(&root).unwrap();
        let mut matches = Matches::default();
        assert!(!matches.add_python("te", &root, &files));
        assert!(matches.add_python("test_upgraded_machines_serve", &root, &files));

        assert_eq!(matches.names, ["tests/compatibility/test_machines.py".to_owned()].into());
        let selection = matches.selection().unwrap();
        assert!(
            selection.has("compatibility") && selection.has_tests_of(Tier::Ci) && !selection.has("build")
        );
    }
}
