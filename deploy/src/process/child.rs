//! Prepares processes that do not outlive this program.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::prctl::{set_pdeathsig, set_thp_disable};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid, getppid};

/// Settings in the user's shell would override the configuration files of a [`managed`] process.
const SETTINGS_PREFIX: &str = "KENGER_";

/// Returns the command for a process that only its configuration file and this program control. See [`end_with_parent`] for
/// `signal`.
pub fn managed(program: impl AsRef<Path>, signal: Signal) -> tokio::process::Command {
    let mut command = Command::new(program.as_ref());
    command.stdin(Stdio::null());
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with(SETTINGS_PREFIX) {
            command.env_remove(name);
        }
    }

    // In a separate process group, so that Ctrl-C reaches this program only, which stops the others in order.
    command.process_group(0);
    end_with_parent(&mut command, signal);
    command.into()
}

/// The allocator turns transparent huge pages off for this process, and a user's program would inherit that. This is one system
/// call, so it is safe between fork and exec.
pub fn allow_huge_pages() {
    // A sandbox may forbid it, and then has not let the allocator change anything.
    let _ = set_thp_disable(false);
}

/// Sends SIGTERM, unless the process was waited for: its id may belong to another process by now.
pub fn terminate(process: &tokio::process::Child) -> io::Result<()> {
    let Some(pid) = process.id() else { return Ok(()) };
    Ok(kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM)?)
}

/// Makes the kernel send `signal` to the process when this program ends, also after SIGKILL. The command must be started on
/// the main thread: the kernel sends the signal when the thread that started the process ends.
pub(crate) fn end_with_parent(command: &mut Command, signal: Signal) {
    let parent = getpid();
    // SAFETY: the closure runs between fork and exec and makes two system calls that are safe there; it does not
    // allocate and takes no lock.
    unsafe {
        command.pre_exec(move || {
            set_pdeathsig(signal)?;
            // The parent may have ended before this call.
            if getppid() != parent {
                return Err(io::Error::from(io::ErrorKind::BrokenPipe));
            }
            Ok(())
        });
    }
}
