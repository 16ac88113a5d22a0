//! Profile-guided optimization: compiles the program with counters, runs the training loads, and compiles it again with the counts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{at, cargo_build, empty_directory, output};
use crate::{bench, tools};

/// Makes LLD keep hot code together, and place similar functions side by side. In its default order, the program compresses
/// too badly for the tarball's budget.
const LLD_LAYOUT: &str = "-Clink-arg=-Wl,-z,keep-text-section-prefix,--bp-compression-sort=both";

/// Returns the path of the optimized program.
pub(super) fn compile(root: &Path, target: &Path) -> Result<PathBuf, String> {
    let toolchain = Toolchain::find()?;
    let profdata = toolchain.llvm_profdata(target)?;
    let directory = target.join("pgo");
    let counts = directory.join("counts");
    let profile = directory.join("kenger.profdata");
    let program = directory.join("kenger");

    let built = target.join(&toolchain.host).join("lto/kenger");
    let build = |option: &str, path: &Path| {
        // With `--target`, the flag does not apply to build scripts and macros. Unlike `RUSTFLAGS`, the variable allows spaces.
        let mut cargo = cargo_build(root);
        cargo.args(["--target", &toolchain.host]);
        cargo.env("CARGO_ENCODED_RUSTFLAGS", format!("-C{option}={}", path.display()));
        cargo
    };

    output(&mut build("profile-generate", &counts))?;
    empty_directory(&directory)?;
    output(bench::command(root).arg("train").arg(&built).env_remove("LLVM_PROFILE_FILE"))?;
    output(Command::new(profdata).args(["merge", "--output"]).args([&profile, &counts]))?;

    let layout = is_linked_by_lld(&built)?.then_some(LLD_LAYOUT);
    output(build("profile-use", &profile).arg("--").args(layout))?;
    fs::copy(&built, &program).map_err(at(&built))?;
    Ok(program)
}

/// rustc's default linker depends on the architecture, and on who has built the toolchain.
fn is_linked_by_lld(program: &Path) -> Result<bool, String> {
    let comments = output(Command::new("readelf").arg("--string-dump=.comment").arg(program))?;
    Ok(comments.contains("Linker: LLD"))
}

struct Toolchain {
    host: String,
    llvm_version: String,
    sysroot: PathBuf,
}

impl Toolchain {
    fn find() -> Result<Self, String> {
        let versions = output(Command::new("rustc").args(["--version", "--verbose"]))?;
        let field = |name: &str| {
            let value = versions.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
            value.map(str::to_owned).ok_or_else(|| format!("rustc does not report its {name}"))
        };
        let sysroot = output(Command::new("rustc").arg("--print=sysroot"))?.trim_end().into();
        Ok(Self { host: field("host")?, llvm_version: field("LLVM version")?, sysroot })
    }

    /// The format of the counts changes with LLVM, so the tool must have the compiler's version.
    fn llvm_profdata(&self, target: &Path) -> Result<PathBuf, String> {
        let of_rustup = self.sysroot.join("lib/rustlib").join(&self.host).join("bin/llvm-profdata");
        if of_rustup.is_file() {
            return Ok(of_rustup);
        }
        tools::llvm_profdata(target, &self.llvm_version).map_err(|why| {
            format!("--pgo needs llvm-profdata; run `rustup component add llvm-tools`, or install micromamba ({why})")
        })
    }
}
