//! Runs the quick start of the README in a shell.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use nix::sys::signal::Signal;

use super::system::{Lines, kill};
use crate::support::{skip, wait_until};

const ENGLISH: &str = include_str!("../../../README.md");
const CHINESE: &str = include_str!("../../../README.zh-CN.md");

/// Replaces cargo, because a build takes minutes: starts the program that is built already.
const CARGO: &str = r#"#!/bin/sh
[ "$1" = dev ] || { echo "unexpected: cargo $*" >&2; exit 101; }
mkdir -p target/debug && ln -f "$KENGER_TEST_PROGRAM" target/debug/kenger && exec target/debug/kenger "$@"
"#;

/// Has no network in the test, which uses a Python that has the packages.
const INSTALLATION: &str =
    "python3 -m venv target/venv && target/venv/bin/pip install ./sdk/python flask\ntarget/venv/bin/python";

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

/// Terminals in a network namespace of their own, because the README has fixed ports.
struct Terminals<'a> {
    clone: &'a Path,
    first: Child,
}

impl<'a> Terminals<'a> {
    /// Opens the first terminal and runs `block` there.
    fn open(clone: &'a Path, block: &str) -> (Self, Lines) {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "ip link set lo up && exec bash -e -c \"$0\"", block]);
        let path = format!("{}:{}", clone.join("bin").display(), std::env::var("PATH").unwrap());
        command.env("PATH", path).env("KENGER_TEST_PROGRAM", env!("CARGO_BIN_EXE_kenger"));
        let mut first = command.current_dir(clone).stdout(Stdio::piped()).spawn().unwrap();
        let lines = Lines::of(first.stdout.take().unwrap());
        (Self { clone, first }, lines)
    }

    /// Runs `block` in another terminal and waits for its end.
    fn run(&self, block: &str) -> Output {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.first.id().to_string()]);
        command
            .args(["bash", "-e", "-o", "pipefail", "-O", "expand_aliases", "-c", block])
            .current_dir(self.clone);
        command.output().unwrap()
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

    let probe = "ip link set lo up && command -v bash curl nsenter";
    let probe = Command::new("unshare").args(["--net", "sh", "-c", probe]).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return skip("readme", "it takes bash, curl and the right to make a network namespace");
    }
    let python = match kenger_testkit::python() {
        Ok(python) => {
            format!("PYTHONPATH={}/sdk/python/src {} -B", env!("CARGO_MANIFEST_DIR"), python.display())
        }
        Err(reason) => return skip("readme", &reason),
    };

    // On the file system of the program, so that a hard link to it is possible.
    let clone = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let cargo = clone.path().join("bin/cargo");
    fs::create_dir(cargo.parent().unwrap()).unwrap();
    fs::write(&cargo, CARGO).unwrap();
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();
    let (service, _) = ENGLISH.split_once("```python\n").unwrap().1.split_once("```").unwrap();
    fs::write(clone.path().join("hello.py"), service).unwrap();

    let (terminals, shown) = Terminals::open(clone.path(), start);
    wait_until("the system is up", || shown.text().contains("kill -9"));
    let kill_leader = shown.text().lines().find(|line| line.contains("kill -9")).unwrap().to_owned();
    let script = tasks.join("\n").replace(INSTALLATION, &python).replace("kill -9 PID", &kill_leader);
    let output = terminals.run(&format!("trap 'kill $(jobs -p) || true; wait' EXIT\n{script}"));
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}\n{err}");
    for expected in
        [" hello\n", " v1\n", " v2\n", "2 of 3 reachable", "rolled back to v1", "VERSION  REQUESTS"]
    {
        assert!(out.contains(expected), "{expected:?} is not in:\n{out}\n{err}");
    }
    assert!(out.lines().any(|line| line.starts_with("leader") && line.contains(", for ")), "{out}");

    let counts = out.lines().filter_map(|line| line.trim().split_once(' '));
    let served = counts.filter(|(_, body)| ["hello", "v1", "v2"].contains(body));
    assert_eq!(served.map(|(count, _)| count.parse::<u32>().unwrap()).sum::<u32>(), 1_400, "{out}");
}
