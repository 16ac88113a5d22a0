//! The admin API passes requests on to the members of the registry.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kenger_gateway::Gateway;
use tokio::time::timeout;

use crate::support::service::full;
use crate::support::tls::TestCa;
use crate::support::{Answer, RawClient, Service, TestGateway, config, dead_address, eventually, run};

/// Starts a gateway that knows these members, none of which sends the feed.
async fn gateway(members: &[SocketAddr]) -> Gateway {
    let mut config = config(members[0]);
    config.registry.endpoints = members.iter().map(|member| format!("http://{member}")).collect();
    config.registry.credentials.token = Some("the-gateway's-own".to_owned());
    Gateway::start(config).await.unwrap()
}

async fn post(gateway: &Gateway, path: &str, body: &str) -> Answer {
    post_as("mine", gateway, path, body).await
}

async fn post_as(token: &str, gateway: &Gateway, path: &str, body: &str) -> Answer {
    let mut client = RawClient::connect(gateway.admin()).await;
    let length = body.len();
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost:8081\r\nX-API-Token: {token}\r\n");
    client
        .send(format!("{head}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"))
        .await;
    client.answer().await
}

/// A member that answers each request with this status.
async fn member(status: u16) -> Service {
    Service::answering(move |_| async move {
        Response::builder().status(status).header("x-kenger-revision", "7").body(full("answer")).unwrap()
    })
    .await
}

#[test]
fn a_request_reaches_a_member_that_can_answer_with_the_token_of_the_client() {
    run(async {
        let (without_leader, fine) = (member(503).await, member(200).await);
        let gateway = gateway(&[dead_address(), without_leader.address, fine.address]).await;
        let answer = post(&gateway, "/api/upstream/node/weight?x=1", "{}").await;
        assert_eq!((answer.status, answer.text().as_str()), (200, "answer"));
        assert_eq!(answer.header("x-kenger-revision"), Some("7"));
        // The gateway also asks this member for the feed.
        let heads = fine.seen.heads.lock().unwrap().clone();
        let head = heads.iter().find(|head| head[0].starts_with("POST")).unwrap();
        assert_eq!(head[0], "POST /api/upstream/node/weight?x=1");
        for line in
            ["content-type: application/json", "x-api-token: mine", &format!("host: {}", fine.address)]
        {
            assert!(head.iter().any(|found| found == line), "{line} in {head:?}");
        }
        assert!(!head.iter().any(|line| line.contains("own")), "{head:?}");
        assert_eq!(post(&gateway, "/api/config/list", "{}").await.status, 200);
        assert_eq!(post(&gateway, "/api/cluster/status", "{}").await.status, 405, "not passed on");
    });
}

#[test]
fn a_write_is_sent_again_only_if_that_does_no_harm() {
    run(async {
        // Ends each connection when the request has arrived.
        let dying = Service::raw(|mut stream| async move {
            let _ = tokio::io::AsyncReadExt::read(&mut stream, &mut [0; 4096]).await;
        })
        .await;
        let fine = member(200).await;
        let gateway = gateway(&[dying.address, fine.address]).await;
        assert_eq!(post(&gateway, "/api/upstream/heartbeat", "{}").await.status, 200);
        let unknown = post(&gateway, "/api/upstream/node/weight", "{}").await;
        assert_eq!(unknown.status, 504, "{}", unknown.text());
        assert!(unknown.text().contains("outcome_unknown"));
        for conditional in [r#"{"if_revision": 0}"#, r#"{"if\u005frevision": 0}"#] {
            assert_eq!(post(&gateway, "/api/upstream/node/register", conditional).await.status, 504);
        }

        // A later member that does nothing cannot vouch for the first one.
        let without_leader = member(503).await;
        for second in [without_leader.address, dead_address()] {
            let gateway = self::gateway(&[dying.address, second]).await;
            assert_eq!(post(&gateway, "/api/upstream/node/deregister", "{}").await.status, 504);
        }
    });
}

#[test]
fn a_request_leaves_a_member_that_ignores_health_checks() {
    run(async {
        let frozen = Service::answering(|_| std::future::pending()).await;
        let fine = member(200).await;
        let gateway = gateway(&[frozen.address, fine.address]).await;

        let (heartbeat, write) =
            tokio::join!(post(&gateway, HEARTBEAT, "{}"), post(&gateway, NOT_IDEMPOTENT, "{}"));
        assert_eq!((heartbeat.status, write.status), (200, 504));
        assert!(write.text().contains("nor to a health check"), "{}", write.text());
    });
}

const HEARTBEAT: &str = "/api/upstream/heartbeat";
const NOT_IDEMPOTENT: &str = "/api/upstream/node/weight";

/// A gateway, and a member with TLS that records the forwarded requests.
struct TlsRelay {
    gateway: Gateway,
    ca_file: tempfile::NamedTempFile,
    /// The number of the connection of each request.
    connections: Arc<Mutex<Vec<usize>>>,
    _member: Service,
}

impl TlsRelay {
    /// The member closes a connection without a response when it has served `requests_max` and gets another one.
    async fn start(requests_max: usize) -> Self {
        let ca = TestCa::new();
        let acceptor = ca.issue(&[&crate::support::own_address().ip().to_string()]).acceptor(&["http/1.1"]);
        let connections = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&connections);
        let accepted = AtomicUsize::new(0);
        let member = Service::raw(move |stream| {
            let number = accepted.fetch_add(1, Ordering::Relaxed);
            let recorded = Arc::clone(&recorded);
            let service = service_fn(move |request: Request<Incoming>| {
                let mut recorded = recorded.lock().unwrap();
                // The gateway's own requests have no `Via`.
                recorded.extend(request.headers().contains_key("via").then_some(number));
                let is_served = recorded.iter().filter(|other| **other == number).count() <= requests_max;
                std::future::ready(if is_served { Ok(Response::new(full("ok"))) } else { Err("closing") })
            });
            let handshake = acceptor.accept(stream);
            async move {
                let Ok(stream) = handshake.await else { return };
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            }
        })
        .await;

        let ca_file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&ca_file, ca.pem()).unwrap();
        let mut config = config(member.address);
        config.registry.credentials.ca_file = Some(ca_file.path().to_owned());
        Self { gateway: Gateway::start(config).await.unwrap(), ca_file, connections, _member: member }
    }

    /// Returns the number of requests on each connection.
    fn requests_per_connection(&self) -> Vec<usize> {
        let mut connections = self.connections.lock().unwrap().clone();
        connections.sort_unstable();
        connections.chunk_by(|a, b| a == b).map(<[_]>::len).collect()
    }
}

#[test]
fn each_caller_reuses_a_dedicated_connection() {
    run(async {
        let relay = TlsRelay::start(usize::MAX).await;
        for _ in 0..5 {
            for token in ["first", "second", "first"] {
                assert_eq!(post_as(token, &relay.gateway, HEARTBEAT, "{}").await.status, 200);
            }
        }
        assert_eq!(relay.requests_per_connection(), [10, 5]);
    });
}

#[test]
fn a_member_that_closes_an_idle_connection_fails_no_request_and_gets_no_write_twice() {
    run(async {
        let relay = TlsRelay::start(1).await;
        for path in [HEARTBEAT, HEARTBEAT] {
            assert_eq!(post(&relay.gateway, path, "{}").await.status, 200);
        }
        assert_eq!(relay.requests_per_connection(), [2, 1]);

        assert_eq!(post(&relay.gateway, NOT_IDEMPOTENT, "{}").await.status, 200);
        assert_eq!(relay.requests_per_connection(), [2, 1, 1]);
    });
}

#[test]
fn no_connection_is_reused_once_its_ca_is_no_longer_trusted() {
    run(async {
        let relay = TlsRelay::start(usize::MAX).await;
        assert_eq!(post(&relay.gateway, HEARTBEAT, "{}").await.status, 200);

        std::fs::write(&relay.ca_file, TestCa::new().pem()).unwrap();
        eventually("the member is rejected", async || {
            post(&relay.gateway, HEARTBEAT, "{}").await.status == 503
        })
        .await;
    });
}

#[test]
fn without_a_member_the_gateway_says_so() {
    run(async {
        let dead = dead_address();
        let gateway = gateway(&[dead]).await;
        let answer = post(&gateway, "/api/upstream/heartbeat", "{}").await;
        assert_eq!(answer.status, 503);
        assert!(answer.text().contains(&format!("http://{dead}")), "{}", answer.text());
    });
}

#[test]
fn the_feed_is_streamed_and_web_pages_are_refused() {
    run(async {
        let rig = TestGateway::start(Vec::new()).await;
        let mut client = RawClient::connect(rig.admin).await;
        client.send("GET /api/upstream/watch HTTP/1.1\r\nHost: 127.0.0.1:8081\r\n\r\n").await;
        let head = client.head().await.unwrap();
        assert_eq!((head.status, head.header("content-type")), (200, Some("text/event-stream")));
        let mut text = String::new();
        while !text.contains("event: bookmark") {
            text += &String::from_utf8(client.take(1).await).unwrap();
        }
        for path in ["/api/upstream/sync", "/config"] {
            let mut page = RawClient::connect(rig.admin).await;
            page.send(format!("GET {path} HTTP/1.1\r\nHost: evil.example:8081\r\n\r\n")).await;
            assert_eq!(page.answer().await.status, 403);
        }
    });
}

/// Otherwise clients without a token could take the files that traffic needs.
#[test]
fn an_idle_client_of_the_registry_gives_way_to_new_ones() {
    run(async {
        let member = member(401).await;
        let gateway = gateway(&[member.address]).await;
        let mut clients = Vec::new();
        // The limit of the gateway depends on the limit of open files.
        for _ in 0..1_200 {
            let mut client = RawClient::connect(gateway.admin()).await;
            client.send("GET /api/upstream/sync HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
            assert_eq!(client.answer().await.status, 401);
            clients.push(client);
            if let Ok(end) = timeout(Duration::ZERO, clients[0].try_answer()).await {
                return assert!(end.is_none(), "the connection is closed");
            }
        }
        panic!("the gateway keeps all connections");
    });
}

/// Otherwise clients without a token could use up the gateway's memory.
#[test]
fn few_large_bodies_are_received_at_the_same_time() {
    run(async {
        let member = member(200).await;
        let gateway = gateway(&[member.address]).await;
        let mut slow = Vec::new();
        for _ in 0..32 {
            let mut client = RawClient::connect(gateway.admin()).await;
            let head = "POST /api/upstream/heartbeat HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\n";
            client.send(format!("{head}Content-Length: 100000\r\n\r\n")).await;
            // The gateway reads the body, so the request has its place.
            assert_eq!(client.head().await.unwrap().status, 100);
            slow.push(client);
        }
        let large = "x".repeat(100_000);
        assert_eq!(post(&gateway, "/api/upstream/heartbeat", &large).await.status, 429);
        assert_eq!(post(&gateway, "/api/upstream/heartbeat", "{}").await.status, 200);
        let mut first = slow.remove(0);
        first.send(&large).await;
        assert_eq!(first.answer().await.status, 200);
        assert_eq!(post(&gateway, "/api/upstream/heartbeat", &large).await.status, 200);
    });
}
