//! gRPC statuses, frame by frame.

use std::time::Duration;

use h2::Reason;
use h2::client::ResponseFuture;
use http::{HeaderMap, Response};

use super::peers::{Client, h2c_chain, h2c_gateway, http1_echo, read, request};
use crate::buffering::wait_for_buffer;
use crate::support::{TestGateway, dead_address, node, run};

fn call() -> http::request::Builder {
    request("POST", "/Test/Echo").header("content-type", "application/grpc").header("te", "trailers")
}

fn head() -> http::response::Builder {
    Response::builder().header("content-type", "application/grpc")
}

/// Returns the fields of a response that must be a single frame.
async fn trailers_only(response: ResponseFuture) -> HeaderMap {
    let (head, body) = response.await.unwrap().into_parts();
    assert!(head.status == 200 && body.is_end_stream(), "{head:?}");
    assert_eq!(head.headers["content-type"], "application/grpc");
    head.headers
}

/// grpc-go#658
#[test]
fn a_trailers_only_response_remains_one_frame() {
    run(async {
        let (mut node, _rig, client) = h2c_chain(|_| ()).await;

        let (response, _unfinished) = client.open(call());
        let mut stream = node.accept().await;
        assert_eq!(stream.request.headers()["te"], "trailers");
        stream.responder.send_response(head().header("grpc-status", 5).body(()).unwrap(), true).unwrap();
        assert_eq!(trailers_only(response).await["grpc-status"], "5");
    });
}

#[test]
fn gateway_errors_are_grpc_statuses() {
    run(async {
        for (nodes, message) in
            [(vec![], "the namespace has no nodes"), (vec![dead_address()], "no connection to a node")]
        {
            let rig = h2c_gateway(&nodes, |_| ()).await;
            let fields = trailers_only(Client::connect(rig.address).await.send(call())).await;
            assert_eq!(fields["grpc-status"], "14");
            assert_eq!(fields["grpc-message"], format!("kenger: {message}"));
        }

        let (_node, _rig, client) =
            h2c_chain(|config| config.proxy.upstream.response_timeout = Duration::from_millis(50)).await;
        let fields = trailers_only(client.send(call())).await;
        assert_eq!(fields["grpc-status"], "4");
        assert_eq!(fields["x-kenger-gateway-error"], "response_timeout");
    });
}

#[test]
fn a_reset_by_the_node_means_what_it_would_without_a_proxy() {
    run(async {
        let (mut node, _rig, client) = h2c_chain(|_| ()).await;

        for (timeout, reason, status) in [
            ("1H", Reason::CANCEL, "1"),
            ("1n", Reason::CANCEL, "4"),
            ("1H", Reason::ENHANCE_YOUR_CALM, "8"),
            ("1H", Reason::INTERNAL_ERROR, "13"),
        ] {
            let response = client.send(call().header("grpc-timeout", timeout));
            node.accept().await.responder.send_reset(reason);
            assert_eq!(trailers_only(response).await["grpc-status"], status);
        }
    });
}

#[test]
fn a_stream_whose_node_dies_ends_with_unavailable() {
    run(async {
        let (mut node, _rig, client) = h2c_chain(|_| ()).await;
        let response = client.send(call());
        let _body = node.accept().await.responder.send_response(head().body(()).unwrap(), false).unwrap();
        node.assert_serves(&client).await;

        node.service.kill().await;
        assert_eq!(read(response).await.unwrap().trailers[0], "grpc-status: 14");
    });
}

#[test]
fn only_calls_to_http_2_nodes_bypass_request_buffering() {
    run(async {
        let service = http1_echo().await;
        let rig =
            TestGateway::with(vec![node(service.address, 1)], |config| config.proxy.buffer.on_listen = true)
                .await;
        let (response, mut body) = Client::connect(rig.address).await.open(call());
        body.send_data("a".into(), false).unwrap();
        wait_for_buffer(&rig, "memory", |held| held > 0).await;
        assert_eq!(service.connections(), 0);
        body.send_data("b".into(), true).unwrap();
        assert_eq!(read(response).await.unwrap().text(), "ab");

        let (mut node, _rig, client) = h2c_chain(|config| config.proxy.buffer.on_listen = true).await;
        let _unfinished = client.open(call());
        assert_eq!(node.accept().await.request.uri().path(), "/Test/Echo");
    });
}
