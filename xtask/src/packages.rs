//! Installs packages from Debian and conda-forge.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::process;
use crate::workspace::find_program;

pub const INSTALL_LIMIT: Duration = Duration::from_secs(15 * 60);
pub(crate) const MIRROR: &str = "http://deb.debian.org/debian";

/// Gets a new directory, the mirror and the packages. It has separate lists, so the machine's apt never learns of unstable.
const UNPACK: &str = r#"
rm -rf "$0.part"
mkdir -p "$0.part/lists/partial"
cd "$0.part"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $1 unstable main" > sources.list
shift
apt() {
    apt-get --quiet -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=/dev/null \
        -o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD" "$@"
}
apt update
apt download "$@"
for package in *.deb; do dpkg --extract "$package" files; done
mv files "$0"
rm -r "$0.part"
"#;

/// Returns whether packages can be installed: this needs root and apt-get.
pub fn can_install() -> bool {
    nix::unistd::geteuid().is_root() && find_program("apt-get").is_some()
}

pub fn install<'a>(packages: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
    apt_get(["update"])?;
    apt_get(["install", "--yes", "--no-install-recommends"].into_iter().chain(packages))
}

/// Installs packages into the new directory `prefix`. Needs micromamba.
pub fn install_from_conda_forge(prefix: &Path, packages: &[&str]) -> Result<(), String> {
    let mut command = Command::new("micromamba");
    command.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]).arg(prefix);
    process::run(command.args(packages), INSTALL_LIMIT).result
}

/// Unpacks packages of Debian unstable into a new directory, without their dependencies.
pub(crate) fn unpack_from_unstable(directory: &Path, packages: &[&str]) -> Result<(), String> {
    let mut command = Command::new("sh");
    process::run(command.args(["-ec", UNPACK]).arg(directory).arg(MIRROR).args(packages), INSTALL_LIMIT)
        .result
}

fn apt_get<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
    let mut command = Command::new("apt-get");
    command.arg("--quiet").args(arguments).env("DEBIAN_FRONTEND", "noninteractive");
    // In this runlevel, packages do not start their services.
    command.env("RUNLEVEL", "1");
    process::run(&mut command, INSTALL_LIMIT).result
}
