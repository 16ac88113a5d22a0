//! Request smuggling: ambiguous requests are refused.

use std::time::Duration;

use http_body_util::BodyExt;
use tokio::io::AsyncWriteExt;

use crate::support::service::full;
use crate::support::{RawClient, Service, TestGateway, eventually, node, with_both_relays};

const INNER_REQUEST: &str = "GET /inner HTTP/1.1\r\nHost: a\r\n\r\n";

/// Sends these bytes. Returns the statuses of all responses, whether the connection was closed afterwards,
/// and the heads that the node has received. The connection may stay open after `open_after` responses.
async fn probe(bytes: &[u8], open_after: Option<usize>) -> (Vec<u16>, bool, Vec<Vec<String>>) {
    let service = Service::named("ok").await;
    let rig = TestGateway::start(vec![node(service.address, 1)]).await;
    let mut client = RawClient::connect(rig.address).await;
    client.send(bytes).await;
    let mut statuses = Vec::new();
    let closed = loop {
        let may_stay_open = open_after.is_some_and(|count| statuses.len() >= count);
        let limit = Duration::from_millis(if may_stay_open { 400 } else { 5_000 });
        match tokio::time::timeout(limit, client.try_answer()).await {
            Err(_) => break false,
            Ok(None) => break true,
            Ok(Some(answer)) => statuses.push(answer.status),
        }
    };
    let heads = service.seen.heads.lock().unwrap().clone();
    (statuses, closed, heads)
}

async fn assert_refused(name: &str, status: u16, bytes: &[u8]) {
    let (statuses, closed, heads) = probe(bytes, None).await;
    assert_eq!(statuses, [status], "{name}");
    assert!(closed, "{name}: the rest of the connection must not be read");
    assert_eq!(heads, Vec::<Vec<String>>::new(), "{name}: nothing may be forwarded");
}

#[test]
fn ambiguous_requests_get_a_400_and_are_not_forwarded() {
    with_both_relays(async || {
        let probes: &[(&str, &[u8])] = &[
            ("length and coding", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 6\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nX"),
            ("coding and length", b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nContent-Length: 6\r\n\r\n0\r\n\r\nX"),
            ("unknown coding", b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: xchunked\r\n\r\n0\r\n\r\n"),
            ("chunked is not last", b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\n"),
            ("two codings", b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"),
            ("empty length", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length:\r\n\r\nhello"),
            ("empty and valid length", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length:\r\nContent-Length: 5\r\n\r\nhello"),
            ("empty name", b"POST / HTTP/1.1\r\nHost: a\r\n: x\r\nContent-Length: 5\r\n\r\nhello"),
            ("signed length", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: +5\r\n\r\nhello"),
            ("two lengths", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nContent-Length: 6\r\n\r\nhello!"),
            ("the same length twice", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nContent-Length: 5\r\n\r\nhello"),
            ("a list of lengths", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5, 5\r\n\r\nhello"),
            ("space before the colon", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length : 5\r\n\r\nhello"),
            ("folded line", b"GET / HTTP/1.1\r\nHost: a\r\nX-A: b\r\n c\r\n\r\n"),
            ("coding in HTTP/1.0", b"POST / HTTP/1.0\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"),
            ("no host", b"GET / HTTP/1.1\r\n\r\n"),
            ("two hosts", b"GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n"),
            ("empty host", b"GET / HTTP/1.1\r\nHost:\r\n\r\n"),
            ("host with a path", b"GET / HTTP/1.1\r\nHost: a/b\r\n\r\n"),
            ("CONNECT", b"CONNECT a:80 HTTP/1.1\r\nHost: a:80\r\n\r\n"),
            ("hop-by-hop length", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nConnection: content-length\r\n\r\nhello"),
            ("NUL in a value", b"GET / HTTP/1.1\r\nHost: a\r\nX: a\0b\r\n\r\n"),
            ("no method", b" / HTTP/1.1\r\nHost: a\r\n\r\n"),
            ("another protocol", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"),
        ];
        for (name, bytes) in probes {
            assert_refused(name, 400, bytes).await;
        }
        let gzip = b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n";
        assert_refused("gzip", 501, gzip).await;
        assert_refused("TRACE", 405, b"TRACE / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    });
}

#[test]
fn an_ambiguous_request_is_also_refused_after_valid_ones() {
    with_both_relays(async || {
        let mut bytes = b"GET /1 HTTP/1.1\r\nHost: a\r\n\r\n".to_vec();
        bytes.extend(
            b"POST /2 HTTP/1.1\r\nHost: a\r\nContent-Length: 24\r\n\r\n\r\n\r\nContent-Length: 99\r\n\r\n",
        );
        bytes.extend(b"POST /3 HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n13\r\nContent-Length: 7\r\n\r\n0\r\n\r\n");
        bytes.extend(b"POST /4 HTTP/1.1\r\nHost: a\r\nContent-Length: 6\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nX");
        let (statuses, closed, heads) = probe(&bytes, None).await;
        assert_eq!((statuses, closed), (vec![200, 200, 200, 400], true));
        let targets: Vec<_> = heads.iter().map(|head| head[0].clone()).collect();
        assert_eq!(targets, ["GET /1", "POST /2", "POST /3"]);
    });
}

#[test]
fn bytes_after_a_declined_upgrade_are_a_new_request() {
    with_both_relays(async || {
        let (statuses, _, heads) = probe(
            b"GET /1 HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: foo\r\n\r\nGET /2 HTTP/1.1\r\nHost: b\r\n\r\n",
            Some(2),
        )
        .await;
        assert_eq!(statuses, [200, 200]);
        let hosts: Vec<_> =
            heads.iter().map(|head| (head[0].as_str(), head.contains(&"host: b".to_owned()))).collect();
        assert_eq!(hosts, [("GET /1", false), ("GET /2", true)]);
        assert!(heads[1].iter().any(|line| line == "x-real-ip: 127.0.0.1"), "the gateway has processed it");
    });
}

/// A parser that keeps the length of a name in eight bits reads `Content-Length: 0` here (CVE-2021-40346).
#[test]
fn a_long_header_name_is_not_truncated() {
    with_both_relays(async || {
        let echo = Service::answering(|request| async move {
            http::Response::new(full(request.into_body().collect().await.unwrap().to_bytes()))
        })
        .await;
        let rig = TestGateway::start(vec![node(echo.address, 1)]).await;
        let name = format!("content-length0{}", "a".repeat(255));

        let mut client = RawClient::connect(rig.address).await;
        let length = INNER_REQUEST.len();
        client
            .send(format!(
                "POST / HTTP/1.1\r\nHost: a\r\n{name}:\r\nContent-Length: {length}\r\n\r\n{INNER_REQUEST}"
            ))
            .await;
        assert_eq!(client.answer().await.text(), INNER_REQUEST);
        assert!(echo.last_head().contains(&format!("{name}: ")));
    });
}

#[test]
fn the_body_that_follows_an_early_response_is_not_a_request() {
    with_both_relays(async || {
        let service = Service::named("ok").await;

        // First the node responds early, then the gateway.
        for (nodes, status) in [(vec![node(service.address, 1)], 200), (Vec::new(), 503)] {
            let rig = TestGateway::start(nodes).await;
            let mut client = RawClient::connect(rig.address).await;
            let length = INNER_REQUEST.len();
            client.send(format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n")).await;
            assert_eq!(client.answer().await.status, status);

            // The gateway may have closed the connection already.
            let rest = format!("{INNER_REQUEST}TRACE / HTTP/1.1\r\nHost: a\r\n\r\n");
            let _ = client.stream.write_all(rest.as_bytes()).await;
            let next = client.try_answer().await;
            assert!(next.as_ref().is_none_or(|response| response.status == 405), "{next:?}");
        }
        assert_eq!(service.requests(), 1);
    });
}

#[test]
fn lines_that_end_with_only_a_line_feed_are_normalized_or_refused() {
    with_both_relays(async || {
        let (statuses, _, heads) = probe(b"GET /x HTTP/1.1\nHost: a\n\n", Some(1)).await;
        assert_eq!((statuses, heads[0][0].as_str()), (vec![200], "GET /x"));
        let malformed =
            b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2;x=\n\r\nok\r\n0\r\n\r\n";
        let (statuses, closed, _) = probe(malformed, None).await;
        assert!(closed && statuses.iter().all(|status| *status == 400), "{statuses:?}");
    });
}

#[test]
fn the_host_of_a_complete_url_replaces_the_host_header() {
    with_both_relays(async || {
        let (statuses, _, heads) =
            probe(b"GET http://b.example/p?q HTTP/1.1\r\nHost: a\r\n\r\n", Some(1)).await;
        assert_eq!((statuses, heads[0][0].as_str()), (vec![200], "GET /p?q"));
        assert!(
            heads[0].contains(&"host: b.example".to_owned()) && !heads[0].contains(&"host: a".to_owned())
        );
    });
}

#[test]
fn a_response_with_two_lengths_is_refused() {
    with_both_relays(async || {
        let service = Service::raw(|mut stream| async move {
            use tokio::io::AsyncReadExt;
            let mut buffer = [0; 4096];
            let _ = stream.read(&mut buffer).await;
            let _ = stream
                .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 5\r\n\r\nok")
                .await;
            let _ = stream.read(&mut buffer).await;
        })
        .await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let answer = rig.get("/").await;
        assert_eq!((answer.status, answer.error_code()), (502, Some("bad_response")));
        eventually("the error is counted", async || rig.metric("errors_total", "bad_response").await == 1.0)
            .await;
    });
}
