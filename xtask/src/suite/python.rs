//! The steps that run Python: lints, pytest, and the tests of the Python SDK.

use std::path::{Path, PathBuf};
use std::process::Command;

use kenger_testkit::{PythonPackages, TEST_PYTHON, run};

use super::{Done, Outcome, Suite, Tier, machine, python_tests};
use crate::packages::INSTALL_LIMIT;
use crate::process;

const SDK: &str = "sdk/python";
const SERVER_REQUIREMENTS: &str = "xtask/python-requirements-servers.txt";
/// A line for each test shows progress. The summary repeats short tracebacks, the reasons of skipped tests, and durations.
const PYTEST: &[&str] =
    &["pytest", "-p", "no:cacheprovider", "--verbose", "--tb=short", "-rfEs", "--durations=10"];

const RUFF_FORMAT: &[&str] = &["ruff", "format", "--no-cache", "--check"];
const RUFF: &[&str] = &["ruff", "check", "--no-cache"];
/// Step names, with the directory and the arguments of `python -m`.
const LINTS: &[(&str, &str, &[&str])] = &[
    ("ruff format", "", RUFF_FORMAT),
    ("ruff", "", RUFF),
    (
        "mypy",
        "",
        &[
            "mypy",
            "--strict",
            "--cache-dir=/dev/null",
            "--exclude=/test_",
            "tests/compatibility",
            "tests/support",
        ],
    ),
    ("python sdk: ruff format", SDK, RUFF_FORMAT),
    ("python sdk: ruff", SDK, RUFF),
    ("python sdk: mypy", SDK, &["mypy", "--cache-dir=/dev/null", "src", "../../xtask/bench"]),
];

impl Suite {
    pub(super) fn python_packages(&mut self) -> Done {
        // Unless the installation succeeds, the Rust tests must not try it again.
        self.export(TEST_PYTHON, "");
        if let Err(outcome) = self.require(machine::PYTHON) {
            return outcome.into();
        }
        if !machine::succeeds(&["python3", "-c", "import sys; assert sys.version_info >= (3, 11)"]) {
            return Outcome::Skipped("python3 is older than 3.11".to_owned()).into();
        }

        let packages =
            if self.selection.tier > Tier::Default { PythonPackages::All } else { PythonPackages::Default };
        let execute = |command: &mut Command| process::run(command, INSTALL_LIMIT).result;
        let python = kenger_testkit::install_python(&self.target, packages, execute);
        python.map(|python| self.export(TEST_PYTHON, python)).into()
    }

    pub(super) fn python_lints(&mut self) {
        for (name, directory, arguments) in LINTS {
            let command = self.python().map(|python| module(&python, &self.root.join(directory), arguments));
            self.check(name, command);
        }
    }

    pub(super) fn check_pytest(&mut self, step: &str, options: &[&str]) {
        self.prepare_and_check(step, |suite| suite.pytest(step, options));
    }

    /// Returns the command that runs the selected Python tests of a step.
    pub(super) fn pytest(&self, step: &str, options: &[&str]) -> Result<Command, Outcome> {
        let mut command = pytest(&self.python()?, &self.root, options);
        command.args(self.test_arguments(step)?);
        Ok(command)
    }

    fn test_arguments(&self, step: &str) -> Result<Vec<PathBuf>, Outcome> {
        let mut files = python_tests::list(&self.root).map_err(Outcome::Failed)?;
        // `--step` runs a step of `--all` also without that flag.
        files.retain(|file| {
            file.step == step && (file.tier == Tier::All || self.selection.has_tests_of(file.tier))
        });

        let mut ids: Vec<&String> = files.iter().map(|file| &file.path).collect();
        if let Some(matches) = &self.matches {
            ids = matches.ids.iter().filter(|id| ids.iter().any(|path| id.starts_with(*path))).collect();
        }
        if ids.is_empty() {
            return Err(Outcome::Failed("no test was selected".to_owned()));
        }
        Ok(ids.into_iter().map(|id| self.root.join(id)).collect())
    }

    /// Tests the SDK as users install it. The original package must pass the same tests of behaviour.
    pub(super) fn python_sdk(&mut self) {
        let sdk = self.root.join(SDK);
        self.prepare_and_check("python sdk", |suite| {
            let environment = suite.target.join("suite/python-sdk");
            let python = install_sdk(&suite.python()?, &sdk, &environment).map_err(Outcome::Failed)?;
            let workers = format!("--numprocesses={}", machine::workers());
            let mut command = pytest(&python, &sdk, &[&workers, "--dist=loadgroup"]);
            command.args(suite.test_arguments("python sdk")?);
            command.env("KENGER_BIN", suite.target.join("debug/kenger"));
            Ok(command)
        });

        let original = self.python().map(|python| pytest(&python, &sdk, &["tests/test_behaviour.py"]));
        self.check("original python package", original);
    }

    /// Tests the SDK under uWSGI, gunicorn, Hypercorn and other servers.
    pub(super) fn python_servers(&mut self) {
        let servers = self.target.join("suite/python-servers");
        if !self.step("python servers", |suite| suite.install_servers(&servers).into()) {
            return;
        }

        let sdk = self.root.join(SDK);
        let command = self.python().and_then(|python| {
            let mut command = pytest(&python, &sdk, &["--numprocesses=4", "--dist=worksteal"]);
            command.args(self.test_arguments("python sdk under real servers")?);
            command.env("PYTHONPATH", format!("{}:{}", sdk.join("src").display(), servers.display()));
            command.env("KENGER_TEST_UWSGI", servers.join("bin/uwsgi"));
            command.env("KENGER_BIN", self.target.join("debug/kenger"));
            Ok(command)
        });
        self.check("python sdk under real servers", command);
    }

    fn install_servers(&self, directory: &Path) -> Result<(), Outcome> {
        let python = self.python()?;
        self.require(machine::PYTHON_HEADERS)?;

        let pip = ["pip", "install", "--upgrade", "--no-compile", "--quiet", "--disable-pip-version-check"];
        let mut command = module(&python, &self.root, &pip);
        command.args(["--requirement", SERVER_REQUIREMENTS, "--target"]).arg(directory);
        process::run(&mut command, INSTALL_LIMIT).result.map_err(Outcome::Failed)
    }

    /// Returns the Python with the pinned packages.
    pub(super) fn python(&self) -> Result<PathBuf, Outcome> {
        let python = self.environment.get(TEST_PYTHON).filter(|path| !path.is_empty()).map(PathBuf::from);
        python.ok_or_else(|| Outcome::Skipped("the Python packages are not installed".to_owned()))
    }
}

fn module(python: &Path, directory: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(python);
    command.arg("-m").args(arguments).current_dir(directory);
    command.env_remove("PYTHONPATH");
    command
}

fn pytest(python: &Path, directory: &Path, arguments: &[&str]) -> Command {
    let mut command = module(python, directory, &[PYTEST, arguments].concat());
    command.env("NO_PROXY", "*");
    command
}

/// Builds the SDK's wheel and installs it in a new virtual environment. Returns that environment's Python, which finds pytest
/// and the servers in the environment of `tools`.
fn install_sdk(tools: &Path, sdk: &Path, environment: &Path) -> Result<PathBuf, String> {
    let python = environment.join("bin/python");
    run(module(tools, sdk, &["venv", "--clear", "--without-pip"]).arg(environment))?;

    let pip = ["pip", "--quiet", "--disable-pip-version-check"];
    let wheel = ["wheel", "--no-deps", "--no-build-isolation", ".", "--wheel-dir"];
    run(module(tools, sdk, &pip).args(wheel).arg(environment))?;
    let file = environment.join(crate::dist::wheel_name());
    run(module(tools, sdk, &pip).arg("--python").arg(&python).arg("install").arg(file))?;

    let print_packages = ["-c", "import sysconfig; print(sysconfig.get_path('purelib'))"];
    let packages = |python| run(Command::new(python).args(print_packages));
    let path_file = Path::new(packages(&*python)?.trim()).join("tools.pth");
    std::fs::write(&path_file, packages(tools)?)
        .map_err(|error| format!("{}: {error}", path_file.display()))?;
    Ok(python)
}
