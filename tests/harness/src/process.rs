//! Child processes that end with the test.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid, getppid};

use super::wait::eventually_some;

const LOG_TAIL_BYTES: u64 = 24 << 10;

/// A child process that writes its output to a log file.
///
/// It is killed when this value is dropped, and by the kernel if the thread that started it ends first. When
/// a test panics, the end of the log is printed.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command`, in the network namespace `network` if one is given. Its output is appended to `log`.
    ///
    /// # Panics
    /// The program cannot be started.
    pub fn start(name: &str, command: &mut Command, log: &Path, network: Option<&OwnedFd>) -> Self {
        let output = OpenOptions::new().create(true).append(true).open(log).unwrap();
        command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
        let parent = getpid();
        let network = network.map(AsRawFd::as_raw_fd);
        // SAFETY: between fork and exec there are only system calls, no allocations and no locks.
        unsafe {
            command.pre_exec(move || {
                set_pdeathsig(Signal::SIGKILL)?;
                if getppid() != parent {
                    // The parent ended before `set_pdeathsig` took effect.
                    return Err(std::io::ErrorKind::NotFound.into());
                }
                if let Some(network) = network {
                    // SAFETY: the caller holds the descriptor open until `spawn` returns.
                    setns(std::os::fd::BorrowedFd::borrow_raw(network), CloneFlags::CLONE_NEWNET)?;
                }
                Ok(())
            });
        }
        let child = command.spawn().unwrap_or_else(|error| panic!("{name} cannot be started: {error}"));
        Self { name: name.to_owned(), child, log: log.to_path_buf() }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the process state from `/proc/PID/stat`: `R` running, `S` sleeping, `T` stopped, `Z` zombie.
    pub fn state(&self) -> Option<char> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).ok()?;
        // The program's name precedes the state, in brackets, and may contain any character.
        stat.rsplit(") ").next()?.chars().next()
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&mut self, signal: Signal) {
        // Until `try_wait` has reported the end, the kernel does not reuse the process id.
        if self.exit_status().is_none() {
            kill(Pid::from_raw(i32::try_from(self.child.id()).unwrap()), signal).unwrap();
        }
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.child.wait().unwrap();
    }

    /// The successor of a reloaded gateway would outlive a test that fails before it stops the gateway.
    fn kill_children(&self) {
        for thread in std::fs::read_dir(format!("/proc/{}/task", self.pid())).into_iter().flatten().flatten()
        {
            let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            for pid in children.split_whitespace().flat_map(str::parse) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
    }

    /// Returns the exit status if the process has ended.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    /// Waits until the process has ended.
    ///
    /// # Panics
    /// It still runs after `limit`.
    pub async fn wait(&mut self, limit: Duration) -> ExitStatus {
        let what = format!("{} ends", self.name);
        eventually_some(&what, limit, async || self.exit_status()).await
    }

    /// Returns the last 24 KiB of the log.
    pub fn log_tail(&self) -> String {
        let mut file = File::open(&self.log).unwrap();
        let length = file.metadata().unwrap().len();
        file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES))).unwrap();
        let mut tail = Vec::new();
        file.read_to_end(&mut tail).unwrap();
        String::from_utf8_lossy(&tail).into_owned()
    }
}

pub(super) fn limit_open_files(command: &mut Command, max: u64) {
    // SAFETY: between fork and exec there is one system call, no allocation and no lock.
    unsafe { command.pre_exec(move || Ok(setrlimit(Resource::RLIMIT_NOFILE, max, max)?)) };
}

impl Drop for Process {
    fn drop(&mut self) {
        let status = self.exit_status();
        if status.is_none() && std::thread::panicking() {
            self.kill_children();
        }
        self.kill();
        if std::thread::panicking() {
            let end = match status {
                None => "ran until the end of the test".to_owned(),
                Some(status) => match status.signal() {
                    Some(signal) => format!("was ended by signal {signal}"),
                    None => format!("ended with {status}"),
                },
            };
            let log = self.log_tail();
            let text = format!("--- {} (pid {}) {end}; its output:\n{log}\n", self.name, self.child.id());
            // If standard error is closed, the output cannot be shown.
            let _ = std::io::stderr().write_all(text.as_bytes());
        }
    }
}
