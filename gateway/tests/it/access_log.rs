//! The access log, and the client that it names behind proxies.

use std::fs;
use std::path::PathBuf;

use kenger_gateway::config::{AccessLogConfig, AccessLogFormat, AccessLogTarget, ListenerKind};
use kenger_gateway::{Config, Gateway};
use serde_json::{Value, json};

use crate::support::{RawClient, Service, TestGateway, config, dead_address, eventually, node, run};

pub(crate) struct Log {
    path: PathBuf,
    _directory: tempfile::TempDir,
}

impl Log {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { path: directory.path().join("access.log"), _directory: directory }
    }

    pub(crate) fn enable(&self, config: &mut Config) {
        let target = AccessLogTarget::File(self.path.clone());
        config.access_log = Some(AccessLogConfig { target, format: AccessLogFormat::Json, query: false });
        // Each worker has its own batch, so only the lines of one are in order.
        config.workers = 1;
    }

    fn read(&self) -> Vec<Value> {
        let text = fs::read_to_string(&self.path).unwrap_or_default();
        let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        whole.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Waits for this many lines, and returns these fields of each.
    pub(crate) async fn fields(&self, lines: usize, names: &[&str]) -> Vec<Value> {
        eventually("the lines are written", async || self.read().len() >= lines).await;
        self.read().iter().map(|line| names.iter().map(|name| line[name].clone()).collect()).collect()
    }
}

#[test]
fn a_line_names_the_request_as_it_was_sent_and_the_node_that_served_it() {
    run(async {
        let service = Service::named("hello").await;
        let log = Log::new();
        let mut live = node(service.address, 1);
        live.metadata = serde_json::from_value(json!({"version": "v7"})).unwrap();
        let rig =
            TestGateway::routed(vec![node(dead_address(), 10_000), live], |config| log.enable(config)).await;
        rig.set_route("shop.test/api", json!({"strip_prefix": true})).await;

        let mut client = RawClient::connect(rig.address).await;
        client
            .send("PUT /api/cart?token=secret HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 2\r\n\r\nhi")
            .await;
        let id = client.answer().await.header("x-request-id").unwrap().to_owned();

        let expected = json!({
            "client": "127.0.0.1", "method": "PUT", "host": "shop.test", "path": "/api/cart", "status": 200,
            "request_bytes": 2, "response_bytes": 5, "route": "shop.test/api", "namespace": "demo",
            "node": service.address, "version": "v7", "request_id": id,
            "attempts": 1 + rig.metric("retries_total", "").await as u64,
        });
        for (name, value) in expected.as_object().unwrap() {
            assert_eq!(log.fields(1, &[name]).await, [json!([value])], "{name}");
        }
    });
}

#[test]
fn errors_abandoned_requests_and_tcp_connections_are_logged() {
    run(async {
        let hanging = Service::answering(|_| std::future::pending()).await;
        let log = Log::new();
        let rig = TestGateway::routed(vec![node(hanging.address, 1)], |config| {
            log.enable(config);
            let mut tcp = config.listeners[0].clone();
            tcp.kind = ListenerKind::Tcp("demo".parse().unwrap());
            config.listeners.push(tcp);
        })
        .await;
        rig.set_route("*/hang", json!({})).await;

        rig.get("/").await;
        rig.fetch("a b/", "").await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("GET /hang HTTP/1.1\r\nHost: a\r\n\r\n").await;
        eventually("the node has the request", async || hanging.requests() == 1).await;
        drop(client);
        log.fields(3, &[]).await;
        let _tcp = RawClient::connect(rig.gateway.listeners()[1]).await;

        let expected = [
            json!(["http", 404, "no_route", null]),
            json!(["http", 400, "bad_request", null]),
            json!(["http", 499, null, hanging.address]),
            json!(["tcp", 200, null, hanging.address]),
        ];
        assert_eq!(log.fields(4, &["scheme", "status", "error", "node"]).await, expected);
    });
}

#[test]
fn rotation_needs_no_signal_and_a_shutdown_loses_no_line() {
    run(async {
        let log = Log::new();
        let rig = TestGateway::routed(Vec::new(), |config| log.enable(config)).await;
        rig.get("/before").await;
        log.fields(1, &[]).await;

        fs::rename(&log.path, log.path.with_extension("1")).unwrap();
        rig.get("/after").await;
        rig.gateway.shutdown().await;
        assert_eq!(log.read().iter().map(|line| &line["path"]).collect::<Vec<_>>(), ["/after"]);
    });
}

#[test]
fn a_blocked_output_drops_lines_and_delays_no_request() {
    run(async {
        let log = Log::new();
        nix::unistd::mkfifo(&log.path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let _never_read = fs::File::options().read(true).write(true).open(&log.path).unwrap();
        let rig = TestGateway::routed(Vec::new(), |config| log.enable(config)).await;

        // Each line has more than 8 KiB, because these bytes are escaped.
        let request = format!("GET / HTTP/1.1\r\nHost: a\r\nUser-Agent: {}\r\n\r\n", "\"".repeat(1_500));
        let mut client = RawClient::connect(rig.address).await;
        for _ in 0..1_500 {
            client.send(&request).await;
            assert_eq!(client.answer().await.status, 404);
        }
        assert!(rig.metric("access_log_dropped_lines_total", "").await > 0.0);
    });
}

#[test]
fn a_file_that_cannot_be_opened_prevents_the_start() {
    run(async {
        let mut log = Log::new();
        log.path.push("missing");
        let mut config = config(dead_address());
        log.enable(&mut config);

        let error = Gateway::start(config).await.unwrap_err().to_string();
        assert!(error.contains("access.log/missing: No such file"), "{error}");
    });
}
