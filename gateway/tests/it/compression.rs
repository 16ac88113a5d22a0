//! gzip for responses.

use std::io::{Read, Write};

use http::Response;
use http_body::Frame;
use serde_json::json;
use tokio::sync::mpsc;

use crate::rollouts::begin;
use crate::support::service::{channel, full};
use crate::support::{RawClient, Service, TestGateway, node, run};

const GZIP: &str = "Accept-Encoding: br, gzip\r\n";
const JSON: &str = "r-content-type: application/json; charset=utf-8\r\n";

fn text(bytes: usize) -> Vec<u8> {
    (0..).flat_map(|number: u32| format!("{number},").into_bytes()).take(bytes).collect()
}

/// The node responds to `/STATUS/BYTES`, with a header `NAME` for each request header `r-NAME`.
async fn start() -> (Service, TestGateway) {
    let service = Service::answering(|request| async move {
        let (status, bytes) = request.uri().path()[1..].split_once('/').unwrap();
        let mut response = Response::builder().status(status);
        for (name, value) in request.headers() {
            if let Some(name) = name.as_str().strip_prefix("r-") {
                response = response.header(name, value);
            }
        }
        response.body(full(text(bytes.parse().unwrap()))).unwrap()
    })
    .await;
    let rig =
        TestGateway::with_route(vec![node(service.address, 1)], json!({"compress": true}), |_| ()).await;
    (service, rig)
}

/// bandit#677
#[test]
fn a_compressed_response_has_vary_and_a_weak_etag() {
    run(async {
        let (_service, rig) = start().await;
        let headers = format!("Host: a\r\n{GZIP}{JSON}r-etag: \"v1\"\r\nr-accept-ranges: bytes\r\n");
        let mut client = RawClient::connect(rig.address).await;
        for (method, bytes) in [("GET", 1_024), ("HEAD", 5_000), ("GET", 400_000)] {
            client.send(format!("{method} /200/{bytes} HTTP/1.1\r\n{headers}\r\n")).await;
            let answer = if method == "HEAD" { client.head().await.unwrap() } else { client.answer().await };
            assert_eq!(
                ["content-encoding", "vary", "etag", "accept-ranges"].map(|name| answer.header(name)),
                [Some("gzip"), Some("Accept-Encoding"), Some("W/\"v1\""), None]
            );

            if method == "HEAD" {
                assert_eq!(answer.header("content-length"), None);
                continue;
            }
            let mut decoded = Vec::new();
            flate2::read::GzDecoder::new(&answer.body[..]).read_to_end(&mut decoded).unwrap();
            assert!(decoded == text(bytes) && answer.body.len() < bytes);
        }

        for held in ["W/\"v1\"", "\"v1\""] {
            client.send(format!("GET /304/0 HTTP/1.1\r\n{headers}If-None-Match: {held}\r\n\r\n")).await;
            assert_eq!(client.answer().await.header("etag"), Some(held));
        }
    });
}

/// bandit#677
#[test]
fn ranges_and_other_ineligible_responses_stay_unchanged() {
    run(async {
        let (_service, rig) = start().await;
        for (status, bytes, headers, varies) in [
            (206, 5_000, format!("{GZIP}{JSON}"), false),
            (200, 5_000, format!("{GZIP}{JSON}r-cache-control: public, No-Transform\r\n"), false),
            (200, 5_000, format!("{GZIP}{JSON}r-content-encoding: br\r\n"), false),
            (200, 5_000, format!("{GZIP}r-content-type: image/png\r\n"), false),
            (200, 1_023, format!("{GZIP}{JSON}"), false),
            (200, 5_000, format!("{JSON}Accept-Encoding: gzip;q=0\r\n"), true),
            (200, 5_000, JSON.to_owned(), true),
        ] {
            let answer =
                begin(&rig, &format!("GET /{status}/{bytes}"), &format!("{headers}r-etag: \"v1\"\r\n"))
                    .await
                    .answer()
                    .await;
            assert!(answer.body == text(bytes), "{headers}");
            assert_eq!(
                (answer.header("etag"), answer.header("vary").is_some()),
                (Some("\"v1\""), varies),
                "{headers}"
            );
        }
    });
}

/// caddy#6293, kamal-proxy#54
#[test]
fn the_head_and_each_event_of_a_stream_pass_all_filters_immediately() {
    run(async {
        let (opened, mut streams) = mpsc::channel(1);
        let service = Service::answering(move |request| {
            let (events, body) = channel(1);
            opened.try_send(events).unwrap();
            async move {
                Response::builder().header("content-type", &request.headers()["accept"]).body(body).unwrap()
            }
        })
        .await;
        let rig = TestGateway::with_route(
            vec![node(service.address, 1)],
            json!({"compress": true, "body_max": "1M"}),
            |_| (),
        )
        .await;

        for (media_type, is_compressed) in [
            ("text/event-stream", false),
            ("Text/Event-Stream; charset=utf-8", false),
            ("application/x-ndjson", true),
        ] {
            let mut client = begin(&rig, "GET /", &format!("{GZIP}Accept: {media_type}\r\n")).await;
            assert_eq!(client.head().await.unwrap().header("content-encoding").is_some(), is_compressed);

            let events = streams.recv().await.unwrap();
            let mut decoder = flate2::write::GzDecoder::new(Vec::new());
            for event in ["data: 1\n\n", "data: 2\n\n"] {
                events.send(Ok(Frame::data(event.into()))).await.unwrap();
                let mut received = Vec::new();
                while received.len() < event.len() {
                    let mut data = next_chunk(&mut client).await;
                    if is_compressed {
                        decoder.write_all(&data).and_then(|()| decoder.flush()).unwrap();
                        data = std::mem::take(decoder.get_mut());
                    }
                    received.extend(data);
                }
                assert_eq!(received, event.as_bytes());
            }
        }
    });
}

async fn next_chunk(client: &mut RawClient) -> Vec<u8> {
    let mut line = String::new();
    while !line.ends_with('\n') {
        line.push(client.take(1).await[0].into());
    }
    let data = client.take(usize::from_str_radix(line.trim(), 16).unwrap()).await;
    assert_eq!(client.take(2).await, b"\r\n");
    data
}
