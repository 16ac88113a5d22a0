//! Development tools in pinned versions. Each is installed below the target directory when it is first needed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::packages;
use crate::process;

const COMPILE_LIMIT: Duration = Duration::from_secs(60 * 60);

pub(crate) fn actionlint(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "actionlint", version: "1.7.12", target }.download()
}

pub(crate) fn traefik(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "traefik", version: "3.7.1", target }.download()
}

pub(crate) fn consul(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "consul", version: "1.7.3", target }.download()
}

pub(crate) fn gitea(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "gitea", version: "1.25.5", target }.download()
}

/// Debian has only Compose 1.
pub(crate) fn docker_compose(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "docker-compose", version: "5.5.1", target }.download()
}

/// The release of Debian 13, whose `--no-deps` changes a container's hash.
pub(crate) fn old_docker_compose(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "docker-compose", version: "2.26.1", target }.download()
}

/// Its dry run builds images.
pub(crate) fn docker_compose_2_38(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "docker-compose", version: "2.38.2", target }.download()
}

/// Debian's is too old for the clients of Nacos and Consul.
pub(crate) fn go(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "go", version: "1.26", target }.download()
}

pub(crate) fn cargo_deny(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "cargo-deny", version: "0.19.0", target }.download()
}

pub(crate) fn llvm_profdata(target: &Path, version: &str) -> Result<PathBuf, String> {
    Tool { name: "llvm-profdata", version, target }.download_package("llvm-tools")
}

/// conda-forge does not have it. Without its default features it uses the system's `xz` and `gzip`, and compiles no C.
pub(crate) fn cargo_deb(target: &Path) -> Result<PathBuf, String> {
    Tool { name: "cargo-deb", version: "3.8.0", target }.compile(&["--no-default-features"])
}

/// Returns the `rustc` of a toolchain with the standard library for macOS, and with its source for other targets.
pub(crate) fn cross_rustc(target: &Path) -> Result<PathBuf, String> {
    const VERSION: &str = "1.96.0";
    let prefix = target.join(format!("rust-{VERSION}"));
    let program = prefix.join("bin/rustc");
    if !program.is_file() {
        let host = format!("rust-std-{}-unknown-linux-gnu", std::env::consts::ARCH);
        let names = ["rust", "rust-src", &host, "rust-std-aarch64-apple-darwin"];
        let pinned = names.map(|name| format!("{name}={VERSION}"));
        // The dependencies are a C toolchain, which the machine has already.
        let arguments: Vec<_> = pinned.iter().map(String::as_str).chain(["--no-deps"]).collect();
        packages::install_from_conda_forge(&prefix, &arguments)?;
    }
    Ok(program)
}

/// Installs the Zig project's own wheel, so that a contributor with rustup needs no micromamba.
pub(crate) fn zig(target: &Path, python: &Path) -> Result<PathBuf, String> {
    const VERSION: &str = "0.15.2";
    let directory = target.join(format!("zig-{VERSION}"));
    let program = directory.join("ziglang/zig");
    if !program.is_file() {
        let mut pip = Command::new(python);
        pip.args(["-m", "pip", "install", "--no-compile", "--quiet", "--disable-pip-version-check"]);
        pip.arg(format!("ziglang=={VERSION}")).arg("--target").arg(&directory);
        process::run(&mut pip, packages::INSTALL_LIMIT).result?;
    }
    Ok(program)
}

struct Tool<'a> {
    name: &'static str,
    version: &'a str,
    target: &'a Path,
}

impl Tool<'_> {
    /// Installs conda-forge's build, which needs micromamba.
    fn download(&self) -> Result<PathBuf, String> {
        self.download_package(self.name)
    }

    fn download_package(&self, package: &str) -> Result<PathBuf, String> {
        let package = format!("{package}={}", self.version);
        self.install_once(|prefix| packages::install_from_conda_forge(prefix, &[&package]))
    }

    /// Compiles the crate, without optimization: that would take longer than the tool ever runs.
    fn compile(&self, flags: &[&str]) -> Result<PathBuf, String> {
        self.install_once(|prefix| {
            let mut cargo = Command::new("cargo");
            cargo.args(["install", "--locked", "--debug", "--config=profile.dev.debug=false", self.name]);
            cargo.args(["--version", self.version]).args(flags).arg("--root").arg(prefix);
            // In a shared directory it would wait for the lock of other builds.
            cargo.env_remove("CARGO_TARGET_DIR");
            process::run(&mut cargo, COMPILE_LIMIT).result
        })
    }

    fn install_once(&self, install: impl FnOnce(&Path) -> Result<(), String>) -> Result<PathBuf, String> {
        let prefix = self.target.join(format!("{}-{}", self.name, self.version));
        let program = prefix.join("bin").join(self.name);
        if !program.is_file() {
            install(&prefix)?;
        }
        Ok(program)
    }
}
