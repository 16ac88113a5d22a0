//! Delivers the stop signal to the program, and SIGTERM to the processes that it does not stop itself.
//!
//! Signalling the whole tree would reach the children of gunicorn or tini twice, because those forward the signal, and
//! many servers abort their graceful shutdown at the second one. Signalling only the program is not enough either: `sh -c`
//! exits without forwarding. So the program is signalled first, and any other process only when its parent has failed to
//! stop it. The kernel does not tell whether a process has received a signal; a closed port is the evidence.
//!
//! A signal for [`npm`] goes to its script.

use std::collections::HashMap;
use std::time::Duration;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use tokio::time::Instant;

use super::npm;
use super::tree::{Descendant, ProcessId};

/// Interval between calls of [`Shutdown::advance`]. No event reports that a process was orphaned.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay if the parent cannot have forwarded the signal. Another ancestor may have signalled the whole group.
const SETTLE_DELAY: Duration = Duration::from_millis(500);
/// Delay if the process may have received the signal already. Leaves most of the 10 seconds of `docker stop`.
const FORWARD_DELAY: Duration = Duration::from_secs(3);
/// Processes that outlive the program by this time are killed. Below systemd's default stop timeout of 90 seconds.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Shutdown {
    processes: HashMap<ProcessId, Progress>,
    kill_at: Option<Instant>,
}

struct Progress {
    /// Whether the process or a descendant has listened on the port since the shutdown began.
    is_server: bool,
    delay: Duration,
    abandoned_at: Option<Instant>,
    is_signalled: bool,
}

impl Progress {
    fn new(process: &Descendant, delay: Duration) -> Self {
        Self { is_server: process.serves, delay, abandoned_at: None, is_signalled: false }
    }
}

impl Shutdown {
    /// Sends the first signal. A `timeout` replaces [`KILL_TIMEOUT`], and begins now.
    pub(super) fn begin(
        tree: &[Descendant],
        program: Option<Pid>,
        signal: Signal,
        timeout: Option<Duration>,
    ) -> Self {
        let progress = |process: &Descendant| {
            // SIGINT goes to the whole process group.
            let may_receive =
                signal == Signal::SIGINT || process.parent.is_none_or(|parent| tree[parent].catches(signal));
            let delay = if may_receive { FORWARD_DELAY } else { SETTLE_DELAY };
            (process.id, Progress::new(process, delay))
        };
        let mut shutdown = Self {
            processes: tree.iter().map(progress).collect(),
            kill_at: timeout.map(|timeout| Instant::now() + timeout),
        };

        shutdown.stop_program(tree, program, signal);
        shutdown
    }

    fn stop_program(&mut self, tree: &[Descendant], program: Option<Pid>, signal: Signal) {
        let Some(pid) = program else { return };
        let is_bypassed = |process: &&Descendant| npm::is_bypassed(tree, process);
        let Some(bypassed) = tree.iter().filter(|process| process.id.pid == pid).find(is_bypassed) else {
            return signal_program(pid, signal);
        };

        if signal == Signal::SIGINT {
            // As without npm, it reaches the whole process group. An npm would forward a second one.
            let group = tree.iter().filter(|process| process.group() == pid);
            group.filter(|process| !is_bypassed(process)).for_each(|process| send(process, signal));
        } else {
            self.send_once(tree, bypassed, signal);
        }
    }

    fn progress(&mut self, process: &Descendant) -> &mut Progress {
        self.processes.entry(process.id).or_insert_with(|| Progress::new(process, FORWARD_DELAY))
    }

    /// Signals a process, or the script that npm runs, unless that was signalled before.
    fn send_once(&mut self, tree: &[Descendant], process: &Descendant, signal: Signal) {
        for recipient in npm::recipients(tree, process) {
            if !std::mem::replace(&mut self.progress(recipient).is_signalled, true) {
                send(recipient, signal);
            }
        }
    }

    /// Sends the signals that are due. `program` is `None` once it has exited. Returns whether the shutdown is complete.
    pub(super) fn advance(&mut self, tree: &[Descendant], program: Option<Pid>) -> bool {
        if program.is_none() {
            self.kill_at.get_or_insert_with(|| Instant::now() + KILL_TIMEOUT);
        }
        if self.kill_at.is_some_and(|kill_at| Instant::now() >= kill_at) {
            tree.iter().for_each(|process| send(process, Signal::SIGKILL));
            return true;
        }

        let mut is_serving = program.is_some();
        for process in tree {
            let progress = self.progress(process);
            progress.is_server |= process.serves;
            is_serving |= progress.is_server;
        }

        for process in tree.iter().filter(|process| Some(process.id.pid) != program) {
            let progress = self.progress(process);
            // A server that has closed its port is shutting down. It may need the other processes, such as a log pipe or a
            // database proxy, until it exits.
            let must_stop = if progress.is_server { process.serves } else { !is_serving };
            if progress.is_signalled || !must_stop || !is_abandoned(process, tree) {
                continue;
            }
            if progress.abandoned_at.get_or_insert_with(Instant::now).elapsed() >= progress.delay {
                self.send_once(tree, process, Signal::SIGTERM);
            }
        }
        program.is_none() && tree.is_empty()
    }

    /// Forwards a repeated stop signal to the program, and to the processes that it cannot forward it to.
    pub(super) fn repeat(&mut self, tree: &[Descendant], program: Option<Pid>, signal: Signal) {
        for process in tree {
            if self.progress(process).is_signalled {
                send(process, signal);
            }
        }

        for orphan in
            tree.iter().filter(|process| process.parent.is_none() && Some(process.id.pid) != program)
        {
            self.send_once(tree, orphan, signal);
        }
        self.stop_program(tree, program, signal);
    }
}

/// SIGINT goes to the program's whole process group, as a terminal sends it: programs such as `sh` rely on that.
pub(super) fn signal_program(pid: Pid, signal: Signal) {
    let sent = if signal == Signal::SIGINT { killpg(pid, signal) } else { kill(pid, signal) };
    if let Err(error) = sent {
        tracing::warn!(%error, "cannot send {signal} to the program");
    }
}

/// Returns whether the process has no parent that would stop it.
fn is_abandoned(process: &Descendant, tree: &[Descendant]) -> bool {
    let Some(parent) = process.parent.map(|parent| &tree[parent]) else { return true };
    // A shell defers its trap until the foreground command has exited. Background jobs start with SIGINT ignored
    // (POSIX.1-2017, Shell Command Language, 2.11).
    let defers_trap =
        || parent.catches(Signal::SIGTERM) && !process.ignores(Signal::SIGINT) && parent.is_shell();
    process.serves && (parent.ignores(Signal::SIGTERM) || defers_trap())
}

fn send(process: &Descendant, signal: Signal) {
    let pid = process.id.pid;
    match kill(pid, signal) {
        Ok(()) => tracing::info!(%pid, name = process.name(), "sent {signal} to a process of the program"),
        Err(error) => tracing::warn!(%pid, name = process.name(), %error, "cannot send {signal}"),
    }
}
