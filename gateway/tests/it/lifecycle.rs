//! Starting and stopping a gateway.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Response;
use http_body::Frame;
use kenger_gateway::config::ListenerKind;
use kenger_gateway::{Config, Gateway, RunError};
use tokio_util::sync::CancellationToken;

use crate::support::service::{channel, full};
use crate::support::{
    RawClient, Service, TestGateway, config, dead_address, eventually, get, node, own_address, run,
};

#[test]
fn a_port_in_use_is_an_error_that_has_the_address() {
    run(async {
        let rig = TestGateway::start(Vec::new()).await;
        for (is_admin, taken) in [(false, rig.address), (true, rig.admin)] {
            let mut config = config(dead_address());
            if is_admin {
                config.admin = taken;
            } else {
                config.listeners[0].address = taken;
            }
            let error = Gateway::start(config).await.unwrap_err();
            assert!(matches!(&error, RunError::Bind { address, .. } if *address == taken), "{error}");
            assert!(error.to_string().contains(&taken.to_string()), "{error}");
        }
    });
}

#[test]
fn several_listeners_serve_their_own_namespaces() {
    run(async {
        let v1 = Service::named("v1").await;
        let rig = TestGateway::with(vec![node(v1.address, 1)], |config| {
            let mut other = config.listeners[0].clone();
            other.kind = ListenerKind::Namespace("other".parse().unwrap());
            config.listeners.push(config.listeners[0].clone());
            config.listeners.push(other);
        })
        .await;
        let [first, second, other] = rig.gateway.listeners() else { panic!("three listeners") };
        assert_eq!(get(*first, "/").await.text(), "v1");
        assert_eq!(get(*second, "/").await.text(), "v1");
        assert_eq!(get(*other, "/").await.error_code(), Some("no_such_namespace"));
        assert_eq!(rig.metric("requests_total", &format!("listener=\"{second}\"")).await, 1.0);
    });
}

#[test]
fn connections_are_distributed_over_several_workers() {
    run(async {
        let v1 = Service::named("v1").await;
        let rig = TestGateway::with(vec![node(v1.address, 1)], |config| config.workers = 4).await;
        for _ in 0..60 {
            rig.get("/").await;
        }
        // Each worker has its own connection to the node.
        assert!((2..=4).contains(&v1.connections()), "{}", v1.connections());
    });
}

#[test]
fn a_gateway_that_stops_finishes_its_requests_and_accepts_no_new_ones() {
    run(async {
        let (slow, release) = Service::gated("done").await;
        let TestGateway { registry: _registry, gateway, address, .. } =
            TestGateway::with(vec![node(slow.address, 1)], |config| {
                config.proxy.shutdown_grace = Duration::from_secs(30);
            })
            .await;
        let mut idle = RawClient::connect(address).await;
        idle.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        idle.answer().await;
        let mut busy = RawClient::connect(address).await;
        busy.send("GET /slow HTTP/1.1\r\nHost: a\r\n\r\n").await;
        eventually("the node has the request", async || slow.requests() == 2).await;
        let began = tokio::time::Instant::now();
        let stopping = tokio::spawn(gateway.shutdown());
        assert!(idle.is_closed().await);
        release();
        let answer = busy.answer().await;
        assert_eq!((answer.status, answer.text().as_str()), (200, "done"));
        stopping.await.unwrap();
        assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
        assert!(tokio::net::TcpStream::connect(address).await.is_err());
    });
}

#[test]
fn a_gateway_that_stops_during_a_response_serves_one_more_request_of_the_client() {
    run(async {
        let (part, rest) = channel(1);
        let body = Arc::new(Mutex::new(Some(rest)));
        let service = Service::answering(move |_| {
            let body = body.lock().unwrap().take();
            async move { Response::new(body.unwrap_or_else(|| full("the last one"))) }
        })
        .await;
        let TestGateway { registry: _registry, gateway, address, .. } =
            TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(address).await;
        client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        part.send(Ok(Frame::data("one".into()))).await.unwrap();
        let head = client.head().await.unwrap();
        assert_eq!((head.status, head.header("connection")), (200, None));
        let stopping = tokio::spawn(gateway.shutdown());
        eventually("the gateway stops", async || tokio::net::TcpStream::connect(address).await.is_err())
            .await;
        drop(part);
        client.chunks().await.unwrap();
        client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let answer = client.answer().await;
        assert_eq!((answer.text().as_str(), answer.header("connection")), ("the last one", Some("close")));
        stopping.await.unwrap();
    });
}

#[test]
fn a_gateway_that_stops_closes_busy_connections_after_the_grace_period() {
    run(async {
        let silent = Service::answering(|_| std::future::pending()).await;
        let rig = TestGateway::with(vec![node(silent.address, 1)], |config| {
            config.proxy.shutdown_grace = Duration::from_millis(300);
        })
        .await;
        let mut busy = RawClient::connect(rig.address).await;
        busy.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        eventually("the node has the request", async || silent.requests() == 1).await;
        let began = tokio::time::Instant::now();
        rig.gateway.shutdown().await;
        assert!((200..20_000).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
        assert!(busy.is_closed().await);
    });
}

#[test]
fn a_gateway_that_stops_serves_all_connections_that_wait_to_be_accepted() {
    run(async {
        let (service, release) = Service::gated("done").await;
        let nodes = vec![node(service.address, 1)];
        let rig = TestGateway::with(nodes, |config| (config.workers, config.connections_max) = (1, 1)).await;
        // It takes the only place, so the other connections wait in the kernel's queue.
        let mut busy = RawClient::connect(rig.address).await;
        busy.send("GET /slow HTTP/1.1\r\nHost: a\r\n\r\n").await;
        eventually("the node has the request", async || service.requests() == 1).await;
        let mut waiting = Vec::new();
        for _ in 0..300 {
            let mut client = RawClient::connect(rig.address).await;
            client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            waiting.push(client);
        }
        let stopping = tokio::spawn(rig.gateway.shutdown());
        for client in &mut waiting {
            assert_eq!(client.answer().await.text(), "done");
        }
        release();
        stopping.await.unwrap();
    });
}

#[test]
fn run_returns_after_shutdown() {
    run(async {
        let admin = own_address();
        let config = Config { admin, ..config(dead_address()) };
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let running = tokio::spawn(kenger_gateway::run(
            config,
            async {
                let _ = stopped.await;
            },
            CancellationToken::new(),
        ));
        eventually("the gateway listens", async || tokio::net::TcpStream::connect(admin).await.is_ok()).await;
        assert_eq!(get(admin, "/healthz").await.status, 200);
        assert!(!running.is_finished());
        stop.send(()).unwrap();
        running.await.unwrap().unwrap();
    });
}
