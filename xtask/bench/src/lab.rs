//! Starts the measured processes. None of them outlives this program, and all their files are in one directory that is removed
//! at the end.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid, getppid};
use xtask::process::describe;

use super::clock::wait_until;

pub(super) const TOKEN: &str = "token-of-the-benchmark";
/// Time to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(15);
/// Variables that the processes must not inherit: their command lines have all settings.
const FOREIGN_PREFIXES: [&str; 2] = ["KENGER_", "ETCD_"];

/// The directory of all files. It is in the target directory because `/tmp` may be memory, where a sync costs nothing.
pub(super) struct Lab {
    directory: PathBuf,
    pub(super) kenger: PathBuf,
}

impl Lab {
    pub(super) fn open(target: &Path, kenger: &Path) -> Result<Self, String> {
        let all = target.join("bench").join("work");
        sweep(&all);
        Self::create(all.join(std::process::id().to_string()), kenger)
    }

    /// Returns a subdirectory for another cluster, whose members run `kenger`.
    pub(super) fn nested(&self, name: &str, kenger: &Path) -> Result<Self, String> {
        Self::create(self.path(name), kenger)
    }

    fn create(directory: PathBuf, kenger: &Path) -> Result<Self, String> {
        fs::create_dir_all(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        Ok(Self { kenger: kenger.to_owned(), directory })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Writes a file.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<PathBuf, String> {
        let path = self.path(name);
        fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(path)
    }

    /// Starts a process and writes its output to a file.
    pub(super) fn start(&self, name: &str, command: &mut Command) -> Result<Process, String> {
        let failed = |error: io::Error| format!("{name} did not start: {error}");
        let log = File::options().create(true).append(true).open(self.path(&format!("{name}.log")));
        let log = log.map_err(failed)?;
        command.stdin(Stdio::null()).stdout(log.try_clone().map_err(failed)?).stderr(log);
        end_with_this_process(command);
        let child = command.spawn().map_err(failed)?;
        Ok(Process { child, name: name.to_owned() })
    }

    /// Returns the last lines of a process' output, for an error message.
    pub(super) fn log_tail(&self, name: &str) -> String {
        let text = fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default();
        let lines: Vec<&str> = text.lines().rev().take(5).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // If it fails, the next run removes it.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Removes the files of earlier runs that were killed.
fn sweep(all: &Path) {
    for entry in fs::read_dir(all).into_iter().flatten().flatten() {
        let name = entry.file_name();
        if !Path::new("/proc").join(&name).exists() {
            // If it fails, the next run tries again.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Ends the process when this one ends, and removes inherited settings.
pub(super) fn end_with_this_process(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if FOREIGN_PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            let is_set_here = command.get_envs().any(|(set, value)| set == name && value.is_some());
            if !is_set_here {
                command.env_remove(name);
            }
        }
    }
    let parent = getpid();
    // SAFETY: the closure runs between fork and exec and makes two system calls, which are safe to make
    // there; it allocates nothing and takes no lock.
    unsafe {
        command.pre_exec(move || {
            set_pdeathsig(Signal::SIGKILL)?;
            // This process may have ended before `set_pdeathsig` took effect.
            if getppid() != parent {
                return Err(io::Error::from(io::ErrorKind::BrokenPipe));
            }
            Ok(())
        });
    }
}

/// Runs a command to its end and returns its standard output. The error has its standard error.
pub(super) fn output(command: &mut Command) -> Result<Vec<u8>, String> {
    end_with_this_process(command);
    let what = describe(command);
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("{what}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{what}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(output.stdout)
}

/// A process that is killed when this value is dropped.
pub(super) struct Process {
    child: Child,
    pub(super) name: String,
}

impl Process {
    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        if !self.has_ended()
            && let Ok(pid) = i32::try_from(self.pid())
        {
            // The process may have ended meanwhile.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Kills the process with SIGKILL and waits until it has ended.
    pub(super) fn kill(&mut self) {
        // An error means that the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Stops the process with SIGTERM and waits until it has ended. Kills it after [`GRACE`].
    pub(super) fn stop(&mut self) -> Result<(), String> {
        self.signal(Signal::SIGTERM);
        let what = format!("{} ends", self.name);
        wait_until(&what, GRACE, || self.has_ended()).inspect_err(|_| self.kill())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns `N` different free addresses of loopback.
pub(super) fn free_addresses<const N: usize>() -> Result<[SocketAddr; N], String> {
    let failed = |error: io::Error| format!("no free port: {error}");
    // All sockets stay open until the end, so that the ports differ.
    let mut held = Vec::new();
    for _ in 0..N {
        held.push(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(failed)?);
    }
    let addresses: Result<Vec<SocketAddr>, _> = held.iter().map(TcpListener::local_addr).collect();
    addresses.map_err(failed)?.try_into().map_err(|_| "no free port".to_owned())
}
