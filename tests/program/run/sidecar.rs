//! Tests `kenger run --sidecar`. `xtask/tests/docker` has the cases that need containers.

use std::process::Command;

use nix::sys::signal::Signal;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{Running, Service, nodes};
use crate::gateway::{Gateway, add_service, serves};
use crate::support::{Cluster, EXIT_USAGE, eventually, free_address, kenger, text};

#[test]
fn a_missing_program_and_settings_that_need_one_are_rejected() {
    let sidecar = "--sidecar --host 127.0.0.1 --port 1";
    for (flags, expected) in [
        ("--port 1", "PROGRAM is missing"),
        ("--host 127.0.0.1 --port 1 --", "PROGRAM is missing"),
        ("--sidecar --port 1", "host: a sidecar"),
        ("--sidecar --host 127.0.0.1 --port auto", "port: a sidecar"),
        ("--sidecar --host 127.0.0.1 --port 1-2", "port: a sidecar"),
        (&format!("{sidecar} -- true"), "starts no program"),
        (&format!("{sidecar} --drain-max 1m"), "--drain-max"),
        (&format!("{sidecar} --hang-timeout 1m"), "--hang-timeout"),
        (&format!("{sidecar} --exit-when-lost --check"), "--exit-when-lost"),
        (&format!("{sidecar} --lost-exit-code 3"), "--lost-exit-code"),
    ] {
        let output = kenger().args(["run", "--ns", "demo"]).args(flags.split(' ')).output().unwrap();
        let error = text(&output.stderr);
        assert!(output.status.code() == Some(EXIT_USAGE) && error.contains(expected), "{flags}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_is_registered_when_ready_and_drained_even_when_unhealthy() {
    for is_healthy in [true, false] {
        let registry = Cluster::start(1).await;
        let service = Service::new();
        let mut command = Command::new("env");
        command.args(service.command());
        let server = Running::start(command);
        let direct = ([127, 0, 0, 1], service.port).into();
        eventually("the server listens", async || serves(direct, "py").await).await;

        let mut command = service.run(&registry);
        command.args(["--sidecar", "--host", "127.0.0.1", "--version", "v7", "--drain", "1m"]);
        let mut sidecar = Running::start(command);
        sidecar.line("responds with 503");
        assert_eq!(nodes(&registry).await.len(), 0);
        service.create("ready");
        sidecar.line("registered");
        assert_eq!(nodes(&registry).await[0]["metadata"]["version"], "v7");

        let listener = free_address();
        let _gateway = Gateway::start(&registry, listener).await;
        eventually("the server gets requests", async || serves(listener, "py").await).await;
        let mut client = TcpStream::connect(listener).await.unwrap();
        client.write_all(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n1").await.unwrap();
        server.line("request begins");
        add_service(&registry, "ok").await;
        if !is_healthy {
            std::fs::remove_file(service.directory.path().join("ready")).unwrap();
            sidecar.line("no heartbeats");
        }

        sidecar.signal(Signal::SIGTERM);
        let drains = async || nodes(&registry).await.iter().any(|node| node["weight"] == 0);
        eventually("the node drains", drains).await;
        assert_eq!(sidecar.child.try_wait().unwrap(), None);
        client.write_all(b"2").await.unwrap();
        assert_eq!(sidecar.exit_code(), Some(0));
        assert_eq!(nodes(&registry).await.len(), 1);
        assert!(serves(direct, "py").await);
    }
}
