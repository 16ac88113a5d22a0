//! HTTP/2 clients and HTTP/1 nodes.

use h2::Reason;
use http::Response;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::frames::{DATA, END_STREAM, GOAWAY, RST_STREAM, RawPeer, frame, headers, post};
use super::peers::{Client, http1_echo, pattern, read, request};
use crate::support::service::full;
use crate::support::{Service, TestGateway, node, run};

async fn connect(service: &Service) -> (TestGateway, Client) {
    let rig = TestGateway::start(vec![node(service.address, 1)]).await;
    let client = Client::connect(rig.address).await;
    (rig, client)
}

fn lines(service: &Service, prefix: &str) -> Vec<String> {
    service.last_head().into_iter().filter(|line| line.starts_with(prefix)).collect()
}

#[test]
fn bodies_of_any_size_arrive_with_and_without_a_length() {
    run(async {
        let service = http1_echo().await;
        let (_rig, client) = connect(&service).await;

        for bytes in [0, 1, 4_097, 65_536, 3 << 20] {
            let data = pattern(bytes);
            let (with, without) = tokio::join!(
                client.upload(request("POST", "/").header("content-length", bytes), data.clone()),
                client.upload(request("POST", "/"), data.clone())
            );
            assert!(with.body == data && without.body == data, "{bytes} bytes");
        }
    });
}

/// pingora#892
#[test]
fn split_cookies_are_joined() {
    run(async {
        let service = Service::named("ok").await;
        let (_rig, client) = connect(&service).await;

        let split = request("GET", "/a?b").header("cookie", "a=1").header("x-y", "z").header("cookie", "b=2");
        assert_eq!(read(client.send(split)).await.unwrap().text(), "ok");
        assert_eq!(service.last_head()[0], "GET /a?b");
        assert_eq!(lines(&service, "cookie"), ["cookie: a=1; b=2"]);
        assert_eq!(lines(&service, "host"), ["host: a.test"]);
    });
}

/// contour#5240
#[test]
fn two_hosts_share_one_connection() {
    run(async {
        let service = Service::named("ok").await;
        let (_rig, client) = connect(&service).await;

        for host in ["a.test", "b.test"] {
            let response = client.send(http::Request::get(format!("https://{host}/")));
            assert_eq!(read(response).await.unwrap().status, 200);
            assert_eq!(lines(&service, "host"), [format!("host: {host}")]);
        }
    });
}

/// h2o#1080
#[test]
fn an_empty_post_gets_a_length() {
    run(async {
        let service = Service::named("ok").await;
        let (rig, client) = connect(&service).await;

        let mut peer = RawPeer::connect(rig.address).await;
        for frames in [post(1, END_STREAM, &[]), [post(3, 0, &[]), frame(DATA, END_STREAM, 3, &[])].concat()]
        {
            peer.send(&frames).await;
            assert_eq!(peer.until(&[DATA]).await.unwrap().payload, b"ok");
            assert_eq!(lines(&service, "content-length"), ["content-length: 0"]);
        }

        client.get("/").await;
        assert!(lines(&service, "content-length").is_empty() && lines(&service, "transfer").is_empty());
    });
}

/// Invariant 31.
#[test]
fn ambiguous_requests_never_arrive_complete() {
    run(async {
        let (sender, mut complete) = tokio::sync::mpsc::unbounded_channel();
        let service = Service::answering(move |request| {
            let sender = sender.clone();
            async move {
                let path = request.uri().to_string();
                if request.into_body().collect().await.is_ok() {
                    sender.send(path).unwrap();
                }
                Response::new(full("ok"))
            }
        })
        .await;
        let (rig, client) = connect(&service).await;

        let hidden = frame(DATA, END_STREAM, 1, b"GET /hidden HTTP/1.1\r\nHost: a\r\n\r\n");
        let trailers = headers(1, END_STREAM, &[("x-a", "b")]);
        for (field, rest) in [
            (("content-length", "0"), &hidden),
            (("content-length", "3"), &hidden),
            (("content-length", "99"), &hidden),
            (("content-length", "99"), &trailers),
            (("content-length", ""), &trailers),
            (("transfer-encoding", "chunked"), &hidden),
            (("host", "b.test"), &hidden),
            (("x-a", "b\r\ncontent-length: 0"), &hidden),
            (("x-a: b", "c"), &hidden),
            (("x\"a", "c"), &hidden),
            ((":path", "/ HTTP/1.1\r\nx-a: b"), &hidden),
            ((":path", "http://b.test/"), &hidden),
            ((":method", "GET /hidden"), &hidden),
            ((":authority", "user@a.test"), &hidden),
        ] {
            let mut peer = RawPeer::connect(rig.address).await;
            peer.send(&[&post(1, 0, &[field])[..], rest].concat()).await;
            let reply = peer.until(&[DATA, RST_STREAM, GOAWAY]).await.unwrap();
            assert!(
                reply.kind != DATA || reply.payload.starts_with(b"{\"code\":400"),
                "{field:?}: {reply:?}"
            );
        }

        // The length turns out to be wrong after the node has the head.
        let before = service.requests();
        let (response, mut body) = client.open(request("POST", "/").header("content-length", 3));
        crate::support::eventually("the node has the head", async || service.requests() > before).await;
        body.send_data("too long".into(), true).unwrap();
        assert_eq!(response.await.unwrap_err().reason(), Some(Reason::PROTOCOL_ERROR));

        assert_eq!(
            read(client.send(request("GET", "/valid").header("host", "a.test"))).await.unwrap().status,
            200
        );
        assert_eq!(complete.recv().await.unwrap(), "/valid");
    });
}

#[test]
fn responses_are_framed_for_http_2() {
    run(async {
        let service = Service::raw(|mut tcp| async move {
            let mut head = [0; 2_048];
            assert!(tcp.read(&mut head).await.unwrap() > 0);
            let rest = match &head[..6] {
                b"HEAD /" | b"GET /t" => "Content-Length: 9\r\n\r\n",
                _ => "Set-Cookie: a\r\nSet-Cookie: b\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 1\r\n\r\n",
            };
            let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nKeep-Alive: timeout=5\r\n{rest}");
            tcp.write_all(response.as_bytes()).await.unwrap();
        })
        .await;
        let (_rig, client) = connect(&service).await;

        let truncated = read(client.send(request("GET", "/truncated"))).await;
        assert_eq!(truncated.unwrap_err().reason(), Some(Reason::INTERNAL_ERROR));

        let head = client.send(request("HEAD", "/")).await.unwrap();
        assert!(head.headers()["content-length"] == "9" && head.body().is_end_stream());

        let chunked = client.get("/chunked").await;
        assert_eq!(chunked.text(), "ok");
        assert_eq!(chunked.trailers, ["x-sum: 1"]);
        assert_eq!(chunked.headers.iter().filter(|(name, _)| name == "set-cookie").count(), 2);
    });
}

#[test]
fn a_client_that_expects_100_continue_gets_it() {
    run(async {
        let service = http1_echo().await;
        let (_rig, client) = connect(&service).await;

        let (mut response, mut body) = client.open(request("PUT", "/").header("expect", "100-continue"));
        let interim = std::future::poll_fn(|cx| response.poll_informational(cx)).await;
        assert_eq!(interim.unwrap().unwrap().status(), 100);
        body.send_data("body".into(), true).unwrap();
        assert_eq!(read(response).await.unwrap().text(), "body");
    });
}
