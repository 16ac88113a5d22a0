//! TCP listeners.

use std::time::Duration;

use kenger_gateway::Config;
use kenger_gateway::config::ListenerKind;
use kenger_testkit::with;
use kenger_types::Weight;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{RawClient, Service, TestGateway, dead_address, eventually, node, run};

fn use_tcp(config: &mut Config) {
    config.listeners[0].kind = ListenerKind::Tcp("demo".parse().unwrap());
}

/// Speaks first, as MySQL and SMTP servers do, and then echoes.
async fn greeter(greeting: &'static str) -> Service {
    Service::raw(move |mut stream| async move {
        stream.write_all(greeting.as_bytes()).await.unwrap();
        let (mut from, mut to) = stream.split();
        let _ = tokio::io::copy(&mut from, &mut to).await;
    })
    .await
}

async fn connect(rig: &TestGateway, greeting: &str) -> RawClient {
    let mut client = RawClient::connect(rig.address).await;
    assert_eq!(client.take(greeting.len()).await, greeting.as_bytes());
    client
}

#[test]
fn a_node_speaks_first_and_a_dead_one_is_skipped() {
    run(async {
        let service = greeter("220 ready").await;
        let rig =
            TestGateway::with(vec![node(dead_address(), 10_000), node(service.address, 1)], use_tcp).await;

        for bytes in ["PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "\x16\x03\x01", "GET / HTTP/1.1\r\n\r\n"] {
            let mut client = connect(&rig, "220 ready").await;
            client.send(bytes).await;
            assert_eq!(client.take(bytes.len()).await, bytes.as_bytes());
        }
        assert!(rig.metric("retries_total", "\"connect\"").await >= 1.0);
    });
}

#[test]
fn a_half_close_reaches_the_node_and_its_reply_returns() {
    run(async {
        let service = Service::raw(|mut stream| async move {
            let mut all = Vec::new();
            stream.read_to_end(&mut all).await.unwrap();
            stream.write_all(&all).await.unwrap();
        })
        .await;
        let rig = TestGateway::with(vec![node(service.address, 1)], use_tcp).await;
        let sent = b"0123456789a".repeat(1 << 20);

        let mut client = RawClient::connect(rig.address).await;
        client.send(&sent).await;
        client.stream.shutdown().await.unwrap();
        assert!(client.take(usize::MAX).await == sent);
        eventually("the tunnel has ended", async || rig.metric("active_tunnels", "").await == 0.0).await;
    });
}

#[test]
fn a_draining_node_keeps_its_connections_and_gets_no_new_ones() {
    run(async {
        let old = greeter("old").await;
        let new = greeter("new").await;
        let first = node(old.address, 100);
        let rig = TestGateway::with(vec![first.clone()], use_tcp).await;
        let mut client = connect(&rig, "old").await;

        rig.registry.put(node(new.address, 1));
        rig.registry.put(with!(first, weight = Weight::ZERO, draining_weight = Some(first.weight)));
        assert_eq!(rig.registry.report().await.draining[0].in_flight, 1);
        connect(&rig, "new").await;
        client.send("ping").await;
        assert_eq!(client.take(4).await, b"ping");

        drop(client);
        eventually("the node is drained", async || rig.registry.report().await.draining.is_empty()).await;
    });
}

#[test]
fn only_the_idle_timeout_ends_a_quiet_connection() {
    run(async {
        let service = greeter("hi").await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            use_tcp(config);
            config.proxy.client.header_timeout = Duration::from_millis(10);
        })
        .await;
        let mut earlier = connect(&rig, "hi").await;

        rig.registry.put_policy(json!({"timeouts": {"tunnel_idle": "1s"}}));
        rig.caught_up().await;
        assert!(connect(&rig, "hi").await.is_closed().await);

        earlier.send("ping").await;
        assert_eq!(earlier.take(4).await, b"ping");
    });
}

#[test]
fn health_checks_only_connect_unless_a_policy_names_another_protocol() {
    run(async {
        let service = greeter("220 ready\r\n").await;
        let rig = TestGateway::with(vec![node(service.address, 1), node(dead_address(), 1)], |config| {
            use_tcp(config);
            config.health.is_on = true;
            config.health.interval = Duration::from_millis(20);
        })
        .await;
        let healthy = async || rig.admin_json("/health?ns=demo").await["healthy"].as_u64().unwrap();
        eventually("the node was checked", async || service.connections() > 3).await;
        assert_eq!(healthy().await, 1);

        rig.registry.put_policy(json!({"upstream": {"protocol": "http"}}));
        eventually("it fails HTTP checks", async || healthy().await == 0).await;
        rig.registry.put_policy(json!({"upstream": {"protocol": "tcp"}}));
        eventually("it passes again", async || healthy().await == 1).await;
    });
}

#[test]
fn a_mysql_server_counts_no_series_of_checks_as_aborted_logins() {
    run(async {
        let greeting = "Z\0\0\0\n11.8.3-MariaDB\0";
        let database = greeter(greeting).await;
        let other = greeter("220 ready\r\n").await;
        let rig = TestGateway::with(vec![node(database.address, 1), node(other.address, 0)], |config| {
            use_tcp(config);
            config.health.is_on = true;
            config.health.interval = Duration::from_millis(20);
        })
        .await;

        eventually("many checks", async || other.connections() > 30).await;
        assert!(database.connections() < 10, "{}", database.connections());
        assert_eq!(rig.admin_json("/health?ns=demo").await["healthy"], 2);
        connect(&rig, greeting).await;
    });
}

#[test]
fn without_a_node_the_connection_is_closed_without_an_http_response() {
    run(async {
        let rig = TestGateway::with(Vec::new(), use_tcp).await;

        assert!(RawClient::connect(rig.address).await.is_closed().await);
        assert_eq!(rig.metric("errors_total", "no_nodes").await, 1.0);
    });
}
