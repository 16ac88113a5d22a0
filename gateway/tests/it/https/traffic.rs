//! Requests, bodies and tunnels over TLS, and how connections end.

use std::io::ErrorKind;
use std::time::Duration;

use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::support::run;
use crate::support::service::full;

/// Sends these bytes after a request, and closes the connection.
async fn responding(response: &'static str) -> Service {
    Service::raw(move |mut stream| async move {
        assert_ne!(stream.read(&mut [0; 4_096]).await.unwrap(), 0);
        stream.write_all(response.as_bytes()).await.unwrap();
    })
    .await
}

#[test]
fn pipelined_requests_in_several_records_all_get_responses() {
    run(async {
        let site = Site::start().await;
        let mut client = site.connect().await;
        let request = format!("GET / HTTP/1.1\r\nHost: {HOST}\r\nCookie: {}\r\n\r\n", "x".repeat(7_000));

        client.send(request.repeat(30)).await;
        for _ in 0..30 {
            assert_eq!(client.answer().await.text(), "ok");
        }
        assert!(site.service.last_head().contains(&"x-forwarded-proto: https".to_owned()));
    });
}

#[test]
fn a_slow_reader_gets_a_large_body_and_then_close_notify() {
    run(async {
        let echo = Service::answering(|request| async {
            http::Response::new(full(request.into_body().collect().await.unwrap().to_bytes()))
        });
        let site = Site::with(echo.await, |_| ()).await;
        let body = b"0123456789a".repeat(1 << 20);

        for buffer in [true, false] {
            site.rig.registry.put_route("*", json!({"namespace": "demo", "buffer": buffer}));
            site.wait().await;
            let mut client = site.connect().await;
            client
                .send(format!(
                    "PUT / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
                    body.len()
                ))
                .await;
            client.send(&body).await;

            assert_eq!(client.head().await.unwrap().status, 200);
            for expected in body.chunks(1 << 18) {
                tokio::time::sleep(Duration::from_millis(5)).await;
                assert!(client.take(expected.len()).await == expected);
            }
            assert_eq!(client.stream.read(&mut [0]).await.unwrap(), 0);
        }
    });
}

/// RFC 9112, section 9.8.
#[test]
fn a_truncated_response_ends_without_close_notify() {
    run(async {
        let site =
            Site::with(responding("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npart").await, |_| ()).await;
        let mut client = site.connect().await;

        client.send(REQUEST).await;
        let ended = client.stream.read_to_end(&mut Vec::new()).await;
        assert_eq!(ended.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    });
}

#[test]
fn a_shutdown_ends_an_idle_connection_with_close_notify() {
    run(async {
        let site = Site::start().await;
        let mut client = site.connect().await;
        client.send(REQUEST).await;
        client.answer().await;

        site.rig.gateway.shutdown().await;
        assert_eq!(client.stream.read(&mut [0]).await.unwrap(), 0);
    });
}

#[test]
fn a_client_that_keeps_sending_still_gets_its_error() {
    run(async {
        let site = Site::start().await;
        let mut client = site.connect().await;

        client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: many\r\n\r\n").await;
        client.send(vec![0; 8 << 20]).await;
        assert_eq!(client.answer().await.status, 400);
        assert_eq!(client.stream.read(&mut [0]).await.unwrap(), 0);
    });
}

#[test]
fn a_websocket_is_tunnelled_through_tls() {
    const UPGRADE: &str = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    run(async {
        let service = Service::raw(|mut stream| async move {
            assert_ne!(stream.read(&mut [0; 4_096]).await.unwrap(), 0);
            stream.write_all(format!("HTTP/1.1 101 Switching\r\n{UPGRADE}hello").as_bytes()).await.unwrap();
            let mut all = Vec::new();
            stream.read_to_end(&mut all).await.unwrap();
            stream.write_all(&all).await.unwrap();
        });
        let site = Site::with(service.await, |_| ()).await;
        let mut client = site.connect().await;

        client.send(format!("GET / HTTP/1.1\r\nHost: a\r\n{UPGRADE}")).await;
        assert_eq!(client.head().await.unwrap().status, 101);
        assert_eq!(client.take(5).await, b"hello");

        let sent = b"0123456789a".repeat(100_000);
        client.send(&sent).await;
        client.stream.shutdown().await.unwrap();
        assert!(client.take(sent.len()).await == sent);
        assert_eq!(client.stream.read(&mut [0]).await.unwrap(), 0);
    });
}
