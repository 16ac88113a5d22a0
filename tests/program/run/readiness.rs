//! `kenger run` probes the program at the address and the path that gateways will use.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use kenger_harness::free_ip;
use nix::sys::signal::Signal;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::{Running, Service, nodes, run_script};
use crate::support::{Cluster, PATIENCE, skip, text};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/run/readiness.py");
const ONE_PORT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/run/one_port.py");

/// Returns `kenger run` with a server that listens on `host`.
fn run(service: &Service, registry: &Cluster, host: &str) -> Command {
    let mut command = service.run(registry);
    command.args(["--", "python3", SERVER, host, &service.port.to_string()]).current_dir(&service.directory);
    command
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_final_status_at_the_health_path_of_the_namespace_decides() {
    let registry = Cluster::start(1).await;
    registry.json("ns add demo --health-path /ready").await;
    let service = Service::new();
    let running = Running::start(run(&service, &registry, "127.0.0.1"));
    running.line("/ready responds with 503");
    assert_eq!(nodes(&registry).await.len(), 0);

    service.create("ready");
    running.line("registered");
    assert!(nodes(&registry).await[0]["health_path"].is_null(), "the node follows its namespace");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_probe_follows_the_policy_of_the_namespace() {
    let registry = Cluster::start(1).await;
    registry.json("ns add demo").await;
    registry.json("policy set demo --health-statuses 204").await;
    let service = Service::new();
    let running = Running::start(run(&service, &registry, "127.0.0.1"));
    running.line("/api/status responds with 404");
    assert_eq!(nodes(&registry).await.len(), 0);

    registry.json("policy set demo --health-host shop.example").await;
    running.line("registered");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_program_and_the_registry_may_use_different_ip_versions() {
    // Stands for `localhost`, which resolves to ::1 first on many machines.
    let Ok(ipv6) = TcpListener::bind("[::1]:0").await else {
        return skip("the_program_and_the_registry_may_use_different_ip_versions", "no IPv6 loopback");
    };
    let registry = Cluster::start(1).await;
    let service = Service::new();
    let mut command = run(&service, &registry, "127.0.0.1");
    command.env("KENGER_ENDPOINTS", ipv6.local_addr().unwrap().to_string());

    let member = registry.endpoints()[0].trim_start_matches("http://").to_owned();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = ipv6.accept().await {
            let mut member = TcpStream::connect(&member).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut member).await });
        }
    });

    let running = Running::start(command);
    running.line("registered");
    assert_eq!(nodes(&registry).await[0]["host"], "127.0.0.1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_the_probe_nor_the_token_goes_to_a_proxy() {
    let registry = Cluster::start(1).await;
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    let url = format!("http://{}", proxy.local_addr().unwrap());
    let service = Service::new();
    let mut command = run(&service, &registry, "127.0.0.1");
    command.envs(["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"].map(|name| (name, &url)));
    command.env_remove("no_proxy").env_remove("NO_PROXY");

    Running::start(command).line("registered");
    assert!(proxy.accept().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_activated_program_is_registered_until_it_exits() {
    let systemd = "\
import os, socket, sys
listener = socket.create_server(('127.0.0.1', int(sys.argv[1])))
os.set_inheritable(os.dup2(listener.fileno(), 3), True)
os.environ.update(LISTEN_FDS='1', LISTEN_PID=str(os.getpid()))
os.execv(sys.argv[2], sys.argv[2:])
";
    let registry = Cluster::start(1).await;
    let service = Service::new();
    let run = service.run(&registry);
    let mut command = Command::new("python3");
    command.args(["-c", systemd, &service.port.to_string()]).arg(run.get_program()).args(run.get_args());
    command.args(["--", "python3", SERVER]);
    command.envs(run.get_envs().filter_map(|(name, value)| Some((name, value?))));

    let mut running = Running::start(command);
    running.line("registered");
    service.end().await;
    assert_eq!(running.exit_code(), Some(0));
    assert_eq!(nodes(&registry).await.len(), 0);
}

#[test]
fn listen_pid_of_another_process_is_unchanged() {
    let output = run_script("echo $LISTEN_PID").env("LISTEN_PID", "1").output().unwrap();
    assert_eq!(text(&output.stdout), "1\n");
}

/// Starts the server with `--notify`, and returns the socket on which systemd would listen.
fn start_notifying(service: &Service, registry: &Cluster, flags: &str) -> (Running, UnixDatagram) {
    let path = service.directory.path().join("notify");
    let supervisor = UnixDatagram::bind(&path).unwrap();
    supervisor.set_read_timeout(Some(PATIENCE)).unwrap();

    let mut command = service.run(registry);
    command.arg("--notify").args(flags.split_whitespace()).env("NOTIFY_SOCKET", path);
    command
        .args(["--", "python3", SERVER, "127.0.0.1", &service.port.to_string()])
        .current_dir(&service.directory);
    (Running::start(command), supervisor)
}

fn next_message(supervisor: &UnixDatagram) -> String {
    let mut message = [0; 4_096];
    let length = supervisor.recv(&mut message).unwrap();
    text(&message[..length])
}

fn next_readiness(supervisor: &UnixDatagram) -> String {
    let mut messages = (0..20).map(|_| next_message(supervisor));
    messages.find(|message| message.starts_with("READY=1")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_program_is_ready_while_no_member_runs_and_registers_later() {
    let mut registry = Cluster::start(1).await;
    registry.kill(1);
    let services = [Service::new(), Service::new()];
    let with_own_path = start_notifying(&services[0], &registry, "--health-path /ready");
    let with_path_of_namespace = start_notifying(&services[1], &registry, "");

    // An unhealthy program is not ready.
    loop {
        let message = next_message(&with_own_path.1);
        assert!(message.starts_with("STATUS="), "{message}");
        if message.contains("responds with 503") {
            break;
        }
    }
    services[0].create("ready");

    let supervisors = [&with_own_path.1, &with_path_of_namespace.1];
    for supervisor in supervisors {
        let message = next_readiness(supervisor);
        assert!(message.starts_with("READY=1\nERRNO=107\nSTATUS=not registered: "), "{message}");
    }
    registry.start_member(1);
    for supervisor in supervisors {
        assert_eq!(next_readiness(supervisor), "READY=1\nERRNO=0\nSTATUS=");
    }
    assert_eq!(nodes(&registry).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_minute_listening_is_enough_only_if_the_policy_is_unknown() {
    let available = Cluster::start(1).await;
    let mut unavailable = Cluster::start(1).await;
    unavailable.kill(1);
    let services = [Service::new(), Service::new()];

    let (_checked, with_policy) = start_notifying(&services[0], &available, "--health-path /ready");
    while !next_message(&with_policy).contains("responds with 503") {}

    let (_guessed, without_policy) = start_notifying(&services[1], &unavailable, "--health-path /ready");
    without_policy.set_read_timeout(Some(2 * PATIENCE)).unwrap();
    let message = next_readiness(&without_policy);
    assert!(message.starts_with("READY=1\nERRNO=107\n"), "{message}");

    // This one has waited longer.
    with_policy.set_nonblocking(true).unwrap();
    let mut message = [0; 4_096];
    while let Ok(length) = with_policy.recv(&mut message) {
        assert!(message.starts_with(b"STATUS="), "{}", text(&message[..length]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_program_is_ready_if_its_token_is_rejected() {
    let (registry, service) = (Cluster::start(1).await, Service::new());
    let (_running, supervisor) = start_notifying(&service, &registry, "--token expired");
    assert!(next_readiness(&supervisor).contains("ERRNO=107"));
}

#[test]
fn waiting_for_a_port_in_the_ephemeral_range_leaves_it_to_the_program() {
    let with_one_port = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "python3", ONE_PORT, "50000"]);
        command
    };
    if !with_one_port().arg("true").status().is_ok_and(|status| status.success()) {
        return skip("waiting for an ephemeral port", "no user namespaces");
    }

    // Each attempt gets the program's port. With a supervisor, there are health checks even without a registry.
    let directory = tempfile::tempdir().unwrap();
    let supervisor = directory.path().join("notify");
    let _socket = UnixDatagram::bind(&supervisor).unwrap();
    let late_server = "\
import os, socket, time
while not os.path.exists('listen'): time.sleep(0.05)
socket.create_server(('', 50000))
exit(42)
";
    let mut command = with_one_port();
    command.arg(kenger_harness::kenger()).args([
        "run",
        "--ns",
        "web",
        "--host",
        "127.0.0.1",
        "--port",
        "50000",
    ]);
    command.args(["--", "python3", "-c", late_server]).env("NOTIFY_SOCKET", &supervisor);
    command.env("KENGER_ENDPOINTS", "192.0.2.1:5000").env("KENGER_TOKEN", "token").current_dir(&directory);

    let mut running = Running::start(command);
    running.line("waiting to register");
    std::fs::write(directory.path().join("listen"), "").unwrap();
    assert_eq!(running.exit_code(), Some(42));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_name_is_registered_if_the_program_is_bound_to_it_or_to_loopback() {
    let unshare = ["--map-root-user", "--mount", "sh", "-ec"];
    if !Command::new("unshare").args(unshare).arg("true").status().is_ok_and(|status| status.success()) {
        return skip(
            "a_host_name_is_registered_if_the_program_is_bound_to_it_or_to_loopback",
            "no user namespaces",
        );
    }
    let registry = Cluster::start(1).await;

    for bound in ["app.localhost", "127.0.0.1"] {
        let service = Service::new();
        let hosts = format!("{} app.localhost\n", free_ip());
        std::fs::write(service.directory.path().join("hosts"), hosts).unwrap();
        let mut run = run(&service, &registry, bound);
        run.env("KENGER_REGISTRY_HOST", "app.localhost");
        let mut command = Command::new("unshare");
        command.args(unshare).arg(r#"mount --bind hosts /etc/hosts; exec "$0" "$@""#);
        command.arg(run.get_program()).args(run.get_args()).current_dir(&service.directory);
        command.envs(run.get_envs().filter_map(|(name, value)| Some((name, value?))));

        let mut running = Running::start(command);
        running.line(" registered");
        assert_eq!(nodes(&registry).await[0]["host"], "app.localhost", "{bound}");
        running.signal(Signal::SIGTERM);
        running.exit_code();
        assert_eq!(nodes(&registry).await.len(), 0);
    }
}
