//! Runs the quick start of the README in a shell.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use nix::sys::signal::Signal;

use super::system::{Lines, free_base_with, kill};
use crate::support::{skip, wait_until};

const ENGLISH: &str = include_str!("../../../README.md");
const CHINESE: &str = include_str!("../../../README.zh-CN.md");

/// Replaces cargo, because a build takes minutes: starts the program that is built already.
const CARGO: &str = r#"#!/bin/sh
[ "$1" = dev ] || { echo "unexpected: cargo $*" >&2; exit 101; }
mkdir -p target/debug && ln -f "$KENGER_TEST_PROGRAM" target/debug/kenger &&
    exec target/debug/kenger "$@" --port-base 5000
"#;

/// The first port of `cargo dev`.
const BASE: u16 = 5000;
/// The other ports that the README uses of it.
const SYSTEM_PORTS: [u16; 3] = [5100, 5200, 18080];
/// The ports of the services that the reader starts.
const SERVICE_PORTS: [u16; 2] = [7003, 8000];
/// The ports of the nodes that `caller.py` can find.
const NODE_PORTS: [u16; 3] = [7001, 7002, 8000];

/// It needs a network, so the test uses a Python that has the packages.
const INSTALLATION: &str = "python3 -m venv target/venv && target/venv/bin/pip install ./sdk/python flask\n";
const INSTALLED_PYTHON: &str = "target/venv/bin/python";
/// The files in which the reader saves the Python blocks.
const PYTHON_FILES: [&str; 2] = ["hello.py", "caller.py"];

/// Returns the shell blocks of a text, without indentation and comments.
fn shell_blocks(text: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut lines = text.lines().map(str::trim);
    while lines.any(|line| line == "```sh") {
        let block = lines.by_ref().take_while(|line| *line != "```");
        blocks.push(block.map(|line| line.split("  #").next().unwrap()).collect::<Vec<_>>().join("\n"));
    }
    blocks
}

/// Moves all ports in `text` by the same distance, because the reader's own `cargo dev` may still run.
fn move_ports(text: &str, base: u16) -> String {
    let is_port = |port: &u16| *port == BASE || SYSTEM_PORTS.contains(port) || SERVICE_PORTS.contains(port);
    let parts = text.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let moved = parts.map(|part| str::from_utf8(part).unwrap()).map(|part| {
        let port = part.parse().ok().filter(is_port);
        port.map_or_else(|| part.to_owned(), |port| (base + (port - BASE)).to_string())
    });
    moved.collect()
}

/// Returns a shell that runs `block` without the user's contexts and proxies.
fn shell(clone: &Path, block: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-e", "-o", "pipefail", "-O", "expand_aliases", "-c", block]).current_dir(clone);
    command.env("HOME", clone).env_remove("XDG_CONFIG_HOME").env("no_proxy", "*");
    command.env("KENGER_CACHE_DIR", clone.join("cache"));
    command
}

struct Terminals<'a> {
    clone: &'a Path,
    first: Child,
}

impl<'a> Terminals<'a> {
    /// Opens the first terminal and runs `block` there.
    fn open(clone: &'a Path, block: &str) -> (Self, Lines) {
        let mut command = shell(clone, block);
        let path = format!("{}:{}", clone.join("bin").display(), std::env::var("PATH").unwrap());
        command.env("PATH", path).env("KENGER_TEST_PROGRAM", env!("CARGO_BIN_EXE_kenger"));
        let mut first = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = Lines::of(first.stdout.take().unwrap());
        (Self { clone, first }, lines)
    }

    /// Runs `block` in another terminal and waits for its end.
    fn run(&self, block: &str) -> Output {
        shell(self.clone, block).output().unwrap()
    }
}

impl Drop for Terminals<'_> {
    fn drop(&mut self) {
        // With SIGTERM, `kenger dev` stops its processes and removes its directory.
        kill(self.first.id(), Signal::SIGTERM);
        let _ = self.first.wait();
    }
}

#[test]
fn the_quick_start_works_in_a_fresh_clone() {
    let blocks = shell_blocks(ENGLISH);
    assert_eq!(blocks, shell_blocks(CHINESE), "both languages have the same commands");
    let [start, test, containers, tasks @ .., server] = &blocks[..] else { panic!("{blocks:?}") };
    assert_eq!(test, "cargo xtask test");
    // `tests/machines` follows that page.
    assert_eq!(*server, shell_blocks(include_str!("../../../docs/getting-started.md"))[0]);
    // `xtask/tests/docker` tests the containers.
    assert_eq!(containers, "docker compose up");

    if kenger_testkit::run(Command::new("bash").args(["-c", "command -v curl"])).is_err() {
        return skip("readme", "it needs bash and curl");
    }
    let python = match kenger_testkit::python() {
        Ok(python) => {
            format!("PYTHONPATH='{}/sdk/python/src' '{}' -B", env!("CARGO_MANIFEST_DIR"), python.display())
        }
        Err(reason) => return skip("readme", &reason),
    };

    let help = kenger_testkit::run(Command::new(env!("CARGO_BIN_EXE_kenger")).args(["dev", "--help"]));
    let help = help.unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(help.contains(&format!("[default: {BASE}]")), "{help}");
    let base = free_base_with(&SERVICE_PORTS.map(|port| port - BASE));

    // On the file system of the program, so that a hard link to it is possible.
    let clone = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let cargo = clone.path().join("bin/cargo");
    fs::create_dir(cargo.parent().unwrap()).unwrap();
    fs::write(&cargo, move_ports(CARGO, base)).unwrap();
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();
    for (file, rest) in PYTHON_FILES.iter().zip(ENGLISH.split("```python\n").skip(1)) {
        let (program, _) = rest.split_once("```").unwrap();
        fs::write(clone.path().join(file), move_ports(program, base)).unwrap();
    }

    let (terminals, shown) = Terminals::open(clone.path(), start);
    wait_until("the system is up", || shown.text().contains("kill -9"));
    let kill_leader = shown.text().lines().find(|line| line.contains("kill -9")).unwrap().to_owned();
    let script = move_ports(&tasks.join("\n"), base);
    let script = script.replace(INSTALLATION, "").replace(INSTALLED_PYTHON, &python);
    let script = script.replace("kill -9 PID", &kill_leader);
    let output = terminals.run(&format!("trap 'kill $(jobs -p) || true; wait' EXIT\n{script}"));
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}\n{err}");
    for expected in
        [" hello\n", " v1\n", " v2\n", "2 of 3 reachable", "rolled back to v1", "VERSION  REQUESTS"]
    {
        assert!(out.contains(expected), "{expected:?} is not in:\n{out}\n{err}");
    }
    assert!(out.lines().any(|line| line.starts_with("leader") && line.contains(", for ")), "{out}");
    let calls =
        NODE_PORTS.map(|port| format!("called http://127.0.0.1:{}/ with limit 30\n", base + (port - BASE)));
    assert!(calls.iter().any(|call| out.contains(call)), "{out}");

    let counts = out.lines().filter_map(|line| line.trim().split_once(' '));
    let served = counts.filter(|(_, body)| ["hello", "v1", "v2"].contains(body));
    assert_eq!(served.map(|(count, _)| count.parse::<u32>().unwrap()).sum::<u32>(), 1_400, "{out}");
}
