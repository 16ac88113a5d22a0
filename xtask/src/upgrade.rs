//! `cargo xtask upgrade`: upgrades a cluster of an earlier commit under load.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use crate::workspace::target;

/// Builds `kenger` of the commit `$2` below the target directory `$1`, and prints its path.
///
/// The shared build directory saves compiling the dependencies again. The wrapper does nothing, but keeps the artifacts of
/// the commit's own crates apart from the work tree's, and `--touch` makes those of another commit stale.
///
/// Dependencies are shared only if their profile and features are equal. So the commit gets the work tree's `dev` profile, and
/// its `kenger-features` and lock file unless that would change the version of a dependency.
const BUILD: &str = r#"
    commit=$(git rev-parse --verify --short "$2^{commit}")
    old=$1/old/$commit
    if [ ! -x "$old/debug/kenger" ]; then
        rm -rf "$old" && mkdir -p "$old/source"
        git archive "$commit" | tar --extract --touch --directory "$old/source"
        section='/^\[/ { is_dev = /^\[profile\.dev/ }'
        { git show "$commit:Cargo.toml" | awk "$section !is_dev"; awk "$section is_dev" Cargo.toml; } > "$old/source/Cargo.toml"
        locked=--locked
        if ! grep '^checksum' "$old/source/Cargo.lock" | grep -qvxFf Cargo.lock; then
            locked=
            cp Cargo.lock "$old/source"
            ln -s "$PWD" "$old/current"
            sed -i -e '/^members/s|, "xtask/features"||' -e 's|path = "xtask/features"|path = "../current/xtask/features"|' \
                "$old/source/Cargo.toml"
        fi
        CARGO_BUILD_BUILD_DIR=$1 CARGO_INCREMENTAL=0 RUSTC_WORKSPACE_WRAPPER=$(command -v env) \
            cargo build $locked --workspace --bin kenger --manifest-path "$old/source/Cargo.toml" --target-dir "$old" >&2
    fi
    echo "$old/debug/kenger""#;

/// The variable that names the `kenger` of an earlier release.
pub(crate) const OLD_BIN: &str = "KENGER_OLD_BIN";
/// Its `kenger-release` records no workers or sidecars for a rollback.
pub(crate) const RELEASE_0_8: &str = "033bb8b8";
/// Its `kenger-release` records no dependencies or one-shots.
pub(crate) const RELEASE_0_9: &str = "051d1a11";
/// Its `kenger deploy` keeps links in a command unresolved.
pub(crate) const RELEASE_0_10: &str = "57b2208b";
/// Its `kenger deploy` records the program's path with all links resolved.
pub(crate) const RELEASE_0_11: &str = "7d04afbb";
/// Its `kenger-release` guesses roles. It is the last release whose members are refused.
pub(crate) const RELEASE_0_12: &str = "09d0a006";
/// Release 0.13.
pub(crate) const LATEST_RELEASE: &str = "56f9bf1c";
/// Long enough to upgrade three members.
pub(crate) const SECONDS_DEFAULT: u32 = 40;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The commit with which the members start: release 0.13 or later
    #[arg(long, default_value = LATEST_RELEASE, value_name = "COMMIT")]
    from: String,
    /// The time during which members are upgraded and clients work
    #[arg(long, default_value_t = SECONDS_DEFAULT, value_name = "SECONDS")]
    seconds: u32,
}

/// Returns the command that builds `kenger` of a commit, unless it is built already, and prints its path.
pub(crate) fn build_command(root: &Path, commit: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", BUILD, "sh"]).arg(target(root)).arg(commit).current_dir(root);
    command
}

/// Builds `kenger` of a commit and returns its path.
pub(crate) fn build(root: &Path, commit: &str) -> Result<PathBuf, String> {
    let mut command = build_command(root, commit);
    let built = command.stderr(Stdio::inherit()).output().map_err(|error| error.to_string())?;
    if !built.status.success() {
        return Err(format!("`kenger` of commit {commit} could not be built"));
    }
    Ok(PathBuf::from(String::from_utf8_lossy(&built.stdout).trim()))
}

/// Makes `jepsen_tests` start a cluster of the program in [`OLD_BIN`] and upgrade it under load.
pub(crate) fn under_load(jepsen_tests: &mut Command, seconds: u32) {
    jepsen_tests.args(["run", "--nodes", "3", "--nemesis", "upgrade"]);
    jepsen_tests.args(["--workload", "register,feed,heartbeat,gateway"]);
    jepsen_tests.args(["--time-limit", &seconds.to_string()]);
}

pub(crate) fn run(root: &Path, options: &Options) -> ExitCode {
    match upgrade(root, options) {
        Ok(code) => code.into(),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn upgrade(root: &Path, options: &Options) -> Result<u8, String> {
    let old = build(root, &options.from)?;

    let mut tests = Command::new("cargo");
    tests.args(["run", "--quiet", "--locked", "-p", "jepsen-tests", "--"]).current_dir(root);
    under_load(tests.env(OLD_BIN, old), options.seconds);
    let status = tests.status().map_err(|error| error.to_string())?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}
