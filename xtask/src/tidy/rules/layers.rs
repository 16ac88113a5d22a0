//! Names that belong to one part of a crate. Cargo enforces the order of the crates, but not this (invariants 6 and 23
//! in `docs/development/invariants.md`).

use crate::tidy::Report;
use crate::tidy::source::{Rust, Tree};

/// The storage engines.
const ENGINES: &[&str] = &["sled", "redb"];
/// The only folder that may name them.
const STORAGE: &str = "cluster/src/storage/";

const API: &str = "cluster/api/src/";
/// The only file of the API that chooses HTTP statuses.
const API_ERRORS: &str = "cluster/api/src/error.rs";

pub(super) fn engines_are_hidden_in_storage(tree: &Tree, report: &mut Report) {
    for (file, rust) in tree.rust().filter(|(file, _)| !file.path.starts_with(STORAGE)) {
        for engine in ENGINES {
            for at in rust.words(engine).filter(|&at| names_a_crate(rust, at, engine)) {
                let message = format!("`{engine}` is hidden behind the trait in {STORAGE}; use that trait");
                report.find(file, file.line_of(at), "layers", message);
            }
        }
    }
}

pub(super) fn statuses_are_chosen_in_one_file(tree: &Tree, report: &mut Report) {
    for (file, rust) in tree.rust().filter(|(file, _)| file.path.starts_with(API) && file.path != API_ERRORS)
    {
        for at in rust.words("StatusCode").filter(|&at| !rust.is_test(at)) {
            let message = format!("only {API_ERRORS} chooses HTTP statuses; return an error code instead");
            report.find(file, file.line_of(at), "layers", message);
        }
    }
}

/// Returns true if the word at `at` is the root of a path, as in `word::…` or `use word…`, but not in `a::word`.
fn names_a_crate(rust: &Rust, at: usize, word: &str) -> bool {
    let before = rust.code[..at].trim_end();
    let after = rust.code[at + word.len()..].trim_start();
    let is_import = before.ends_with("use") || before.ends_with("extern crate");
    (after.starts_with("::") || is_import) && !before.ends_with("::")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::rules::broken;

    #[test]
    fn engines_outside_of_storage_are_found() {
        let files = [
            ("cluster/src/storage/sled.rs", "use sled::Db;"),
            ("cluster/src/raft/mod.rs", "use crate::storage::sled::Engine;\n// use sled::Db;\nuse sled::Db;"),
            ("src/main.rs", "fn f() { let x = redb::Database::create(\"sled::x\"); }"),
        ];
        let expected = ["cluster/src/raft/mod.rs:3: layers", "src/main.rs:1: layers"];
        assert_eq!(broken(engines_are_hidden_in_storage, &files), expected);
    }

    #[test]
    fn statuses_outside_of_the_error_file_are_found() {
        let test = "#[cfg(test)]\nmod tests {\n use http::StatusCode;\n}";
        let files = [
            ("cluster/api/src/error.rs", "use http::StatusCode;"),
            ("cluster/api/src/handlers/node.rs", "use http::StatusCode;"),
            ("cluster/api/src/handlers/sync.rs", test),
            ("gateway/src/lib.rs", "use http::StatusCode;"),
        ];
        assert_eq!(
            broken(statuses_are_chosen_in_one_file, &files),
            ["cluster/api/src/handlers/node.rs:1: layers"]
        );
    }
}
