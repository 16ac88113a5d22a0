//! A program gets one signal, whatever its wrappers do with theirs. `wrapper.py` stands in for them.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use nix::sys::signal::Signal;

use super::process_tree::for_each;
use super::{Running, Service};
use crate::support::{kenger, text};

const ONE_SIGTERM: &str = "program got SIGTERM, its child 0";
pub(super) const KINDS: [&str; 2] = ["server", "worker"];

/// Returns `kenger run` with a script, in which `$PROGRAM` starts `counter.py` as one of the [`KINDS`].
pub(super) fn run_counter(service: &Service, kind: &str, script: &str) -> Command {
    fs::write(service.directory.path().join("counter.py"), include_str!("counter.py")).unwrap();
    let (flags, port) = match kind {
        "server" => (format!("--port {}", service.port), service.port.to_string()),
        _ => ("--worker jobs --drain 1m".to_owned(), String::new()),
    };

    let mut command = kenger();
    command.args(format!("run --ns demo --registry 127.0.0.1:1 {flags} -- sh -c").split(' ')).arg(script);
    command.current_dir(&service.directory).env("PROGRAM", format!("python3 counter.py {port}"));
    command
}

/// As [`run_counter`]. `$LAUNCHER MODE` starts `wrapper.py`, and `$PNPM MODE` does so under the name of a package manager.
fn start(service: &Service, kind: &str, script: &str) -> Running {
    let directory = service.directory.path();
    let python = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().unwrap();
    symlink(text(&python.stdout).trim(), directory.join("pnpm")).unwrap();
    fs::write(directory.join("wrapper.py"), include_str!("wrapper.py")).unwrap();

    let mut command = run_counter(service, kind, script);
    command.env("LAUNCHER", "python3 wrapper.py").env("PNPM", "./pnpm wrapper.py");
    let running = Running::start(command);
    running.line("program runs");
    running
}

fn assert_received(scripts: &[&str], sent: Signal, expected: &str) {
    for_each(scripts, |script| {
        for_each(&KINDS, |kind| {
            let service = Service::new();
            let mut running = start(&service, kind, script);
            running.signal(sent);
            assert_eq!(running.line("program got"), expected, "{script}");
            running.exit_code();
            assert!(!service.directory.path().join("next").exists(), "{script}");
        });
    });
}

#[test]
fn a_program_behind_a_package_manager_gets_one_sigterm() {
    let scripts = [
        // pnpm 10 with a pinned version, pnpm 12, and Yarn 1.
        "exec $PNPM drop $PNPM drop sh -c '$PROGRAM; touch next'",
        "exec $PNPM group sh -c '$PROGRAM; touch next'",
        "exec $PNPM leave $PROGRAM",
    ];
    assert_received(&scripts, Signal::SIGTERM, ONE_SIGTERM);
}

#[test]
fn a_program_behind_a_launcher_gets_one_sigterm() {
    let scripts = [
        "exec $LAUNCHER group $PROGRAM",
        "exec $LAUNCHER group sh -c '$PROGRAM; touch next'",
        "exec $LAUNCHER drop $LAUNCHER leave $PROGRAM",
    ];
    assert_received(&scripts, Signal::SIGTERM, ONE_SIGTERM);
}

#[test]
fn a_program_behind_a_trap_gets_one_sigterm() {
    let scripts = [
        "trap 'kill $!' TERM; $PROGRAM & wait",
        "trap 'kill $!' TERM; $PNPM leave $PROGRAM & wait",
        "trap exit TERM; $PROGRAM & wait",
    ];
    assert_received(&scripts, Signal::SIGTERM, ONE_SIGTERM);
}

#[test]
fn sigint_reaches_the_program_and_its_child_as_in_a_terminal() {
    let scripts = [
        // `dumb-init npm start`.
        "exec $LAUNCHER group $PNPM drop sh -c '$PROGRAM; touch next'",
        "$PROGRAM; touch next",
        "trap exit INT TERM; $PROGRAM; touch next",
    ];
    assert_received(&scripts, Signal::SIGINT, "program got SIGINT, its child 1");
}

#[test]
fn a_wrapper_can_translate_the_signal() {
    let scripts = ["exec $LAUNCHER --quit $PROGRAM", "trap 'kill -QUIT $!' TERM; $PROGRAM & wait; wait"];
    assert_received(&scripts, Signal::SIGTERM, "program got SIGQUIT, its child 0");
}

#[test]
fn a_parent_that_pauses_with_its_shell_is_continued() {
    // As `su` and `runuser` do.
    let parent = "import os, signal, subprocess, sys
child = subprocess.Popen(sys.argv[1:]).pid
while os.WIFSTOPPED(os.waitpid(child, os.WUNTRACED)[1]):
    os.kill(os.getpid(), signal.SIGSTOP)
    os.kill(child, signal.SIGCONT)";
    let service = Service::new();
    fs::write(service.directory.path().join("parent.py"), parent).unwrap();
    let mut running = start(&service, "server", "exec python3 parent.py sh -c '$PROGRAM; touch next'");

    running.signal(Signal::SIGTERM);
    assert_eq!(running.line("program got"), ONE_SIGTERM);
    assert!(running.exit_code().is_some());
}

#[test]
fn the_trap_of_a_script_with_job_control_runs() {
    let script = r#"exec bash -c 'set -m; trap "kill %1; touch trapped; wait" TERM; $PROGRAM & wait $!'"#;
    let service = Service::new();
    let mut running = start(&service, "server", script);

    running.signal(Signal::SIGTERM);
    // Its job cannot be told from a command that defers the trap, so a slow one gets a second signal.
    assert!(running.line("program got").starts_with("program got SIGTERM"));
    running.exit_code();
    assert!(service.directory.path().join("trapped").exists());
}

#[test]
fn a_script_that_reads_the_output_keeps_reading() {
    // More than a pipe holds.
    let worker = "import signal, sys, time
def stop(*_):
    print(('x' * 99 + chr(10)) * 2000, flush=True)
    sys.exit('program saved')
signal.signal(signal.SIGTERM, stop)
print('program runs', file=sys.stderr)
time.sleep(60)";
    let service = Service::new();
    fs::write(service.directory.path().join("verbose.py"), worker).unwrap();
    let script = "exec bash -c 'while read -r line; do :; done < <(exec python3 verbose.py)'";
    let mut running = start(&service, "worker", script);

    running.signal(Signal::SIGTERM);
    running.line("program saved");
    assert!(running.exit_code().is_some());
}

#[test]
fn a_consumer_that_feeds_its_command_is_the_program() {
    let consumer = "import signal, subprocess, sys
signal.signal(signal.SIGTERM, lambda *_: job.send_signal(signal.SIGQUIT))
job = subprocess.Popen(sys.argv[1:], stdin=subprocess.PIPE)
job.wait()";
    let service = Service::new();
    fs::write(service.directory.path().join("consumer.py"), consumer).unwrap();
    let mut running = start(&service, "worker", "exec python3 consumer.py $PROGRAM");

    running.signal(Signal::SIGTERM);
    assert_eq!(running.line("program got"), "program got SIGQUIT, its child 0");
    assert_eq!(running.exit_code(), Some(0));
}

#[test]
fn a_launcher_that_restarts_its_program_is_stopped() {
    let service = Service::new();
    let mut running = start(&service, "server", "exec $LAUNCHER restart $PROGRAM");
    running.signal(Signal::SIGTERM);
    assert_eq!(running.line("program got"), ONE_SIGTERM);
    assert!(running.exit_code().is_some());
}

#[test]
fn the_request_to_end_a_drain_is_no_second_signal() {
    let service = Service::new();
    let mut running = start(&service, "server", "exec $PROGRAM");
    running.signal(Signal::SIGTERM);
    running.line("sent SIGTERM");
    running.signal(Signal::SIGURG);
    assert_eq!(running.line("program got"), ONE_SIGTERM);
    assert_eq!(running.exit_code(), Some(0));
}
