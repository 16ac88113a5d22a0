//! Finds the tests that filters name, in any tier, and the steps that run them.

use std::collections::BTreeSet;
use std::path::Path;

use super::python_tests::{self, TestFile};
use super::rust_tests::{self, Test};
use super::{Done, Outcome, Selection, Suite, Tier, steps};

/// The tests that filters have found.
#[derive(Debug, Default)]
pub(super) struct Matches {
    /// The id of a Python test is `PATH::NAME`, as pytest takes it. The tests of a file keep their order, because those that
    /// share a server may depend on it.
    pub(super) ids: Vec<String>,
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
                let hint = if tier < Tier::All {
                    "without --unit and --ci, all tiers are searched"
                } else {
                    "a Python test starts with test_, and a step needs --step"
                };
                return Err(Outcome::Failed(format!("no test matches {filter:?}; {hint}")));
            }
        }
        Ok(matches)
    }
}

impl Matches {
    /// Adds the tests for `test_START`, `FILE.py`, or `FILE.py::NAME[CASE]` as pytest prints it. Returns false if there is none.
    fn add_python(&mut self, filter: &str, root: &Path, files: &[TestFile]) -> bool {
        let (filter, case) = filter.split_at(filter.find('[').unwrap_or(filter.len()));
        let (path, start) = match filter.split_once("::") {
            Some((path, name)) if path.ends_with(".py") => (path, name),
            None if filter.ends_with(".py") => (filter, ""),
            None if filter.starts_with("test_") => ("", filter),
            _ => return false,
        };
        let is_wanted = |name: &&str| if case.is_empty() { name.starts_with(start) } else { *name == start };

        let mut has_found = false;
        for file in files.iter().filter(|file| file.path.ends_with(path)) {
            let text = std::fs::read_to_string(root.join(&file.path)).unwrap_or_default();
            let functions = text.lines().filter_map(|line| line.strip_prefix("def ")?.split('(').next());
            for name in functions.filter(|name| name.starts_with("test_")).filter(is_wanted) {
                self.add(&format!("{}::{name}{case}", file.path), file.step, file.tier);
                has_found = true;
            }
        }
        has_found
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

    fn add(&mut self, id: &str, step: &'static str, tier: Tier) {
        if !self.ids.iter().any(|known| known == id) {
            self.ids.push(id.to_owned());
        }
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
        assert_eq!((matches.ids.len(), matches.steps), (2, ["tests"].into()));
    }

    fn find_python(filter: &str) -> Matches {
        let root = tempfile::tempdir().unwrap();
        let text = "def test_b():\ndef test_a(case):\ndef test_also():\ndef text():\n";
        std::fs::write(root.path().join("test_a.py"), text).unwrap();
        let file = TestFile { path: "test_a.py".into(), step: "compatibility", tier: Tier::Ci };

        let mut matches = Matches::default();
        assert_eq!(matches.add_python(filter, root.path(), &[file]), !matches.ids.is_empty());
        matches
    }

    #[test]
    fn python_tests_are_found_by_their_start_their_file_or_their_printed_name() {
        for (filter, names) in [
            ("test_a", "test_a test_also"),
            ("test_a.py", "test_b test_a test_also"),
            ("test_a.py::test_b", "test_b"),
            ("test_a[::1]", "test_a[::1]"),
            ("test_other.py::test_b", ""),
            ("te", ""),
            ("routing::", ""),
        ] {
            let ids: Vec<_> = names.split_whitespace().map(|name| format!("test_a.py::{name}")).collect();
            assert_eq!(find_python(filter).ids, ids, "{filter}");
        }

        let selection = find_python("test_b").selection().unwrap();
        assert!(
            selection.has("compatibility") && selection.has_tests_of(Tier::Ci) && !selection.has("build")
        );
    }
}
