//! Finds out whether a script's `trap` forwards the stop signal.
//!
//! The kernel does not record that a process has received a signal, but it shows those that are pending. So the programs below
//! the shell are paused while its trap begins.

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use procfs::process::Process;
use tokio::time::Instant;

use super::descendant::{Descendant, ProcessId, has_signal};

/// Bounds each of the two waits: for SIGSTOP to take effect, and for the trap. A trap may need a response from the program.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A trap may translate the signal, for example for nginx, or begin with SIGTSTP, after which Sidekiq takes no more jobs.
const STOP_SIGNALS: [Signal; 4] = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTSTP];

pub(super) struct TrapProbe {
    programs: Vec<ProcessId>,
    is_shell_signalled: bool,
    deadline: Instant,
}

pub(super) enum Step {
    Wait,
    SignalShell,
    /// The programs run again. These are the ones that have got a stop signal.
    Done(Vec<ProcessId>),
}

impl TrapProbe {
    pub(super) fn begin(programs: Vec<ProcessId>) -> Self {
        for program in &programs {
            // Fails if it has exited, or belongs to another user.
            let _ = kill(program.pid, Signal::SIGSTOP);
        }
        Self { programs, is_shell_signalled: false, deadline: Instant::now() + PAUSE_MAX }
    }

    pub(super) fn advance(&mut self, tree: &[Descendant]) -> Step {
        let programs: Vec<_> = tree.iter().filter(|process| self.programs.contains(&process.id)).collect();
        let is_early = Instant::now() < self.deadline;

        if !self.is_shell_signalled {
            if is_early && !programs.iter().all(|program| program.is_paused()) {
                return Step::Wait;
            }
            self.is_shell_signalled = true;
            self.deadline = Instant::now() + PAUSE_MAX;
            return Step::SignalShell;
        }

        let reached: Vec<_> = programs
            .iter()
            .filter(|program| has_pending(program, &STOP_SIGNALS))
            .map(|program| program.id)
            .collect();
        if is_early && reached.len() < programs.len() {
            return Step::Wait;
        }
        for program in programs {
            // SIGCONT discards it.
            let is_told_to_quiet = has_pending(program, &[Signal::SIGTSTP]);
            let _ = kill(program.id.pid, Signal::SIGCONT);
            if is_told_to_quiet {
                let _ = kill(program.id.pid, Signal::SIGTSTP);
            }
        }
        Step::Done(reached)
    }
}

fn has_pending(process: &Descendant, signals: &[Signal]) -> bool {
    let pending = process.read(Process::status).map_or(0, |status| status.shdpnd);
    signals.iter().any(|signal| has_signal(pending, *signal))
}
