//! Tests `kenger run` with programs that know nothing of Kenger.

mod late_route;
mod npm;
mod process_tree;
mod readiness;
mod releases;
mod sidecar;
mod worker;
mod wrappers;

use std::ffi::OsString;
use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::gateway::{Gateway, add_service, get, serves};
use crate::support::{
    Cluster, EXIT_USAGE, PATIENCE, TOKEN, eventually, free_address, kenger, line, lines_of, skip, text,
    wait_until,
};

const SERVICE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/run/service.py");

/// A running command with its output and that of its program, line by line. It is killed when this is dropped.
pub(crate) struct Running {
    child: Child,
    output: mpsc::Receiver<String>,
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ended = self.child.kill();
        let _status = self.child.wait();
    }
}

impl Running {
    pub(crate) fn start(mut command: Command) -> Self {
        let (reader, writer) = std::io::pipe().unwrap();
        command.stdout(writer.try_clone().unwrap()).stderr(writer);
        let child = command.spawn().unwrap();
        Self { child, output: lines_of(reader) }
    }

    /// Waits for the next line that contains `with`.
    pub(crate) fn line(&self, with: &str) -> String {
        line(&self.output, with)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).unwrap();
    }

    /// Stops all threads of the command while `action` runs.
    pub(crate) fn while_paused(&self, action: impl FnOnce()) {
        self.signal(Signal::SIGSTOP);
        let status = waitpid(self.pid(), Some(WaitPidFlag::WUNTRACED)).unwrap();
        assert!(matches!(status, WaitStatus::Stopped(..)), "{status:?}");
        action();
        self.signal(Signal::SIGCONT);
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        self.exit_code_after(|_| {})
    }

    /// Repeats a request to stop until the command ends: two signals in a moment are one request.
    fn exit_code_after(&mut self, mut request: impl FnMut(&Self)) -> Option<i32> {
        wait_until("the command ends", || {
            request(self);
            self.child.try_wait().unwrap().is_some()
        });
        self.child.wait().unwrap().code()
    }
}

/// The service in `service.py`, with its port and its directory.
struct Service {
    port: u16,
    directory: TempDir,
    /// Keeps the kernel from choosing the port again. It does not listen, so a server with `SO_REUSEADDR` can.
    _reservation: TcpSocket,
}

impl Service {
    fn new() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = socket.local_addr().unwrap().port();
        Self { port, directory: TempDir::new().unwrap(), _reservation: socket }
    }

    /// Creates a file in the service's directory.
    fn create(&self, name: &str) {
        std::fs::write(self.directory.path().join(name), "").unwrap();
    }

    async fn end(&self) {
        assert_eq!(get(([127, 0, 0, 1], self.port).into(), "/exit").await, None);
    }

    /// The command line of the service itself.
    fn command(&self) -> [OsString; 4] {
        let ready = self.directory.path().join("ready");
        ["python3".into(), SERVICE.into(), self.port.to_string().into(), ready.into()]
    }

    /// Returns `kenger run` with this port, in the namespace `demo`.
    fn run(&self, registry: &Cluster) -> Command {
        let mut command = kenger();
        command.args(["run", "--ns", "demo", "--port", &self.port.to_string()]);
        command.env("KENGER_ENDPOINTS", registry.endpoints().join(",")).env("KENGER_TOKEN", TOKEN);
        command
    }
}

async fn nodes(registry: &Cluster) -> Vec<serde_json::Value> {
    registry.json("node list").await.as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_may_use_the_huge_pages_that_the_allocator_turns_off() {
    const PRINT: [&str; 3] = ["grep", "THP_enabled", "/proc/self/status"];
    let plain = Command::new(PRINT[0]).args(&PRINT[1..]).output().unwrap();
    let expected = String::from_utf8(plain.stdout).unwrap();

    let registry = Cluster::start(1).await;
    registry.json("config set shop.port 1").await;
    let mut exec = kenger();
    exec.args(["ctl", "config", "exec", "shop."]);
    exec.env("KENGER_ENDPOINTS", registry.endpoints().join(",")).env("KENGER_TOKEN", TOKEN);

    for mut command in [Service::new().run(&registry), exec] {
        command.arg("--").args(PRINT);
        assert_eq!(Running::start(command).line("THP_enabled").trim(), expected.trim());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_gets_requests_when_it_is_ready_and_finishes_them_before_it_stops() {
    let (registry, service, listener) = (Cluster::start(1).await, Service::new(), free_address());
    let mut command = service.run(&registry);
    command.env("KENGER_REGISTRY_WEIGHT", "50").args(["--version", "v7", "--"]).args(service.command());
    let mut running = Running::start(command);
    running.line("responds with 503");
    assert_eq!(nodes(&registry).await, Vec::<serde_json::Value>::new());
    service.create("ready");
    running.line("registered");
    let node = &nodes(&registry).await[0];
    assert_eq!((&node["host"], &node["port"]), (&"127.0.0.1".into(), &service.port.into()));
    assert_eq!((&node["weight"], &node["metadata"]["version"]), (&50.into(), &"v7".into()));

    // The program reads a request that began before the signal and ends after it.
    let _gateway = Gateway::start(&registry, listener).await;
    eventually("the program gets requests", async || serves(listener, "py").await).await;
    let mut client = TcpStream::connect(listener).await.unwrap();
    client.write_all(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n1").await.unwrap();
    running.line("request begins");
    add_service(&registry, "ok").await;
    running.signal(Signal::SIGTERM);
    running.line("waiting for the requests in flight");
    client.write_all(b"2").await.unwrap();
    let mut answer = [0; 12];
    client.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 200");

    // The program still runs, and its node is gone.
    assert!(!running.line("re").contains("received"), "the request ends first");
    running.line("received SIGTERM");
    let left = nodes(&registry).await;
    assert!(left.len() == 1 && left[0]["port"] != service.port, "{left:?}");
    assert_eq!(running.exit_code_after(|running| running.signal(Signal::SIGTERM)), Some(7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_runs_without_the_registry_and_is_registered_when_it_returns() {
    let (mut registry, service) = (Cluster::start(1).await, Service::new());
    registry.kill(1);
    service.create("ready");
    let mut command = service.run(&registry);
    command.arg("--").args(service.command());
    let mut running = Running::start(command);
    running.line("cannot read the namespace's health path");
    running.signal(Signal::SIGHUP);
    running.line("received SIGHUP");
    registry.start_member(1);
    running.line("registered");
    assert_eq!(nodes(&registry).await.len(), 1);

    // It also ends without the registry.
    registry.kill(1);
    running.signal(Signal::SIGINT);
    running.line("received SIGINT");
    assert_eq!(running.exit_code_after(|running| running.signal(Signal::SIGINT)), Some(7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_outage_of_the_registry_is_logged_at_its_start_and_end() {
    let (mut registry, service) = (Cluster::start(1).await, Service::new());
    service.create("ready");
    let mut command = service.run(&registry);
    command.env("KENGER_REGISTRY_HEARTBEAT_INTERVAL", "200ms").arg("--").args(service.command());
    let running = Running::start(command);
    running.line("registered");

    for _ in 0..2 {
        registry.kill(1);
        running.line("did not confirm this node");
        // About ten heartbeats fail.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        registry.start_member(1);
        let next = running.line("WARN");
        assert!(next.contains("confirms this node again"), "{next}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_that_its_own_supervisor_restarts_is_registered_only_while_it_serves() {
    let (registry, service) = (Cluster::start(1).await, Service::new());
    service.create("ready");
    let supervisor = "while \"$@\"; do until rm again; do test -e end && exit 3; sleep 0.1; done; done";
    let mut command = service.run(&registry);
    command.current_dir(service.directory.path());
    command.args(["--", "sh", "-c", supervisor, "sh"]).args(service.command());
    let mut running = Running::start(command);
    running.line("registered");
    service.end().await;
    running.line("no heartbeats");
    registry.json(&format!("node delete demo 127.0.0.1:{} --yes", service.port)).await;
    service.create("again");
    running.line("registered");
    assert_eq!(nodes(&registry).await.len(), 1);

    // A program that ends by itself is deregistered at once.
    service.create("end");
    service.end().await;
    assert_eq!(running.exit_code(), Some(3));
    assert_eq!(nodes(&registry).await.len(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_does_not_deregister_its_successor_at_the_same_port() {
    let (registry, service) = (Cluster::start(1).await, Service::new());
    service.create("ready");
    let until_end = "until test -e end; do sleep 0.1; done; exit 5";
    let mut command = service.run(&registry);
    command.current_dir(service.directory.path());
    command.args(["--", "sh", "-c", &format!("\"$@\"; {until_end}"), "sh"]).args(service.command());
    let mut running = Running::start(command);
    running.line("registered");
    service.end().await;
    running.line("no heartbeats until it serves again");
    let mut successor = service.run(&registry);
    successor.args(["--version", "v2", "--"]).args(service.command());
    let successor = Running::start(successor);
    successor.line("registered");

    // A program whose port is taken is not registered at all.
    let mut late = service.run(&registry);
    late.current_dir(service.directory.path()).args(["--version", "v3", "--", "sh", "-c", until_end]);
    let late = Running::start(late);
    late.line("belongs to another program");
    service.create("end");
    running.line("not deregistered");
    assert_eq!(running.exit_code(), Some(5));
    let nodes = nodes(&registry).await;
    assert!(nodes.len() == 1 && nodes[0]["metadata"]["version"] == "v2", "{nodes:?}");
    successor.signal(Signal::SIGINT);
    successor.line("received SIGINT");
}

/// Returns `kenger run` with a shell script as its program, and without a registry.
fn run_script(script: &str) -> Command {
    let mut command = kenger();
    command.args(["run", "--namespace", "demo", "--port", "1", "--registry", "127.0.0.1:1"]);
    command.args(["sh", "-c", script]);
    command
}

#[test]
fn the_exit_code_is_that_of_the_program() {
    let run = |command: &[&str]| {
        let output =
            kenger().args(["run", "--ns", "demo", "--port", "1", "--"]).args(command).output().unwrap();
        (output.status.code().unwrap(), text(&output.stderr))
    };
    assert_eq!(run(&["sh", "-c", "exit 3"]).0, 3);
    assert_eq!(run(&["sh", "-c", "kill -KILL $$"]).0, 128 + 9);
    let (code, error) = run(&["/nonexistent/program"]);
    assert!(code == 127 && error.contains("/nonexistent/program"), "{error}");
    assert_eq!(run(&[SERVICE]).0, 126, "the file is not executable");
    let output = kenger().args(["run", "--port", "0", "true"]).output().unwrap();
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(EXIT_USAGE));
    assert!(error.contains("namespace: is needed") && error.contains("port: "), "{error}");
}

#[test]
fn the_program_ends_when_kenger_run_is_killed() {
    let running = Running::start(run_script("echo begins; exec sleep 600"));
    running.line("begins");
    running.signal(Signal::SIGKILL);
    while running.output.recv_timeout(PATIENCE).is_ok() {}
    let ended = running.output.recv_timeout(PATIENCE);
    assert_eq!(ended, Err(RecvTimeoutError::Disconnected), "the program has closed its output");
}

#[test]
fn as_the_first_process_of_a_container_it_reaps_orphans() {
    // The middle shell ends at once, and `sleep` loses its parent. Its entry in /proc goes when it is reaped.
    let script = "orphan=$(sh -c 'sleep 0.1 > /dev/null & echo $!'); while test -e /proc/$orphan; do :; done; exit $((40 + PPID))";
    let mut command = Command::new("unshare");
    command.args(["--pid", "--fork", "--mount-proc", "--kill-child"]);
    if !command.arg("true").status().is_ok_and(|status| status.success()) {
        return skip("orphans", "this user cannot create a PID namespace");
    }
    let run = run_script(script);
    let mut command = Command::new("unshare");
    command
        .args(["--pid", "--fork", "--mount-proc", "--kill-child"])
        .arg(run.get_program())
        .args(run.get_args());
    assert_eq!(Running::start(command).exit_code(), Some(41), "its id is 1");
}

/// Returns a command that runs another one in a terminal of its own. Standard input is the keyboard.
fn in_terminal(run: &Command) -> Command {
    let script = "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
    let mut command = Command::new("python3");
    command.args(["-c", script]).arg(run.get_program()).args(run.get_args()).stdin(Stdio::piped());
    command.envs(run.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ctrl_c_reaches_the_program_after_its_node_is_deregistered() {
    let (registry, service) = (Cluster::start(1).await, Service::new());
    service.create("ready");
    let mut command = service.run(&registry);
    command.arg("--").args(service.command());
    let mut running = Running::start(in_terminal(&command));
    running.line("registered");
    let mut keyboard = running.child.stdin.take().unwrap();
    keyboard.write_all(b"\x03").unwrap();
    running.line("waiting for the requests in flight");
    running.line("received SIGINT");
    assert_eq!(nodes(&registry).await.len(), 0);
    let ctrl_c = |_: &Running| keyboard.write_all(b"\x03").unwrap_or_default();
    assert_eq!(running.exit_code_after(ctrl_c), Some(7));
}

#[test]
fn a_program_can_read_the_terminal() {
    let run = run_script("echo begins; read words; echo it reads $words; read more");
    let mut running = Running::start(in_terminal(&run));
    running.line("begins");
    let mut keyboard = running.child.stdin.take().unwrap();
    keyboard.write_all(b"some words\n").unwrap();
    running.line("it reads some words");
    // Now Ctrl-C ends the program itself.
    keyboard.write_all(b"\x03").unwrap();
    assert_eq!(running.exit_code(), Some(128 + 2));
}
