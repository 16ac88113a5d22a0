//! The wheel of the Python SDK.

use std::path::Path;
use std::process::Command;

use super::{VERSION, output};

pub(crate) fn wheel_name() -> String {
    format!("kengerkit-{VERSION}-py3-none-any.whl")
}

/// Builds the wheel in `dist`, and checks that it can be imported in the new virtual environment `venv`.
pub(super) fn build(root: &Path, venv: &Path, dist: &Path) -> Result<(), String> {
    output(Command::new("python3").args(["-m", "venv"]).arg(venv))?;
    let pip = |subcommand| {
        let mut pip = Command::new(venv.join("bin/pip"));
        pip.args([subcommand, "--quiet", "--disable-pip-version-check"]);
        pip
    };
    output(pip("wheel").args(["--no-deps", "--wheel-dir"]).arg(dist).arg(root.join("sdk/python")))?;

    // This file is missing if the SDK has another version than the workspace.
    output(pip("install").arg(dist.join(wheel_name())))?;
    let import = "from kengerkit import KengerClient, ServiceRegistry";
    output(Command::new(venv.join("bin/python")).args(["-I", "-c", import])).map(drop)
}
