//! Interim responses (1xx), which a node may send before the response itself.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use crate::support::{RawClient, Service, TestGateway, node, with_both_relays};

const HINT: &str = "HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n";

#[test]
fn interim_responses_are_skipped() {
    with_both_relays(async || {
        let service = Service::raw(|mut stream| async move {
            let mut buffer = [0; 4096];
            while matches!(stream.read(&mut buffer).await, Ok(count) if count > 0) {
                let hints = ["HTTP/1.1 100 Continue\r\n\r\n", &HINT.repeat(10)].concat();
                let answer = format!("{hints}HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
                let _ = stream.write_all(answer.as_bytes()).await;
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        for _ in 0..100 {
            client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            assert_eq!(client.answer().await.text(), "ok");
        }
        assert_eq!(service.connections(), 1);
    });
}

#[test]
fn endless_interim_responses_are_an_error_and_block_no_other_request() {
    with_both_relays(async || {
        let closed = Arc::new(Notify::new());
        let noted = Arc::clone(&closed);
        let service = Service::raw(move |mut stream| {
            let closed = Arc::clone(&noted);
            async move {
                let mut buffer = [0; 4096];
                while let Ok(count @ 1..) = stream.read(&mut buffer).await {
                    if !buffer[..count].starts_with(b"GET /hints") {
                        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
                        continue;
                    }
                    if buffer.starts_with(b"GET /hints/long") {
                        let lines = "A: b\r\n".repeat(200);
                        let long = format!("HTTP/1.1 103 Early Hints\r\n{lines}\r\n");
                        let _ = stream.write_all(long.as_bytes()).await;
                    }
                    let hints = HINT.repeat(1_000);
                    while stream.write_all(hints.as_bytes()).await.is_ok() {}
                    closed.notify_one();
                }
            }
        })
        .await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            config.workers = 1;
        })
        .await;
        let mut client = RawClient::connect(rig.address).await;
        for path in ["/hints", "/hints/long"] {
            client.send(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n")).await;
            assert_eq!(rig.get("/").await.text(), "ok");
            let answer = client.answer().await;
            assert_eq!((answer.status, answer.error_code()), (502, Some("bad_response")), "{path}");
            let closing = tokio::time::timeout(Duration::from_secs(5), closed.notified());
            closing.await.expect("the connection is closed");
        }
        assert_eq!(rig.metric("retries_total", "").await, 0.0);
    });
}
