//! Signals and exit codes.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::support::{EXIT_IO, EXIT_UNAVAILABLE, Member, PATIENCE, kenger, text};

#[test]
fn a_member_stops_at_sigterm_and_sigint() {
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        let mut member = Member::start();
        for token in ["geheim-a", "geheim-b"] {
            assert_eq!(member.get("/api/upstream/sync", token), 200);
        }
        assert_eq!(member.get("/api/upstream/sync", "falsch"), 401);
        member.signal(signal);
        member.line("\"stopped\"");
        assert_eq!(member.exit_code(), Some(0), "{signal}");
    }
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the test passes the time after which a signal is a new request"
)]
fn a_second_signal_ends_a_member_at_once() {
    let mut member = Member::start();
    // An unfinished request delays the stop.
    let mut stream = std::net::TcpStream::connect(&member.api).unwrap();
    let head = "POST /api/upstream/heartbeat HTTP/1.1\r\nHost: x\r\nX-API-Token: geheim-a\r\nContent-Length: 9\r\n\r\n{";
    std::io::Write::write_all(&mut stream, head.as_bytes()).unwrap();
    assert_eq!(member.get("/healthz", "geheim-a"), 200);
    stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    assert!(stream.read(&mut [0; 1]).is_err(), "the member waits for the rest");
    // Two signals in a moment are one request: `timeout` signals the process and its group.
    // These two differ, because equal ones could be merged.
    member.signal(Signal::SIGTERM);
    member.signal(Signal::SIGINT);
    member.line("\"stopping\"");
    std::thread::sleep(Duration::from_millis(300));
    assert!(member.child.try_wait().unwrap().is_none(), "ended without finishing the request");
    member.signal(Signal::SIGTERM);
    assert_eq!(member.exit_code(), Some(130));
}

#[test]
fn other_signals_and_a_closed_log_do_not_stop_a_member() {
    let mut member = Member::start();
    for (signal, name) in
        [(Signal::SIGHUP, "SIGHUP"), (Signal::SIGUSR1, "SIGUSR1"), (Signal::SIGUSR2, "SIGUSR2")]
    {
        member.signal(signal);
        member.line(name);
    }
    // From now on the member cannot write its log.
    member.close_log();
    for _ in 0..3 {
        member.signal(Signal::SIGUSR1);
        assert_eq!(member.get("/api/upstream/sync", "geheim-a"), 200);
    }
    member.signal(Signal::SIGTERM);
    assert_eq!(member.exit_code(), Some(0));
}

#[test]
fn sighup_reloads_tokens_and_ignores_an_invalid_file() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("kenger.toml");
    let write = |token: &str, more: &str| {
        let tokens = format!("[[tokens]]\nname = \"ci\"\nrole = \"admin\"\ntoken = \"{token}\"\n");
        std::fs::write(&file, format!("{more}\n{tokens}")).unwrap();
    };
    write("geheim-old", "");
    let member = Member::start_with(&mut kenger(), |command| {
        command.arg("--config").arg(&file);
    });
    let statuses = || ["geheim-old", "geheim-new"].map(|token| member.get("/api/upstream/node/list", token));
    let mut watch = TcpStream::connect(&member.api).unwrap();
    let head =
        "GET /api/upstream/watch HTTP/1.1\r\nHost: x\r\nX-API-Token: geheim-old\r\nConnection: close\r\n\r\n";
    watch.write_all(head.as_bytes()).unwrap();
    assert_eq!(statuses(), [200, 401]);

    write("geheim-new", "node_ttl = \"soon\"");
    member.signal(Signal::SIGHUP);
    assert!(member.line("nothing is changed").contains("node_ttl"));
    assert_eq!(statuses(), [200, 401]);

    write("geheim-new", "node_ttl = \"20s\"\nregister_nodes_max = 5");
    member.signal(Signal::SIGHUP);
    assert!(member.line("a restart is needed").contains("values of node_ttl\""));
    assert_eq!(statuses(), [401, 200]);
    let mut events = String::new();
    watch.set_read_timeout(Some(PATIENCE)).unwrap();
    watch.read_to_string(&mut events).unwrap_or_default();
    assert!(events.contains("the token was changed"), "{events}");
}

#[test]
fn a_port_in_use_is_reported_before_the_data_directory_is_created() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let directory = TempDir::new().unwrap();
    let data_dir = directory.path().join("data");
    for (taken, free) in [("--listen-api", "--listen-peer"), ("--listen-peer", "--listen-api")] {
        let output = kenger()
            .args(["serve", "--token", "geheim-token", taken, &address, free, "127.0.0.1:0", "--data-dir"])
            .arg(&data_dir)
            .output()
            .unwrap();
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(EXIT_UNAVAILABLE), "{error}");
        let setting = taken.trim_start_matches("--").replace('-', "_");
        assert!(error.contains(&format!("cannot listen on {address} ({setting})")), "{error}");
        assert!(!data_dir.exists());
    }
}

#[test]
fn an_unusable_data_directory_has_exit_code_74() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "not a directory").unwrap();
    let output = kenger()
        .args([
            "serve",
            "--token",
            "geheim-token",
            "--listen-api",
            "127.0.0.1:0",
            "--listen-peer",
            "127.0.0.1:0",
        ])
        .arg("--data-dir")
        .arg(&file)
        .output()
        .unwrap();
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(EXIT_IO), "{error}");
    assert!(error.contains(&*file.to_string_lossy()), "{error}");
}
