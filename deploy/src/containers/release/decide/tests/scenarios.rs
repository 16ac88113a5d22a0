//! Golden scenarios: each file in `deploy/tests/scenarios/` has snapshots, each followed by commands and their plans.
//! `KENGER_REWRITE_SCENARIOS=1 cargo test -p kenger-deploy scenarios` rewrites the files with the current plans.
//!
//! | line | meaning |
//! |---|---|
//! | `== TITLE` | begins with an empty snapshot |
//! | `service web {…}`, `container shop-web-1 {…}`, `record previous {…}` | changes that entry, as a JSON merge patch (RFC 7396) |
//! | `sample {…}`, `namespace {…}` and so on | changes that field of the snapshot |
//! | `> kenger-release web --now` | decides; the indented lines after it are the output, and then all steps in brackets, also the hidden ones |

use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use serde_json::{Value, json};

use crate::containers::release::decide::decide;
use crate::containers::release::plan::step::{Step, Steps};
use crate::containers::release::plan::{Decision, Note};
use crate::containers::release::request::Request;
use crate::containers::release::snapshot::Snapshot;

const INDENT: &str = "    ";

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    request: Request,
}

/// Returns the file with the current plans.
fn run(text: &str) -> String {
    let mut state = Value::Null;
    let mut out = String::new();
    for line in text.lines().filter(|line| !line.starts_with(INDENT)) {
        writeln!(out, "{line}").unwrap();
        match line.split_once(' ') {
            None | Some(("#", _)) => {}
            Some(("==", _)) => state = json!({"project": {"name": "shop"}, "containers": {}}),
            Some((">", command)) => {
                output(command, &snapshot(&state))
                    .lines()
                    .for_each(|line| writeln!(out, "{INDENT}{line}").unwrap());
            }
            Some((kind, rest)) => merge(&mut state, patch(kind, rest)),
        }
    }
    out
}

fn patch(kind: &str, rest: &str) -> Value {
    let parse = |json: &str| json.parse::<Value>().unwrap_or_else(|error| panic!("{kind} {rest}: {error}"));
    let (name, json) = rest.split_once(' ').unwrap_or_default();
    match kind {
        "service" => json!({"project": {"services": {name: parse(json)}}}),
        "container" => json!({"containers": {name: parse(json)}}),
        "record" => json!({"records": {name: parse(json)}}),
        field => json!({field: parse(rest)}),
    }
}

fn merge(target: &mut Value, patch: Value) {
    let Value::Object(fields) = patch else { return *target = patch };
    let mut merged = target.as_object().cloned().unwrap_or_default();
    for (name, value) in fields {
        match value {
            Value::Null => drop(merged.remove(&name)),
            value => merge(merged.entry(name).or_insert(Value::Null), value),
        }
    }
    *target = merged.into();
}

fn snapshot(state: &Value) -> Snapshot {
    let mut state = state.clone();
    let mut containers = state["containers"].as_object().unwrap().clone();
    containers.sort_keys();
    containers.iter_mut().for_each(|(name, container)| container["name"] = json!(name));
    state["containers"] = containers.into_values().collect();
    serde_json::from_value(state).unwrap()
}

fn output(command: &str, snapshot: &Snapshot) -> String {
    let request = CommandLine::try_parse_from(command.split(' ')).unwrap().request;
    let line = |note| match note {
        Note::Plain(text) => format!("{text}\n"),
        Note::Warning(text) => format!("warning: {text}\n"),
    };
    match decide(&request, snapshot) {
        Ok(decision) => decision.text().into_iter().map(line).chain(all_steps(&decision)).collect(),
        Err(error) => {
            let (message, code) = error.describe();
            let code = (0..=u8::MAX).find(|number| ExitCode::from(*number) == code).unwrap();
            format!("error: {message}\nexit code {code}")
        }
    }
}

/// Lists the steps by their phases.
fn all_steps(decision: &Decision) -> Option<String> {
    let Decision::Act(plan) = decision else { return None };
    let Steps { setup, make_room, jobs, start, await_ready, clean_up, .. } = &plan.steps;
    let name = |step: &Step| format!("{step:?}").split('(').next().unwrap().to_owned();
    let phases = [setup, make_room, jobs, start, await_ready, clean_up]
        .map(|phase| format!("[{}]", Vec::from_iter(phase.iter().map(name)).join(" ")));
    Some(phases.join(" "))
}

#[test]
fn scenarios_have_the_plans_in_their_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let files = Vec::from_iter(std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()));
    assert!(!files.is_empty(), "the scenarios are missing");

    let mut differences = String::new();
    for file in files {
        let written = std::fs::read_to_string(&file).unwrap();
        let actual = run(&written);
        assert!(actual.contains("\n> "), "{} has no command", file.display());
        if std::env::var_os("KENGER_REWRITE_SCENARIOS").is_some() {
            std::fs::write(&file, actual).unwrap();
        } else if actual != written {
            let same =
                actual.lines().zip(written.lines()).take_while(|(actual, written)| actual == written).count();
            let [actual, expected] =
                [&actual, &written].map(|text| text.lines().nth(same).unwrap_or_default());
            writeln!(
                differences,
                "{}:{}\n  actual   {actual:?}\n  expected {expected:?}",
                file.display(),
                same + 1
            )
            .unwrap();
        }
    }
    assert!(differences.is_empty(), "{differences}");
}
