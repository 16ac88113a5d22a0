//! Finds the `kenger` program to test.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kenger_mutant::VARIABLE;

/// Returns the path in `KENGER_BIN`; else `kenger` in the directory `KENGER_BIN_DIR`; else the `kenger` that
/// was built into the same target directory as this program.
///
/// # Panics
/// The file does not exist.
pub fn kenger() -> PathBuf {
    let given = std::env::var_os("KENGER_BIN").map(PathBuf::from);
    let in_directory = || std::env::var_os("KENGER_BIN_DIR").map(|path| PathBuf::from(path).join("kenger"));
    let built = || {
        // Tests are in target/debug/deps, programs in target/debug.
        let own = std::env::current_exe().unwrap();
        let directory = own.parent().unwrap();
        let directory = if directory.ends_with("deps") { directory.parent().unwrap() } else { directory };
        directory.join("kenger")
    };
    let path = given.or_else(in_directory).unwrap_or_else(built);
    assert!(path.is_file(), "{} does not exist; run `cargo build --bin kenger` first", path.display());
    path
}

/// Returns the path in `KENGER_OLD_BIN`: the `kenger` of an earlier release, which `cargo xtask test --all` builds.
pub fn old_kenger() -> Option<PathBuf> {
    std::env::var_os("KENGER_OLD_BIN").map(PathBuf::from)
}

/// Prepares a command that runs `kenger` without the `KENGER_…` variables of the test's own environment. Only
/// the variable that selects a mutant is passed on.
///
/// # Panics
/// See [`kenger`].
pub fn kenger_command() -> Command {
    command_of(&kenger())
}

/// Returns the command `kenger ctl LINE` for the members with these API addresses.
pub fn ctl_command(endpoints: &[String], token: &str, line: &str) -> Command {
    let mut command = kenger_command();
    command.arg("ctl").args(line.split_whitespace()).stdin(Stdio::null());
    command.env("KENGER_ENDPOINTS", endpoints.join(",")).env("KENGER_TOKEN", token);
    command
}

/// As [`kenger_command`], for another `kenger`.
pub fn command_of(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("KENGER_") && name != VARIABLE {
            command.env_remove(name);
        }
    }
    command
}
