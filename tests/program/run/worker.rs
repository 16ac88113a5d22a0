//! `kenger run --worker` lets a job finish, whatever has started its worker, and reports crashes.

use nix::sys::signal::Signal;

use super::Running;
use super::process_tree::for_each;
use crate::support::{Cluster, EXIT_USAGE, TOKEN, eventually, kenger};

/// Its job is a child that handles SIGTERM, below a shell with a trap. It outlasts every delay of `kenger run`.
pub(super) const WORKER: &str = r#"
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_short_runs_are_crashes_and_recycling_is_not() {
    const FAILS: &str = "echo 'no queue' >&2";
    let registry = Cluster::start(1).await;
    let directory = tempfile::tempdir().unwrap();
    let run = |flags: &str, script: &str| {
        let mut command = kenger();
        command
            .args(format!("run --ns demo {flags} -- sh -c").split(' '))
            .arg(script)
            .env("TMPDIR", directory.path());
        command.env("KENGER_ENDPOINTS", registry.endpoints().join(",")).env("KENGER_TOKEN", TOKEN);
        Running::start(command).exit_code().unwrap()
    };
    let state = async || registry.json("rollout status demo").await["rollouts"][0]["state"].clone();
    registry.json("node register demo 127.0.0.1:1 --static --meta version=v1").await;
    registry.json("rollout start demo --to v2 --manual").await;

    let canary = |script| run("--worker jobs --version v2", script);
    assert_eq!([FAILS, FAILS, "sleep 5", FAILS, FAILS].map(canary), [0; 5]);
    assert_eq!(state().await, "waiting");
    assert_eq!(canary(FAILS), 70);
    assert_eq!(state().await, "rolled_back");

    for (flags, codes) in [
        ("--port auto --version v1", [0; 5]),
        ("--port auto --version v1 --exit-when-lost", [0, 0, 70, 70, 70]),
        ("--worker jobs --version v1", [0, 0, 70, 70, 70]),
    ] {
        assert_eq!([FAILS; 5].map(|script| run(flags, script)), codes, "{flags}");
    }
    eventually("it is a problem", async || {
        registry.ctl("cluster status").await.1.contains("demo v1 is in a crash loop: its worker jobs")
    })
    .await;
}
