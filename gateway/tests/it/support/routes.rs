//! Gateways with an HTTP listener for routes.

use kenger_gateway::Config;
use kenger_gateway::config::ListenerKind;
use kenger_types::Node;
use serde_json::{Value, json};

use super::{Answer, RawClient, Registry, TestGateway};

/// Replaces the fixed listener by a route that differs only in its filter.
pub(super) fn use_frame_relay(registry: &Registry, config: &mut Config) {
    config.listeners[0].kind = ListenerKind::Http;
    let without_id = json!({"remove": ["x-request-id"]});
    let route = json!({
        "namespace": "demo", "compress": true, "buffer": config.proxy.buffer.on_listen,
        "request_headers": without_id, "response_headers": without_id,
    });
    registry.put_route("*", route);
}

impl TestGateway {
    /// Starts a gateway without routes.
    pub(crate) async fn routed(nodes: Vec<Node>, change: impl FnOnce(&mut Config)) -> Self {
        Self::with(nodes, |config| {
            config.listeners[0].kind = ListenerKind::Http;
            change(config);
        })
        .await
    }

    /// Starts a gateway whose only route sends everything to `demo`.
    pub(crate) async fn with_route(
        nodes: Vec<Node>,
        options: Value,
        change: impl FnOnce(&mut Config),
    ) -> Self {
        let rig = Self::routed(nodes, change).await;
        rig.set_route("*", options).await;
        rig
    }

    /// Sets a route, and waits as `kengerctl route set --wait` does. Its default is to forward to `demo`.
    pub(crate) async fn set_route(&self, name: &str, mut spec: Value) {
        if spec.get("namespace").or(spec.get("redirect")).is_none() {
            spec["namespace"] = json!("demo");
        }
        self.registry.put_route(name, spec);
        self.registry.report().await;
    }

    /// Sends `GET` for `HOST/PATH` over a new connection. `lines` are further header lines.
    pub(crate) async fn fetch(&self, url: &str, lines: &str) -> Answer {
        let (host, path) = url.split_at(url.find('/').unwrap());
        let mut client = RawClient::connect(self.address).await;
        client.send(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{lines}\r\n")).await;
        client.answer().await
    }
}
