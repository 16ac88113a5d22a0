//! Calls to several endpoints: failover, and requests that must not be sent twice.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "this is test code: a panic is a failed test")]

mod common;

use std::time::Duration;

use common::{Member, Reply, builder, client, error, json_reply, nobody, node_json, ok, raw_reply};
use kenger_sdk::{Client, Consistency, Error, NodeQuery, SyncAnswer, SyncQuery};
use kenger_types::api::{NodeAddress, NodeDeregister, NodeRegister, NodeWeight};
use kenger_types::{ErrorCode, MemberId, NodeStatus, Revision};
use serde_json::{Value, json};

fn register() -> NodeRegister {
    serde_json::from_value(json!({"ns": "demo", "host": "127.0.0.1", "port": 8080})).unwrap()
}

fn weight() -> NodeWeight {
    serde_json::from_value(json!({"ns": "demo", "host": "127.0.0.1", "port": 8080, "weight": 5})).unwrap()
}

fn address() -> NodeAddress {
    serde_json::from_value(json!({"ns": "demo", "host": "127.0.0.1", "port": 8080})).unwrap()
}

fn deregister() -> NodeDeregister {
    serde_json::from_value(json!({"ns": "demo", "host": "127.0.0.1", "port": 8080})).unwrap()
}

/// Returns a member that accepts every request and answers with a node.
async fn fine() -> Member {
    Member::answering(ok(&node_json(8080))).await
}

/// Returns an answer that ends before its announced length.
fn truncated() -> Reply {
    Reply::BytesAndClose(b"HTTP/1.1 200 OK\r\ncontent-length: 900\r\n\r\n{\"code\":0,".to_vec())
}

#[tokio::test]
async fn calls_fail_over_and_keep_to_the_endpoint_that_works() {
    let second = fine().await;
    let third = fine().await;
    let endpoints = [nobody(), second.url(), third.url()];
    let client = builder().endpoints(endpoints).build().unwrap();
    client.set_weight(&weight()).await.unwrap();
    client.set_weight(&weight()).await.unwrap();
    assert_eq!((second.count(), third.count()), (2, 0));
    assert_eq!(client.preferred().to_string(), second.url());
}

#[tokio::test]
async fn a_write_fails_over_if_the_first_member_did_nothing() {
    for code in [ErrorCode::NoLeader, ErrorCode::NotReady, ErrorCode::TooManyRequests] {
        let (first, second) = (Member::answering(error(code, "not now")).await, fine().await);
        let client = client(&[&first, &second]);
        client.set_weight(&weight()).await.unwrap();
        client.set_weight(&weight()).await.unwrap();
        assert_eq!((first.count(), second.count()), (1, 2), "{code:?}");
    }
}

/// Replies after which the request may have been carried out. `hung.rs` covers a missing reply.
fn unclear_replies() -> Vec<(&'static str, Reply)> {
    vec![
        ("reset", Reply::Reset),
        ("closed", Reply::BytesAndClose(Vec::new())),
        ("truncated", truncated()),
        ("504", error(ErrorCode::OutcomeUnknown, "no answer from the leader")),
        ("500", error(ErrorCode::Internal, "a fault")),
        ("502 of a proxy", raw_reply(502, "", b"<html>bad gateway</html>")),
    ]
}

#[tokio::test]
async fn a_write_with_an_unknown_outcome_is_not_sent_again() {
    for (what, reply) in unclear_replies() {
        let (first, second) = (Member::answering(reply).await, fine().await);
        let error = client(&[&first, &second]).set_weight(&weight()).await.unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { repeatable: false, .. }), "{what}: {error}");
        assert_eq!(error.code(), Some(ErrorCode::OutcomeUnknown));
        assert!(!error.is_retryable());
        assert_eq!((first.count(), second.count()), (1, 0), "{what}");
    }
}

#[tokio::test]
async fn reads_and_idempotent_writes_fail_over_after_any_error() {
    for (what, reply) in unclear_replies() {
        let (first, second) = (Member::answering(reply.clone()).await, fine().await);
        client(&[&first, &second]).register(&register()).await.unwrap();
        assert_eq!((first.count(), second.count()), (1, 1), "{what}");

        let (first, second) = (Member::answering(reply).await, Member::answering(ok(&json!([]))).await);
        let answer = client(&[&first, &second]).nodes(&NodeQuery::default()).await.unwrap();
        assert_eq!(answer.endpoint.to_string(), second.url());
        assert_eq!((first.count(), second.count()), (1, 1), "{what}");
    }
}

#[tokio::test]
async fn a_conditional_registration_is_not_idempotent() {
    let (first, second) = (Member::answering(Reply::Reset).await, fine().await);
    let conditional = NodeRegister { if_revision: Some(Revision(0)), ..register() };
    let error = client(&[&first, &second]).register(&conditional).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
    assert_eq!(second.count(), 0);
}

#[tokio::test]
async fn a_leadership_transfer_is_sent_again_only_if_it_names_its_target() {
    for (what, reply) in unclear_replies() {
        let first = Member::answering(reply).await;
        let second = Member::answering(ok(&json!({"id": 2, "step": "done"}))).await;
        let error = client(&[&first, &second]).transfer_leader(None).await.unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { repeatable: false, .. }), "{what}: {error}");
        assert_eq!((first.count(), second.count()), (1, 0), "{what}");

        client(&[&first, &second]).transfer_leader(Some(MemberId(2))).await.unwrap();
        assert_eq!((first.count(), second.count()), (2, 1), "{what}");
    }
}

#[tokio::test]
async fn a_leadership_transfer_fails_over_if_nothing_was_done() {
    let first = Member::answering(error(ErrorCode::NoLeader, "no leader")).await;
    let second = Member::answering(ok(&json!({"id": 2, "step": "done"}))).await;
    let progress = client(&[&first, &second]).transfer_leader(None).await.unwrap().data;
    assert_eq!((progress.id, first.count()), (MemberId(2), 1));
}

#[tokio::test]
async fn an_unconfirmed_idempotent_write_can_be_retried() {
    let (first, second) = (Member::answering(Reply::Reset).await, Member::answering(Reply::Reset).await);
    let error = client(&[&first, &second]).heartbeat(&address()).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { repeatable: true, .. }), "{error}");
    assert!(error.is_retryable());
}

#[tokio::test]
async fn deregistering_succeeds_if_an_earlier_attempt_may_have_removed_the_node() {
    let gone = error(ErrorCode::NodeNotFound, "there is no such node");
    let (first, second) = (Member::answering(Reply::Reset).await, Member::answering(gone.clone()).await);
    client(&[&first, &second]).deregister(&deregister()).await.unwrap();
    assert_eq!((first.count(), second.count()), (1, 1));

    let only = Member::answering(gone).await;
    let error = client(&[&only]).deregister(&deregister()).await.unwrap_err();
    assert!(error.is_not_found(), "no earlier attempt can have removed it: {error}");
}

#[tokio::test]
async fn a_refusal_is_final_and_has_a_code_and_a_field() {
    let invalid = json_reply(
        400,
        &serde_json::to_value(kenger_types::ApiError::invalid("weight", "too much")).unwrap(),
    );
    let (first, second) = (Member::answering(invalid).await, fine().await);
    let client = client(&[&first, &second]);
    let Err(Error::Refused { error, .. }) = client.register(&register()).await else { panic!("not refused") };
    assert_eq!((error.error, error.field.as_deref()), (ErrorCode::InvalidArgument, Some("weight")));
    assert_eq!(second.count(), 0);
}

#[tokio::test]
async fn the_error_lists_all_endpoints_if_none_accepts_the_request() {
    let busy = Member::answering(error(ErrorCode::NoLeader, "no leader: the election is under way")).await;
    let dead = nobody();
    let client = builder().endpoints([dead.clone(), busy.url()]).build().unwrap();
    let error = client.set_weight(&weight()).await.unwrap_err();
    assert_eq!((error.code(), error.is_retryable()), (Some(ErrorCode::NoLeader), true));
    let text = error.to_string();
    assert!(
        text.contains(&dead) && text.contains("refused") && text.contains("the election is under way"),
        "{text}"
    );
}

#[tokio::test]
async fn answers_of_other_servers_are_unexpected() {
    for (what, reply) in [
        ("text", raw_reply(200, "content-type: text/plain\r\n", b"ok")),
        ("no envelope", json_reply(200, &json!({"nodes": []}))),
        ("wrong data", ok(&json!("a string"))),
        ("empty", raw_reply(200, "", b"")),
        ("redirect", raw_reply(307, "location: http://127.0.0.1:9/\r\n", b"")),
        ("foreign 404", raw_reply(404, "", b"not here")),
    ] {
        let member = Member::answering(reply).await;
        let error = client(&[&member]).namespaces(Consistency::Linearizable).await.unwrap_err();
        assert!(matches!(error, Error::Unexpected { .. }), "{what}: {error}");
        assert!(error.to_string().contains(&member.url()), "{error}");
    }
}

#[tokio::test]
async fn an_address_that_another_program_uses_now_is_skipped() {
    for reply in [raw_reply(404, "", b"not here"), raw_reply(200, "", b"ok")] {
        let (other_program, member) = (Member::answering(reply).await, fine().await);
        let client = client(&[&other_program, &member]);
        let conditional = NodeWeight { if_revision: Some(Revision(1)), ..weight() };
        client.set_weight(&weight()).await.unwrap();
        client.set_weight(&conditional).await.unwrap();
        assert_eq!((other_program.count(), member.count()), (1, 2));
    }
}

#[tokio::test]
async fn calls_do_not_follow_redirects_which_would_leak_the_token() {
    let elsewhere = fine().await;
    let location = format!("location: {}/api/upstream/node/weight\r\n", elsewhere.url());
    let member = Member::answering(raw_reply(307, &location, b"")).await;
    client(&[&member]).set_weight(&weight()).await.unwrap_err();
    assert_eq!(elsewhere.count(), 0);
}

#[tokio::test]
async fn token_filter_and_consistency_are_sent() {
    let headers = "content-type: application/json\r\nx-kenger-revision: 42\r\nx-kenger-leader-lag-ms: 17\r\n";
    let member = Member::answering(raw_reply(200, headers, br#"{"code":0,"message":"ok","data":[]}"#)).await;
    let query = NodeQuery {
        ns: Some("demo".parse().unwrap()),
        status: Some(NodeStatus::Online),
        version: Some("v 1&2".to_owned()),
        consistency: Consistency::Stale,
    };
    let answer = client(&[&member]).nodes(&query).await.unwrap();
    assert_eq!(answer.revision, Some(Revision(42)));
    assert_eq!(answer.leader_lag, Some(Duration::from_millis(17)));
    let request = &member.seen()[0];
    assert_eq!(request.method, "GET");
    let target = "/api/upstream/node/list?ns=demo&status=online&version=v+1%262&consistency=stale";
    assert_eq!(request.target, target);
    assert_eq!(request.header("authorization"), Some("Bearer secret"));
}

#[tokio::test]
async fn bodies_are_sent_without_unset_fields() {
    let member = fine().await;
    let client: Client = client(&[&member]);
    client.register(&register()).await.unwrap();
    let cleared = NodeWeight { weight: None, ..weight() };
    client.set_weight(&cleared).await.unwrap();
    let seen = member.seen();
    assert_eq!(seen[0].json(), json!({"ns": "demo", "host": "127.0.0.1", "port": 8080, "weight": 100}));
    assert_eq!(seen[1].json()["weight"], Value::Null);
    assert_eq!(seen[1].header("content-type"), Some("application/json"));
}

#[tokio::test]
async fn sync_can_wait_for_a_change_and_detects_unchanged_data() {
    let body = json!({"code": 0, "message": "ok", "version": 9, "data": {"demo": {"health_path": "/", "nodes": []}}});
    let nodes = raw_reply(200, "etag: \"9\"\r\n", body.to_string().as_bytes());
    let member = Member::answering_in_turn(vec![nodes, raw_reply(304, "", b"")]).await;
    let client = client(&[&member]);
    let query =
        SyncQuery { since: Some(Revision(8)), wait: Some(Duration::from_secs(30)), ..SyncQuery::default() };
    let SyncAnswer::Nodes { nodes, etag } = client.sync(&query).await.unwrap() else {
        panic!("not modified")
    };
    assert_eq!((nodes.version, etag.as_deref()), (Revision(9), Some("\"9\"")));
    let query = SyncQuery { if_none_match: etag, ..SyncQuery::default() };
    assert_eq!(client.sync(&query).await.unwrap(), SyncAnswer::NotModified);
    let seen = member.seen();
    assert_eq!(seen[0].target, "/api/upstream/sync?since=8&wait=30000ms");
    assert_eq!(seen[1].header("if-none-match"), Some("\"9\""));
}

#[tokio::test]
async fn health_checks_and_metrics_go_to_the_given_member() {
    let first = Member::answering(error(ErrorCode::NotReady, "catching up")).await;
    let second = Member::answering(raw_reply(200, "content-type: text/plain\r\n", b"up 1\n")).await;
    let client = client(&[&first, &second]);
    let (one, two) = (&client.endpoints()[0], &client.endpoints()[1]);
    assert_eq!(client.readyz(one).await.unwrap_err().code(), Some(ErrorCode::NotReady));
    client.healthz(two).await.unwrap();
    client.readyz(two).await.unwrap();
    assert_eq!(client.metrics(two).await.unwrap(), "up 1\n");
    assert_eq!((first.count(), second.count()), (1, 2));
}
