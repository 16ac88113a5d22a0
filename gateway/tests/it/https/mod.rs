//! HTTPS listeners.

mod certificates;
mod handshakes;
mod programs;
mod traffic;

use std::net::SocketAddr;

use kenger_gateway::Config;
use kenger_gateway::config::ListenerKind;
use kenger_types::gateway::Ingress;
use serde_json::json;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::support::tls::{Issued, TestCa};
use crate::support::{RawClient, Service, TestGateway, eventually, node};

const HOST: &str = "shop.test";
const REQUEST: &str = "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n";

/// A service behind an HTTPS listener, with the certificate `shop` for [`HOST`].
struct Site {
    rig: TestGateway,
    service: Service,
    ca: TestCa,
    issued: Issued,
}

impl Site {
    async fn start() -> Self {
        Self::with(Service::named("ok").await, |_| ()).await
    }

    async fn with(service: Service, change: impl FnOnce(&mut Config)) -> Self {
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            config.listeners[0].kind = ListenerKind::Https;
            change(config);
        })
        .await;
        let ca = TestCa::new();
        let issued = ca.issue(&[HOST]);
        rig.registry.put_route("*", json!({"namespace": "demo"}));
        rig.registry.put_certificate("shop", &issued, |_| ());

        let site = Self { rig, service, ca, issued };
        site.wait().await;
        site
    }

    async fn ingress(&self) -> Ingress {
        self.rig.registry.report_with_diagnostics().await.diagnostics.ingress.unwrap()
    }

    /// Waits as `kengerctl cert add --wait` does.
    async fn wait(&self) {
        eventually("the gateway has all keys", async || self.ingress().await.keys_missing == 0).await;
    }

    async fn connect(&self) -> RawClient<TlsStream<TcpStream>> {
        RawClient::over(self.ca.connect(self.rig.address, HOST, &["http/1.1"]).await.unwrap())
    }

    async fn serves(&self, host: &str, issued: &Issued) -> bool {
        serves(&self.ca, self.rig.address, host, issued).await
    }

    async fn expect_failures(&self, reason: &str, count: u32) {
        let is_counted =
            async || self.rig.metric("tls_handshake_failures_total", reason).await == f64::from(count);
        eventually(&format!("{count} handshakes have failed with {reason}"), is_counted).await;
    }
}

/// Returns whether a client gets this certificate, and then a response.
async fn serves(ca: &TestCa, address: SocketAddr, host: &str, issued: &Issued) -> bool {
    let Ok(stream) = ca.connect(address, host, &[]).await else { return false };
    let mut client = RawClient::over(stream);
    client.send(REQUEST).await;
    assert_eq!(client.answer().await.status, 200);
    client.stream.get_ref().1.peer_certificates().unwrap()[0] == issued.der()
}
