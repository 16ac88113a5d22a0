//! Limits on streams, resets and headers. They end only the stream or connection that exceeds them.

use h2::Reason;

use super::frames::{CONTINUATION, DATA, END_STREAM, HEADERS, RST_STREAM, RawPeer, cancel, frame, post};
use super::peers::{Client, h2c_chain, http1_echo, read, request};
use crate::support::{TestGateway, eventually, node, run};

/// CVE-2023-44487, RUSTSEC-2024-0332 and RUSTSEC-2026-0258.
#[test]
fn a_flood_closes_only_its_connection() {
    run(async {
        let service = http1_echo().await;
        let rig = TestGateway::with(vec![node(service.address, 1)], |config| config.workers = 1).await;
        let other = Client::connect(rig.address).await;

        let resets =
            (1..600).step_by(2).flat_map(|id| [post(id, END_STREAM, &[]), cancel(id)].concat()).collect();
        let continuations = [frame(HEADERS, 0, 1, &[]), frame(CONTINUATION, 0, 1, &[]).repeat(200)].concat();
        let empty_data = [post(1, 0, &[]), frame(DATA, 0, 1, &[]).repeat(200)].concat();
        for flood in [resets, continuations, empty_data] {
            let mut peer = RawPeer::connect(rig.address).await;
            peer.send(&flood).await;
            assert_eq!(other.get("/").await.status, 200);
            assert_eq!(peer.go_away().await.1, Reason::ENHANCE_YOUR_CALM);
            peer.closed().await;
        }

        eventually("all are counted", async || rig.metric("http2_floods_total", "").await == 3.0).await;
        assert_eq!(service.requests(), 3, "only those of the other client");
    });
}

/// The variant of CVE-2023-44487 that h2 does not limit.
#[test]
fn resets_of_accepted_streams_are_limited() {
    run(async {
        let service = http1_echo().await;
        let rig = TestGateway::start(vec![node(service.address, 1)]).await;
        let mut peer = RawPeer::connect(rig.address).await;

        let mut resets = 0;
        while peer.ping().await {
            assert!(resets < 5_000, "the connection is still open");
            let ids = (resets..resets + 100).map(|index| 2 * index + 1);
            peer.send(&ids.clone().flat_map(|id| post(id, 0, &[])).collect::<Vec<_>>()).await;
            peer.ping().await;
            peer.send(&ids.flat_map(cancel).collect::<Vec<_>>()).await;
            resets += 100;
        }

        assert!(resets > 1_000, "closed after {resets} resets");
        assert_eq!(rig.metric("http2_floods_total", "").await, 1.0);
        assert_eq!(Client::connect(rig.address).await.get("/").await.status, 200);
    });
}

#[test]
fn streams_beyond_the_limits_are_refused() {
    run(async {
        let (mut node, rig, client) = h2c_chain(|config| {
            config.proxy.client.http2.streams_max = 2;
            config.proxy.client.http2.streams_per_worker_max = 2;
        })
        .await;
        let mut peer = RawPeer::connect(rig.address).await;
        peer.send(&[1, 3, 5].map(|id| post(id, END_STREAM, &[])).concat()).await;
        assert_eq!(peer.until(&[RST_STREAM]).await.unwrap().stream, 5);
        let held = [node.accept().await, node.accept().await];

        // The worker is full, but each connection may have one stream.
        let _first = client.send(request("GET", "/"));
        let _first_at_node = node.accept().await;
        assert_eq!(
            client.send(request("GET", "/")).await.unwrap_err().reason(),
            Some(Reason::REFUSED_STREAM)
        );
        assert_eq!(rig.metric("http2_refused_streams_total", "").await, 1.0);

        for mut stream in held {
            stream.responder.send_response(http::Response::new(()), true).unwrap();
            peer.until(&[HEADERS]).await.unwrap();
        }
        node.assert_serves(&client).await;
    });
}

#[test]
fn a_head_with_too_many_bytes_or_lines_gets_431() {
    run(async {
        let (mut node, _rig, client) = h2c_chain(|_| ()).await;

        let long = request("GET", "/").header("x-long", "a".repeat(70_000));
        let many = (0..1_100).fold(request("GET", "/"), |request, _| request.header("x-a", "b"));
        for large in [long, many] {
            assert_eq!(read(client.send(large)).await.unwrap().status, 431);
        }
        node.assert_serves(&client).await;
    });
}
