//! The steps for other systems: they type-check the clients for macOS, and run `kenger` for arm64 under qemu-user.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Done, Outcome, Suite, cargo, lints, machine};
use crate::tools;

const MACOS: &str = "aarch64-apple-darwin";
const ARM64: &str = "aarch64-unknown-linux-gnu";
/// The `kenger` for arm64.
const TEST_ARM64: &str = "KENGER_TEST_ARM64";

impl Suite {
    pub(super) fn other_systems(&mut self) {
        // Separately, because cargo would give the SDK the features that the client enables in its dependencies.
        for (name, package) in [("client for macOS", "kenger"), ("rust sdk for macOS", "kenger-sdk")] {
            self.prepare_and_check(name, |suite| suite.check_for_macos(package));
        }

        self.step("build for arm64", |suite| suite.build_for_arm64().unwrap_or_else(Done::from));
        self.prepare_and_check("arm64 under qemu", |suite| {
            if !suite.environment.contains_key(TEST_ARM64) {
                return Err(Outcome::Skipped("`kenger` was not built for arm64".to_owned()));
            }
            suite.require(machine::QEMU)?;
            suite.pytest("arm64 under qemu", &[])
        });
    }

    fn check_for_macos(&self, package: &str) -> Result<Command, Outcome> {
        let mut command = self.cross_cargo("check", MACOS)?;
        command.args(["--package", package, "--no-default-features"]);

        // The build script of aws-lc compiles C even for `cargo check`.
        let zig = tools::zig(&self.target, &self.python()?).map_err(Outcome::Failed)?;
        command.env("CC_aarch64_apple_darwin", self.root.join("xtask/src/suite/zig-cc.sh")).env("ZIG", zig);
        for variable in ["ZIG_GLOBAL_CACHE_DIR", "ZIG_LOCAL_CACHE_DIR"] {
            command.env(variable, self.cross_directory(MACOS).join("zig"));
        }
        Ok(command)
    }

    fn build_for_arm64(&mut self) -> Result<Done, Outcome> {
        if !cfg!(target_arch = "x86_64") {
            return Err(Outcome::Skipped(
                "it is tested beside amd64 members, which cannot run here".to_owned(),
            ));
        }
        self.require(machine::ARM64_COMPILER)?;

        let mut command = self.cross_cargo("build", ARM64)?;
        command.args(["--bin", "kenger"]);
        command.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc");

        let done = self.run(&mut command);
        if done.outcome == Outcome::Passed {
            self.export(TEST_ARM64, self.cross_directory(ARM64).join(ARM64).join("debug/kenger"));
        }
        Ok(done)
    }

    /// Returns a command of the user's toolchain if that has the target, and otherwise of one from conda-forge.
    fn cross_cargo(&self, subcommand: &str, triple: &str) -> Result<Command, Outcome> {
        let mut command = if has_target(Path::new("rustc"), triple) {
            cargo(&[subcommand])
        } else {
            self.downloaded_cargo(subcommand, triple)?
        };
        command.args(["--locked", "--target", triple, "--target-dir"]).arg(self.cross_directory(triple));
        // These builds are rarely repeated, so data for that would only cost time and disk space.
        command.env("CARGO_INCREMENTAL", "0");
        Ok(command)
    }

    fn downloaded_cargo(&self, subcommand: &str, triple: &str) -> Result<Command, Outcome> {
        let name = format!("Rust for {triple}; `rustup target add {triple}` also does that");
        let rustc = lints::downloaded(&name, || tools::cross_rustc(&self.target))?;

        let mut command = Command::new(rustc.with_file_name("cargo"));
        command.arg(subcommand).env("RUSTC", &rustc);
        if !has_target(&rustc, triple) {
            // The variable allows the unstable flag, which compiles the standard library.
            command.arg("-Zbuild-std").env("RUSTC_BOOTSTRAP", "1");
        }
        Ok(command)
    }

    /// Returns cargo's target directory. In a shared one, `RUSTC_BOOTSTRAP` would make the builds recompile each other's macros.
    fn cross_directory(&self, triple: &str) -> PathBuf {
        self.target.join("cross").join(triple)
    }
}

/// Returns whether the compiler has the standard library for a target.
fn has_target(rustc: &Path, triple: &str) -> bool {
    let directory =
        kenger_testkit::run(Command::new(rustc).args(["--print=target-libdir", "--target", triple]));
    directory.is_ok_and(|directory| Path::new(directory.trim()).is_dir())
}
