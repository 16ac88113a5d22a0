//! `cargo xtask bench`: runs the benchmark. It is a dedicated crate, so that other tasks do not wait for its optimized build.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// See `cargo xtask bench --help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run(root: &Path, options: &Options) -> ExitCode {
    let error = command(root).args(&options.arguments).exec();
    eprintln!("error: cannot start cargo: {error}");
    ExitCode::FAILURE
}

/// Returns the command that builds and starts the benchmark. Further arguments go to the benchmark.
pub(crate) fn command(root: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.args(["run", "--release", "--locked", "--package", "kenger-bench", "--manifest-path"]);
    cargo.arg(root.join("Cargo.toml")).arg("--");
    cargo
}
