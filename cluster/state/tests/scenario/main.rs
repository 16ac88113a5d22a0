//! Golden scenarios: each file in `scenarios/` lists commands, each followed by its effects.
//! `KENGER_REWRITE_SCENARIOS=1 cargo test -p kenger-state` rewrites the files with the present effects.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a step that fails is a test that fails")]

mod audit;
mod outbox;
mod parse;
mod reason;
mod render;
mod resource;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use kenger_state::State;

/// Runs the commands of a scenario file and returns the file with their effects.
fn run(text: &str) -> String {
    let mut state = State::default();
    let mut out = String::new();
    for line in text.lines() {
        if line.is_empty() || line.starts_with('#') {
            writeln!(out, "{line}").unwrap();
        } else if let Some(command) = line.strip_prefix("> ") {
            writeln!(out, "{line}").unwrap();
            if command == "show" {
                render::state(&mut out, &state);
            } else {
                let proposal = parse::proposal(command);
                let before = state.revision();
                let applied = state.apply(&proposal);
                render::applied(&mut out, before, &applied);
            }
        }
    }
    out
}

fn scenario_files() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let mut files: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[test]
fn scenarios_have_the_effects_in_their_files() {
    let files = scenario_files();
    assert!(files.len() >= 5, "the scenarios are missing: {files:?}");
    let rewrite = std::env::var_os("KENGER_REWRITE_SCENARIOS").is_some();
    let mut different = Vec::new();
    for file in files {
        let written = std::fs::read_to_string(&file).unwrap();
        let actual = run(&written);
        assert!(actual.contains("\n    revision "), "{} has no command", file.display());
        if rewrite {
            std::fs::write(&file, &actual).unwrap();
        } else if let Some((number, (actual, expected))) =
            actual.lines().zip(written.lines()).enumerate().find(|(_, (actual, expected))| actual != expected)
        {
            different.push(format!(
                "{}:{}\n  actual   {actual:?}\n  expected {expected:?}",
                file.display(),
                number + 1
            ));
        } else if actual != written {
            different.push(format!("{}: the number of lines differs", file.display()));
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
}
