//! All rules. Each one reads the whole tree and reports the places that break it.

mod invariants;
mod layers;
mod leftovers;
mod manifests;
mod readme;
mod shape;
mod text;

use super::Report;
use super::source::Tree;

/// A rule.
pub(super) type Rule = fn(&Tree, &mut Report);

/// Every rule there is.
pub(super) const ALL: &[Rule] = &[
    invariants::named_tests_exist,
    layers::engines_are_hidden_in_storage,
    layers::statuses_are_chosen_in_one_file,
    leftovers::nothing_is_left_over,
    leftovers::libraries_do_not_print,
    leftovers::exceptions_give_a_reason,
    manifests::crates_form_the_agreed_graph,
    manifests::crates_inherit_from_the_workspace,
    manifests::workspace_dependencies_are_used,
    readme::both_languages_have_the_same_structure,
    shape::modules_say_why_they_exist,
    shape::functions_are_short,
    text::no_path_of_one_machine,
    text::addresses_are_for_examples,
];

/// Returns the findings of one rule in made-up files, as `path:line: rule`.
#[cfg(test)]
fn broken(rule: Rule, files: &[(&str, &str)]) -> Vec<String> {
    use super::source::File;

    let tree = Tree { files: files.iter().map(|(path, text)| File::new(path, (*text).to_owned())).collect() };
    let mut report = Report::default();
    rule(&tree, &mut report);
    report.findings.iter().map(|found| format!("{}:{}: {}", found.path, found.line, found.rule)).collect()
}
