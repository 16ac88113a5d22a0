//! Routes change while requests are in flight, and survive a restart without the registry.

use kenger_gateway::Gateway;
use kenger_gateway::config::ListenerKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::support::{Load, RawClient, cache_file, config, dead_address, eventually, get};

#[test]
fn a_reported_change_is_in_effect_and_fails_no_request() {
    run(async {
        let two = Two::start(|config| config.health.is_on = true).await;
        two.rig.set_route("*", json!({})).await;
        let load = Load::start(two.rig.address, 4);

        for (round, namespace) in ["other", "demo"].into_iter().cycle().take(20).enumerate() {
            two.rig.set_route("*", json!({"namespace": namespace, "request_headers": {"set": {"x-round": round.to_string()}}})).await;
            assert_eq!(two.rig.get("/").await.text(), namespace);
            load.more(10).await;
        }
        assert_eq!(load.end().await.failed(), [].into());
    });
}

/// caddy#7222.
#[test]
fn a_websocket_outlives_its_route_and_keeps_its_namespace_served() {
    const UPGRADE: &str = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    run(async {
        let echo = Service::raw(|mut stream| async move {
            assert_ne!(stream.read(&mut [0; 4_096]).await.unwrap(), 0);
            stream.write_all(format!("HTTP/1.1 101 Switching\r\n{UPGRADE}").as_bytes()).await.unwrap();
            let (mut from, mut to) = stream.split();
            let _ = tokio::io::copy(&mut from, &mut to).await;
        })
        .await;
        let rig = TestGateway::with_route(vec![node(echo.address, 1)], json!({}), |_| ()).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send(format!("GET / HTTP/1.1\r\nHost: a\r\n{UPGRADE}")).await;
        assert_eq!(client.head().await.unwrap().status, 101);

        rig.set_route("*", json!({"compress": true})).await;
        rig.registry.delete_resource("route", "*");
        assert_eq!(rig.registry.report().await.nodes[0].in_flight, 1);
        assert_eq!(rig.get("/").await.status, 404);
        client.send("ping").await;
        assert_eq!(client.take(4).await, b"ping");

        drop(client);
        eventually("the namespace is no longer served", async || rig.admin_json("/nodes").await == json!({}))
            .await;
    });
}

#[test]
fn routes_are_served_from_the_cache_and_unknown_without_one() {
    run(async {
        let (_directory, path) = cache_file();
        let Two { rig, demo: _demo, other: _other } =
            Two::start(|config| config.cache_file = Some(path.clone())).await;
        rig.set_route("*", json!({"namespace": "other"})).await;
        rig.gateway.shutdown().await;

        for (cache_file, expected) in [(Some(path), "other"), (None, "nothing_known_yet")] {
            let mut config = kenger_gateway::Config { cache_file, ..config(dead_address()) };
            config.listeners[0].kind = ListenerKind::Http;
            let restarted = Gateway::start(config).await.unwrap();

            let response = get(restarted.listeners()[0], "/").await;
            assert_eq!(response.error_code().unwrap_or(&response.text()), expected);
        }
    });
}

#[test]
fn an_unreadable_route_does_not_fall_through_to_another() {
    run(async {
        let two = Two::start(|_| ()).await;
        two.rig.set_route("*/", json!({})).await;
        two.rig.set_route("*/admin", json!({"rate": "from a later release"})).await;

        assert_eq!(two.rig.get("/admin").await.status, 404);
        assert_eq!(two.rig.get("/").await.status, 200);
    });
}
