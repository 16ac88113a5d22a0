//! Static checks: formatting, clippy, rustdoc, dependency licenses and bans, and workflows.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::rust_tests::packages;
use super::{Outcome, Tier, cargo, machine};
use crate::tools;
use crate::workspace::find_program;

pub(super) fn formatting() -> Result<Command, Outcome> {
    component("rustfmt", "fmt", &["--all", "--check"])
}

pub(super) fn clippy(tier: Tier) -> Result<Command, Outcome> {
    let arguments = ["--all-targets", "--keep-going", "--", "--deny", "warnings"];
    component("clippy", "clippy", &[&packages(tier)[..], &arguments].concat())
}

/// Returns the command of a toolchain component, or a skip if it is not installed.
fn component(name: &str, subcommand: &str, arguments: &[&str]) -> Result<Command, Outcome> {
    if !machine::succeeds(&["cargo", subcommand, "--version"]) {
        return Err(Outcome::Skipped(format!("this toolchain has no {name}; `rustup component add {name}`")));
    }

    let mut command = Command::new("cargo");
    command.arg(subcommand).args(arguments);
    Ok(command)
}

pub(super) fn rustdoc() -> Command {
    let mut command = cargo(&["doc", "--no-deps", "--keep-going", "--document-private-items"]);
    command.args(packages(Tier::All));
    // Crate docs link to private modules on purpose, as a map for contributors.
    command.env("RUSTDOCFLAGS", "--deny warnings --allow rustdoc::private_intra_doc_links");
    command
}

pub(super) fn doc_tests() -> Command {
    cargo(&[&["test", "--doc"], &packages(Tier::Ci)[..]].concat())
}

/// Advisories are left to the scheduled workflow. They need a network, and would fail a commit that has not changed.
pub(super) fn licenses_and_bans(target: &Path) -> Result<Command, Outcome> {
    let mut command = Command::new(downloaded("cargo-deny", || tools::cargo_deny(target))?);
    command.args(["--locked", "--workspace", "check", "licenses", "bans"]);
    Ok(command)
}

pub(super) fn workflows(root: &Path, target: &Path) -> Result<Command, Outcome> {
    let mut command = Command::new(downloaded("actionlint", || tools::actionlint(target))?);

    // Named, because actionlint finds workflows only in a git clone.
    let files = std::fs::read_dir(root.join(".github/workflows"));
    let files = files.map_err(|error| Outcome::Failed(format!(".github/workflows: {error}")))?;
    command.args(files.flatten().map(|file| file.path()));
    Ok(command)
}

/// Returns the path of a tool from conda-forge, or a skip if this machine cannot install it.
pub(super) fn downloaded(
    name: &str,
    download: impl FnOnce() -> Result<PathBuf, String>,
) -> Result<PathBuf, Outcome> {
    if find_program("micromamba").is_none() {
        return Err(Outcome::Skipped(format!("this machine has no micromamba to install {name}")));
    }
    download().map_err(Outcome::Failed)
}
