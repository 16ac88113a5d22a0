//! Service discovery against fake members.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "this is test code: a panic is a failed test")]

mod common;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use common::feed::{FOREIGN, OURS, bookmark, bookmark_of, cut, event, open};
use common::{Member, builder, client, deaf, error, hung, nobody, node_json};
use kenger_sdk::{Client, Discovery, Error};
use kenger_testkit::Poller;
use kenger_types::{ErrorCode, Revision};
use serde_json::{Value, json};

/// Everything that a test waits for must have happened by then, even on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

fn node(port: u16, version: &str) -> Value {
    let mut node = node_json(port);
    node["id"] = json!(port);
    node["metadata"] = json!({"version": version});
    node
}

fn snapshot(revision: u64, nodes: &[Value]) -> String {
    event("snapshot", &json!({"cluster_id": OURS, "revision": revision, "namespaces": [], "nodes": nodes}))
}

fn change(revision: u64, change: &Value) -> String {
    event("change", &json!({"revision": revision, "changes": [change]}))
}

fn put(node: &Value) -> Value {
    json!({"type": "node_put", "cause": "registered", "node": node})
}

fn discover(client: &Client) -> Discovery {
    client.discover("demo".parse().unwrap()).unwrap()
}

/// Returns the ports of so many picks that none of a few equal nodes is missed.
fn picked(discovery: &Discovery) -> Vec<u16> {
    let ports: BTreeSet<_> = (0..1000).filter_map(|_| discovery.pick()).map(|node| node.port.get()).collect();
    ports.into_iter().collect()
}

async fn reach(discovery: &Discovery, revision: u64) {
    let mut view = discovery.ready().await.unwrap();
    while view.revision() != Revision(revision) {
        view = tokio::time::timeout(LIMIT, discovery.changed(&view)).await.unwrap();
    }
}

async fn eventually(is_true: impl Fn() -> bool) {
    Poller::new(LIMIT).every_ms(10).until("the condition holds", async || is_true()).await;
}

#[tokio::test]
async fn the_view_resumes_on_another_member() {
    let deleted = json!({
        "type": "node_deleted", "cause": "expired", "id": 1, "ns": "demo", "host": "127.0.0.1", "port": 1
    });
    let first = Member::answering_in_turn(vec![
        cut(&[snapshot(5, &[node(1, "v1"), node(2, "v1")])]),
        error(ErrorCode::NoLeader, "no leader"),
    ])
    .await;
    let second =
        Member::answering(open(&[bookmark(9), change(7, &put(&node(3, "v1"))), change(9, &deleted)])).await;
    let discovery = discover(&client(&[&first, &second]));

    reach(&discovery, 9).await;
    assert_eq!(picked(&discovery), [2, 3]);
    assert!(discovery.error().is_none());
    let request = &second.seen()[0];
    assert_eq!(request.target, "/api/upstream/watch?ns=demo");
    assert_eq!(request.header("last-event-id"), Some("5"));
    assert_eq!(request.header("x-kenger-gateway"), None, "drains must not wait for its reports");
}

#[tokio::test]
async fn a_held_version_is_a_fallback_while_the_policy_has_automatic_rollouts() {
    let at = "2026-01-02T03:04:05.678Z";
    let split = json!({"type": "namespace_put", "namespace": {
        "id": 1, "name": "demo", "description": "", "health_path": "/", "created_at": at, "updated_at": at,
        "mod_revision": 6, "split": {"shares": {"v2": 100}, "sticky": null, "rules": [], "salt": 0}
    }});
    let policy = json!({"kind": "policy", "name": "demo", "ns": "demo", "spec": {"rollout": {"auto": true}},
        "created_at": at, "updated_at": at, "mod_revision": 7});
    let events = [
        snapshot(5, &[node(1, "v1"), node(2, "v2")]),
        change(6, &split),
        event("change", &json!({"revision": 7, "changes": [], "resources": [policy]})),
        change(8, &split),
        event(
            "change",
            &json!({"revision": 9, "changes": [], "deleted_resources": [{"kind": "policy", "name": "demo"}]}),
        ),
    ];

    for (revision, count, fallback) in [(6, 2, None), (7, 3, Some(1)), (8, 4, Some(1)), (9, 5, None)] {
        let member = Member::answering(open(&events[..count])).await;
        let discovery = discover(&client(&[&member]));
        reach(&discovery, revision).await;
        assert_eq!(member.seen()[0].header("x-kenger-resources"), Some("policy"));

        assert_eq!(picked(&discovery), [2]);
        let failed = [discovery.pick().unwrap()];
        assert_eq!(discovery.pick_except(&failed).map(|node| node.port.get()), fallback, "at {revision}");
    }
}

#[tokio::test]
async fn no_error_empties_the_view() {
    let member = Member::answering_in_turn(vec![
        cut(&[snapshot(5, &[node(1, "v1")])]),
        cut(&[bookmark_of(FOREIGN, 9, None)]),
        cut(&[bookmark(6), change(6, &json!({"type": "node_put"}))]),
        error(ErrorCode::Unauthenticated, "the token was revoked"),
    ])
    .await;
    let discovery = discover(&client(&[&member]));

    eventually(|| matches!(discovery.error(), Some(Error::Refused { .. }))).await;
    assert_eq!(picked(&discovery), [1]);

    drop(member);
    eventually(|| matches!(discovery.error(), Some(Error::Unavailable { .. }))).await;
    assert_eq!(picked(&discovery), [1]);
    assert_eq!(discovery.ready().await.unwrap().nodes().len(), 1);
}

#[tokio::test]
async fn a_snapshot_or_a_deleted_namespace_removes_nodes() {
    let deleted = change(6, &json!({"type": "namespace_deleted", "id": 1, "name": "demo"}));
    for (last, ports) in [(snapshot(6, &[node(2, "v1")]), vec![2]), (deleted, vec![])] {
        let member = Member::answering(open(&[snapshot(5, &[node(1, "v1")]), last])).await;
        let discovery = discover(&client(&[&member]));
        reach(&discovery, 6).await;
        assert_eq!(picked(&discovery), ports);
    }
}

#[tokio::test]
async fn ready_says_why_there_is_no_state() {
    let member = Member::answering(error(ErrorCode::Unauthenticated, "unknown token")).await;
    let discovery = discover(&client(&[&member]));
    assert_eq!(discovery.ready().await.unwrap_err().code(), Some(ErrorCode::Unauthenticated));
    assert_eq!(discovery.pick(), None);

    let client = builder().endpoints([nobody()]).timeout(Duration::from_millis(100)).build().unwrap();
    assert!(matches!(discover(&client).ready().await, Err(Error::Unavailable { .. })));
}

/// Has node 1 in its stale state, and no leader.
async fn isolated_member(revision: u64) -> Member {
    Member::start(move |_, request| match request.target.ends_with("consistency=stale") {
        true => open(&[snapshot(revision, &[node(1, "v1")])]),
        false => error(ErrorCode::NoLeader, "no leader"),
    })
    .await
}

/// Has node 2, once the flag is set.
async fn returning_member() -> (Member, Arc<AtomicBool>) {
    let has_leader = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_leader);
    let member = Member::start(move |_, _| match flag.load(Ordering::SeqCst) {
        true => open(&[snapshot(9, &[node(2, "v1")])]),
        false => error(ErrorCode::NoLeader, "no leader"),
    });
    (member.await, has_leader)
}

#[tokio::test]
async fn without_a_leader_the_view_starts_stale_and_then_leaves_the_isolated_member() {
    let isolated = isolated_member(5).await;
    let (other, has_leader) = returning_member().await;
    let client = builder().endpoints([isolated.url(), other.url()]).timeout(Duration::from_secs(1));
    let discovery = discover(&client.build().unwrap());

    eventually(|| picked(&discovery) == [1]).await;
    assert_eq!(discovery.ready().await.unwrap().revision(), Revision(5));
    assert!(discovery.error().unwrap().to_string().contains("stale state"));
    assert!(matches!(discovery.current().await, Err(Error::Unavailable { .. })));

    has_leader.store(true, Ordering::SeqCst);
    reach(&discovery, 9).await;
    assert_eq!(discovery.current().await.unwrap().revision(), Revision(9));
    assert!(discovery.error().is_none());
    assert_eq!(isolated.seen().iter().filter(|request| request.target.contains("stale")).count(), 1);
}

#[tokio::test]
async fn ready_outwaits_a_failover_although_a_stale_state_has_arrived() {
    let isolated = isolated_member(5).await;
    let (other, has_leader) = returning_member().await;
    let discovery =
        discover(&builder().endpoints([isolated.url(), other.url()]).timeout(LIMIT).build().unwrap());

    let election = async {
        eventually(|| discovery.view().is_some()).await;
        has_leader.store(true, Ordering::SeqCst);
    };
    let (view, ()) = tokio::join!(discovery.ready(), election);
    assert_eq!(view.unwrap().revision(), Revision(9));
}

#[tokio::test]
async fn ready_returns_the_current_state_whatever_is_wrong_with_the_first_members() {
    let (_frozen, frozen) = hung().await;
    let (_also_frozen, also_frozen) = hung().await;
    let (_dropping, dropping) = deaf().await;
    let isolated = isolated_member(5).await;
    let (current, has_leader) = returning_member().await;
    has_leader.store(true, Ordering::SeqCst);

    for broken in [
        vec![nobody()],
        vec![frozen.clone()],
        vec![dropping.clone()],
        vec![frozen.clone(), also_frozen],
        vec![frozen, isolated.url()],
        vec![isolated.url(), dropping],
    ] {
        let client = builder().endpoints(broken.iter().cloned().chain([current.url()])).build().unwrap();
        let discovery = discover(&client);
        assert_eq!(discovery.ready().await.unwrap().revision(), Revision(9), "{broken:?}");
        assert!(discovery.error().is_none(), "{broken:?}");
    }
}

#[tokio::test]
async fn a_member_without_any_state_is_no_fallback() {
    let member = isolated_member(0).await;
    let client = builder().endpoints([member.url()]).timeout(Duration::from_millis(500)).build().unwrap();
    let discovery = discover(&client);

    eventually(|| member.seen().iter().any(|request| request.target.contains("stale"))).await;
    assert!(matches!(discovery.ready().await, Err(Error::Unavailable { .. })));
}

#[tokio::test]
async fn the_task_ends_with_the_last_clone() {
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let discovery = discover(&builder().endpoints([nobody()]).build().unwrap());
    let clone = discovery.clone();

    drop(discovery);
    eventually(|| clone.error().is_some()).await;
    assert!(tasks() > 0);
    drop(clone);
    eventually(|| tasks() == 0).await;
}
