//! Model-labelled histories: `corpus/CHECKER.txt` has valid and invalid ones for each checker.
//!
//! Each history starts with its expected verdict: `== RULE` if the checker must find that rule broken, `== unknown RULE`
//! if it cannot decide, and `== good TITLE` if all checkers must pass. `#` starts a comment. `notation.rs` describes the
//! other lines.

use std::collections::BTreeSet;
use std::path::PathBuf;

use jepsen_tests::check::{self, Checker, Finding, Verdict};
use jepsen_tests::history::{History, ParsedHistory};

use crate::notation;

struct Case {
    file: String,
    line: usize,
    title: String,
    lines: Vec<(usize, String)>,
}

impl Case {
    fn name(&self) -> String {
        format!("corpus/{}.txt:{} ({})", self.file, self.line, self.title)
    }

    fn checker(&self) -> Box<dyn Checker> {
        let mut all = check::all().into_iter();
        all.find(|checker| checker.name() == self.file).expect("each file has the name of a checker")
    }
}

fn cases() -> Vec<Case> {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let mut cases = Vec::new();
    for entry in directory.read_dir().unwrap() {
        let path = entry.unwrap().path();
        let file = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let text = std::fs::read_to_string(&path).unwrap();
        let mut case: Option<Case> = None;
        for (text, line) in text.lines().zip(1..) {
            if let Some(title) = text.strip_prefix("== ") {
                cases.extend(case.take());
                case = Some(Case { file: file.clone(), line, title: title.to_owned(), lines: Vec::new() });
            } else if !text.is_empty() && !text.starts_with('#') {
                let case = case.as_mut().expect("the first line of a history starts with ==");
                case.lines.push((line, text.to_owned()));
            }
        }
        cases.extend(case);
    }
    cases
}

/// Returns the findings if they are not what the title demands.
fn wrong_findings(case: &Case) -> Option<String> {
    let history = notation::history(&case.lines);
    let checker = case.checker();
    let finding = checker.check(&ParsedHistory::of(&history));
    if case.title.starts_with("good ") {
        if finding.verdict != Verdict::Valid {
            return Some(format!("{finding:?}"));
        }
        let failed: Vec<Finding> =
            check::judge(&history).into_iter().filter(|finding| !finding.verdict.is_pass()).collect();
        return (!failed.is_empty()).then(|| format!("{failed:?}"));
    }
    let (verdict, rule) = match case.title.strip_prefix("unknown ") {
        Some(rule) => (Verdict::Unknown, rule),
        None => (Verdict::Invalid, case.title.as_str()),
    };
    let is_caught = finding.verdict == verdict && finding.problems.iter().any(|it| it.rule == rule);
    (!is_caught).then(|| format!("{finding:?}"))
}

#[test]
fn each_history_gets_the_verdict_in_its_title() {
    let wrong: Vec<String> = cases()
        .iter()
        .filter_map(|case| Some(format!("{}: {}", case.name(), wrong_findings(case)?)))
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn each_rule_has_a_history_that_breaks_it_and_each_checker_a_valid_one() {
    let cases = cases();
    let titles: BTreeSet<(&str, &str)> = cases
        .iter()
        .map(|case| (case.file.as_str(), case.title.strip_prefix("unknown ").unwrap_or(&case.title)))
        .collect();
    let mut missing = Vec::new();
    for checker in check::all() {
        let rules = checker.rules().iter();
        missing.extend(
            rules
                .filter(|rule| !titles.contains(&(checker.name(), **rule)))
                .map(|rule| format!("{} {rule}", checker.name())),
        );
        let is_good = |(file, title): &(&str, &str)| *file == checker.name() && title.starts_with("good ");
        if !titles.iter().any(is_good) {
            missing.push(format!("{} good", checker.name()));
        }
    }
    assert_eq!(missing, Vec::<String>::new());
}

#[test]
fn a_written_history_is_read_back_unchanged() {
    for case in cases() {
        let history = notation::history(&case.lines);
        let mut file = Vec::new();
        history.write(&mut file).unwrap();
        assert_eq!(History::read(&*file).unwrap(), history, "{}", case.name());
    }
}
