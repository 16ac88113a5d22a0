//! Requests that are sent again after an error, and those which are not.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::Response;
use http_body_util::BodyExt;
use kenger_testkit::with;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};

use crate::support::service::full;
use crate::support::{
    RawClient, Service, TestGateway, dead_address, eventually, node, run, with_both_relays,
};

/// Returns a service that reads a request and closes the connection, and the number of its requests.
async fn closing() -> (Service, Arc<AtomicU64>) {
    let count = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&count);
    let service = Service::raw(move |mut stream| {
        let counted = Arc::clone(&counted);
        async move {
            let mut buffer = [0; 4096];
            if matches!(stream.read(&mut buffer).await, Ok(read) if read > 0) {
                counted.fetch_add(1, Ordering::SeqCst);
            }
        }
    })
    .await;
    (service, count)
}

#[test]
fn no_request_fails_if_one_node_refuses_connections() {
    with_both_relays(async || {
        let service = Service::answering(|request| async move {
            Response::new(full(request.into_body().collect().await.unwrap().to_bytes()))
        })
        .await;
        let rig = TestGateway::start(vec![node(dead_address(), 100), node(service.address, 100)]).await;
        let mut client = RawClient::connect(rig.address).await;
        // A request with a body can be repeated, too, because nothing of it was sent.
        for _ in 0..40 {
            client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbody").await;
            assert_eq!(client.answer().await.text(), "body");
        }
        let retries = rig.metric("retries_total", "reason=\"connect\"").await;
        assert_eq!((retries, service.requests()), (1.0, 40), "the dead node gets no further requests");
    });
}

#[test]
fn a_post_that_was_sent_is_not_repeated() {
    with_both_relays(async || {
        let (closing, count) = closing().await;
        let good = Service::named("good").await;
        let rig = TestGateway::start(vec![node(closing.address, 10_000), node(good.address, 1)]).await;
        for body in ["", "body"] {
            let before = (count.load(Ordering::SeqCst), good.requests());
            let mut client = RawClient::connect(rig.address).await;
            client
                .send(format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len()))
                .await;
            let answer = client.answer().await;
            let sent = (count.load(Ordering::SeqCst) - before.0, good.requests() - before.1);
            assert_eq!(sent.0 + sent.1, 1, "the request was sent only once");
            // In one of ten thousand runs, the other node is picked.
            if sent.0 == 1 {
                assert_eq!((answer.status, answer.error_code()), (502, Some("upstream_disconnected")));
                assert!(answer.text().contains("may have processed the request"), "{}", answer.text());
            }
        }
    });
}

#[test]
fn a_get_that_fails_is_sent_to_another_node() {
    with_both_relays(async || {
        let (closing, count) = closing().await;
        let good = Service::named("good").await;
        let rig = TestGateway::start(vec![node(closing.address, 10_000), node(good.address, 1)]).await;
        for _ in 0..10 {
            assert_eq!(rig.get("/").await.text(), "good");
        }
        assert!(
            count.load(Ordering::SeqCst) >= 3,
            "after three failures in a row, the node gets no requests for a moment"
        );
        assert_eq!(
            rig.metric("retries_total", "reason=\"disconnected\"").await,
            count.load(Ordering::SeqCst) as f64
        );
    });
}

#[test]
fn a_request_is_not_repeated_after_the_response_has_begun() {
    with_both_relays(async || {
        let count = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&count);
        let service = Service::raw(move |mut stream| {
            let counted = Arc::clone(&counted);
            async move {
                let mut buffer = [0; 4096];
                let _ = stream.read(&mut buffer).await;
                counted.fetch_add(1, Ordering::SeqCst);
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf").await;
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.head().await.unwrap().status, 200);
        assert_eq!(client.take(10).await, b"half");
        assert_eq!(count.load(Ordering::SeqCst), 1);
    });
}

#[test]
fn no_request_fails_if_the_node_has_closed_an_idle_connection() {
    with_both_relays(async || {
        let has_closed = Arc::new(Notify::new());
        let closed = Arc::clone(&has_closed);
        // Responds once and then closes the connection without an announcement.
        let service = Service::raw(move |mut stream| {
            let closed = Arc::clone(&closed);
            async move {
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
                drop(stream);
                closed.notify_one();
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        for _ in 0..20 {
            client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").await;
            assert_eq!(client.answer().await.text(), "ok");
            has_closed.notified().await;
        }
        assert_eq!(service.connections(), 20);
    });
}

#[test]
fn posts_share_a_connection_after_the_node_has_closed_an_idle_one() {
    with_both_relays(async || {
        let (connections, has_closed) = (AtomicU64::new(0), Arc::new(Notify::new()));
        let closed = Arc::clone(&has_closed);
        // Closes the first connection after one response, and the others never.
        let service = Service::raw(move |mut stream| {
            let is_first = connections.fetch_add(1, Ordering::SeqCst) == 0;
            let closed = Arc::clone(&closed);
            async move {
                while matches!(stream.read(&mut [0; 4096]).await, Ok(read) if read > 0) {
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
                    if is_first {
                        drop(stream);
                        closed.notify_one();
                        return;
                    }
                }
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        for sent in 0..20 {
            client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").await;
            assert_eq!(client.answer().await.text(), "ok");
            if sent == 0 {
                has_closed.notified().await;
            }
        }
        assert_eq!(service.connections(), 2);
    });
}

#[test]
fn a_request_is_sent_to_as_many_nodes_as_configured() {
    with_both_relays(async || {
        let mut services = Vec::new();
        let mut counts = Vec::new();
        for _ in 0..5 {
            let (service, count) = closing().await;
            services.push(service);
            counts.push(count);
        }
        let nodes = services.iter().map(|service| node(service.address, 100)).collect();
        let rig = TestGateway::with(nodes, |config| config.proxy.upstream.attempts_max = 3).await;
        assert_eq!(rig.get("/").await.status, 502);
        let tried: Vec<_> = counts.iter().map(|count| count.load(Ordering::SeqCst)).collect();
        assert_eq!(tried.iter().sum::<u64>(), 3, "{tried:?}");
        assert!(tried.iter().all(|count| *count <= 1), "each attempt uses another node: {tried:?}");
    });
}

#[test]
fn retries_are_limited_by_the_retry_budget() {
    with_both_relays(async || {
        let nodes = (0..2).map(|_| node(dead_address(), 100)).collect();
        let rig = TestGateway::with(nodes, |config| config.workers = 1).await;
        let mut client = RawClient::connect(rig.address).await;
        for _ in 0..400 {
            client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            assert_eq!(client.answer().await.status, 502);
        }
        let (made, refused) =
            (rig.metric("retries_total", "").await, rig.metric("retries_over_budget_total", "").await);
        assert_eq!(made + refused, 400.0);
        // 100 are saved up, 400 requests earn 80 more, and each second of the test adds ten.
        assert!((180.0..=330.0).contains(&made), "{made} retries");
    });
}

#[test]
fn no_request_fails_if_the_node_closes_a_connection_when_it_is_reused() {
    with_both_relays(async || {
        let requests = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&requests);
        // Responds to the first request of each connection and closes it at the second.
        let service = Service::raw(move |mut stream| {
            let counted = Arc::clone(&counted);
            async move {
                let mut buffer = [0; 4096];
                let _ = stream.read(&mut buffer).await;
                counted.fetch_add(1, Ordering::SeqCst);
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
                if matches!(stream.read(&mut buffer).await, Ok(count) if count > 0) {
                    counted.fetch_add(1, Ordering::SeqCst);
                }
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        for _ in 0..10 {
            client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            assert_eq!(client.answer().await.text(), "ok");
        }
        assert_eq!(rig.metric("retries_total", "reason=\"stale_connection\"").await, 9.0);
        // A request that may not be repeated uses a new connection.
        let before = requests.load(Ordering::SeqCst);
        client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").await;
        assert_eq!(client.answer().await.text(), "ok");
        assert_eq!(requests.load(Ordering::SeqCst), before + 1);
    });
}

#[test]
fn a_post_that_crosses_the_fin_of_the_node_is_not_retried() {
    /// Returns the instruction "return 0 bytes of each packet".
    fn drop_all() -> [socket2::SockFilter; 1] {
        [socket2::SockFilter::new(0x06, 0, 0, 0)]
    }

    let probe = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    if let Err(error) = probe.attach_filter(&drop_all()) {
        let reason = format!("cannot attach a packet filter to a TCP socket: {error}");
        return kenger_testkit::skip("a_post_that_crosses_the_fin_of_the_node_is_not_retried", &reason);
    }

    with_both_relays(async || {
        let close = Arc::new(Notify::new());
        let closing = Arc::clone(&close);
        // Responds to the first request of a connection. Then a packet filter keeps the next request in transit
        // until the node has sent its FIN. A retransmission can still deliver it.
        let service = Service::raw(move |mut stream| {
            let closing = Arc::clone(&closing);
            async move {
                let _ = stream.read(&mut [0; 4096]).await;
                socket2::SockRef::from(&stream).attach_filter(&drop_all()).unwrap();
                let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nKeep-Alive: timeout=60\r\n\r\n").await;

                closing.notified().await;
                stream.shutdown().await.unwrap();
                socket2::SockRef::from(&stream).detach_filter().unwrap();
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
        })
        .await;

        for request in [
            "POST / HTTP/1.1\r\nHost: a\r\n\r\n",
            "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbody",
            "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\npart",
            "PATCH / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n",
            "LOCK / HTTP/1.1\r\nHost: a\r\n\r\n",
        ] {
            let rig = TestGateway::start(vec![node(service.address, 1)]).await;
            let mut client = RawClient::connect(rig.address).await;
            client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            assert_eq!(client.answer().await.status, 204);

            client.send(request).await;
            eventually("the idle connection is used", async || {
                rig.metric("upstream_reuses_total", "").await == 1.0
            })
            .await;
            close.notify_one();

            assert_eq!(client.answer().await.error_code(), Some("upstream_disconnected"), "{request}");
            assert_eq!(rig.metric("retries_total", "").await, 0.0, "{request}");
        }
    });
}

#[test]
fn after_a_timeout_the_request_is_not_sent_to_another_node() {
    with_both_relays(async || {
        let silent = || {
            Service::raw(|mut stream| async move {
                let mut buffer = [0; 4096];
                while matches!(stream.read(&mut buffer).await, Ok(count) if count > 0) {}
            })
        };
        let (one, two) = (silent().await, silent().await);
        let rig = TestGateway::with(vec![node(one.address, 1), node(two.address, 1)], |config| {
            config.proxy.upstream.response_timeout = Duration::from_millis(200);
        })
        .await;
        let answer = rig.get("/").await;
        assert_eq!((answer.status, answer.error_code()), (504, Some("response_timeout")));
        eventually("a node has accepted", async || one.connections() + two.connections() > 0).await;
        assert_eq!(
            one.connections() + two.connections(),
            1,
            "repeating the request would increase the load of slow nodes"
        );
    });
}

#[test]
fn a_retry_does_not_follow_a_route_that_has_changed() {
    run(async {
        let (accepted, mut connections) = mpsc::unbounded_channel();
        let silent = Service::raw(move |stream| {
            accepted.send(stream).unwrap();
            async {}
        })
        .await;
        let (old, new) = (Service::named("old").await, Service::named("new").await);
        let rig = TestGateway::with_route(vec![node(silent.address, 1)], json!({}), |_| ()).await;
        let pending = tokio::spawn(crate::support::get(rig.address, "/"));
        let connection = connections.recv().await.unwrap();

        rig.registry.put(node(old.address, 1));
        rig.registry.add_namespace("other");
        rig.registry.put(with!(node(new.address, 1), ns = "other".parse().unwrap()));
        rig.set_route("*", json!({"namespace": "other"})).await;
        drop(connection);
        assert_eq!(pending.await.unwrap().text(), "new");
        assert_eq!(old.requests(), 0);
    });
}
