//! Delivers the stop signal to the program, and SIGTERM to the processes that it does not stop itself.
//!
//! Many programs abort their graceful shutdown at a second signal. [`wrappers`] drop a signal, forward it, or send it to a whole
//! process group, some of them also when their child exits. So the signal goes directly to the program, and its wrappers get
//! none until it has exited. The program stops its own children. Any other process is signalled only when its parent has failed
//! to stop it.

use std::collections::HashMap;
use std::time::Duration;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use tokio::time::Instant;

use super::descendant::{Descendant, ProcessId, Wrapper, ancestors, children, descendants};
use super::trap::{Step, TrapProbe};
use super::wrappers;

/// Interval between calls of [`Shutdown::advance`]. No event reports that a process was orphaned.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay if the parent cannot have forwarded the signal. Another ancestor may have signalled the whole group.
const SETTLE_DELAY: Duration = Duration::from_millis(500);
/// Delay if the process may be stopping already. Leaves most of the 10 seconds of `docker stop`.
const FORWARD_DELAY: Duration = Duration::from_secs(3);
/// Processes that outlive the command by this time are killed. Below systemd's default stop timeout of 90 seconds.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Shutdown {
    processes: HashMap<ProcessId, Progress>,
    traps: Vec<Trap>,
    kill_at: Option<Instant>,
}

struct Progress {
    state: State,
    /// Whether the process or a descendant has listened on the port since the shutdown began.
    is_server: bool,
    delay: Duration,
    /// Since when nothing else is expected to stop the process.
    abandoned_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Untouched,
    /// A wrapper, which is expected to exit with its program.
    Bypassed,
    /// A shell that gets this signal after its program's exit. It is paused if possible, so that it cannot go on to its next command.
    Held(Signal),
    Signalled,
    /// It has got the signal from its parent's trap.
    Forwarded,
}

/// A shell whose trap may or may not stop the programs below it.
struct Trap {
    shell: ProcessId,
    /// The shell's children that lead to these programs.
    commands: Vec<ProcessId>,
    signal: Signal,
    probe: TrapProbe,
}

impl Progress {
    fn new(process: &Descendant, delay: Duration) -> Self {
        Self { state: State::Untouched, is_server: process.serves, delay, abandoned_at: None }
    }
}

impl Shutdown {
    /// Sends the first signal. `command` is the child of `kenger run`. A `timeout` replaces [`KILL_TIMEOUT`], and begins now.
    pub(super) fn begin(
        tree: &[Descendant],
        command: Option<Pid>,
        signal: Signal,
        timeout: Option<Duration>,
    ) -> Self {
        let progress = |process: &Descendant| {
            // SIGINT also goes to the program's children.
            let may_receive =
                signal == Signal::SIGINT || process.parent.is_none_or(|parent| tree[parent].catches(signal));
            let delay = if may_receive { FORWARD_DELAY } else { SETTLE_DELAY };
            (process.id, Progress::new(process, delay))
        };
        let mut shutdown = Self {
            processes: tree.iter().map(progress).collect(),
            traps: Vec::new(),
            kill_at: timeout.map(|timeout| Instant::now() + timeout),
        };

        match tree.iter().find(|process| Some(process.id.pid) == command) {
            Some(process) => shutdown.deliver(tree, process, signal),
            None => signal_if_unlisted(tree, command, signal),
        }
        shutdown
    }

    fn progress(&mut self, process: &Descendant) -> &mut Progress {
        self.processes.entry(process.id).or_insert_with(|| Progress::new(process, FORWARD_DELAY))
    }

    fn state(&self, process: &Descendant) -> State {
        self.processes.get(&process.id).map_or(State::Untouched, |progress| progress.state)
    }

    fn enter(&mut self, process: &Descendant, state: State) {
        let progress = self.progress(process);
        progress.state = state;
        progress.abandoned_at = None;
    }

    /// Signals the process, or the programs that it wraps, unless they were signalled before.
    fn deliver(&mut self, tree: &[Descendant], process: &Descendant, signal: Signal) {
        if !matches!(self.state(process), State::Untouched | State::Bypassed) {
            return;
        }
        let wrapped = wrappers::wrapped(tree, process);
        if wrapped.is_empty() {
            return self.stop(tree, process, signal);
        }

        // A program would block on its output if its reader were paused. SIGSTOP fails for another user's shell.
        let is_held = process.wrapper == Some(Wrapper::Shell)
            && (wrapped.iter().any(|child| process.reads_output_of(child))
                || kill(process.id.pid, Signal::SIGSTOP).is_ok());
        self.enter(process, if is_held { State::Held(signal) } else { State::Bypassed });
        for child in wrapped {
            self.deliver(tree, child, signal);
        }
    }

    /// Signals the process itself.
    fn stop(&mut self, tree: &[Descendant], process: &Descendant, signal: Signal) {
        self.enter(process, State::Signalled);

        let commands: Vec<_> = children(tree, process).filter(|child| child.serves).collect();
        // With job control, the shell's `wait` would return for a paused program.
        let has_job_control =
            commands.iter().any(|command| command.group().as_raw() == command.id.pid.as_raw());
        if !process.has_trap() || commands.is_empty() || has_job_control {
            return send_stop(tree, process, signal, &[]);
        }
        let programs = commands.iter().flat_map(|command| wrappers::programs(tree, command));
        self.traps.push(Trap {
            shell: process.id,
            commands: commands.iter().map(|command| command.id).collect(),
            signal,
            probe: TrapProbe::begin(programs.map(|program| program.id).collect()),
        });
    }

    /// Sends the signals that are due. `command` is `None` once it has exited. Returns whether the shutdown is complete.
    pub(super) fn advance(&mut self, tree: &[Descendant], command: Option<Pid>) -> bool {
        if command.is_none() {
            self.kill_at.get_or_insert_with(|| Instant::now() + KILL_TIMEOUT);
        }
        if self.kill_at.is_some_and(|kill_at| Instant::now() >= kill_at) {
            tree.iter().for_each(|process| send(process, Signal::SIGKILL));
            return true;
        }

        self.follow_traps(tree);
        self.end_wrappers(tree);
        self.stop_abandoned(tree, command);
        command.is_none() && tree.is_empty()
    }

    fn follow_traps(&mut self, tree: &[Descendant]) {
        let find = |id: &ProcessId| tree.iter().find(|process| process.id == *id);
        for mut trap in std::mem::take(&mut self.traps) {
            match trap.probe.advance(tree) {
                Step::Wait => self.traps.push(trap),
                Step::SignalShell => {
                    if let Some(shell) = find(&trap.shell) {
                        send_stop(tree, shell, trap.signal, &trap.commands);
                    }
                    self.traps.push(trap);
                }
                Step::Done(reached) => {
                    for program in reached.iter().filter_map(find) {
                        self.enter(program, State::Forwarded);
                    }
                    // A script expects that Ctrl-C also reaches its commands.
                    if trap.signal == Signal::SIGINT {
                        for command in trap.commands.iter().filter_map(find) {
                            self.deliver(tree, command, trap.signal);
                        }
                    }
                }
            }
        }
    }

    /// Ends the wrappers whose programs have exited.
    fn end_wrappers(&mut self, tree: &[Descendant]) {
        for process in tree {
            let below = || descendants(tree, process).map(|process| self.state(process));
            match self.state(process) {
                State::Held(signal)
                    if !below().any(|state| matches!(state, State::Signalled | State::Forwarded)) =>
                {
                    send(process, signal);
                    // `su` and `runuser` pause themselves with their child.
                    for paused in ancestors(tree, process).filter(|above| above.is_paused()).chain([process])
                    {
                        if paused.id == process.id || !matches!(self.state(paused), State::Held(_)) {
                            let _ = kill(paused.id.pid, Signal::SIGCONT);
                        }
                    }
                    self.enter(process, State::Bypassed);
                }
                State::Bypassed if below().all(|state| state == State::Untouched) => {
                    let abandoned_at = self.progress(process).abandoned_at.get_or_insert_with(Instant::now);
                    if abandoned_at.elapsed() < FORWARD_DELAY {
                        continue;
                    }
                    // A launcher that still has a child restarts its program.
                    if process.wrapper == Some(Wrapper::Launcher) {
                        self.stop(tree, process, Signal::SIGTERM);
                    } else {
                        self.deliver(tree, process, Signal::SIGTERM);
                    }
                }
                _ => {}
            }
        }
    }

    fn stop_abandoned(&mut self, tree: &[Descendant], command: Option<Pid>) {
        let mut is_serving = command.is_some();
        for process in tree {
            let progress = self.progress(process);
            progress.is_server |= process.serves;
            is_serving |= progress.is_server;
        }

        for process in tree.iter().filter(|process| Some(process.id.pid) != command) {
            let progress = self.progress(process);
            // A server that has closed its port is shutting down. It may need the other processes, such as a log pipe or a
            // database proxy, until it exits.
            let must_stop = if progress.is_server { process.serves } else { !is_serving };
            if progress.state != State::Untouched || !must_stop || !is_abandoned(process, tree) {
                continue;
            }
            let is_due = progress.abandoned_at.get_or_insert_with(Instant::now).elapsed() >= progress.delay;
            // A trap may still forward the signal.
            if is_due && self.traps.is_empty() {
                self.deliver(tree, process, Signal::SIGTERM);
            }
        }
    }

    /// Forwards a repeated stop signal to the program, and to the processes that it cannot forward it to.
    pub(super) fn repeat(&mut self, tree: &[Descendant], command: Option<Pid>, signal: Signal) {
        let states: Vec<_> = tree.iter().map(|process| self.state(process)).collect();
        for (process, state) in tree.iter().zip(states) {
            match (state, process.parent) {
                (State::Signalled, _) | (State::Forwarded, None) => {
                    let signalled =
                        descendants(tree, process).filter(|other| self.state(other) == State::Signalled);
                    let signalled: Vec<_> = signalled.map(|other| other.id).collect();
                    send_stop(tree, process, signal, &signalled);
                }
                (State::Untouched | State::Bypassed, None) => self.deliver(tree, process, signal),
                _ => {}
            }
        }
        signal_if_unlisted(tree, command, signal);
    }
}

/// Signals the command if `/proc` does not show it. Then its process group stands in for its descendants.
fn signal_if_unlisted(tree: &[Descendant], command: Option<Pid>, signal: Signal) {
    let Some(pid) = command.filter(|_| tree.is_empty()) else { return };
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
    let defers_trap = parent.has_trap() && !process.ignores(Signal::SIGINT);
    process.serves && (parent.ignores(Signal::SIGTERM) || defers_trap)
}

/// SIGINT also goes to the descendants in the same process group, as a terminal sends it: programs such as `go run` rely on
/// that. It leaves out the `spared` processes and their descendants.
fn send_stop(tree: &[Descendant], process: &Descendant, signal: Signal, spared: &[ProcessId]) {
    if signal != Signal::SIGINT {
        return send(process, signal);
    }
    // A background job of a shell.
    if process.ignores(signal) && process.parent.is_some_and(|parent| tree[parent].wrapper.is_some()) {
        return send(process, Signal::SIGTERM);
    }

    send(process, signal);
    for other in descendants(tree, process).filter(|other| other.group() == process.group()) {
        if !ancestors(tree, other).chain([other]).any(|above| spared.contains(&above.id)) {
            // Fails if its parent has stopped it meanwhile.
            let _ = kill(other.id.pid, signal);
        }
    }
}

fn send(process: &Descendant, signal: Signal) {
    let pid = process.id.pid;
    match kill(pid, signal) {
        Ok(()) => tracing::info!(%pid, name = process.name(), "sent {signal} to a process of the program"),
        Err(error) => tracing::warn!(%pid, name = process.name(), %error, "cannot send {signal}"),
    }
}
