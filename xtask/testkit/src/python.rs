//! The Python for tests, with the packages of `xtask/python-requirements.txt`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The variable in which `cargo xtask test` names the Python with the packages.
pub const TEST_PYTHON: &str = "KENGER_TEST_PYTHON";

const REQUIREMENTS: &str = "xtask/python-requirements.txt";
/// It cannot be installed beside release 3, so it goes into the directory `nacos-1` of the environment.
const NACOS_SDK_1: &str = "nacos-sdk-python==1.0.0";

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
        return Ok(PathBuf::from(python));
    }

    // Tests are in target/debug/deps, programs in target/debug.
    let own = std::env::current_exe().unwrap();
    let directory = own.parent().unwrap();
    let directory = if directory.ends_with("deps") { directory.parent().unwrap() } else { directory };
    install_python(directory.parent().unwrap(), |command| run(command).map(drop))
}

/// Returns the Python of [`TEST_PYTHON`], else the system's, which may lack the packages. For tests whose timeout is
/// too short for an installation.
pub fn python_or_system() -> PathBuf {
    PathBuf::from(std::env::var_os(TEST_PYTHON).unwrap_or_else(|| "python3".into()))
}

/// Returns the Python of the virtual environment in the directory `target`. If that is missing or outdated, creates it
/// with commands that `execute` runs. Concurrent callers wait for the first one.
///
/// # Errors
/// The packages cannot be installed on this machine.
pub fn install_python(
    target: &Path,
    execute: impl Fn(&mut Command) -> Result<(), String>,
) -> Result<PathBuf, String> {
    let io_error = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
    let requirements = repository().join(REQUIREMENTS);
    let wanted = std::fs::read_to_string(&requirements).map_err(|error| io_error(&requirements, error))?;

    std::fs::create_dir_all(target).map_err(|error| io_error(target, error))?;
    let lock_path = target.join("python.lock");
    let lock = File::create(&lock_path).map_err(|error| io_error(&lock_path, error))?;
    lock.lock().map_err(|error| io_error(&lock_path, error))?;

    let environment = target.join("python");
    let python = environment.join("bin/python");
    let stamp = environment.join("installed.txt");
    if python.is_file() && std::fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(python);
    }

    // The tests import only a small part of the packages.
    let pip = ["-m", "pip", "install", "--no-compile", "--quiet", "--disable-pip-version-check"];
    execute(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&environment))?;
    execute(Command::new(&python).args(pip).arg("--requirement").arg(&requirements))?;
    execute(
        Command::new(&python).args(pip).args([NACOS_SDK_1, "--target"]).arg(environment.join("nacos-1")),
    )?;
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
