//! The running processes of a development system. None outlives this program.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use kenger_deploy::process::child;
use nix::sys::signal::Signal;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader};
use tokio::process::Child;

use super::components::{Component, Stage};
use super::error::DevError;

/// A process that has not stopped after this time is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// The services stop first: they deregister, and the gateway then sends them no new requests. The members
/// stop last, because services need them to deregister.
const STOP_ORDER: [Stage; 3] = [Stage::Services, Stage::Gateway, Stage::Members];

pub(super) struct Processes {
    all: Vec<Process>,
    /// Copies the logs to the terminal.
    verbose: bool,
}

struct Process {
    component: Component,
    child: Child,
    pid: u32,
    has_ended: bool,
}

impl Processes {
    pub(super) fn new(verbose: bool) -> Self {
        Self { all: Vec::new(), verbose }
    }

    /// Starts a component. Must be called on the main thread: the kernel kills the process when the thread that
    /// started it ends.
    pub(super) fn start(&mut self, component: Component) -> Result<(), DevError> {
        let failed = |error| DevError::Io { doing: format!("starting {}", component.name), error };
        let log =
            OpenOptions::new().create(true).append(true).mode(0o600).open(&component.log).map_err(failed)?;
        let mut command = child::managed(&component.program, Signal::SIGKILL);
        command.args(&component.arguments).kill_on_drop(true);
        if self.verbose {
            command.stdout(Stdio::piped()).stderr(Stdio::piped());
        } else {
            command.stdout(log.try_clone().map_err(failed)?).stderr(log.try_clone().map_err(failed)?);
        }
        let mut child = command.spawn().map_err(failed)?;
        if let Some(stdout) = child.stdout.take() {
            tokio::spawn(copy_lines(stdout, log.try_clone().map_err(failed)?, component.name.clone()));
        }
        if let Some(stderr) = child.stderr.take() {
            tokio::spawn(copy_lines(stderr, log, component.name.clone()));
        }
        let pid = child.id().unwrap_or_default();
        self.all.push(Process { component, child, pid, has_ended: false });
        Ok(())
    }

    /// Returns every component with its process id, in the order of their start.
    pub(super) fn components(&self) -> impl Iterator<Item = (&Component, u32)> {
        self.all.iter().map(|process| (&process.component, process.pid))
    }

    /// Waits until another process ends. Never returns if all have ended.
    pub(super) async fn next_end(&mut self) -> (Component, ExitStatus) {
        let running = self.all.iter_mut().filter(|process| !process.has_ended);
        let waits: Vec<_> = running.map(|process| Box::pin(process.wait())).collect();
        if waits.is_empty() {
            return std::future::pending().await;
        }
        select_all(waits).await.0
    }

    /// Stops all processes in order, and waits for their end.
    pub(super) async fn stop(&mut self) {
        for stage in STOP_ORDER {
            let processes =
                self.all.iter_mut().filter(|process| !process.has_ended && process.component.stage == stage);
            if stage == Stage::Members {
                // One after the other, so that a leader can transfer its leadership.
                for process in processes {
                    process.stop().await;
                }
            } else {
                join_all(processes.map(Process::stop)).await;
            }
        }
    }

    pub(super) async fn kill(&mut self) {
        for process in self.all.iter_mut().filter(|process| !process.has_ended) {
            process.kill().await;
        }
    }
}

impl Process {
    async fn wait(&mut self) -> (Component, ExitStatus) {
        // This fails only for a process that was waited for already.
        let status = self.child.wait().await.unwrap_or_default();
        self.has_ended = true;
        (self.component.clone(), status)
    }

    async fn stop(&mut self) {
        // Fails if the process has ended in the meantime.
        let _ = child::terminate(&self.child);
        if tokio::time::timeout(STOP_TIMEOUT, self.wait()).await.is_err() {
            let name = &self.component.name;
            eprintln!("{name} did not stop within {} seconds; killing it", STOP_TIMEOUT.as_secs());
            self.kill().await;
        }
    }

    async fn kill(&mut self) {
        // Fails if the process has ended in the meantime.
        let _ = self.child.kill().await;
        self.has_ended = true;
    }
}

/// Copies the output of a process to its log, and to the terminal with the name before each line.
async fn copy_lines(pipe: impl AsyncRead + Unpin, log: File, name: String) {
    let mut log = tokio::fs::File::from_std(log);
    let mut lines = BufReader::new(pipe).split(b'\n');
    while let Ok(Some(mut line)) = lines.next_segment().await {
        eprintln!("{name:>8} | {}", String::from_utf8_lossy(&line));
        line.push(b'\n');
        // A full disk must not stop the process. The line is on the terminal.
        let _ = log.write_all(&line).await;
    }
    let _ = log.flush().await;
}
