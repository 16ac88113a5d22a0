//! Failures that a status hides. Those of scripts and stylesheets are in `skew_retries`.

use std::sync::Arc;

use http::Response;
use kenger_types::outcome::{Counter, Outcome};
use kenger_types::{Reason, reason};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::rollouts::{begin, nodes, roll_out, step_report, wait_for_count};
use crate::support::service::full;
use crate::support::{RawClient, Service, TestGateway, eventually, run};

pub(crate) async fn reported_faults(rig: &TestGateway) -> Vec<Reason> {
    let details = step_report(rig).await.paths.into_iter().flat_map(|path| path.details);
    details.filter_map(|detail| detail.fault).collect()
}

#[test]
fn a_header_marks_a_failure_of_either_version_and_never_reaches_the_client() {
    run(async {
        let service = || {
            Service::answering(|request| async move {
                let value = &request.uri().path()[1..];
                Response::builder().header("Kenger-Outcome", value).body(full("body")).unwrap()
            })
        };
        let stable = service().await;
        let canary = service().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        assert_eq!(rig.get("/failure").await.header("kenger-outcome"), None);

        for percent in [0, 100] {
            roll_out(&rig, percent, json!({})).await;
            for path in ["/Failure", "/success", "/failures"] {
                let response = rig.get(path).await;
                assert_eq!((response.status, response.header("kenger-outcome")), (200, None));
                assert_eq!(response.text(), "body");
            }

            eventually("one of the three has failed", async || {
                step_report(&rig).await.cohorts.iter().any(|cohort| {
                    let counts = if percent == 0 { &cohort.stable } else { &cohort.canary };
                    (counts.get(Counter::Ended(Outcome::ServerError)), counts.get(Counter::Accepted))
                        == (1, 2)
                })
            })
            .await;
        }
        assert_eq!(reported_faults(&rig).await, [reason::marked_failed()]);
    });
}

/// Responds to `/contract/N` as that case of the contract says.
async fn contract_service(cases: Vec<Value>) -> Service {
    let respond = move |head: &str| {
        let number = head.split([' ', '/']).find_map(|word| word.parse::<usize>().ok());
        let Some(case) = number.filter(|_| head.contains("/contract/")).map(|number| &cases[number]) else {
            return "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n".to_owned();
        };
        let Some(status) = case["status"].as_u64() else { return String::new() };
        let marks = case["kenger_outcome"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let marks = marks.fold(String::new(), |all, value| all + "kenger-outcome: " + value + "\r\n");
        let body = if matches!(status, 204 | 304) { "" } else { "ok" };
        let length = body.len() + usize::from(case["transfer"] == "broken");
        format!("HTTP/1.1 {status} X\r\n{marks}connection: close\r\ncontent-length: {length}\r\n\r\n{body}")
    };
    let respond = Arc::new(respond);
    Service::raw(move |mut stream| {
        let respond = Arc::clone(&respond);
        async move {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let Ok(byte) = stream.read_u8().await else { return };
                head.push(byte);
            }
            let _ = stream.write_all(respond(&String::from_utf8_lossy(&head)).as_bytes()).await;
        }
    })
    .await
}

#[test]
fn outcomes_follow_the_contract_of_direct_calls() {
    run(async {
        let cases = include_str!("../../../sdk/contract/discovery/outcomes.json");
        let cases: Vec<Value> = serde_json::from_str(cases).unwrap();
        let stable = Service::named("v1").await;
        let canary = contract_service(cases.clone()).await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({})).await;

        for (number, case) in cases.iter().enumerate() {
            let _client = begin(&rig, &format!("POST /contract/{number}"), "content-length: 0\r\n").await;
            let alike = cases[..=number].iter().filter(|other| other["outcome"] == case["outcome"]).count();
            let outcome = serde_json::from_value(case["outcome"].clone()).unwrap();
            wait_for_count(&rig, Counter::Ended(outcome), alike as u64).await;
        }
    });
}

/// `/d` drops the connection, `/c` closes with 1011, and `/r` with 4401. Otherwise, it ends when the client sends anything.
async fn websockets() -> Service {
    Service::raw(|mut stream| async move {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let Ok(byte) = stream.read_u8().await else { return };
            head.push(byte);
        }

        let upgrade = b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n\x81\x02hi";
        let close: &[u8] = match &head[..7] {
            b"GET /c " => b"\x88\x02\x03\xf3",
            b"GET /r " => b"\x88\x02\x11\x31",
            _ => b"",
        };
        let mut peer = RawClient::over(stream);
        peer.send([upgrade, close].concat()).await;
        if !head.starts_with(b"GET /d ") {
            let _ = peer.stream.read_u8().await;
        }
    })
    .await
}

#[test]
fn a_websocket_fails_only_if_the_node_ends_it_abnormally() {
    run(async {
        let stable = Service::named("v1").await;
        let canary = websockets().await;
        let rig = TestGateway::start(nodes(&stable, &canary)).await;
        roll_out(&rig, 100, json!({})).await;
        let open = async |request| {
            let mut client = begin(&rig, request, "Connection: upgrade\r\nUpgrade: WebSocket\r\n").await;
            assert_eq!(client.head().await.unwrap().status, 101);
            assert_eq!(client.take(4).await, b"\x81\x02hi");
            client
        };

        let mut lasting = open("GET /").await;
        drop(open("GET /").await);
        let mut closing = open("GET /").await;
        closing.send(b"\x88\x80mask").await;
        wait_for_count(&rig, Counter::Ended(Outcome::Success), 2).await;

        // Longer than the time in which any closure is a failure.
        tokio::time::sleep(std::time::Duration::from_millis(1_200)).await;
        lasting.send(b"\x81\x80mask").await;
        wait_for_count(&rig, Counter::Ended(Outcome::BrokenBody), 1).await;

        let _rejected = open("GET /r").await;
        wait_for_count(&rig, Counter::Ended(Outcome::ClientError), 1).await;

        let _closed = [open("GET /d").await, open("GET /c").await];
        wait_for_count(&rig, Counter::Ended(Outcome::BrokenBody), 3).await;
        assert!(reported_faults(&rig).await.contains(&reason::websocket_dropped()));
    });
}
