//! Events of the feed, and streams of them.

use std::time::Duration;

use kenger_types::api::header;
use serde_json::{Value, json};

use super::Reply;

pub(crate) const OURS: &str = "00000000000000000000000000000001";
pub(crate) const FOREIGN: &str = "00000000000000000000000000000002";

pub(crate) const HEAD: &str = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n";

pub(crate) fn event(name: &str, body: &Value) -> String {
    format!("event: {name}\nid: {}\ndata: {body}\n\n", body["revision"])
}

pub(crate) fn bookmark_of(cluster: &str, revision: u64, leader: Option<(u64, &str)>) -> String {
    let leader = leader.map(|(id, api)| json!({"id": id, "api": api}));
    event("bookmark", &json!({"cluster_id": cluster, "revision": revision, "member_id": 1, "leader": leader}))
}

pub(crate) fn bookmark(revision: u64) -> String {
    bookmark_of(OURS, revision, None)
}

pub(crate) fn snapshot(revision: u64) -> String {
    event("snapshot", &json!({"cluster_id": OURS, "revision": revision, "namespaces": [], "nodes": []}))
}

pub(crate) fn change(revision: u64) -> String {
    let gone = json!({"type": "namespace_deleted", "id": revision, "name": "demo"});
    event("change", &json!({"revision": revision, "changes": [gone]}))
}

pub(crate) fn leader_lost(leader: Option<&str>) -> String {
    let leader = leader.map(|api| json!({"id": 2, "api": api}));
    event("leader", &json!({"cluster_id": OURS, "reason": "it handed over", "leader": leader}))
}

/// Returns a stream that breaks after these events.
pub(crate) fn cut(events: &[String]) -> Reply {
    Reply::BytesAndClose((HEAD.to_owned() + &events.concat()).into_bytes())
}

/// Returns a stream that stays open after these events.
pub(crate) fn open(events: &[String]) -> Reply {
    Reply::Bytes((HEAD.to_owned() + &events.concat()).into_bytes())
}

/// As [`open`], from a member that announces comments at this interval.
pub(crate) fn open_with_keepalive(interval: Duration, events: &[String]) -> Reply {
    let head = format!("{}\r\n{}: {}\r\n\r\n", HEAD.trim_end(), header::KEEPALIVE_MS, interval.as_millis());
    Reply::Bytes((head + &events.concat()).into_bytes())
}
