//! Runs `kenger dev` and reads its output.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use nix::sys::signal::Signal;
use nix::unistd::Pid;

use crate::support::wait_until;

/// Distances of all ports from the base port (see `kenger dev --help`).
const OFFSETS: [u16; 10] = [0, 1, 100, 101, 200, 201, 2_001, 2_002, 3_081, 13_080];
const GATEWAY_OFFSET: u16 = 13_080;
/// Base ports for tests. All ports are below the range from which the kernel chooses ports of clients.
const BASES: std::ops::Range<u16> = 6_000..19_000;

pub(crate) struct System {
    child: Child,
    base: u16,
    stdout: Lines,
    stderr: Lines,
}

/// The output of a process so far.
#[derive(Clone, Default)]
pub(crate) struct Lines(Arc<Mutex<String>>);

impl Lines {
    pub(crate) fn of(pipe: impl Read + Send + 'static) -> Self {
        let lines = Self::default();
        let text = Arc::clone(&lines.0);
        std::thread::spawn(move || {
            let mut pipe = BufReader::new(pipe);
            let mut line = String::new();
            while pipe.read_line(&mut line).is_ok_and(|read| read > 0) {
                text.lock().unwrap().push_str(&line);
                line.clear();
            }
        });
        lines
    }

    pub(crate) fn text(&self) -> String {
        self.0.lock().unwrap().clone()
    }
}

impl System {
    /// Starts a system on free ports and waits until it is up.
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::start_at(free_base(), arguments)
    }

    pub(crate) fn start_at(base: u16, arguments: &[&str]) -> Self {
        let mut system = Self::spawn(base, arguments);
        // The command that kills the leader is printed last.
        wait_until("the system is up", || {
            assert_eq!(system.child.try_wait().unwrap(), None, "{}", system.stderr.text());
            system.stdout.text().contains("\n  kill -9 ") && system.stdout.text().ends_with("\n\n")
        });
        system
    }

    /// Runs `kenger dev` with arguments that make it fail. Returns its exit code and its messages.
    pub(crate) fn refused(base: u16, arguments: &[&str]) -> (Option<i32>, String) {
        let mut system = Self::spawn(base, arguments);
        let code = system.wait();
        // The message may still be in the pipe.
        system.wait_for_stderr("error: ");
        (code, system.stderr.text())
    }

    fn spawn(base: u16, arguments: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kenger"));
        command.args(["dev", "--port-base", &base.to_string()]).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let stdout = Lines::of(child.stdout.take().unwrap());
        let stderr = Lines::of(child.stderr.take().unwrap());
        Self { child, base, stdout, stderr }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn base(&self) -> u16 {
        self.base
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        OFFSETS.iter().map(|offset| self.base + offset).collect()
    }

    pub(crate) fn gateway_url(&self) -> String {
        format!("http://127.0.0.1:{}/", self.base + GATEWAY_OFFSET)
    }

    /// Returns the rows of the printed table: name, process id and addresses.
    fn rows(&self) -> Vec<(String, u32, String)> {
        let text = self.stdout.text();
        let rows = text.lines().skip_while(|line| !line.starts_with("PROCESS")).skip(1);
        let row = |line: &str| {
            let words: Vec<&str> = line.split_whitespace().collect();
            // The first number above 3 is the process id: member ids are smaller.
            let at =
                words.iter().position(|word| word.parse::<u32>().is_ok_and(|number| number > 3)).unwrap();
            (words[..at].join(" "), words[at].parse().unwrap(), words[at + 1..].join(" "))
        };
        rows.take_while(|line| !line.is_empty()).map(row).collect()
    }

    fn row(&self, name: &str) -> (String, u32, String) {
        let rows = self.rows();
        let found = rows.iter().find(|(of, _, _)| of.trim_end_matches(" (leader)") == name);
        found.unwrap_or_else(|| panic!("{name} is not in {rows:?}")).clone()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.rows().into_iter().map(|(_, pid, _)| pid).collect()
    }

    /// Returns name and process id of the member that was the leader after the start.
    pub(crate) fn leader(&self) -> (String, u32) {
        let mut rows = self.rows().into_iter();
        let leader = rows.find_map(|(name, pid, _)| Some((name.strip_suffix(" (leader)")?.to_owned(), pid)));
        leader.expect("a member is marked as the leader")
    }

    /// Returns the URL of a member.
    pub(crate) fn api_of(&self, member: &str) -> String {
        let (_, _, addresses) = self.row(member);
        addresses.strip_prefix("API ").unwrap().split(',').next().unwrap().to_owned()
    }

    pub(crate) fn members_but(&self, member: &str) -> Vec<String> {
        let all = ["member 1", "member 2", "member 3"];
        all.iter().filter(|&&name| name != member).map(|name| self.api_of(name)).collect()
    }

    /// Returns the first printed line that contains `text`.
    pub(crate) fn printed_line(&self, text: &str) -> String {
        let printed = self.stdout.text();
        let line = printed.lines().find(|line| line.contains(text));
        line.unwrap_or_else(|| panic!("{text} is not in {printed}")).trim().to_owned()
    }

    /// Returns the printed command that starts a killed process again.
    pub(crate) fn command_of(&self, name: &str) -> String {
        let mut command = String::new();
        wait_until("its command is printed", || {
            let text = self.stderr.text();
            let after = text.split_once(&format!("{name} was killed"));
            let line = after.and_then(|(_, after)| after.lines().find(|line| line.starts_with("  ")));
            command = line.unwrap_or_default().trim().to_owned();
            !command.is_empty()
        });
        command
    }

    /// Returns the directory of data and logs.
    pub(crate) fn directory(&self) -> PathBuf {
        self.printed_line("Data and logs: ").split_once(": ").unwrap().1.into()
    }

    pub(crate) fn wait_for_stderr(&self, text: &str) {
        wait_until(text, || self.stderr.text().contains(text));
    }

    /// Stops the system as Ctrl-C does. Returns the exit code.
    pub(crate) fn stop(&mut self) -> Option<i32> {
        kill(self.pid(), Signal::SIGINT);
        self.wait()
    }

    /// Waits for the end. Returns the exit code, or `None` after a signal.
    pub(crate) fn wait(&mut self) -> Option<i32> {
        let mut status = None;
        wait_until("kenger dev has ended", || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        status.unwrap().code()
    }
}

impl Drop for System {
    fn drop(&mut self) {
        // Fails if it has ended already. Its processes end with it.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("{}\n{}", self.stdout.text(), self.stderr.text());
        }
    }
}

/// Returns a base port with which all ports are free.
pub(crate) fn free_base() -> u16 {
    free_base_with(&[])
}

/// As [`free_base`], with further free ports at these distances.
pub(crate) fn free_base_with(offsets: &[u16]) -> u16 {
    let span = u32::from(BASES.end - BASES.start);
    let first = std::process::id().wrapping_mul(397) % span;
    let bases =
        (0..span).step_by(211).map(|step| BASES.start + u16::try_from((first + step) % span).unwrap());
    let is_free = |base: &u16| {
        OFFSETS.iter().chain(offsets).all(|offset| reserve(base + offset) && !is_listened_on(base + offset))
    };
    { bases }.find(is_free).expect("some ports are free")
}

/// Keeps other tests from choosing the port until this process ends. Returns false if one has chosen it.
fn reserve(port: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("kenger-test-port-{port}")).unwrap();
    UnixDatagram::bind_addr(&name).map(std::mem::forget).is_ok()
}

/// Returns true if the port is in use.
pub(crate) fn is_listened_on(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_err()
}

/// Returns true if the process exists and is not a zombie.
pub(crate) fn is_running(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit(')').next().and_then(|rest| rest.split_whitespace().next());
    state.is_some_and(|state| state != "Z" && state != "X")
}

pub(crate) fn kill(pid: u32, signal: Signal) {
    nix::sys::signal::kill(Pid::from_raw(pid.try_into().unwrap()), signal).unwrap();
}
