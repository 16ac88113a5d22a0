//! Connections of clients and to nodes: reuse, limits and closing.

use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::Response;
use http_body_util::BodyExt;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::support::service::full;
use crate::support::{RawClient, Service, TestGateway, eventually, node, run};

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbody";

#[test]
fn idle_connections_are_closed_for_new_clients_and_busy_ones_are_not() {
    run(async {
        let (service, release) = Service::gated("ok").await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            (config.workers, config.connections_max) = (1, 4);
        })
        .await;
        let mut busy = RawClient::connect(rig.address).await;
        busy.send("GET /slow HTTP/1.1\r\nHost: a\r\n\r\n").await;
        eventually("the node has the request", async || service.requests() == 1).await;
        // One has sent nothing, one a part of a request, and one has received a response.
        let mut idle = [rig.address; 3].map(RawClient::connect).into_iter();
        let mut silent = idle.next().unwrap().await;
        let mut stopped = idle.next().unwrap().await;
        stopped.send("GET / HTTP/1.1\r\nHo").await;
        let mut kept = idle.next().unwrap().await;
        kept.send(GET).await;
        assert_eq!(kept.answer().await.text(), "ok");
        for _ in 0..10 {
            assert_eq!(rig.get("/").await.text(), "ok");
        }
        assert!(silent.is_closed().await, "it has been idle for longest");
        assert!(rig.metric("evicted_connections_total", "").await >= 1.0);
        release();
        assert_eq!(busy.answer().await.text(), "ok");
    });
}

#[test]
fn clients_beyond_the_limit_are_served_one_after_another() {
    run(async {
        let (service, release) = Service::gated("ok").await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            (config.workers, config.connections_max) = (1, 1);
        })
        .await;
        let mut busy = RawClient::connect(rig.address).await;
        busy.send("GET /slow HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await;
        eventually("the only connection is in use", async || service.requests() == 1).await;
        let mut waiting = JoinSet::new();
        for _ in 0..20 {
            let mut client = RawClient::connect(rig.address).await;
            client.send("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await;
            waiting.spawn(async move { client.answer().await });
        }
        release();
        while let Some(answer) = waiting.join_next().await {
            assert_eq!(answer.unwrap().text(), "ok");
        }
        assert_eq!(busy.answer().await.text(), "ok");
    });
}

#[test]
fn stalled_uploads_are_closed_for_new_clients_and_slow_ones_are_not() {
    run(async {
        let service = Service::answering(|request| async move {
            let _ = http_body_util::BodyExt::collect(request.into_body()).await;
            Response::new(full("ok"))
        })
        .await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            (config.workers, config.connections_max) = (1, 4);
        })
        .await;
        let mut stopped = Vec::new();
        for _ in 0..3 {
            let mut client = RawClient::connect(rig.address).await;
            client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n\r\nx").await;
            stopped.push(client);
        }
        let mut slow = RawClient::connect(rig.address).await;
        slow.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 20\r\n\r\n").await;
        let sending = async {
            for _ in 0..20 {
                slow.send("x").await;
                tokio::time::sleep(Duration::from_millis(400)).await;
            }
            slow.answer().await.text()
        };
        let others = async {
            for _ in 0..5 {
                assert_eq!(rig.get("/").await.text(), "ok");
            }
        };
        assert_eq!(tokio::join!(sending, others).0, "ok");
        assert!(stopped[0].is_closed().await);
    });
}

#[test]
fn few_posts_fail_if_a_node_limits_the_requests_per_connection() {
    run(async {
        // Responds to a few requests on each connection and then closes it without an announcement.
        let count = Arc::new(AtomicU64::new(0));
        let service = Service::raw(move |mut stream| {
            let requests = count.fetch_add(1, Ordering::SeqCst) % 7 + 2;
            async move {
                let mut buffer = [0; 4096];
                for _ in 0..requests {
                    if !matches!(stream.read(&mut buffer).await, Ok(count) if count > 0) {
                        return;
                    }
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
                }
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        let mut failed = 0;
        for _ in 0..600 {
            client.send(POST).await;
            failed += u32::from(client.answer().await.status != 200);
        }
        assert!(failed <= 12, "{failed} of 600 failed");
    });
}

#[test]
fn posts_reuse_connections_if_the_node_announces_each_close() {
    run(async {
        let count = AtomicU64::new(0);
        let service = Service::answering(move |_| {
            let is_last = count.fetch_add(1, Ordering::SeqCst) % 5 == 4;
            async move {
                let mut response = Response::new(full("ok"));
                // Without it, a POST takes a new connection after a stall of one second.
                response.headers_mut().insert("keep-alive", "timeout=60".parse().unwrap());
                if is_last {
                    response.headers_mut().insert("connection", "close".parse().unwrap());
                }
                response
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        for _ in 0..50 {
            client.send(POST).await;
            assert_eq!(client.answer().await.text(), "ok");
        }
        assert_eq!(service.connections(), 10);
    });
}

#[test]
fn a_post_does_not_use_a_connection_that_the_node_may_close() {
    run(async {
        let open = Arc::new(());
        let opened = Arc::clone(&open);
        let service = Service::raw(move |mut stream| {
            let is_open = Arc::clone(&opened);
            async move {
                let mut buffer = [0; 4096];
                while matches!(stream.read(&mut buffer).await, Ok(1..)) {
                    let answer = b"HTTP/1.1 200 OK\r\nKeep-Alive: timeout=1\r\nContent-Length: 2\r\n\r\nok";
                    let _ = stream.write_all(answer).await;
                }
                drop(is_open);
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        let mut ask = async |request: &str| {
            client.send(request).await;
            assert_eq!(client.answer().await.text(), "ok");
            service.connections()
        };
        let began = tokio::time::Instant::now();
        assert_eq!(ask(POST).await, 1);
        tokio::time::sleep(Duration::from_millis(600)).await;
        let connections = ask(GET).await;
        // If the machine has stalled, the gateway may have retired the connection.
        let may_be_retired = began.elapsed() >= Duration::from_secs(1);
        assert!(connections == 1 || may_be_retired, "a GET could be repeated");
        tokio::time::sleep(Duration::from_millis(600)).await;
        assert_eq!(ask(POST).await, connections + 1);
        eventually("the unused connection is closed", async || Arc::strong_count(&open) == 3).await;
    });
}

/// Returns the time limit for acknowledgements on the gateway's connection to this node. The gateway runs in
/// this process, so that its sockets are accessible.
fn acknowledgement_limit(node: SocketAddr) -> Option<Duration> {
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap();
    let mut descriptors = descriptors.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let limit = descriptors.find_map(|descriptor| {
        // SAFETY: if the descriptor was closed in the meantime, reading the peer returns an error.
        let descriptor = unsafe { BorrowedFd::borrow_raw(descriptor) };
        let socket = SockRef::from(&descriptor);
        let is_it = socket.peer_addr().ok()?.as_socket() == Some(node);
        is_it.then(|| socket.tcp_user_timeout().unwrap())
    });
    limit.expect("there is no connection to the node")
}

#[test]
fn only_large_uploads_have_no_time_limit_for_acknowledgements() {
    run(async {
        let service = Service::answering(|request| async move {
            let _ = request.into_body().collect().await;
            let mut response = Response::new(full("ok"));
            response.headers_mut().insert("keep-alive", "timeout=60".parse().unwrap());
            response
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        let large = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 50000\r\n\r\n{:050000}", 0);
        for (request, is_limited) in [(GET, true), (&large, false), (POST, true)] {
            client.send(request).await;
            assert_eq!(client.answer().await.text(), "ok");
            assert_eq!(acknowledgement_limit(service.address).is_some(), is_limited);
        }
        assert_eq!(service.connections(), 1);
    });
}

#[test]
fn a_node_may_register_by_name() {
    run(async {
        let service = Service::named_at("ok", ([127, 0, 0, 1], 0).into()).await;
        let mut named = node(service.address, 1);
        named.host = "localhost".parse().unwrap();
        let rig = TestGateway::with(vec![named.clone()], |config| {
            config.proxy.upstream.connect_timeout = Duration::from_secs(1);
            // Some name servers return an address for any name.
            config.node_networks = vec!["127.0.0.0/8".parse().unwrap()];
        })
        .await;
        let mut client = RawClient::connect(rig.address).await;
        for _ in 0..20 {
            client.send(GET).await;
            assert_eq!(client.answer().await.text(), "ok");
        }
        // Idle connections are checked once a second.
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        client.send(GET).await;
        assert_eq!(client.answer().await.text(), "ok");
        assert_eq!(service.connections(), 1, "the address still belongs to the name");
        let mut unknown = node(service.address, 1);
        unknown.host = "no-such-name.invalid".parse().unwrap();
        (unknown.id, unknown.port) = (kenger_types::NodeId(1), 1.try_into().unwrap());
        rig.registry.put(unknown);
        rig.registry.delete(&named);
        rig.caught_up().await;
        eventually("the name has no address", async || {
            rig.get("/").await.error_code() == Some("resolve_failed")
        })
        .await;
    });
}
