//! A current engine with the containerd image store, beside that of the machine. Debian 12's has the classic store, which never
//! drops an image that a container uses, and so hides faults of rollbacks.
//!
//! It has a separate network namespace without a route out, so it leaves the machine's bridges and firewall alone.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use super::OwnEngine;
use crate::{packages, process};

const PACKAGES: [&str; 3] = ["docker.io", "containerd", "docker-buildx"];
const COPY_LIMIT: Duration = Duration::from_secs(15 * 60);
/// Gets the directories of the programs and of the settings. dockerd would use the machine's containerd if it saw its socket.
const START: &str = r#"
ip link set lo up
mkdir -p /run/containerd
mount -t tmpfs none /run/containerd
export PATH="$0/usr/sbin:$0/usr/bin:$PATH"
exec dockerd --config-file "$1/daemon.json"
"#;

/// It stops, and its data is removed, when this value is dropped.
pub(crate) struct CurrentEngine {
    engine: OwnEngine,
    programs: PathBuf,
    /// Not in the target directory, because the path of a socket must be short.
    directory: TempDir,
}

impl CurrentEngine {
    /// Starts the engine with copies of these images of the machine's engine. `compose` is the program for `docker compose`.
    pub(crate) fn start(target: &Path, compose: &Path, images: &[&str]) -> Result<Self, String> {
        let programs = super::cache(target)?.join("current-engine");
        if !programs.exists() {
            packages::unpack_from_unstable(&programs, &PACKAGES)?;
        }
        let directory =
            configure(&programs, compose).map_err(|error| format!("cannot configure dockerd: {error}"))?;
        let host = host(directory.path());

        let mut dockerd = Command::new("unshare");
        dockerd.args(["--net", "--mount", "sh", "-ec", START]).arg(&programs).arg(directory.path());
        let responds =
            || kenger_testkit::run(Command::new("docker").args(["--host", &host, "version"])).is_ok();
        let engine = OwnEngine::spawn(&mut dockerd, &target.join("suite/current-dockerd.log"), responds)?;

        let mut copy = Command::new("sh");
        copy.args(["-c", r#"docker save "$@" | docker --host "$0" load"#, &host]).args(images);
        process::run(&mut copy, COPY_LIMIT).result?;
        Ok(Self { engine, programs, directory })
    }

    /// Returns the same command in the engine's namespaces, with its `dockerd`, and a `docker` that uses this engine.
    pub(crate) fn enter(&self, command: &Command) -> Command {
        let mut inside = Command::new("nsenter");
        inside.args(["--net", "--mount", "--wd=.", &format!("--target={}", self.engine.pid())]);
        // `env` overrides the variables that the suite gives each step.
        inside.arg("env").arg(format!("DOCKER_HOST={}", host(self.directory.path())));
        inside.arg(format!("KENGER_TEST_DOCKER_CONFIG={}", self.directory.path().display()));
        let path = std::env::var("PATH").unwrap_or_default();
        inside.arg(format!("PATH={0}/usr/sbin:{0}/usr/bin:{path}", self.programs.display()));
        inside.arg(command.get_program()).args(command.get_args());
        inside.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        inside
    }
}

fn host(directory: &Path) -> String {
    format!("unix://{}/docker.sock", directory.display())
}

/// Returns a new directory with the settings of the engine, and the plug-ins of its client.
fn configure(programs: &Path, compose: &Path) -> std::io::Result<TempDir> {
    let directory = tempfile::tempdir()?;
    let path = directory.path();
    let settings = json!({
        "features": {"containerd-snapshotter": true},
        "dns": ["127.0.0.1"],
        "hosts": [host(path)],
        "data-root": path.join("data"),
        "exec-root": path.join("run"),
        "pidfile": path.join("pid"),
        // Otherwise all containers together get the CPU share of one process.
        "cgroup-parent": "/",
        "exec-opts": ["native.cgroupdriver=cgroupfs"],
    });
    fs::write(path.join("daemon.json"), settings.to_string())?;

    let plugins = path.join("cli-plugins");
    fs::create_dir(&plugins)?;
    fs::copy(compose, plugins.join("docker-compose"))?;
    fs::copy(programs.join("usr/libexec/docker/cli-plugins/docker-buildx"), plugins.join("docker-buildx"))?;
    Ok(directory)
}
