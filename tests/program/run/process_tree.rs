//! `kenger run` stops the whole process tree, and each server receives one signal.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::thread;

use kenger_harness::python;
use nix::sys::signal::{SigHandler, Signal, signal};

use super::{Running, Service};
use crate::support::{kenger, skip};

const GRACEFUL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/run/graceful.py");

/// Returns `kenger run` without a registry. In shell scripts, `$SERVER` starts `graceful.py`.
pub(super) fn run(service: &Service, program: &[&str]) -> Command {
    let port = service.port.to_string();
    std::fs::copy(GRACEFUL, service.directory.path().join("graceful.py")).unwrap();

    let mut command = kenger();
    command.args(["run", "--ns", "demo", "--port", &port, "--registry", "127.0.0.1:1", "--"]).args(program);
    command.current_dir(&service.directory).env("SERVER", format!("python3 graceful.py {port}"));
    command
}

pub(super) fn assert_graceful_stop(command: Command, sent: Signal, received: Signal) {
    let mut running = Running::start(command);
    running.line("server listens");
    // A reload reaches the server, and the wrapper survives it.
    running.signal(Signal::SIGHUP);
    running.line("server reloads");

    running.signal(sent);
    assert_eq!(running.line("server exits"), format!("server exits after {received}"));
    running.exit_code();
}

/// Runs the cases concurrently, because they mostly wait. A failure shows the case as the name of its thread.
pub(super) fn for_each(cases: &[&str], test: impl Fn(&str) + Sync) {
    thread::scope(|scope| {
        for case in cases {
            thread::Builder::new().name((*case).to_owned()).spawn_scoped(scope, || test(case)).unwrap();
        }
    });
}

#[test]
fn a_server_behind_a_wrapper_receives_sigterm_once() {
    let scripts = [
        // Wrappers that do not forward the signal.
        "true && $SERVER && sleep 60",
        "sh -c '$SERVER; true'; true",
        "while true; do $SERVER; done",
        "setsid $SERVER; true",
        "$SERVER | cat",
        "trap 'echo cleanup' TERM; $SERVER; true",
        "trap '' TERM; $SERVER; true",
        "trap exit TERM; $SERVER & wait",
        // Wrappers that do, with a cleanup that outlasts every delay of `kenger run`.
        "trap 'kill $!' TERM; $SERVER 4 & wait; wait",
        "trap 'kill $!' TERM; $SERVER 4 & wait",
        "trap 'trap - TERM; kill 0' TERM; $SERVER 4 & wait",
    ];
    for_each(&scripts, |script| {
        assert_graceful_stop(run(&Service::new(), &["sh", "-c", script]), Signal::SIGTERM, Signal::SIGTERM);
    });
}

#[test]
fn a_server_behind_a_trap_is_stopped_if_kenger_run_is_a_background_job() {
    let service = Service::new();
    let mut command = run(&service, &["sh", "-c", "trap 'echo cleanup' TERM; $SERVER; true"]);
    // SAFETY: `signal` is safe between fork and exec.
    unsafe {
        command.pre_exec(|| Ok(signal(Signal::SIGINT, SigHandler::SigIgn).map(drop)?));
    }
    assert_graceful_stop(command, Signal::SIGTERM, Signal::SIGTERM);
}

#[test]
fn sigint_also_stops_background_jobs_which_ignore_it() {
    for_each(&["$SERVER 4; true", "$SERVER 0 & wait"], |script| {
        let received = if script.contains('&') { Signal::SIGTERM } else { Signal::SIGINT };
        assert_graceful_stop(run(&Service::new(), &["sh", "-c", script]), Signal::SIGINT, received);
    });
}

#[test]
fn gunicorn_behind_a_shell_finishes_its_request_before_kenger_run_exits() {
    let python = match python() {
        Ok(python) => python,
        Err(reason) => {
            return skip("gunicorn_behind_a_shell_finishes_its_request_before_kenger_run_exits", &reason);
        }
    };
    let service = Service::new();
    let app = "\
import os, time
def app(request, respond):
    print('request begins', flush=True)
    while not os.path.exists('stopping'): time.sleep(0.05)
    time.sleep(2)
    open('finished', 'w').close()
    respond('200 OK', [])
    return []
";
    std::fs::write(service.directory.path().join("slow.py"), app).unwrap();
    let script = format!("\"$PYTHON\" -m gunicorn --bind 127.0.0.1:{} slow:app; true", service.port);
    let mut command = run(&service, &["sh", "-c", &script]);
    // The readiness probe is the request.
    command
        .env("KENGER_REGISTRY_HEALTH_PATH", "/")
        .env("PYTHON", python)
        .env("HOME", service.directory.path());

    let mut running = Running::start(command);
    running.line("request begins");
    running.signal(Signal::SIGTERM);
    running.line("Handling signal: term");
    service.create("stopping");
    assert_eq!(running.exit_code(), Some(128 + 15));
    assert!(service.directory.path().join("finished").exists());
    running.line("Shutting down: Master");
}

#[test]
fn processes_that_outlive_the_program_are_stopped() {
    let service = Service::new();
    let script = "$SERVER 0 & until test -e crash; do sleep 0.1; done; exit 3";
    let mut running = Running::start(run(&service, &["sh", "-c", script]));
    running.line("server listens");
    service.create("crash");
    running.line("server exits after SIGTERM");
    assert_eq!(running.exit_code(), Some(3));
}

#[test]
fn a_helper_process_is_stopped_after_the_server() {
    let service = Service::new();
    let mut running = Running::start(run(&service, &["sh", "-c", "sleep 60 & $SERVER; true"]));
    running.line("server listens");
    running.signal(Signal::SIGTERM);
    running.line("server exits");
    assert!(running.line("sleep").contains("sent SIGTERM"));
    running.exit_code();
}
