//! The user's program. It runs as a job does in a shell: in a process group of its own, which can get the terminal.

use std::ffi::{CString, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::path::{self, PathBuf};
use std::process::{self, Command};
use std::time::Duration;

use kenger_sdk::Credentials;
use kenger_types::trust::variable;
use nix::errno::Errno;
use nix::libc;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{SigHandler, SigSet, Signal, kill, killpg, raise, signal};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgid, getpgrp, tcgetpgrp, tcsetpgrp};

use super::descendant::{Descendant, Wrapper};
use super::port::ProgramPort;
use super::shutdown::Shutdown;
use super::tree::Tree;
use crate::process::{child, exit, notify};
use crate::run::config::RunConfig;

/// systemd's variables that name the process which may use its sockets and its watchdog; see `sd_listen_fds(3)`.
const PID_VARIABLES: [&str; 2] = ["LISTEN_PID", "WATCHDOG_PID"];

pub(super) struct Program {
    /// Also the id of its process group.
    pid: Pid,
    exit_code: Option<u8>,
    tree: Tree,
    shutdown: Option<Shutdown>,
    /// How long a worker may take to finish its job.
    stop_timeout: Option<Duration>,
}

impl Program {
    /// Starts the program. The first word of `command` is its name. Must be called before there are other threads.
    pub(super) fn start(
        command: &[OsString],
        port: Option<&ProgramPort>,
        config: &RunConfig,
    ) -> io::Result<Self> {
        let tree = Tree::new(port.map(|port| port.number));
        // Orphans become children of this process instead of PID 1, so that they stay in the tree.
        if let Err(error) = set_child_subreaper(true) {
            tracing::warn!(%error, "cannot adopt orphans: the program must stop its child processes itself");
        }

        let (name, arguments) = (&command[0], &command[1..]);
        let mut command = Command::new(name);
        // Ctrl-C reaches only `kenger run`, which deregisters the node first.
        command.args(arguments).process_group(0);
        // A program without its `kenger run` would keep the port, and a supervisor could not start both again. Unlike
        // SIGKILL, SIGTERM lets it finish its requests.
        child::end_with_parent(&mut command, Signal::SIGTERM);
        // SAFETY: the closure runs between fork and exec, where `signal` and `pthread_sigmask` are safe. It does not allocate.
        unsafe {
            command.pre_exec(|| {
                // A shell ignores SIGINT for its background jobs, and `shutdown` recognizes them by that. If `kenger run` is one,
                // its program must not look like one too. The separate process group protects it from Ctrl-C.
                signal(Signal::SIGINT, SigHandler::SigDfl)?;
                child::allow_huge_pages();
                Ok(SigSet::empty().thread_set_mask()?)
            });
        }
        for name in PID_VARIABLES {
            hand_over_pid_variable(&mut command, name)?;
        }
        hand_over_trust(&mut command, &config.credentials)?;
        // Otherwise, `kengerctl config exec` could give the program the configuration of another cluster.
        let endpoints = Vec::from_iter(config.registry.iter().map(ToString::to_string)).join(",");
        let endpoints = (!config.is_registry_inherited).then(|| endpoints.into());
        set_variable(&mut command, variable::RUN_REGISTRY, endpoints)?;
        if let Some(port) = port.filter(|port| port.is_chosen()) {
            set_variable(&mut command, "PORT", Some(port.number.to_string().into()))?;
        }
        if config.notifies {
            // gunicorn would report that it is ready before it is registered.
            set_variable(&mut command, notify::SOCKET_VARIABLE, None)?;
        }

        let pid = Pid::from_raw(command.spawn()?.id().cast_signed());
        Ok(Self {
            pid,
            exit_code: None,
            tree,
            shutdown: None,
            stop_timeout: port.is_none().then_some(config.drain),
        })
    }

    /// Returns the program's PID until it has exited. After that, the kernel may reuse it.
    fn running_pid(&self) -> Option<Pid> {
        self.exit_code.is_none().then_some(self.pid)
    }

    pub(super) fn has_exited(&self) -> bool {
        self.exit_code.is_some()
    }

    /// Returns whether any process of the tree listens on the port.
    pub(super) fn is_listening(&self) -> bool {
        self.tree.read().iter().any(|process| process.serves)
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.shutdown.is_some()
    }

    /// Begins the shutdown of the process tree, or repeats its signal. [`Self::poll_shutdown`] completes it.
    pub(super) fn stop(&mut self, signal: Signal) {
        let tree = self.tree.read();
        let program = self.running_pid();
        match &mut self.shutdown {
            Some(shutdown) => shutdown.repeat(&tree, program, signal),
            None => self.shutdown = Some(Shutdown::begin(&tree, program, signal, self.stop_timeout)),
        }
    }

    /// Returns the program's exit code once the whole tree has exited.
    pub(super) fn poll_shutdown(&mut self) -> Option<u8> {
        let program = self.running_pid();
        if !self.shutdown.as_mut()?.advance(&self.tree.read(), program) {
            return None;
        }
        // The next command of a script may need the terminal.
        move_terminal(self.pid, getpgrp());
        self.exit_code
    }

    pub(super) fn signal(&self, signal: Signal) {
        if let Some(Err(error)) = self.running_pid().map(|pid| kill(pid, signal)) {
            tracing::warn!(%error, "cannot send {signal} to the program");
        }
    }

    /// Sends a reload signal to the outermost process of the server that handles it. A wrapper such as `sh -c` or npm
    /// would exit instead of forwarding it.
    pub(super) fn reload(&self, signal: Signal) {
        let tree = self.tree.read();
        let can_handle = |process: &Descendant| matches!(process.wrapper, None | Some(Wrapper::Shell));
        let handler =
            tree.iter().find(|process| process.serves && process.catches(signal) && can_handle(process));
        if handler.is_none_or(|handler| kill(handler.id.pid, signal).is_err()) {
            self.signal(signal);
        }
    }

    /// Handles SIGCHLD: reaps the program and adopted orphans. After a signal, the exit code is 128 plus its number, as in a
    /// shell.
    pub(super) fn reap(&mut self) {
        loop {
            let program = self.running_pid();
            match waitpid(None, Some(WaitPidFlag::WNOHANG | WaitPidFlag::WUNTRACED)) {
                Ok(WaitStatus::Exited(pid, code)) if Some(pid) == program => {
                    self.exit_code = Some(u8::try_from(code).unwrap_or(exit::SOFTWARE));
                }
                Ok(WaitStatus::Signaled(pid, signal, _)) if Some(pid) == program => {
                    tracing::info!("the program was ended by {signal}");
                    self.exit_code = Some(128 + signal as u8);
                }
                Ok(WaitStatus::Stopped(pid, signal)) if Some(pid) == program => self.stopped_by(signal),
                // The terminal stops the whole group, whose orphans stand in for a program that has exited.
                Ok(WaitStatus::Stopped(pid, signal))
                    if program.is_none() && getpgid(Some(pid)) == Ok(self.pid) =>
                {
                    self.stopped_by(signal);
                }
                Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => break,
                _ => {}
            }
        }

        // The program is gone, but its status was lost: `nix` does not know real-time signals.
        if self.running_pid().is_some_and(|pid| kill(pid, None) == Err(Errno::ESRCH)) {
            self.exit_code = Some(exit::SOFTWARE);
        }
    }

    /// Does what a shell does when the terminal has stopped a job.
    fn stopped_by(&self, signal: Signal) {
        match signal {
            // It reads the terminal, or changes its settings. From now on, it also gets Ctrl-C directly.
            Signal::SIGTTIN | Signal::SIGTTOU if move_terminal(getpgrp(), self.pid) => {}
            // Ctrl-Z, or a job in the background: stops here as well, until the shell continues both.
            Signal::SIGTSTP | Signal::SIGTTIN | Signal::SIGTTOU => {
                let _ = raise(Signal::SIGSTOP);
            }
            // Sent by a user or a debugger, which also continues the program.
            _ => return,
        }
        // Fails only if the group has exited meanwhile.
        let _ = killpg(self.pid, Signal::SIGCONT);
    }
}

/// Puts the pins and the CA file into the program's environment, wherever they were set. Otherwise an SDK in the
/// program would send an inherited token in plaintext. A token from a flag or a file is not handed over.
fn hand_over_trust(command: &mut Command, credentials: &Credentials) -> io::Result<()> {
    let pins: Vec<_> = credentials.pins.iter().map(ToString::to_string).collect();
    // The program may change its working directory.
    let absolute = |file: &Option<PathBuf>| file.as_ref().map(path::absolute).transpose();
    let variables: [(&str, Option<OsString>); 3] = [
        (variable::PIN, (!pins.is_empty()).then(|| pins.join(",").into())),
        (variable::PIN_FILE, absolute(&credentials.pin_file)?.map(Into::into)),
        (variable::CA_FILE, absolute(&credentials.ca_file)?.map(Into::into)),
    ];

    variables.into_iter().try_for_each(|(name, value)| set_variable(command, name, value))
}

/// Sets or removes a variable of the program.
fn set_variable(command: &mut Command, name: &str, value: Option<OsString>) -> io::Result<()> {
    let name = CString::new(name)?;
    let value = value.map(|value| CString::new(value.into_vec())).transpose()?;
    // SAFETY: as in `hand_over_pid_variable`, which `Command::env` would break.
    unsafe {
        command.pre_exec(move || {
            Errno::result(match &value {
                Some(value) => libc::setenv(name.as_ptr(), value.as_ptr(), 1),
                None => libc::unsetenv(name.as_ptr()),
            })?;
            Ok(())
        });
    }
    Ok(())
}

/// If the variable holds the PID of this process, the program finds its own PID there.
fn hand_over_pid_variable(command: &mut Command, name: &str) -> io::Result<()> {
    if std::env::var(name) != Ok(process::id().to_string()) {
        return Ok(());
    }

    // The PID is known only after the fork. `Command` uses `environ` as long as none of its `env` methods is used.
    let name = CString::new(name)?;
    // SAFETY: this process has one thread, so the allocator and libc's environment are not locked at the fork. Both
    // pointers are C strings, which `setenv` copies.
    unsafe {
        command.pre_exec(move || {
            let pid = CString::new(process::id().to_string())?;
            Errno::result(libc::setenv(name.as_ptr(), pid.as_ptr(), 1))?;
            Ok(())
        });
    }
    Ok(())
}

/// Makes `to` the foreground process group of the terminal. Returns false if there is no terminal, or if `from` is not its
/// foreground group. SIGTTOU must be blocked, because it would stop a caller in the background.
fn move_terminal(from: Pid, to: Pid) -> bool {
    let Ok(terminal) = File::open("/dev/tty") else { return false };
    tcgetpgrp(&terminal) == Ok(from) && tcsetpgrp(&terminal, to).is_ok()
}
