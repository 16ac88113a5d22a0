//! HTTP/2 to nodes: the pool, retries and cancellation.

use std::future::poll_fn;
use std::time::Duration;

use h2::Reason;
use kenger_testkit::with;
use kenger_types::Weight;
use tokio::sync::mpsc;

use super::frames::{DATA, END_STREAM, GOAWAY, HEADERS, RST_STREAM, RawPeer, frame, headers};
use super::peers::{Client, Node, h2c_chain, h2c_gateway, read, read_body, request};
use crate::support::{self, RawClient, Service, eventually, run};

const UPGRADE: &str = "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";

/// A node whose connections the test itself serves.
async fn raw_node() -> (Service, mpsc::UnboundedReceiver<RawPeer>) {
    let (sender, peers) = mpsc::unbounded_channel();
    let service = Service::raw(move |tcp| {
        let sender = sender.clone();
        async move { drop(sender.send(RawPeer::accept(tcp).await)) }
    });
    (service.await, peers)
}

#[test]
fn requests_share_connections_up_to_the_stream_limit_of_the_node() {
    run(async {
        let mut node = Node::start(4).await;
        let rig = h2c_gateway(&[node.service.address], |_| ()).await;
        let client = Client::connect(rig.address).await;

        for _ in 0..2 {
            let responses: Vec<_> = (0..12).map(|_| client.send(request("POST", "/"))).collect();
            let mut streams = Vec::new();
            for _ in 0..12 {
                streams.push(node.accept().await);
            }
            for stream in streams {
                stream.echo().await;
            }
            for response in responses {
                assert_eq!(read(response).await.unwrap().status, 200);
            }
            assert_eq!(node.service.connections(), 3);
        }
        assert_eq!(rig.metric("retries_total", "").await, 0.0);
        assert_eq!(rig.metric("upstream_connections_total", "").await, 3.0);
    });
}

#[test]
fn an_http_1_client_reaches_an_http_2_node() {
    run(async {
        let (mut node, rig, _) = h2c_chain(|_| ()).await;
        let mut client = RawClient::connect(rig.address).await;

        client
            .send("PUT /a?b HTTP/1.1\r\nHost: a.test\r\nTE: trailers\r\nTransfer-Encoding: chunked\r\n\r\n")
            .await;
        let stream = node.accept().await;
        assert_eq!(stream.request.uri(), "http://a.test/a?b");
        assert_eq!(stream.request.headers()["x-real-ip"], "127.0.0.1");
        client.send("4\r\nbody\r\n0\r\nX-Sum: 1\r\nX-Real-IP: forged\r\n\r\n").await;
        stream.echo().await;
        let response = client.answer().await;
        assert_eq!(response.text(), "body");
        assert_eq!(response.trailers, ["x-sum: 1"]);

        // Data that a 204 must not have is not mistaken for the next response.
        for (status, text) in [(204, ""), (200, "data")] {
            client.send("GET / HTTP/1.1\r\nHost: a.test\r\n\r\n").await;
            let head = http::Response::builder().status(status).body(()).unwrap();
            let _ = node
                .accept()
                .await
                .responder
                .send_response(head, false)
                .unwrap()
                .send_data("data".into(), true);
            let response = client.answer().await;
            assert_eq!((response.status, &*response.text()), (status, text));
        }
    });
}

#[test]
fn a_refused_post_is_retried_and_a_reset_one_is_not() {
    run(async {
        let (mut node, rig, client) = h2c_chain(|_| ()).await;

        for (reason, status) in
            [(Reason::REFUSED_STREAM, 200), (Reason::REFUSED_STREAM, 200), (Reason::INTERNAL_ERROR, 502)]
        {
            let (response, mut body) = client.open(request("POST", "/"));
            body.send_data("body".into(), true).unwrap();
            let mut stream = node.accept().await;
            read_body(stream.request.body_mut()).await.unwrap();
            stream.responder.send_reset(reason);
            if status == 200 {
                node.accept().await.echo().await;
            }

            let response = read(response).await.unwrap();
            assert_eq!((response.status, response.text() == "body"), (status, status == 200));
        }
        assert_eq!(rig.metric("retries_total", "").await, 2.0);
    });
}

/// Go resets the stream when a handler panics.
#[test]
fn a_reset_is_a_failure_of_the_node_and_no_stale_connection() {
    run(async {
        let (mut node, rig, client) = h2c_chain(|_| ()).await;
        node.assert_serves(&client).await;

        let reset_all = async {
            loop {
                node.accept().await.responder.send_reset(Reason::INTERNAL_ERROR);
            }
        };
        tokio::select! {
            response = client.get("/") => assert_eq!(response.error_code(), Some("upstream_disconnected")),
            () = reset_all => {}
        }
        assert_eq!(rig.metric("retries_total", "").await, 0.0);
        assert_eq!(rig.metric("node_failures_total", "").await, 1.0);
    });
}

#[test]
fn only_streams_beyond_goaway_are_retried() {
    run(async {
        let (service, mut peers) = raw_node().await;
        let rig = h2c_gateway(&[service.address], |_| ()).await;
        let client = Client::connect(rig.address).await;

        // One after another, because requests that wait for a connection get their streams in any order.
        let finished = client.send(request("POST", "/"));
        let mut old = peers.recv().await.unwrap();
        assert_eq!(old.until(&[HEADERS]).await.unwrap().stream, 1);
        let lost = client.send(request("POST", "/"));
        assert_eq!(old.until(&[HEADERS]).await.unwrap().stream, 3);
        let beyond = client.send(request("POST", "/"));
        assert_eq!(old.until(&[HEADERS]).await.unwrap().stream, 5);
        old.send(&frame(GOAWAY, 0, 0, &[0, 0, 0, 3, 0, 0, 0, 0])).await;

        let mut new = peers.recv().await.unwrap();
        new.until(&[HEADERS]).await.unwrap();
        new.send(&headers(1, END_STREAM, &[(":status", "201")])).await;
        assert_eq!(read(beyond).await.unwrap().status, 201);

        old.send(&[headers(1, 0, &[(":status", "200")]), frame(DATA, END_STREAM, 1, b"old")].concat()).await;
        assert_eq!(read(finished).await.unwrap().text(), "old");
        drop(old);
        assert_eq!(read(lost).await.unwrap().error_code(), Some("upstream_disconnected"));
    });
}

#[test]
fn cancellation_reaches_the_other_side() {
    run(async {
        let (mut node, rig, client) = h2c_chain(|_| ()).await;

        let response = client.send(request("GET", "/before-the-head"));
        let mut stream = node.accept().await;
        drop(response);
        assert_eq!(poll_fn(|cx| stream.responder.poll_reset(cx)).await.unwrap(), Reason::CANCEL);

        let mut http1 = RawClient::connect(rig.address).await;
        http1.send("GET /within-the-body HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let mut body = node.accept().await.begin();
        http1.head().await.unwrap();
        drop(http1);
        assert_eq!(poll_fn(|cx| body.poll_reset(cx)).await.unwrap(), Reason::CANCEL);

        let response = client.send(request("GET", "/by-the-node"));
        let mut body = node.accept().await.begin();
        let mut received = response.await.unwrap().into_body();
        body.send_reset(Reason::NO_ERROR);
        assert!(read_body(&mut received).await.unwrap_err().is_reset());

        node.assert_serves(&client).await;
        assert_eq!(node.service.connections(), 1);
    });
}

#[test]
fn draining_counts_streams_and_not_connections() {
    run(async {
        let (mut node, rig, client) = h2c_chain(|_| ()).await;
        let _responses = [(); 2].map(|()| client.send(request("GET", "/")));
        let streams = [node.accept().await, node.accept().await];

        let online = support::node(node.service.address, 1);
        rig.registry.put(with!(online, weight = Weight::ZERO, draining_weight = Some(online.weight)));
        let in_flight = async || rig.registry.report().await.draining[0].in_flight;
        assert_eq!(in_flight().await, 2);

        for stream in streams {
            stream.echo().await;
        }
        eventually("the node is drained", async || in_flight().await == 0).await;
    });
}

#[test]
fn an_idle_connection_is_closed_with_goaway() {
    run(async {
        let (service, mut peers) = raw_node().await;
        let rig =
            h2c_gateway(&[service.address], |config| config.proxy.upstream.idle_timeout = Duration::ZERO)
                .await;

        let response = tokio::spawn(support::get(rig.address, "/"));
        let mut peer = peers.recv().await.unwrap();
        peer.until(&[HEADERS]).await.unwrap();
        peer.send(&headers(1, END_STREAM, &[(":status", "200")])).await;
        assert_eq!(response.await.unwrap().status, 200);
        assert_eq!(peer.go_away().await, (0, Reason::NO_ERROR));
        peer.closed().await;
    });
}

#[test]
fn a_node_without_http_2_gets_no_request() {
    run(async {
        let service = Service::named("HTTP/1").await;
        let rig = h2c_gateway(&[service.address], |_| ()).await;

        assert_eq!(rig.get("/").await.error_code(), Some("upstream_http2_failed"));
        assert_eq!(service.requests(), 0);
    });
}

#[test]
fn websockets_use_http_1_and_do_not_count_against_a_node_without_it() {
    run(async {
        let upgrade = async |address| {
            let mut client = RawClient::connect(address).await;
            client.send(UPGRADE).await;
            client.answer().await.status
        };
        let both = crate::tunnels::echo().await;
        let rig = h2c_gateway(&[both.address], |_| ()).await;
        assert_eq!(upgrade(rig.address).await, 101);

        let (mut node, rig, client) = h2c_chain(|_| ()).await;
        for _ in 0..4 {
            assert_eq!(upgrade(rig.address).await, 502);
        }
        assert_eq!(rig.metric("node_failures_total", "").await, 0.0);
        node.assert_serves(&client).await;
    });
}

#[test]
fn a_url_that_http_2_cannot_carry_counts_against_no_node() {
    run(async {
        let (mut node, rig, client) = h2c_chain(|_| ()).await;

        // Percent-encoding triples its length.
        let mut http1 = RawClient::connect(rig.address).await;
        http1.send([&b"GET /"[..], &[0xD6; 30_000], b" HTTP/1.1\r\nHost: a\r\n\r\n"].concat()).await;
        assert_eq!(http1.answer().await.status, 400);
        assert_eq!(rig.metric("node_failures_total", "").await, 0.0);
        node.assert_serves(&client).await;
    });
}

/// RFC 9113, section 8.1.
#[test]
fn a_reset_after_a_complete_response_only_stops_the_upload() {
    run(async {
        let (service, mut peers) = raw_node().await;
        let rig = h2c_gateway(&[service.address], |_| ()).await;
        let (response, _unfinished) = Client::connect(rig.address).await.open(request("POST", "/"));

        let mut peer = peers.recv().await.unwrap();
        peer.until(&[HEADERS]).await.unwrap();
        let head = headers(1, 0, &[(":status", "413")]);
        peer.send(
            &[head, frame(DATA, END_STREAM, 1, b"too large"), frame(RST_STREAM, 0, 1, &[0; 4])].concat(),
        )
        .await;
        assert_eq!(read(response).await.unwrap().text(), "too large");
        assert_eq!(rig.metric("node_failures_total", "").await, 0.0);
    });
}
