//! Finds or installs the compared programs.

use std::path::{Path, PathBuf};

use xtask::packages;
use xtask::workspace::find_program;

/// Each program and its Debian package.
const TOOLS: [(&str, &str); 11] = [
    ("nginx", "nginx-light"),
    ("haproxy", "haproxy"),
    ("etcd", "etcd-server"),
    ("openssl", "openssl"),
    ("dnsperf", "dnsperf"),
    ("chromedriver", "chromium-driver"),
    ("curl", "curl"),
    ("pebble", "pebble"),
    ("strace", "strace"),
    ("nft", "nftables"),
    ("ip", "iproute2"),
];
/// The releases in Debian are years old, and it has no Consul.
const CONDA_PACKAGES: [&str; 3] = ["nginx", "caddy", "consul"];

/// Returns the directory of the packages from conda-forge.
pub(super) fn conda_prefix(target: &Path) -> PathBuf {
    target.join("bench").join("conda-forge")
}

/// Returns why a part must be skipped, if one of its programs is missing.
pub(super) fn missing(programs: &[&str]) -> Option<String> {
    let missing: Vec<&str> = TOOLS
        .iter()
        .filter(|(program, _)| programs.contains(program) && find_program(program).is_none())
        .map(|(_, package)| *package)
        .collect();
    (!missing.is_empty()).then(|| format!("not installed: {} (`--install`, or by hand)", missing.join(", ")))
}

/// Installs missing programs.
pub(super) fn install(target: &Path) -> Result<(), String> {
    let prefix = conda_prefix(target);
    let is_installed = CONDA_PACKAGES
        .iter()
        .all(|name| ["bin", "sbin"].iter().any(|bin| prefix.join(bin).join(name).is_file()));
    if !is_installed && find_program("micromamba").is_some() {
        packages::install_from_conda_forge(&prefix, &CONDA_PACKAGES)?;
    }

    let missing: Vec<&str> = TOOLS
        .iter()
        .filter(|(program, _)| find_program(program).is_none())
        .map(|(_, package)| *package)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    if !packages::can_install() {
        return Err("--install: needs root, and apt-get".to_owned());
    }
    packages::install(missing)
}
