//! Builds the test programs with cargo, and lists their tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use kenger_testkit::run;
use serde_json::Value;

use super::tiers;
use crate::suite::{Tier, cargo};

/// One test of a test program.
#[derive(Debug)]
pub(in crate::suite) struct Test {
    /// `PACKAGE NAME` for a test in the source of a package, else `PACKAGE::PROGRAM NAME`.
    pub(in crate::suite) id: String,
    pub(super) name: String,
    pub(super) program: PathBuf,
    /// The directory of the package.
    pub(super) directory: PathBuf,
    /// Plain `cargo test` runs it: it has no `#[ignore]`, and its program no `test = false`.
    pub(super) is_quick: bool,
}

#[cfg(test)]
impl Test {
    pub(in crate::suite) fn fake(id: &str, is_quick: bool) -> Self {
        Self { id: id.into(), name: "any".into(), program: "".into(), directory: "".into(), is_quick }
    }
}

/// Returns cargo's arguments that select the packages of a tier.
pub(in crate::suite) fn packages(tier: Tier) -> Vec<&'static str> {
    // `cargo dev` has built the program with this feature.
    let mut arguments = vec!["--locked", "--workspace", "--features=kenger/shared-build"];
    arguments.extend((tier < Tier::All).then_some("--exclude=kenger-bench"));
    arguments.extend((tier < Tier::Ci).then_some("--exclude=kenger-sim"));
    arguments
}

/// Returns the command that builds the programs which tests start.
pub(in crate::suite) fn build_programs(tier: Tier) -> Command {
    let mut command = cargo(&["build", "--bins"]);
    command.args(packages(tier));
    if tier == Tier::Default {
        // They are here because cargo cannot combine `--test NAME` with `--tests`.
        command.args(tiers::default_programs().iter().map(|name| format!("--test={name}")));
    }
    command
}

/// Returns the command that builds the tests of a tier.
pub(in crate::suite) fn build_tests(tier: Tier) -> Command {
    let mut command = cargo(&["build", "--tests"]);
    // `--benches` selects all slow test programs.
    command.args(packages(tier)).args((tier > Tier::Default).then_some("--benches"));
    command
}

/// Returns the tests that were built for a tier.
pub(in crate::suite) fn list(root: &Path, tier: Tier) -> Result<Vec<Test>, String> {
    let packages = workspace_packages(root)?;
    let messages_of = |mut build: Command| run(build.arg("--message-format=json").current_dir(root));
    let mut messages = messages_of(build_tests(tier))?;
    if tier == Tier::Default {
        messages += &messages_of(build_programs(tier))?;
    }

    let mut tests = Vec::new();
    for message in messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let package = packages.iter().find(|package| package["id"] == message["package_id"]);
        if let (Some(package), Some(program)) = (package, message["executable"].as_str())
            && message["profile"]["test"] == true
        {
            let directory = Path::new(text(&package["manifest_path"])).parent().unwrap_or(root);
            for mut test in tests_of(&program_id(package, &message["target"]), Path::new(program), directory)?
            {
                test.is_quick &= message["target"]["test"] == true;
                tests.push(test);
            }
        }
    }

    tests.retain(|test| test.id != tiers::HELPER);
    if tier > Tier::Default {
        let slow = tests.iter().filter(|test| !test.is_quick);
        tiers::check_prefixes(&slow.map(|test| test.id.as_str()).collect::<Vec<_>>())?;
    }
    tests.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(tests)
}

/// Returns the tests of a program.
pub(super) fn tests_of(program_id: &str, program: &Path, directory: &Path) -> Result<Vec<Test>, String> {
    let listed = |flags: &[&str]| run(Command::new(program).args(["--list", "--format=terse"]).args(flags));
    let all = listed(&[])?;
    let ignored = listed(&["--ignored"])?;

    let test = |name: &str| Test {
        id: format!("{program_id}{name}"),
        name: name.to_owned(),
        program: program.to_owned(),
        directory: directory.to_owned(),
        is_quick: !ignored.lines().any(|line| line.strip_suffix(": test") == Some(name)),
    };
    Ok(all.lines().filter_map(|line| line.strip_suffix(": test")).map(test).collect())
}

/// Returns the start of the ids of a program's tests.
fn program_id(package: &Value, target: &Value) -> String {
    let package = text(&package["name"]);
    if target["kind"][0] == "test" {
        format!("{package}::{} ", text(&target["name"]))
    } else {
        format!("{package} ")
    }
}

fn workspace_packages(root: &Path) -> Result<Vec<Value>, String> {
    let output = run(cargo(&["metadata", "--no-deps", "--format-version=1"]).current_dir(root))?;
    let metadata: Value =
        serde_json::from_str(&output).map_err(|error| format!("cargo metadata: {error}"))?;
    Ok(metadata["packages"].as_array().cloned().unwrap_or_default())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
