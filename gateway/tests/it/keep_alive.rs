//! Pooled connections to a real Node.js server that closes idle connections.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::sleep;

use crate::support::{RawClient, TestGateway, node, run, skip};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/keep_alive/server.js");

/// The server behind a gateway with one connection pool.
struct App {
    rig: TestGateway,
    events: Lines<BufReader<ChildStdout>>,
    _process: Child,
}

impl App {
    async fn start(arguments: &[&str]) -> Option<Self> {
        let mut command = Command::new("node");
        command.arg(SERVER).args(arguments).stdout(Stdio::piped()).kill_on_drop(true);
        let Ok(mut process) = command.spawn() else {
            skip("keep_alive", "node is not installed");
            return None;
        };

        let mut events = BufReader::new(process.stdout.take().unwrap()).lines();
        let address = events.next_line().await.unwrap().unwrap().parse().unwrap();
        let rig = TestGateway::with(vec![node(address, 1)], |config| config.workers = 1).await;
        Some(Self { rig, events, _process: process })
    }

    /// Returns the status, and checks that this request is the next one that the server executes.
    async fn post(&mut self, path: &str) -> u16 {
        let mut client = RawClient::connect(self.rig.address).await;
        client.send(format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbody")).await;
        let status = client.answer().await.status;

        loop {
            if let Some(executed) = self.next_event().await.strip_prefix("executed ") {
                assert_eq!(executed, path);
                return status;
            }
        }
    }

    async fn next_event(&mut self) -> String {
        self.events.next_line().await.unwrap().unwrap()
    }
}

#[test]
fn a_post_on_a_half_closed_connection_is_executed_once() {
    run(async {
        let Some(mut app) = App::start(&["60000"]).await else { return };

        assert_eq!(app.post("/first").await, 200);
        assert_eq!(app.post("/half-close").await, 502);
        assert_eq!(app.post("/last").await, 200);
    });
}

#[test]
fn an_idle_connection_is_closed_before_the_announced_timeout() {
    run(async {
        let Some(mut app) = App::start(&["5000"]).await else { return };

        assert_eq!(app.post("/").await, 200);
        assert_eq!(app.next_event().await, "closed by the gateway");
    });
}

#[test]
fn an_observed_idle_timeout_overrides_the_hint() {
    run(async {
        let Some(mut app) = App::start(&["60000", "500"]).await else { return };
        assert_eq!(app.post("/first").await, 200);
        assert_eq!(app.next_event().await, "half-closed");
        // The estimate depends on when the node closed the connection, not on when the gateway noticed.
        sleep(Duration::from_millis(600)).await;

        for pause_ms in [0, 450, 490, 500] {
            sleep(Duration::from_millis(pause_ms)).await;
            assert_eq!(app.post(&format!("/{pause_ms}")).await, 200);
        }
        assert_eq!(app.rig.metric("upstream_reuses_total", "").await, 0.0);
    });
}
