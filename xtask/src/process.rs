//! Runs a program with a time limit, passes its output on line by line, and counts the tests that it reports.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use nix::sys::signal::{SigHandler, Signal, kill, signal};
use nix::unistd::Pid;

use crate::tally::Tally;

/// Time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(20);
/// Output is read for this time after the program has ended: a process that it left behind could keep the pipe open forever.
const DRAIN: Duration = Duration::from_secs(5);
pub const MEMORY_BYTES_MAX: usize = 4 << 20;

/// The outcome of a program, and the tests that it reported.
#[derive(Debug)]
pub struct Ended {
    /// `Err` has the reason of the failure.
    pub result: Result<(), String>,
    pub tally: Tally,
    /// A process that the program has started still has its output open.
    pub has_leaked: bool,
}

/// The destination of a program's output.
#[derive(Debug, Clone)]
pub enum Output {
    /// Standard output and standard error of this process.
    Terminal,
    /// An open file.
    File(Arc<File>),
    /// A buffer that keeps the first [`MEMORY_BYTES_MAX`].
    Memory(Arc<Mutex<Vec<u8>>>),
}

impl Output {
    pub(crate) fn print(&self, text: &str) {
        self.write(text.as_bytes(), false);
    }

    /// Ignores errors: if the terminal was closed, the program still runs to its end and its result counts.
    fn write(&self, line: &[u8], is_error: bool) {
        let _ = match self {
            Output::Terminal if is_error => io::stderr().write_all(line),
            Output::Terminal => io::stdout().write_all(line),
            Output::File(file) => file.as_ref().write_all(line),
            Output::Memory(buffer) => {
                let mut buffer = buffer.lock().unwrap_or_else(PoisonError::into_inner);
                let room = MEMORY_BYTES_MAX - buffer.len();
                buffer.write_all(&line[..line.len().min(room)])
            }
        };
    }
}

/// Runs `command` until it ends, at most for `limit`, and prints its output.
pub fn run(command: &mut Command, limit: Duration) -> Ended {
    run_into(command, limit, &Output::Terminal)
}

/// Runs `command` as [`run`] does, and writes its output to `output`.
pub fn run_into(command: &mut Command, limit: Duration, output: &Output) -> Ended {
    let name = describe(command);
    restore_terminal_signals(command);
    let mut child = match command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn() {
        Ok(child) => child,
        Err(error) => {
            let result = Err(format!("`{name}` did not start: {error}"));
            return Ended { result, tally: Tally::default(), has_leaked: false };
        }
    };

    let tally = Arc::new(Mutex::new(Tally::default()));
    let closed = forward_output(&mut child, output, &tally);
    let pid = child.id();
    let (sender, exited) = channel();
    std::thread::spawn(move || sender.send(child.wait()));

    let result = match exited.recv_timeout(limit) {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("`{name}` failed ({status})")),
        Ok(Err(error)) => Err(format!("`{name}` could not be waited for: {error}")),
        Err(_) => {
            end(pid, &closed);
            Err(format!("`{name}` was ended after {} minutes", limit.as_secs() / 60))
        }
    };

    let has_leaked = !wait_closed(&closed, DRAIN);
    let tally = tally.lock().unwrap_or_else(PoisonError::into_inner).clone();
    Ended { result, tally, has_leaked }
}

/// A shell starts background jobs with SIGINT and SIGQUIT ignored, and `nohup` with SIGHUP. Programs inherit that, but tests
/// send these signals.
fn restore_terminal_signals(command: &mut Command) {
    let restore = || {
        for ignored in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT] {
            // SAFETY: the default action runs no code of this process.
            unsafe { signal(ignored, SigHandler::SigDfl) }?;
        }
        Ok(())
    };
    // SAFETY: `signal` is async-signal-safe, and the closure allocates nothing.
    unsafe { command.pre_exec(restore) };
}

/// Copies the program's output in the background. The returned channel closes when both pipes have closed.
fn forward_output(child: &mut Child, output: &Output, tally: &Arc<Mutex<Tally>>) -> Receiver<()> {
    let (done, closed) = channel::<()>();
    let pipes: [(Option<Box<dyn Read + Send>>, bool); 2] = [
        (child.stdout.take().map(|pipe| Box::new(pipe) as _), false),
        (child.stderr.take().map(|pipe| Box::new(pipe) as _), true),
    ];
    for (pipe, is_error) in pipes {
        let (tally, done, output) = (Arc::clone(tally), done.clone(), output.clone());
        std::thread::spawn(move || {
            if let Some(pipe) = pipe {
                show(pipe, is_error, &output, &tally);
            }
            drop(done);
        });
    }
    closed
}

/// Waits until both pipes are closed. Returns false if they are still open after `limit`.
fn wait_closed(closed: &Receiver<()>, limit: Duration) -> bool {
    matches!(closed.recv_timeout(limit), Err(RecvTimeoutError::Disconnected))
}

/// Copies a pipe to `output` line by line and counts reported tests.
fn show(pipe: impl Read, is_error: bool, output: &Output, tally: &Mutex<Tally>) {
    let mut reader = BufReader::new(pipe);
    let mut line = Vec::new();
    while reader.read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
        tally.lock().unwrap_or_else(PoisonError::into_inner).read_line(&String::from_utf8_lossy(&line));
        output.write(&line, is_error);
        line.clear();
    }
}

/// Ends the program and its descendants: SIGTERM first, then SIGKILL.
fn end(pid: u32, closed: &Receiver<()>) {
    let Ok(pid) = i32::try_from(pid) else { return };
    let mut family = descendants(pid);
    family.push(pid);
    send(&family, Signal::SIGTERM);
    if !wait_closed(closed, GRACE) {
        send(&family, Signal::SIGKILL);
        send(&descendants(pid), Signal::SIGKILL);
    }
}

fn send(family: &[i32], signal: Signal) {
    for &pid in family {
        // The process may have ended meanwhile.
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

/// Returns the descendants of `ancestor`, children before grandchildren.
fn descendants(ancestor: i32) -> Vec<i32> {
    let everybody: Vec<(i32, i32)> = std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter_map(|pid| Some((pid, parent_of(pid)?)))
        .collect();
    let mut found = vec![ancestor];
    let mut next = 0;
    while next < found.len() {
        let parent = found[next];
        found.extend(everybody.iter().filter(|(_, of)| *of == parent).map(|(pid, _)| pid));
        next += 1;
    }
    found.split_off(1)
}

fn parent_of(pid: i32) -> Option<i32> {
    let stat = std::fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("stat")).ok()?;
    // The name is in parentheses and may contain spaces and parentheses. State and parent follow it.
    stat[stat.rfind(')')? + 1..].split_whitespace().nth(1)?.parse().ok()
}

/// Returns the command line, for messages.
pub fn describe(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn counts_are_read_from_both_streams() {
        let script = "echo 'test result: ok. 2 passed; 0 failed; 0 ignored';\
                      echo '=== 2 passed, 1 failed in 0.1s ===' >&2";
        let ended = run(&mut shell(script), LONG);
        assert_eq!(ended.result, Ok(()));
        assert_eq!((ended.tally.passed, ended.tally.failed), (4, 1));
    }

    #[test]
    fn a_failed_program_is_reported() {
        let ended = run(&mut shell("exit 3"), LONG);
        assert!(ended.result.unwrap_err().contains("exit status: 3"));
        assert!(run(&mut Command::new("/nonexistent/program"), LONG).result.is_err());
    }

    #[test]
    fn a_program_that_hangs_is_ended_with_its_children() {
        let ended = run(&mut shell("sleep 600 & sleep 600"), Duration::from_millis(300));
        assert!(ended.result.unwrap_err().contains("was ended"));
    }

    #[test]
    fn output_that_a_lost_child_holds_open_does_not_hang_the_suite() {
        let script = "(sleep 1; true) & exit 0";
        assert_eq!(run(&mut shell(script), LONG).result, Ok(()));
    }
}
