//! How a rollout counts gRPC calls. The rules do not depend on HTTP/2, so these calls use chunks and trailers.

use kenger_types::outcome::Counter::{Accepted, Ended, Requests};
use kenger_types::outcome::Outcome::{BrokenBody, ClientError, ServerError, Success};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::buffering::CHUNKED;
use crate::rollouts::{begin, canary_counts, nodes, roll_out, wait_for_count};
use crate::support::{Service, TestGateway, run};

#[test]
fn a_call_counts_by_its_status_and_a_failed_one_is_no_success() {
    run(async {
        let (accepted, mut connections) = mpsc::channel(1);
        let stable = Service::named("v1").await;
        let canary = Service::raw(move |stream| {
            accepted.try_send(stream).unwrap();
            async {}
        })
        .await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({})).await;

        let mut call = async |rest: &str| {
            let mut client = begin(&rig, "POST /a.B/C", CHUNKED).await;
            // The trailer selects the frame relay.
            client.send("0\r\na: b\r\n\r\n").await;
            let mut node = connections.recv().await.unwrap();
            node.read_u8().await.unwrap();
            let head = format!(
                "HTTP/1.1 200 OK\r\nContent-Type: application/grpc\r\nConnection: close\r\n{CHUNKED}"
            );
            node.write_all((head + rest).as_bytes()).await.unwrap();
            assert_eq!(client.head().await.unwrap().status, 200);
            (client, node)
        };
        for (headers, trailers) in [
            ("", "grpc-status: 0\r\n"),
            ("", "grpc-status: 5\r\n"),
            ("", "grpc-status: 13\r\n"),
            ("grpc-status: 14\r\n", ""),
            ("", ""),
        ] {
            call(&format!("{headers}\r\n0\r\n{trailers}\r\n")).await.0.chunks().await.unwrap();
        }
        let counts = canary_counts(&rig).await;
        let counters = [Requests, Accepted, Ended(Success), Ended(ClientError), Ended(ServerError)];
        assert_eq!(counters.map(|counter| counts.get(counter)), [5, 1, 1, 1, 3]);

        // An open stream is a success until it fails.
        let (_client, mut node) = call("\r\n").await;
        wait_for_count(&rig, Accepted, 2).await;
        node.write_all(b"0\r\ngrpc-status: 13\r\n\r\n").await.unwrap();
        wait_for_count(&rig, Ended(BrokenBody), 1).await;
    });
}
