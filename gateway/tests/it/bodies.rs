//! Bodies are forwarded completely and without delay, and incomplete bodies remain incomplete.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use crate::support::service::{channel, full};
use crate::support::{
    RawClient, Service, TestGateway, eventually, node, run, with_both_relays, with_both_relays_concurrently,
};

#[test]
fn large_bodies_pass_both_ways() {
    with_both_relays(async || {
        let service = Service::answering(|request| async move {
            let is_chunked = request.headers().contains_key("transfer-encoding");
            let body = request.into_body().collect().await.unwrap().to_bytes();
            let mut response = Response::new(full(body));
            response.headers_mut().insert("x-was-chunked", HeaderValue::from(u16::from(is_chunked)));
            response
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let body: Vec<u8> = (0..5_000_000_u32).map(|number| (number % 251) as u8).collect();
        for is_chunked in [false, true] {
            let (mut reader, mut writer) = RawClient::connect(rig.address).await.stream.into_split();
            let sent = body.clone();
            let sending = tokio::spawn(async move {
                let framing = if is_chunked {
                    "Transfer-Encoding: chunked".to_owned()
                } else {
                    format!("Content-Length: {}", sent.len())
                };
                let head = format!("POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{framing}\r\n\r\n");
                writer.write_all(head.as_bytes()).await.unwrap();
                if !is_chunked {
                    writer.write_all(&sent).await.unwrap();
                    // Dropping the writer would close this direction and end the request.
                    return writer;
                }
                for chunk in sent.chunks(70_001) {
                    writer.write_all(format!("{:x}\r\n", chunk.len()).as_bytes()).await.unwrap();
                    writer.write_all(chunk).await.unwrap();
                    writer.write_all(b"\r\n").await.unwrap();
                }
                writer.write_all(b"0\r\n\r\n").await.unwrap();
                writer
            });
            let mut received = Vec::new();
            reader.read_to_end(&mut received).await.unwrap();
            drop(sending.await.unwrap());
            let end = received.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
            let head = String::from_utf8_lossy(&received[..end]).into_owned();
            assert!(head.contains(&format!("x-was-chunked: {}", u8::from(is_chunked))), "{head}");
            assert!(received[end + 4..] == body, "the body has changed");
        }
    });
}

#[test]
fn a_get_with_a_chunked_body_keeps_its_body() {
    with_both_relays(async || {
        let service = Service::answering(|request| async move {
            Response::new(full(request.into_body().collect().await.unwrap().to_bytes()))
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client
            .send("GET / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nbody\r\n0\r\n\r\n")
            .await;
        assert_eq!(client.answer().await.text(), "body");
    });
}

#[test]
fn a_body_is_forwarded_while_it_arrives() {
    with_both_relays(async || {
        let service = Service::answering(|request| async move {
            let (sender, body) = channel(1);
            tokio::spawn(async move {
                let mut incoming = request.into_body();
                while let Some(Ok(frame)) = incoming.frame().await {
                    if sender.send(Ok(frame)).await.is_err() {
                        return;
                    }
                }
            });
            Response::new(body)
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n").await;
        client.send("4\r\nping\r\n").await;
        assert_eq!(client.head().await.unwrap().status, 200);
        assert_eq!(client.take(9).await, b"4\r\nping\r\n");
        client.send("4\r\npong\r\n0\r\n\r\n").await;
        assert_eq!(client.chunks().await.unwrap().0, b"pong");
    });
}

#[test]
fn a_response_arrives_although_the_node_closes_before_it_has_read_the_body() {
    with_both_relays(async || {
        let service = Service::answering(|_| async {
            let mut response = Response::new(full("too large"));
            *response.status_mut() = http::StatusCode::PAYLOAD_TOO_LARGE;
            response
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let request =
            "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 300000\r\n\r\n".to_owned() + &" ".repeat(300_000);
        for _ in 0..100 {
            let mut client = RawClient::connect(rig.address).await;
            client.send(&request).await;
            assert_eq!(client.answer().await.status, 413);
        }
    });
}

#[test]
fn a_client_learns_that_its_connection_ends_when_the_node_does_not_want_the_body() {
    with_both_relays(async || {
        // Does not read bodies. With a large one, the client is still sending when the response arrives.
        let refused = || Response::builder().status(400).body(full("no")).unwrap();
        let service = Service::answering(move |_| async move { refused() }).await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbodyGET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        for _ in 0..2 {
            assert_eq!(client.answer().await.header("connection"), None);
        }
        client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 300000\r\n\r\nthe beginning").await;
        assert_eq!(client.answer().await.header("connection"), Some("close"));
        assert!(client.is_closed().await);
    });
}

#[cfg(target_os = "linux")]
#[test]
fn a_client_may_read_slowly() {
    with_both_relays_concurrently(async || {
        const BYTES: usize = 20_000_000;
        let service = Service::answering(|_| async { Response::new(full(vec![7; BYTES])) }).await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            config.proxy.client.io_timeout = Duration::from_secs(3);
        })
        .await;
        let mut client = RawClient::connect(rig.address).await;
        // The larger the receive buffer, the more a client must read before its kernel reports progress.
        socket2::SockRef::from(&client.stream).set_recv_buffer_size(64 << 10).unwrap();
        client.send("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await;
        client.head().await.unwrap();
        let (mut received, mut buffer) = (0, vec![0; 32 << 10]);
        while let Ok(count @ 1..) = client.stream.read(&mut buffer).await {
            received += count;
            // First fast, until the gateway has a large send buffer, and then 160 kB per second for six seconds.
            // At that rate, its socket does not become writable within the timeout.
            if (10_000_000..10_950_000).contains(&received) {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        assert!(received > BYTES - (1 << 20), "{received}");
    });
}

#[test]
fn a_slow_client_slows_the_node_down() {
    with_both_relays(async || {
        let sent = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&sent);
        let service = Service::answering(move |_| {
            let counter = Arc::clone(&counter);
            async move {
                let (sender, body) = channel(1);
                tokio::spawn(async move {
                    for _ in 0..2_000 {
                        if sender.send(Ok(Frame::data(Bytes::from(vec![7; 100_000])))).await.is_err() {
                            return;
                        }
                        counter.fetch_add(100_000, Ordering::SeqCst);
                    }
                });
                Response::new(body)
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        client.head().await.unwrap();
        // Wait until the buffers of the sockets are full.
        let mut before = u64::MAX;
        while before != sent.load(Ordering::SeqCst) {
            before = sent.load(Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        assert!(
            before < 100_000_000,
            "{before} of 200,000,000 bytes were accepted although the client does not read"
        );
        assert_eq!(
            client.chunks().await.unwrap().0.len(),
            200_000_000,
            "the rest arrives when the client reads"
        );
    });
}

#[test]
fn when_a_client_disconnects_its_request_to_the_node_ends() {
    with_both_relays(async || {
        let gone = Arc::new(AtomicU64::new(0));
        let noted = Arc::clone(&gone);
        let service = Service::raw(move |mut stream| {
            let noted = Arc::clone(&noted);
            async move {
                let mut buffer = [0; 4096];
                let _ = stream.read(&mut buffer).await;
                // Do not respond, and wait for the end of the connection.
                let end = stream.read(&mut buffer).await;
                if matches!(end, Ok(0) | Err(_)) {
                    noted.fetch_add(1, Ordering::SeqCst);
                }
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        eventually("the node has the request", async || service.connections() == 1).await;
        drop(client);
        eventually("the node's connection ends", async || gone.load(Ordering::SeqCst) == 1).await;
    });
}

#[test]
fn when_a_client_disconnects_the_response_of_the_node_ends() {
    with_both_relays(async || {
        let (gone_sender, gone) = tokio::sync::watch::channel(false);
        let service = Service::answering(move |_| {
            let gone = gone_sender.clone();
            async move {
                let (sender, body) = channel(1);
                tokio::spawn(async move {
                    while sender.send(Ok(Frame::data(Bytes::from_static(b"tick")))).await.is_ok() {
                        tokio::time::sleep(Duration::from_millis(2)).await;
                    }
                    gone.send_replace(true);
                });
                Response::new(body)
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert_eq!(client.head().await.unwrap().status, 200);
        drop(client);
        eventually("the node's body is dropped", async || *gone.borrow()).await;
    });
}

#[test]
fn an_incomplete_response_is_incomplete_for_the_client() {
    for head in ["Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n", "Content-Length: 100\r\n\r\nhello"] {
        run(async move {
            let service = Service::raw(move |mut stream| async move {
                let mut buffer = [0; 4096];
                let _ = stream.read(&mut buffer).await;
                let _ = stream.write_all(format!("HTTP/1.1 200 OK\r\n{head}").as_bytes()).await;
            })
            .await;
            let rig = TestGateway::start(vec![node(service.address, 1)]).await;
            let mut client = RawClient::connect(rig.address).await;
            client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            let answer = client.head().await.unwrap();
            if answer.header("content-length").is_some() {
                assert_eq!(client.take(100).await, b"hello");
            } else {
                assert_eq!(client.chunks().await, None, "the gateway must not add the last chunk");
            }
            assert!(client.is_closed().await);
        });
    }
}

#[test]
fn an_incomplete_response_without_a_length_ends_with_a_reset() {
    with_both_relays(async || {
        let service = Service::raw(|mut stream| async move {
            let mut buffer = [0; 4096];
            let _ = stream.read(&mut buffer).await;
            let _ = stream
                .write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
                .await;
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("GET / HTTP/1.0\r\n\r\n").await;
        let mut all = Vec::new();
        let error = client.stream.read_to_end(&mut all).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    });
}

#[test]
fn trailers_are_forwarded_if_the_client_accepts_them() {
    with_both_relays(async || {
        let service = Service::answering(|request| async move {
            let collected = request.into_body().collect().await.unwrap();
            let sum = collected.trailers().and_then(|trailers| trailers.get("x-sum")).cloned();
            let (sender, body) = channel(2);
            let mut trailers = HeaderMap::new();
            trailers.insert("x-echoed", sum.unwrap_or(HeaderValue::from_static("none")));
            sender.send(Ok(Frame::data(collected.to_bytes()))).await.unwrap();
            sender.send(Ok(Frame::trailers(trailers))).await.unwrap();
            let mut response = Response::new(body);
            response.headers_mut().insert("trailer", HeaderValue::from_static("x-echoed"));
            response
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client
            .send("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nTrailer: x-sum\r\nTE: trailers\r\nConnection: te\r\n\r\n4\r\nbody\r\n0\r\nx-sum: 42\r\n\r\n")
            .await;
        let answer = client.answer().await;
        assert_eq!((answer.text(), answer.trailers), ("body".to_owned(), vec!["x-echoed: 42".to_owned()]));
    });
}

#[test]
fn a_response_before_the_end_of_the_request_body_reaches_the_client() {
    with_both_relays(async || {
        let service = Service::raw(|mut stream| async move {
            let mut buffer = vec![0; 64 << 10];
            let _ = stream.read(&mut buffer).await;
            let _ = stream
                .write_all(b"HTTP/1.1 413 Too Much\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                .await;
            // Read the rest, so that the response is not lost because of a reset.
            while matches!(stream.read(&mut buffer).await, Ok(count) if count > 0) {}
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let (reader, mut writer) = RawClient::connect(rig.address).await.stream.into_split();
        let sending = tokio::spawn(async move {
            writer.write_all(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3000000\r\n\r\n").await.unwrap();
            // An error is possible, because the node has already responded.
            let _ = writer.write_all(&vec![0; 3_000_000]).await;
            writer
        });
        let mut reader = tokio::io::BufReader::new(reader);
        let mut line = String::new();
        tokio::io::AsyncBufReadExt::read_line(&mut reader, &mut line).await.unwrap();
        assert!(line.contains(" 413 "), "{line:?}");
        sending.abort();
    });
}

#[test]
fn a_service_can_read_the_rest_of_a_request_that_it_has_accepted() {
    with_both_relays(async || {
        let complete = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&complete);
        let service = Service::raw(move |mut stream| {
            let counter = Arc::clone(&counter);
            async move {
                let mut body = vec![0; 1_000_000];
                let _ = stream.read(&mut body).await;
                let _ = stream.write_all(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n").await;
                counter.fetch_add(stream.read_exact(&mut body).await.is_ok().into(), Ordering::SeqCst);
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        for _ in 0..2 {
            client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\n").await;
            let answer = client.answer().await;
            assert_eq!((answer.status, answer.header("connection")), (202, None));
            client.send(vec![0; 1_000_000]).await;
        }
        eventually("the node has everything", async || complete.load(Ordering::SeqCst) == 2).await;
        assert_eq!(service.connections(), 2, "the second request does not wait until the first one is read");
    });
}

#[test]
fn a_client_that_is_still_sending_learns_where_a_response_without_a_length_ends() {
    with_both_relays(async || {
        let service = Service::raw(|mut stream| async move {
            let _ = stream.read(&mut [0; 4096]).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n").await;
            let _ = stream.read(&mut [0; 4096]).await;
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("POST / HTTP/1.0\r\nContent-Length: 9\r\n\r\n").await;
        client.head().await.unwrap();
        assert!(client.is_closed().await);
    });
}

#[test]
fn a_body_without_a_length_may_arrive_later_than_its_head() {
    with_both_relays(async || {
        let has_head = Arc::new(Notify::new());
        let may_continue = Arc::clone(&has_head);
        let service = Service::raw(move |mut stream| {
            let may_continue = Arc::clone(&may_continue);
            async move {
                let mut buffer = [0; 4096];
                let _ = stream.read(&mut buffer).await;
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
                may_continue.notified().await;
                let _ = stream.write_all(b"later").await;
            }
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut client = RawClient::connect(rig.address).await;
        for _ in 0..3 {
            client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            assert_eq!(client.head().await.unwrap().header("transfer-encoding"), Some("chunked"));
            has_head.notify_one();
            assert_eq!(client.chunks().await.unwrap().0, b"later");
        }
    });
}

#[test]
fn each_pause_of_a_response_has_the_whole_time_limit() {
    with_both_relays_concurrently(async || {
        let service = Service::raw(|mut stream| async move {
            let mut buffer = [0; 4096];
            let _ = stream.read(&mut buffer).await;
            for part in ["HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n", "bo", "dy"] {
                tokio::time::sleep(Duration::from_millis(2_400)).await;
                let _ = stream.write_all(part.as_bytes()).await;
            }
        })
        .await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| {
            // Shorter than any two pauses.
            config.proxy.upstream.response_timeout = Duration::from_millis(4_700);
        })
        .await;
        assert_eq!(rig.get("/").await.text(), "body");
    });
}
