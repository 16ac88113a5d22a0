//! Finds the programs of this machine that tests need, and installs them on request.

use std::process::{Command, Stdio};

use super::{Outcome, Suite};
use crate::packages;
use crate::workspace::find_program;

/// A program or module of the system that tests use.
pub(super) struct Tool {
    /// Finds out whether it is installed.
    probe: Probe,
    /// Debian's package of it.
    package: &'static str,
    needed_for: &'static str,
}

enum Probe {
    /// A program of this name can be found.
    Program(&'static str),
    /// This program runs with these arguments and succeeds.
    Runs(&'static [&'static str]),
}

const HAS_VENV: &[&str] = &["python3", "-c", "import ensurepip, venv"];

/// What the Python tests need.
pub(super) const PYTHON: &[Tool] = &[
    Tool { probe: Probe::Program("python3"), package: "python3", needed_for: "Python clients" },
    Tool { probe: Probe::Runs(HAS_VENV), package: "python3-venv", needed_for: "Python clients" },
    OPENSSL,
];

const HAS_HEADERS: &[&str] =
    &["python3", "-c", "import os, sysconfig; os.stat(sysconfig.get_path('include') + '/Python.h')"];

pub(super) const PYTHON_HEADERS: &[Tool] =
    &[Tool { probe: Probe::Runs(HAS_HEADERS), package: "python3-dev", needed_for: "uWSGI" }];

const OPENSSL: Tool =
    Tool { probe: Probe::Program("openssl"), package: "openssl", needed_for: "certificates" };
const CURL: Tool =
    Tool { probe: Probe::Program("curl"), package: "curl", needed_for: "the README's commands" };

/// The README names these, and Python.
pub(super) const DEFAULT_TOOLS: &[Tool] = &[CURL, OPENSSL];

pub(super) const CI_TOOLS: &[Tool] = &[
    CURL,
    OPENSSL,
    Tool {
        probe: Probe::Runs(&["test", "-e", "/usr/lib/nginx/modules/ngx_http_lua_module.so"]),
        package: "libnginx-mod-http-lua",
        needed_for: "the Lua module of the original system",
    },
    Tool {
        probe: Probe::Program("nginx"),
        package: "nginx-light",
        needed_for: "the Lua module of the original system",
    },
    Tool {
        probe: Probe::Runs(&["dpkg", "--status", "lua-cjson"]),
        package: "lua-cjson",
        needed_for: "the Lua module of the original system",
    },
    Tool { probe: Probe::Program("promtool"), package: "prometheus", needed_for: "the check of /metrics" },
    Tool {
        probe: Probe::Program("victoria-metrics"),
        package: "victoria-metrics",
        needed_for: "the queries of rollouts",
    },
    Tool { probe: Probe::Program("chromedriver"), package: "chromium-driver", needed_for: "the web page" },
    Tool { probe: Probe::Program("node"), package: "nodejs", needed_for: "Node applications" },
    Tool { probe: Probe::Program("npm"), package: "npm", needed_for: "Node applications" },
    Tool { probe: Probe::Program("pebble"), package: "pebble", needed_for: "ACME" },
    Tool { probe: Probe::Program("h2load"), package: "nghttp2-client", needed_for: "HTTP/2 clients" },
    // It depends on dnsutils, without which it does not start.
    Tool { probe: Probe::Program("testssl"), package: "testssl.sh", needed_for: "the check of ciphers" },
    Tool { probe: Probe::Program("haproxy"), package: "haproxy", needed_for: "the PROXY protocol" },
    Tool { probe: Probe::Program("varnishd"), package: "varnish", needed_for: "rollouts behind a cache" },
    Tool { probe: Probe::Program("dig"), package: "bind9-dnsutils", needed_for: "DNS" },
    Tool { probe: Probe::Program("man"), package: "man-db", needed_for: "the Debian package" },
    Tool { probe: Probe::Program("faketime"), package: "faketime", needed_for: "clock jumps" },
    Tool { probe: Probe::Program("ip"), package: "iproute2", needed_for: "partitions" },
    Tool { probe: Probe::Program("nft"), package: "nftables", needed_for: "partitions" },
    Tool { probe: Probe::Program("mkfs.ext4"), package: "e2fsprogs", needed_for: "power cuts, full disks" },
    Tool { probe: Probe::Program("losetup"), package: "mount", needed_for: "power cuts, full disks" },
];

/// Needed only by `--all`.
pub(super) const JAVA: &[Tool] = &[
    Tool { probe: Probe::Program("javac"), package: "default-jdk-headless", needed_for: "Java applications" },
    Tool { probe: Probe::Program("mvn"), package: "maven", needed_for: "Java applications" },
];

pub(super) const POSTGRESQL: &[Tool] = &[Tool {
    probe: Probe::Program("pg_ctlcluster"),
    package: "postgresql",
    needed_for: "configuration in git",
}];

pub(super) const GIT: &[Tool] =
    &[Tool { probe: Probe::Program("git"), package: "git", needed_for: "installation by git URL" }];

pub(super) const ARM64_COMPILER: &[Tool] = &[
    Tool {
        probe: Probe::Program("aarch64-linux-gnu-gcc"),
        package: "gcc-aarch64-linux-gnu",
        needed_for: "arm64",
    },
    Tool {
        probe: Probe::Runs(&["test", "-e", "/usr/aarch64-linux-gnu/include/stdio.h"]),
        package: "libc6-dev-arm64-cross",
        needed_for: "arm64",
    },
];

pub(super) const QEMU: &[Tool] =
    &[Tool { probe: Probe::Program("qemu-aarch64"), package: "qemu-user", needed_for: "arm64" }];

pub(super) const DOCKER_TOOLS: &[Tool] = &[
    Tool { probe: Probe::Program("debootstrap"), package: "debootstrap", needed_for: "base images" },
    Tool {
        probe: Probe::Runs(&["sh", "-c", "docker compose version || command -v docker-compose"]),
        package: "docker-compose",
        needed_for: "docker-compose.yml",
    },
];

pub(super) const DOCKER_ENGINE: &[Tool] =
    &[Tool { probe: Probe::Program("dockerd"), package: "docker.io", needed_for: "containers" }];

pub(super) const CURRENT_ENGINE: &[Tool] = &[
    Tool { probe: Probe::Program("runc"), package: "runc", needed_for: "a current Docker engine" },
    Tool { probe: Probe::Program("iptables"), package: "iptables", needed_for: "a current Docker engine" },
    Tool { probe: Probe::Program("ip"), package: "iproute2", needed_for: "a current Docker engine" },
    Tool {
        probe: Probe::Runs(&["test", "-e", "/usr/share/keyrings/debian-archive-keyring.gpg"]),
        package: "debian-archive-keyring",
        needed_for: "a current Docker engine",
    },
];

pub(super) const SERVER_TOOLS: &[Tool] = &[
    Tool { probe: Probe::Program("lego"), package: "lego", needed_for: "the recipe for DNS-01" },
    Tool { probe: Probe::Program("podman"), package: "podman", needed_for: "the agent under Podman" },
    Tool { probe: Probe::Program("sysctl"), package: "procps", needed_for: "the addresses of a VPN" },
];

impl Suite {
    /// Installs the missing tools if that is allowed, and otherwise returns a skip that lists them.
    pub(super) fn require(&self, tools: &[Tool]) -> Result<(), Outcome> {
        let missing: Vec<&Tool> = tools.iter().filter(|tool| !is_there(&tool.probe)).collect();
        if missing.is_empty() {
            return Ok(());
        }

        let names = missing.iter().map(|tool| format!("{} (for {})", tool.package, tool.needed_for));
        let names = names.collect::<Vec<_>>().join(", ");
        if !self.may_install {
            return Err(Outcome::Skipped(format!("install {names}; as root on Debian, --install does that")));
        }
        if !packages::can_install() {
            return Err(Outcome::Failed(format!("--install needs root and apt-get to install {names}")));
        }

        println!("installing {names}");
        packages::install(missing.iter().map(|tool| tool.package)).map_err(Outcome::Failed)?;
        match missing.iter().find(|tool| !is_there(&tool.probe)) {
            Some(tool) => {
                Err(Outcome::Failed(format!("{} was installed and is still missing", tool.package)))
            }
            None => Ok(()),
        }
    }
}

fn is_there(probe: &Probe) -> bool {
    match probe {
        Probe::Program(name) => find_program(name).is_some(),
        Probe::Runs(words) => succeeds(words),
    }
}

/// Returns whether the command succeeds. Its output is discarded.
pub(super) fn succeeds(words: &[&str]) -> bool {
    let [program, arguments @ ..] = words else { return false };
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Returns the number of concurrent tests: two for each available core, because many tests wait.
pub(super) fn workers() -> usize {
    /// A test may start five members, and each has threads for all cores.
    const MAX: usize = 32;
    (2 * std::thread::available_parallelism().map_or(1, usize::from)).min(MAX)
}

/// Returns versions and the number of concurrent tests, for the log of a CI run.
pub(super) fn facts() -> Vec<String> {
    let first_line = |words: &[&str]| {
        let [program, arguments @ ..] = words else { return None };
        let output = Command::new(program).args(arguments).stdin(Stdio::null()).output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.lines().next().filter(|_| output.status.success()).map(str::to_owned)
    };
    let commands: [&[&str]; 4] = [
        &["uname", "-srm"],
        &["rustc", "--version"],
        &["python3", "--version"],
        &["docker", "version", "--format", "docker engine {{.Server.Version}}"],
    ];
    commands.into_iter().filter_map(first_line).chain([format!("{} tests at a time", workers())]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::{Selection, Tier};

    #[test]
    fn a_missing_package_is_named_and_not_installed() {
        let suite = Suite::new(&std::env::temp_dir(), Selection::of_tier(Tier::Default));
        let tool = |name| Tool { probe: Probe::Program(name), package: name, needed_for: "this test" };
        assert_eq!(suite.require(&[tool("sh")]), Ok(()));

        let advice = "install no-such-tool (for this test); as root on Debian, --install does that";
        assert_eq!(suite.require(&[tool("sh"), tool("no-such-tool")]), Err(Outcome::Skipped(advice.into())));
    }
}
