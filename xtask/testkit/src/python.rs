//! The Python for tests, with the packages of `xtask/python-requirements.txt`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The variable in which `cargo xtask test` names the Python with the packages. It is empty if there is none.
pub const TEST_PYTHON: &str = "KENGER_TEST_PYTHON";

const DEFAULT_REQUIREMENTS: &str = "xtask/python-requirements-default.txt";
/// It includes the default ones.
const REQUIREMENTS: &str = "xtask/python-requirements.txt";
/// It cannot be installed beside release 3, so it goes into the directory `nacos-1` of the environment.
const NACOS_SDK_1: &str = "nacos-sdk-python==1.0.0";

/// Selects the packages to install.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PythonPackages {
    /// Those of the default tier.
    Default,
    All,
}

/// Returns the root of the repository.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// Returns the Python of [`TEST_PYTHON`], else that of [`install_python`].
///
/// # Errors
/// The packages cannot be installed on this machine.
pub fn python() -> Result<PathBuf, String> {
    if let Some(python) = std::env::var_os(TEST_PYTHON) {
        if python.is_empty() {
            return Err("the Python packages are not installed".to_owned());
        }
        return Ok(PathBuf::from(python));
    }

    // Tests are in target/debug/deps, programs in target/debug.
    let own = std::env::current_exe().unwrap();
    let directory = own.parent().unwrap();
    let directory = if directory.ends_with("deps") { directory.parent().unwrap() } else { directory };
    install_python(directory.parent().unwrap(), PythonPackages::All, |command| run(command).map(drop))
}

/// Returns the Python of [`TEST_PYTHON`], else the system's, which may lack the packages. For tests whose timeout is
/// too short for an installation.
pub fn python_or_system() -> PathBuf {
    PathBuf::from(
        std::env::var_os(TEST_PYTHON).filter(|path| !path.is_empty()).unwrap_or_else(|| "python3".into()),
    )
}

/// Returns the Python of the virtual environment in the directory `target`. If that is missing or outdated, creates it
/// with commands that `execute` runs. Concurrent callers wait for the first one.
///
/// # Errors
/// The packages cannot be installed on this machine.
pub fn install_python(
    target: &Path,
    packages: PythonPackages,
    execute: impl Fn(&mut Command) -> Result<(), String>,
) -> Result<PathBuf, String> {
    let io_error = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
    let read = |name: &str| {
        std::fs::read_to_string(repository().join(name)).map_err(|error| io_error(name.as_ref(), error))
    };
    let default = read(DEFAULT_REQUIREMENTS)?;
    let all = default.clone() + &read(REQUIREMENTS)?;
    let (requirements, wanted) = match packages {
        PythonPackages::Default => (DEFAULT_REQUIREMENTS, &default),
        PythonPackages::All => (REQUIREMENTS, &all),
    };

    std::fs::create_dir_all(target).map_err(|error| io_error(target, error))?;
    let lock_path = target.join("python.lock");
    let lock = File::create(&lock_path).map_err(|error| io_error(&lock_path, error))?;
    lock.lock().map_err(|error| io_error(&lock_path, error))?;

    let environment = target.join("python");
    let python = environment.join("bin/python");
    let stamp = environment.join("installed.txt");
    let installed = std::fs::read_to_string(&stamp).ok().filter(|_| python.is_file());
    if installed.as_ref().is_some_and(|installed| installed == wanted || *installed == all) {
        return Ok(python);
    }

    // The tests import only a small part of the packages.
    let pip = ["-m", "pip", "install", "--no-compile", "--quiet", "--disable-pip-version-check"];
    if installed.as_ref() != Some(&default) {
        execute(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&environment))?;
    }
    execute(Command::new(&python).args(pip).arg("--requirement").arg(repository().join(requirements)))?;
    if packages == PythonPackages::All {
        execute(
            Command::new(&python).args(pip).args([NACOS_SDK_1, "--target"]).arg(environment.join("nacos-1")),
        )?;
    }
    std::fs::write(&stamp, wanted).map_err(|error| io_error(&stamp, error))?;
    Ok(python)
}

/// Runs a command to its end, and returns its output.
///
/// # Errors
/// It cannot be started, or fails. The error has all of its output.
pub fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    Err(format!("{command:?}: {text}{}", String::from_utf8_lossy(&output.stderr)))
}
