//! Starts the processes that take over from this gateway at SIGHUP, and waits for them.

use std::collections::HashSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;

use kenger_deploy::process::exit;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::program_path;

/// Makes a new process take over the listeners of the running gateway.
const FLAG: &str = "--successor";

pub(super) struct Successors {
    /// Determined at the start. After an upgrade, the path no longer leads to the running program.
    program: io::Result<PathBuf>,
    /// Each task returns the id and the status of an ended process. Processes are killed when this is dropped.
    waiting: JoinSet<(Pid, io::Result<ExitStatus>)>,
    /// The oldest first.
    running: Vec<Pid>,
    stopped: HashSet<Pid>,
}

impl Successors {
    pub(super) fn new() -> Self {
        Self {
            program: program_path::as_invoked(),
            waiting: JoinSet::new(),
            running: Vec::new(),
            stopped: HashSet::new(),
        }
    }

    /// Starts this program again with the same arguments and environment.
    pub(super) fn start(&mut self) {
        match self.try_start() {
            Ok(process) => {
                tracing::info!(%process, "a new process reads the settings again and takes over");
                self.running.push(process);
            }
            Err(error) => {
                tracing::error!(%error, "cannot start a new process; this one continues with its settings");
            }
        }
    }

    fn try_start(&mut self) -> io::Result<Pid> {
        let program =
            self.program.as_ref().map_err(|error| io::Error::new(error.kind(), error.to_string()))?;
        let arguments: Vec<OsString> =
            std::env::args_os().skip(1).filter(|argument| argument != FLAG).collect();
        let mut child = Command::new(program).args(arguments).arg(FLAG).kill_on_drop(true).spawn()?;
        let process = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        let process = process.ok_or_else(|| io::Error::other("the process exited immediately"))?;
        self.waiting.spawn(async move { (process, child.wait().await) });
        Ok(process)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.running.len()
    }

    /// Waits until a process ends and returns its exit code; `None` if no process runs.
    pub(super) async fn ended(&mut self) -> Option<u8> {
        let (process, status) = self.waiting.join_next().await?.ok()?;
        self.running.retain(|running| *running != process);
        // A process that gets the signal before it can handle it is ended by the signal itself.
        if status.as_ref().is_ok_and(|status| status.signal() == Some(Signal::SIGTERM as i32)) {
            return Some(exit::OK);
        }
        let status = status.inspect(|status| {
            if !status.success() {
                tracing::error!(%process, "a process of this gateway ended: {status}");
            }
        });
        let code = status.ok().and_then(|status| u8::try_from(status.code()?).ok());
        Some(code.unwrap_or(exit::SOFTWARE))
    }

    /// Sends SIGTERM to the processes that have not got it yet.
    pub(super) fn stop(&mut self, spares_newest: bool) {
        for process in self.running.iter().rev().skip(spares_newest.into()) {
            if self.stopped.insert(*process)
                && let Err(error) = kill(*process, Signal::SIGTERM)
            {
                tracing::warn!(%error, %process, "cannot stop a process of this gateway");
            }
        }
    }
}
