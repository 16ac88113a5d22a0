//! Checks that the tests which the invariants name exist.

use crate::tidy::Report;
use crate::tidy::source::Tree;

const PAGE: &str = "docs/development/invariants.md";

/// A test is a link from its name to its file. A scenario is a link from the name of its file.
pub(super) fn named_tests_exist(tree: &Tree, report: &mut Report) {
    let Some(page) = tree.get(PAGE) else { return };
    for (at, middle) in page.text.match_indices("`](../../") {
        let name = page.text[..at].rsplit('`').next().unwrap_or_default();
        let path = page.text[at + middle.len()..].split([')', '#']).next().unwrap_or_default();

        let definitions = [format!("fn {name}("), format!("def {name}(")];
        let exists = tree.get(path).is_some_and(|file| {
            path.ends_with(name) || definitions.iter().any(|definition| file.text.contains(definition))
        });
        if !exists {
            report.find(
                page,
                page.line_of(at),
                "invariant",
                format!("{path} has no test `{name}`; update the row"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::rules::broken;

    #[test]
    fn a_renamed_or_moved_test_is_found() {
        let page = "[`kept`](../../a.rs), [`test_b`](../../b.py), [`c.txt`](../../c.txt)\n[`kep`](../../a.rs)\n[`kept`](../../d.rs)";
        let files = [(PAGE, page), ("a.rs", "fn kept() {}"), ("b.py", "def test_b(): ..."), ("c.txt", "")];
        assert_eq!(broken(named_tests_exist, &files), [2, 3].map(|line| format!("{PAGE}:{line}: invariant")));
    }
}
