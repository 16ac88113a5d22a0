//! `cargo xtask dist`: builds the files of a release in `target/dist`.
//!
//! [`pgo`] optimizes the program, and [`glibc`] checks it. [`stage`] lays it out as it is installed, with its documentation and the
//! notices of [`licenses`]. [`deb`], [`tarball`] and [`image`] pack the staged files, and [`wheel`] packs the Python SDK.
//! [`budget`] warns if the tarball or the [`code_size`] has grown too much.

mod budget;
mod code_size;
mod deb;
mod glibc;
mod image;
mod licenses;
mod pgo;
mod stage;
mod tarball;
mod wheel;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use crate::process;
use crate::{docker, workspace};
use stage::Stage;
pub(crate) use wheel::wheel_name;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The size budgets and the compression were measured only there.
const IS_AMD64: bool = cfg!(target_arch = "x86_64");

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Build only the Debian package, from the existing debug build, and print its path.
    #[arg(long, conflicts_with_all = ["program", "bootstrap"])]
    built: bool,
    /// The Debian revision, which follows the version: `kenger_VERSION-N_ARCH.deb`.
    #[arg(long, value_name = "N", default_value_t = 1)]
    revision: u32,
    /// Pack this release build of `kenger` instead of compiling one.
    #[arg(long, value_name = "PROGRAM")]
    program: Option<PathBuf>,
    /// Make the image's base with debootstrap instead of pulling it. Needs root.
    #[arg(long)]
    bootstrap: bool,
    /// Compile with profile-guided optimization, as releases are. Takes two builds and a training run.
    #[arg(long, conflicts_with_all = ["built", "program"])]
    pgo: bool,
    /// Only compile the program, and print its path.
    #[arg(long, conflicts_with_all = ["built", "program", "bootstrap", "revision"])]
    compile_only: bool,
}

/// What the packages are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Small.
    Release,
    /// Quick to build.
    Test,
}

pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let target = workspace::target(root);
    let dist = target.join("dist");
    if !options.built {
        return release(root, &target, &dist, options);
    }

    let stage = Stage::new(root, &target, &target.join("debug/kenger"), Purpose::Test)?;
    println!("{}", deb::build(root, &target, &stage, options.revision, &dist)?.display());
    Ok(())
}

fn release(root: &Path, target: &Path, dist: &Path, options: &Options) -> Result<(), String> {
    let program = match &options.program {
        Some(program) => program.clone(),
        None if options.pgo => pgo::compile(root, target)?,
        None => output(&mut cargo_build(root)).map(|_| target.join("lto/kenger"))?,
    };
    if options.compile_only {
        println!("{}", program.display());
        return Ok(());
    }

    let stage = Stage::new(root, target, &program, Purpose::Release)?;
    check_version(&stage.program())?;
    println!("the program needs glibc {}", glibc::check(&stage.program())?);
    let code_megabytes = code_size::megabytes(&stage.program())?;
    println!("the program has {code_megabytes:.1} MB of machine code");

    empty_directory(dist)?;
    deb::build(root, target, &stage, options.revision, dist)?;
    let tarball_megabytes = megabytes(&tarball::build(&stage, dist)?)?;
    wheel::build(root, &stage.directory.join("venv"), dist)?;
    if docker::engine_answers() {
        image::build(root, target, &stage, options.bootstrap, dist)?;
    } else {
        println!("skipped the container image: no Docker engine is running");
    }
    write_checksums(dist)?;

    // Last, so that the output of the builds does not hide them.
    if IS_AMD64 {
        let warnings =
            [budget::MACHINE_CODE.warning(code_megabytes), budget::TARBALL.warning(tarball_megabytes)];
        warnings.iter().flatten().for_each(|warning| eprintln!("warning: {warning}"));
    }
    Ok(())
}

/// Arguments after a `--` go to the compiler, for the last crate only.
fn cargo_build(root: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.args(["rustc", "--profile=lto", "--locked", "--bin=kenger"]).current_dir(root);
    cargo
}

/// The files are named after the version of the workspace, so `--program` must have the same.
fn check_version(program: &Path) -> Result<(), String> {
    match output(Command::new(program).arg("--version"))?.trim() {
        version if version == format!("kenger {VERSION}") => Ok(()),
        version => Err(format!("the program is {version}, but this is the source of kenger {VERSION}")),
    }
}

/// Writes `SHA256SUMS` for the files in `dist`, and lists them.
fn write_checksums(dist: &Path) -> Result<(), String> {
    let mut files: Vec<_> =
        fs::read_dir(dist).map_err(at(dist))?.flatten().map(|file| file.file_name()).collect();
    files.sort();

    let sums = output(Command::new("sha256sum").args(&files).current_dir(dist))?;
    fs::write(dist.join("SHA256SUMS"), sums).map_err(at(dist))?;

    for file in files {
        let path = dist.join(file);
        println!("{:6.1} MB  {}", megabytes(&path)?, path.display());
    }
    Ok(())
}

/// Returns the start of a file's name, with the architecture as Debian and Docker call it.
fn file_stem() -> String {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!("kenger-{VERSION}-linux-{architecture}")
}

fn megabytes(file: &Path) -> Result<f64, String> {
    Ok(fs::metadata(file).map_err(at(file))?.len() as f64 / 1e6)
}

/// Runs a program and returns its standard output. Its diagnostics go to the terminal.
fn output(command: &mut Command) -> Result<String, String> {
    let name = process::describe(command);
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("`{name}` did not start: {error}"))?;
    if !output.status.success() {
        return Err(format!("`{name}` failed ({})", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Adds the path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Creates a directory, or empties it.
fn empty_directory(directory: &Path) -> Result<(), String> {
    if directory.exists() {
        fs::remove_dir_all(directory).map_err(at(directory))?;
    }
    fs::create_dir_all(directory).map_err(at(directory))
}
