//! `kenger run --worker` lets a job finish, whatever has started its worker.

use nix::sys::signal::Signal;

use super::Running;
use super::process_tree::for_each;
use crate::support::{EXIT_USAGE, kenger};

/// Its job is a child that handles SIGTERM, below a shell with a trap. It outlasts every delay of `kenger run`.
const WORKER: &str = r#"
import signal, subprocess, time
signals = []
signal.signal(signal.SIGTERM, lambda *_: signals.append(1))
print("working", flush=True)
while not signals: time.sleep(0.05)
job = subprocess.run("trap : TERM; timeout 60 sleep 3.5; exit $?", shell=True)
print(f"finished with {job.returncode} after {len(signals)} signal", flush=True)
"#;

fn start(flags: &str, script: &str) -> Running {
    let mut command = kenger();
    command.args(format!("run --ns demo --worker jobs --registry 127.0.0.1:1 {flags} -- sh -c").split(' '));
    command.arg(script.replace("WORK", "python3 -c \"$CODE\"")).env("CODE", WORKER);
    Running::start(command)
}

#[test]
fn a_worker_behind_a_wrapper_gets_sigterm_once_and_its_job_none() {
    let scripts = [
        "exec WORK",
        "cd / && WORK; true",
        "WORK | cat",
        "trap : TERM; WORK; true",
        "trap 'kill $!' TERM; WORK & wait; wait",
    ];
    for_each(&scripts, |script| {
        let mut running = start("--drain 1m", script);
        running.line("working");
        running.signal(Signal::SIGTERM);
        assert_eq!(running.line("finished"), "finished with 0 after 1 signal");
        running.exit_code();
    });
}

#[test]
fn a_worker_is_killed_after_the_drain_timeout() {
    let mut running = start("--drain 200ms", "trap '' TERM; echo working; sleep 600");
    running.line("working");
    running.signal(Signal::SIGTERM);
    assert_eq!(running.exit_code(), Some(137));
}

#[test]
fn a_worker_has_no_port() {
    assert_eq!(start("--port 8000", "true").exit_code(), Some(EXIT_USAGE));
}
