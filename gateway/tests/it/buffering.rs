//! Request and response buffering, and the body limit.

use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http_body::Frame;
use http_body_util::BodyExt;
use kenger_gateway::Config;
use kenger_testkit::with;

use crate::rollouts::begin;
use crate::support::service::{channel, full};
use crate::support::{RawClient, Service, TestGateway, eventually, node, run};

pub(crate) const CHUNKED: &str = "Transfer-Encoding: chunked\r\n";
/// More than the kernel buffers between the gateway and a client.
const LARGE_BYTES: usize = 16 << 20;

pub(crate) fn chunk(data: &[u8]) -> Vec<u8> {
    [format!("{:x}\r\n", data.len()).as_bytes(), data, b"\r\n"].concat()
}

/// The period is a prime, so that misplaced blocks show.
pub(crate) fn pattern(bytes: usize) -> Vec<u8> {
    let mut data = (0..251).collect::<Vec<u8>>().repeat(bytes / 251 + 1);
    data.truncate(bytes);
    data
}

/// Returns each body, and its `Content-Length` as `x-length`.
pub(crate) async fn echo() -> Service {
    Service::answering(|request| async move {
        let length = request.headers().get("content-length").cloned();
        let body = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let mut response = Response::new(full(body));
        response
            .headers_mut()
            .extend(length.map(|length| (http::HeaderName::from_static("x-length"), length)));
        response
    })
    .await
}

async fn buffered(service: &Service, change: impl FnOnce(&mut Config)) -> TestGateway {
    TestGateway::with(vec![node(service.address, 1)], |config| {
        config.proxy.buffer.on_listen = true;
        change(config);
    })
    .await
}

pub(crate) async fn post(rig: &TestGateway, body: &[u8], is_chunked: bool) -> RawClient {
    let length = format!("Content-Length: {}\r\n", body.len());
    let mut client = begin(rig, "POST /", if is_chunked { CHUNKED } else { &length }).await;
    client.send(if is_chunked { [chunk(body), chunk(b"")].concat() } else { body.to_vec() }).await;
    client
}

pub(crate) async fn wait_for_buffer(rig: &TestGateway, medium: &str, holds: impl Fn(usize) -> bool) {
    let what = format!("the {medium} buffer has the expected size");
    eventually(&what, async || holds(rig.metric("buffered_bytes", medium).await as usize)).await;
}

/// gunicorn#2947
#[test]
fn a_buffered_body_gets_a_length_and_no_node_waits_for_it() {
    run(async {
        let service = echo().await;
        let rig = buffered(&service, |_| ()).await;
        for (served, (bytes, medium)) in (0..).zip([(7, "memory"), (1_000_000, "disk")]) {
            let body = pattern(bytes);
            let mut client = begin(&rig, "POST /", &format!("{CHUNKED}Expect: 100-continue\r\n")).await;
            assert_eq!(client.head().await.unwrap().status, 100);
            client.send(chunk(&body)).await;
            wait_for_buffer(&rig, medium, |held| held > bytes / 2).await;
            assert_eq!(service.requests(), served);

            client.send("0\r\n\r\n").await;
            let answer = client.answer().await;
            assert_eq!(answer.header("x-length"), Some(&*bytes.to_string()));
            assert!(answer.body == body);
            wait_for_buffer(&rig, "", |held| held == 0).await;
        }
    });
}

#[test]
fn a_stalled_upload_times_out_and_frees_its_buffer() {
    run(async {
        let service = echo().await;
        let rig =
            buffered(&service, |config| config.proxy.client.io_timeout = Duration::from_millis(300)).await;
        let mut client = begin(&rig, "POST /", "Content-Length: 300000\r\n").await;
        client.send(pattern(200_000)).await;

        assert_eq!(client.answer().await.error_code(), Some("client_body_timeout"));
        wait_for_buffer(&rig, "", |held| held == 0).await;
        assert_eq!(service.connections(), 0);
    });
}

#[test]
fn without_a_disk_only_large_uploads_of_unknown_length_fail() {
    run(async {
        let service = echo().await;
        let directory = tempfile::tempdir().unwrap();
        let rig = buffered(&service, |config| config.proxy.buffer.directory = directory.path().into()).await;
        directory.close().unwrap();

        for (bytes, is_chunked) in [(60_000, true), (1_000_000, false)] {
            assert!(post(&rig, &pattern(bytes), is_chunked).await.answer().await.body == pattern(bytes));
        }
        assert_eq!(
            post(&rig, &pattern(1_000_000), true).await.answer().await.error_code(),
            Some("buffer_full")
        );
        assert_eq!(service.requests(), 2);
        assert!(rig.metric("buffer_failures_total", "io").await >= 2.0);
    });
}

#[test]
fn an_upload_beyond_its_share_of_the_quota_is_streamed() {
    run(async {
        let service = echo().await;
        let rig = buffered(&service, |config| config.proxy.buffer.disk_bytes_max = 1_000_000).await;
        let body = pattern(2_000_000);
        for is_chunked in [false, true] {
            let answer = post(&rig, &body, is_chunked).await.answer().await;
            assert_eq!(answer.header("x-length").is_none(), is_chunked);
            assert!(answer.body == body);
        }
    });
}

#[test]
fn a_node_is_released_before_a_stalled_client_has_read_the_response() {
    run(async {
        let service = Service::answering(|request| async move {
            let data = Bytes::from(pattern(LARGE_BYTES));
            let (sender, chunks) = channel(1);
            sender.send(Ok(Frame::data(data.clone()))).await.unwrap();
            Response::new(if request.uri() == "/chunked" { chunks } else { full(data) })
        })
        .await;
        let rig = buffered(&service, |_| ()).await;
        rig.registry
            .put(with!(node(service.address, 0), draining_weight = Some(node(service.address, 1).weight)));
        rig.caught_up().await;

        let mut client = RawClient::connect(rig.address).await;
        for path in ["/", "/chunked"] {
            client.send(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n")).await;
            wait_for_buffer(&rig, "disk", |held| held > 0).await;
            eventually("nothing is in flight", async || {
                rig.registry.report().await.draining[0].in_flight == 0
            })
            .await;

            assert!(client.answer().await.body == pattern(LARGE_BYTES));
            wait_for_buffer(&rig, "", |held| held == 0).await;
        }
        assert_eq!(service.connections(), 1);
    });
}

#[test]
fn an_endless_response_is_read_ahead_only_within_the_quota_and_a_stream_not_at_all() {
    run(async {
        let service = Service::answering(|request| async move {
            let (sender, body) = channel(1);
            let data = Bytes::from(pattern(251 * 400));
            tokio::spawn(async move { while sender.send(Ok(Frame::data(data.clone()))).await.is_ok() {} });
            let mut response = Response::new(body);
            *response.headers_mut() = request.headers().clone();
            response
        })
        .await;
        let rig = buffered(&service, |config| config.proxy.buffer.disk_bytes_max = 4_000_000).await;

        let _events = begin(&rig, "GET /", "Content-Type: text/event-stream\r\n").await;
        let _opted_out = begin(&rig, "GET /", "X-Accel-Buffering: no\r\n").await;
        let mut client = RawClient::connect(rig.address).await;
        client.send("GET / HTTP/1.0\r\nHost: a\r\n\r\n").await;
        wait_for_buffer(&rig, "disk", |held| held == 1_000_000).await;

        client.head().await.unwrap();
        assert!(client.take(LARGE_BYTES).await == pattern(LARGE_BYTES));
        wait_for_buffer(&rig, "disk", |held| held == 1_000_000).await;
        drop(client);
        wait_for_buffer(&rig, "", |held| held == 0).await;
    });
}

/// Waits until this many bodies have been denied more disk space.
async fn wait_for_denials(rig: &TestGateway, count: f64) {
    eventually("the bodies have yielded", async || {
        rig.metric("buffer_failures_total", "quota").await >= count
    })
    .await;
}

#[test]
fn slow_clients_leave_room_for_an_upload_of_unknown_length() {
    const QUOTA_BYTES: usize = 8_000_000;

    run(async {
        let video = Bytes::from(pattern(LARGE_BYTES));
        let service = Service::answering(move |request| {
            let video = video.clone();
            async move {
                let length = request.headers().get("content-length").cloned();
                let _ = request.into_body().collect().await;
                Response::new(full(length.map_or(video, |length| length.as_bytes().to_vec().into())))
            }
        })
        .await;
        let rig = buffered(&service, |config| config.proxy.buffer.disk_bytes_max = QUOTA_BYTES as u64).await;
        let push = async || {
            let answer = post(&rig, &pattern(1_900_000), true).await.answer().await;
            assert_eq!((answer.status, answer.text().as_str()), (200, "1900000"));
        };

        let mut viewers = Vec::new();
        for _ in 0..5 {
            viewers.push(begin(&rig, "GET /", "").await);
        }
        wait_for_denials(&rig, 4.0).await;
        wait_for_buffer(&rig, "disk", |held| (1..=QUOTA_BYTES / 2).contains(&held)).await;
        push().await;

        // These can be streamed instead.
        let mut uploaders = Vec::new();
        for _ in 0..5 {
            let mut client = begin(&rig, "POST /", "Content-Length: 1900001\r\n").await;
            client.send(pattern(1_900_000)).await;
            uploaders.push(client);
        }
        wait_for_denials(&rig, 7.0).await;
        push().await;

        assert!(viewers[4].answer().await.body == pattern(LARGE_BYTES));
        uploaders[4].send("x").await;
        assert_eq!(uploaders[4].answer().await.text(), "1900001");
    });
}

/// traefik#10652
#[test]
fn active_bodies_outlive_all_timeouts() {
    const TIMEOUT: Duration = Duration::from_millis(1_500);
    const TICK: Duration = Duration::from_millis(50);
    const TICKS: usize = 38;

    run(async {
        let service = Service::answering(|request| async move {
            let received = request.into_body().collect().await.unwrap().to_bytes();
            let (sender, body) = channel(1);
            sender.send(Ok(Frame::data(received.clone()))).await.unwrap();
            tokio::spawn(async move {
                for _ in received.len()..TICKS {
                    tokio::time::sleep(TICK).await;
                    sender.send(Ok(Frame::data("x".into()))).await.unwrap();
                }
            });
            Response::new(body)
        })
        .await;

        let trickle = async |(is_buffered, uploaded): (bool, usize)| {
            let rig = buffered(&service, |config| {
                config.proxy.buffer.on_listen = is_buffered;
                config.proxy.client.header_timeout = TIMEOUT;
                config.proxy.client.io_timeout = TIMEOUT;
                config.proxy.upstream.response_timeout = TIMEOUT;
            })
            .await;
            let mut client = begin(&rig, "POST /", CHUNKED).await;
            for _ in 0..uploaded {
                client.send(chunk(b"x")).await;
                tokio::time::sleep(TICK).await;
            }
            client.send(chunk(b"")).await;
            assert_eq!(client.answer().await.text(), "x".repeat(TICKS));
        };
        // The last upload is too slow to be prompt, so its response takes the frame relay.
        let cases = [(true, TICKS), (false, TICKS), (true, 1), (false, 5)];
        futures_util::future::join_all(cases.map(trickle)).await;
    });
}
