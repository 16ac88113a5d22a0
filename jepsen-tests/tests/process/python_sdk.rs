//! The Python SDK of this repository, `sdk/python`.

use std::path::PathBuf;
use std::process::Command;

use jepsen_tests::harness::kenger;

use crate::python::{python, repository, run};

fn sdk() -> PathBuf {
    repository().join("sdk/python")
}

#[test]
fn the_python_sdk_passes_its_tests_when_it_is_installed_from_its_wheel() {
    let Some(tools) = python("the_python_sdk_passes_its_tests_when_it_is_installed_from_its_wheel") else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let (wheels, environment) = (folder.path().join("wheels"), folder.path().join("environment"));
    let pip = ["-m", "pip", "--quiet", "--disable-pip-version-check"];
    let mut build = Command::new(&tools);
    build
        .args(pip)
        .args(["wheel", "--no-deps", "--no-build-isolation", "--wheel-dir"])
        .arg(&wheels)
        .arg(sdk());
    run(&mut build).unwrap();
    let wheel = std::fs::read_dir(&wheels).unwrap().next().unwrap().unwrap().path();
    run(Command::new(&tools).args(["-m", "venv", "--without-pip"]).arg(&environment)).unwrap();
    let clean = environment.join("bin/python");
    run(Command::new(&tools).args(pip).arg("--python").arg(&clean).arg("install").arg(&wheel)).unwrap();

    // Now the environment has what a user has. pytest and the servers are found in the other one, after that.
    let folder_of_packages = "import sysconfig; print(sysconfig.get_path('purelib'))";
    let packages = |python: &PathBuf| run(Command::new(python).args(["-c", folder_of_packages])).unwrap();
    let path_file = PathBuf::from(packages(&clean).trim()).join("tools.pth");
    std::fs::write(path_file, packages(&tools)).unwrap();
    let mut tests = Command::new(&clean);
    tests.args(["-m", "pytest", "--quiet", "-p", "no:cacheprovider", "--numprocesses=4", "--dist=loadgroup"]);
    tests
        .current_dir(sdk())
        .env("KENGER_BIN", kenger())
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("NO_PROXY", "*");
    run(&mut tests).unwrap_or_else(|failures| panic!("{failures}"));
}

#[test]
fn the_original_package_passes_the_same_behavioural_suite() {
    let Some(python) = python("the_original_package_passes_the_same_behavioural_suite") else { return };
    let mut tests = Command::new(python);
    tests.args(["-m", "pytest", "--quiet", "-p", "no:cacheprovider", "tests/test_behaviour.py"]);
    tests
        .current_dir(sdk())
        .env_remove("PYTHONPATH")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("NO_PROXY", "*");
    run(&mut tests).unwrap_or_else(|failures| panic!("{failures}"));
}

#[test]
fn the_python_sdk_is_formatted_and_typed() {
    let Some(python) = python("the_python_sdk_is_formatted_and_typed") else { return };
    let checks: [&[&str]; 3] = [
        &["ruff", "format", "--no-cache", "--check"],
        &["ruff", "check", "--no-cache"],
        &["mypy", "--cache-dir=/dev/null"],
    ];
    for check in checks {
        run(Command::new(&python).arg("-m").args(check).current_dir(sdk()))
            .unwrap_or_else(|failures| panic!("{failures}"));
    }
}
