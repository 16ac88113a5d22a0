//! A server or worker behind npm, pnpm or Yarn gets one signal, whether or not that tool forwards signals.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;

use super::process_tree::{assert_graceful_stop, for_each, run};
use super::worker::WORKER;
use super::wrappers::{KINDS, run_counter};
use super::{Running, Service};
use crate::support::{kenger, skip};

/// These drop the signals that they catch. The machine's own npm is tested too.
const OLD_VERSIONS: [&str; 2] = ["9.9.4", "10.2.4"];

/// Dies of a second signal, and keeps its port for longer than every delay of `kenger run`.
const ONCE: &str = "
const server = require('net').createServer().listen(process.argv[2], '127.0.0.1', () => console.log('server listens'));
process.once('SIGTERM', () => setTimeout(() => server.close(() => console.log('server exits')), 4000));
";

/// Exits at the second signal. It reports each after a second, because two signals in a moment are one request.
const TWICE: &str = "
const server = require('net').createServer().listen(process.argv[2], '127.0.0.1', () => console.log('server listens'));
let count = 0;
process.on('SIGTERM', () => {
    count++;
    setTimeout(() => { console.log(`server has got ${count}`); if (count > 1) server.close(); }, 1000);
});
";

/// Runs its arguments as cross-env does.
const FORWARDER: &str = "
const child = require('child_process').spawn(process.argv[2], process.argv.slice(3), { stdio: 'inherit' });
process.on('SIGTERM', () => child.kill());
child.on('exit', code => process.exit(code ?? 1));
";

/// Stops npm's process group with SIGINT, as pm2 does.
const SUPERVISOR: &str = "
const child = require('child_process').spawn('npm', ['start'], { stdio: 'inherit', detached: true });
process.on('SIGTERM', () => process.kill(-child.pid, 'SIGINT'));
";

/// Closes its port at the signal, and runs until the file `stopped` exists.
const LINGERS: &str = "
const server = require('net').createServer().listen(process.argv[2], '127.0.0.1', () => console.log('server listens'));
process.on('SIGTERM', () => server.close());
setInterval(() => require('fs').existsSync('stopped') && process.exit(), 50);
";

/// Returns the directory with the program of this package and version.
fn install(name: &str, version: &str) -> Result<PathBuf, String> {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{version}"));
    fs::create_dir_all(&root).unwrap();
    let lock = File::create(root.join("lock")).unwrap();
    lock.lock().unwrap();

    let programs = root.join("node_modules/.bin");
    if !programs.join(name).exists() {
        let mut npm = Command::new("npm");
        npm.args(["install", "--no-save", "--no-audit", "--no-fund", "--prefix"]).arg(&root);
        let output =
            npm.arg(format!("{name}@{version}")).output().map_err(|error| format!("npm: {error}"))?;
        if !output.status.success() {
            return Err(format!(
                "cannot install {name} {version}: {}",
                String::from_utf8_lossy(&output.stderr)
            ));
        }
    }
    Ok(programs)
}

/// Runs the cases with each npm. `test` gets the value of `PATH`, and the case.
fn with_each_npm(name: &str, cases: &[&str], test: impl Fn(&str, &str) + Sync) {
    let own = std::env::var("PATH").unwrap();
    let old = OLD_VERSIONS.iter().map(|version| Ok(format!("{}:{own}", install("npm", version)?.display())));
    match old.chain([Ok(own.clone())]).collect::<Result<Vec<_>, String>>() {
        Ok(paths) => paths.iter().for_each(|path| for_each(cases, |case| test(path, case))),
        Err(reason) => skip(name, &reason),
    }
}

/// Gives the command a package whose script `start` is this one.
fn with_package(mut command: Command, service: &Service, path: &str, script: &str) -> Command {
    let package = serde_json::json!({ "scripts": { "start": script, "serve": "$SERVER" } });
    fs::write(service.directory.path().join("package.json"), package.to_string()).unwrap();

    command.current_dir(&service.directory).env("PATH", path);
    command.envs([
        ("npm_config_offline", "true"),
        ("npm_config_update_notifier", "false"),
        ("npm_config_cache", "cache"),
    ]);
    command
}

#[test]
fn a_server_receives_sigterm_once() {
    let scripts = [
        "$SERVER && true",
        "exec $SERVER",
        "npm run serve",
        "$SERVER; sleep 600",
        "trap 'kill $!' TERM; $SERVER 4 & wait; wait",
        "trap : TERM; $SERVER; true",
    ];
    with_each_npm("a_server_receives_sigterm_once", &scripts, |path, script| {
        let service = Service::new();
        let command = with_package(run(&service, &["npm", "start"]), &service, path, script);
        assert_graceful_stop(command, Signal::SIGTERM, Signal::SIGTERM);
    });
}

#[test]
fn a_server_receives_sigint_once() {
    let scripts = ["$SERVER && true", "exec $SERVER", "$SERVER & wait"];
    with_each_npm("a_server_receives_sigint_once", &scripts, |path, script| {
        let service = Service::new();
        let command = with_package(run(&service, &["npm", "start"]), &service, path, script);
        let received = if script.ends_with("wait") { Signal::SIGTERM } else { Signal::SIGINT };
        assert_graceful_stop(command, Signal::SIGINT, received);
    });
}

#[test]
fn a_handler_for_one_signal_completes_behind_a_thin_wrapper() {
    let wrappers = [
        "exec npm start",
        "cd . && npm start; true",
        "while true; do npm start; done",
        "exec node cross-env.js npm start",
        "exec timeout --foreground 600 npm start",
    ];
    with_each_npm("a_handler_for_one_signal_completes_behind_a_thin_wrapper", &wrappers, |path, wrapper| {
        let service = Service::new();
        fs::write(service.directory.path().join("once.js"), ONCE).unwrap();
        fs::write(service.directory.path().join("cross-env.js"), FORWARDER).unwrap();
        let script = format!("exec node once.js {}", service.port);
        let mut running =
            Running::start(with_package(run(&service, &["sh", "-c", wrapper]), &service, path, &script));

        running.line("server listens");
        running.signal(Signal::SIGTERM);
        running.line("server exits");
        assert_eq!(running.exit_code(), Some(if wrapper.starts_with("exec") { 0 } else { 143 }));
    });
}

#[test]
fn a_supervisor_above_npm_stops_the_server_in_its_own_way() {
    let supervisors = ["exec node supervisor.js"];
    with_each_npm(
        "a_supervisor_above_npm_stops_the_server_in_its_own_way",
        &supervisors,
        |path, supervisor| {
            let service = Service::new();
            fs::write(service.directory.path().join("supervisor.js"), SUPERVISOR).unwrap();
            let command =
                with_package(run(&service, &["sh", "-c", supervisor]), &service, path, "$SERVER && true");
            let mut running = Running::start(command);

            running.line("server listens");
            running.signal(Signal::SIGTERM);
            assert_eq!(running.line("server exits"), "server exits after SIGINT");
            assert_eq!(running.exit_code(), Some(0));
        },
    );
}

#[test]
fn a_trap_above_npm_runs() {
    let wrappers = ["trap 'kill $!; exit 7' TERM; npm start & wait"];
    with_each_npm("a_trap_above_npm_runs", &wrappers, |path, wrapper| {
        let service = Service::new();
        let command = with_package(run(&service, &["sh", "-c", wrapper]), &service, path, "$SERVER && true");
        let mut running = Running::start(command);

        running.line("server listens");
        running.signal(Signal::SIGTERM);
        assert_eq!(running.line("server exits"), "server exits after SIGTERM");
        assert_eq!(running.exit_code(), Some(7));
    });
}

#[test]
fn a_wrapper_between_two_npms_does_not_wait_for_the_server() {
    // As concurrently does, it has more to stop than the server.
    let scripts = ["sh -c 'trap \"echo wrapper stops; exit\" TERM; npm run serve & wait'; true"];
    with_each_npm("a_wrapper_between_two_npms_does_not_wait_for_the_server", &scripts, |path, script| {
        let service = Service::new();
        fs::write(service.directory.path().join("lingers.js"), LINGERS).unwrap();
        let mut command = with_package(run(&service, &["npm", "start"]), &service, path, script);
        command.env("SERVER", format!("node lingers.js {}", service.port));
        let mut running = Running::start(command);

        running.line("server listens");
        running.signal(Signal::SIGTERM);
        running.line("wrapper stops");
        service.create("stopped");
        assert_eq!(running.exit_code(), Some(143));
    });
}

#[test]
fn a_script_does_not_go_on_to_its_next_command() {
    let scripts = ["$SERVER && touch next", "while true; do $SERVER; touch next; done"];
    with_each_npm("a_script_does_not_go_on_to_its_next_command", &scripts, |path, script| {
        let service = Service::new();
        let command = with_package(run(&service, &["npm", "start"]), &service, path, script);
        assert_graceful_stop(command, Signal::SIGTERM, Signal::SIGTERM);
        assert!(!service.directory.path().join("next").exists());
    });
}

#[test]
fn a_second_request_reaches_the_server_once() {
    with_each_npm("a_second_request_reaches_the_server_once", &["exec node twice.js"], |path, script| {
        let service = Service::new();
        fs::write(service.directory.path().join("twice.js"), TWICE).unwrap();
        let script = format!("{script} {}", service.port);
        let mut running =
            Running::start(with_package(run(&service, &["npm", "start"]), &service, path, &script));

        running.line("server listens");
        for expected in ["server has got 1", "server has got 2"] {
            running.signal(Signal::SIGTERM);
            assert_eq!(running.line("server has got"), expected);
        }
        assert_eq!(running.exit_code(), Some(0));
    });
}

#[test]
fn a_worker_receives_sigterm_once_and_its_job_none() {
    let scripts = ["python3 -c \"$CODE\"; true", "exec python3 -c \"$CODE\""];
    with_each_npm("a_worker_receives_sigterm_once_and_its_job_none", &scripts, |path, script| {
        let service = Service::new();
        let mut command = kenger();
        command.args("run --ns demo --worker jobs --registry 127.0.0.1:1 --drain 1m -- npm start".split(' '));
        command.env("CODE", WORKER);
        let mut running = Running::start(with_package(command, &service, path, script));

        running.line("working");
        running.signal(Signal::SIGTERM);
        assert_eq!(running.line("finished"), "finished with 0 after 1 signal");
        assert_eq!(running.exit_code(), Some(if script.starts_with("exec") { 0 } else { 143 }));
    });
}

#[test]
fn a_script_that_has_not_started_its_server_is_stopped() {
    let scripts = ["echo built $((1 + 1)); sleep 600; $SERVER"];
    with_each_npm("a_script_that_has_not_started_its_server_is_stopped", &scripts, |path, script| {
        let service = Service::new();
        let mut running =
            Running::start(with_package(run(&service, &["npm", "start"]), &service, path, script));
        running.line("built 2");
        running.signal(Signal::SIGTERM);
        assert_eq!(running.exit_code(), Some(143));
    });
}

#[test]
fn pnpm_and_yarn_let_a_program_finish_after_one_signal() {
    for (name, version) in [("pnpm", "10.34.11"), ("pnpm", "12.31.0"), ("yarn", "1.22.22")] {
        let path = match install(name, version) {
            Ok(programs) => format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()),
            Err(reason) => return skip("pnpm_and_yarn_let_a_program_finish_after_one_signal", &reason),
        };
        for_each(&["$PROGRAM; true", "exec $PROGRAM"], |script| {
            for kind in KINDS {
                let service = Service::new();
                let package = serde_json::json!({ "scripts": { "start": script } });
                fs::write(service.directory.path().join("package.json"), package.to_string()).unwrap();

                let mut command = run_counter(&service, kind, &format!("exec {name} start"));
                command.env("PATH", &path).env("XDG_DATA_HOME", service.directory.path());
                let mut running = Running::start(command);
                running.line("program runs");
                running.signal(Signal::SIGTERM);
                let received = running.line("program got");
                assert_eq!(received, "program got SIGTERM, its child 0", "{kind} of {name} {version}");
                running.exit_code();
            }
        });
    }
}
