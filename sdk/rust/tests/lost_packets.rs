//! A member that loses connection attempts: the kernel drops each SYN while the accept queue is full.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "this is test code: a panic is a failed test")]

mod common;

use std::time::Duration;

use common::{Member, deaf, error, nobody, node_json, ok};
use kenger_sdk::{Client, Consistency, Error};
use kenger_types::ErrorCode;
use kenger_types::api::NodeWeight;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns an address of the member at which the first attempts to connect time out.
async fn lossy(member: &Member) -> String {
    let (listener, address) = deaf().await;
    let target = member.url().replace("http://", "");
    tokio::spawn(async move {
        sleep(2 * CONNECT_TIMEOUT).await;
        while let Ok((mut client, _)) = listener.accept().await {
            let mut member = TcpStream::connect(&target).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut member).await });
        }
    });
    address
}

fn client(endpoints: &[String], timeout: Duration) -> Client {
    Client::builder().endpoints(endpoints).connect_timeout(CONNECT_TIMEOUT).timeout(timeout).build().unwrap()
}

fn write() -> NodeWeight {
    serde_json::from_value(
        json!({"ns": "shop", "host": "127.0.0.1", "port": 1, "weight": 5, "if_revision": 1}),
    )
    .unwrap()
}

#[tokio::test]
async fn a_read_connects_again() {
    let member = Member::answering(ok(&json!([]))).await;
    for others in [vec![], vec![nobody()]] {
        let client = client(&[vec![lossy(&member).await], others].concat(), PATIENCE);
        assert_eq!(client.namespaces(Consistency::Linearizable).await.unwrap().data, []);
    }

    let client = client(&[lossy(&member).await], PATIENCE);
    assert!(client.metrics(&client.endpoints()[0]).await.is_ok());
}

#[tokio::test]
async fn a_write_connects_again_and_is_sent_once() {
    let member = Member::answering(ok(&node_json(1))).await;
    client(&[lossy(&member).await], PATIENCE).set_weight(&write()).await.unwrap();
    assert_eq!(member.seen().iter().filter(|request| request.method == "POST").count(), 1);
}

#[tokio::test]
async fn a_write_that_never_connects_is_known_not_to_be_done() {
    let (_listener, address) = deaf().await;
    let error = client(&[address], 10 * CONNECT_TIMEOUT).set_weight(&write()).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(error.to_string().contains("no connection within 200ms"), "{error}");
}

#[tokio::test]
async fn neither_a_refusal_nor_the_error_of_a_member_waits_for_the_timeout() {
    let (_listener, address) = deaf().await;
    let leaderless = Member::answering(error(ErrorCode::NoLeader, "no leader")).await;
    for endpoints in [vec![nobody()], vec![address, leaderless.url()]] {
        let client = client(&endpoints, 10 * PATIENCE);
        let result = timeout(PATIENCE, client.namespaces(Consistency::Linearizable)).await.unwrap();
        assert!(matches!(result, Err(Error::Unavailable { .. })), "{result:?}");
    }
}
