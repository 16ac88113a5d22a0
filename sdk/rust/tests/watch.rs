//! Watches over TCP: reconnecting, following the leader, and streams with errors.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "this is test code: a panic is a failed test")]

mod common;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use common::feed::{
    FOREIGN, HEAD, OURS, bookmark, bookmark_of, change, cut, event, leader_lost, open, open_with_keepalive,
    snapshot,
};
use common::{Member, Reply, Request, client, error, nobody, raw_reply};
use kenger_sdk::{DisconnectReason, Watch, WatchEvent, WatchOptions};
use kenger_testkit::Poller;
use kenger_types::policy::Policy;
use kenger_types::resource::{Resource, ResourceKey, Spec};
use kenger_types::{ClusterId, ErrorCode, FeedDigest, Revision, Timestamp};
use serde_json::json;
use tokio::time::Instant;

/// The time limit for one step of a test. No step comes close to it.
const TIMEOUT: Duration = Duration::from_secs(20);

fn watch(members: &[&Member], options: WatchOptions) -> Watch {
    client(members).watch(WatchOptions { seed: Some(1), ..options }).unwrap()
}

/// Formats an event as a short text.
fn short(event: &WatchEvent) -> String {
    match event {
        WatchEvent::Connected(_) => "connected".to_owned(),
        WatchEvent::ClusterReplaced { now, .. } => format!("replaced by {now}"),
        WatchEvent::Snapshot(event) => format!("snapshot {}", event.revision),
        WatchEvent::Change(event) => format!("change {}", event.revision),
        WatchEvent::Bookmark(event) => format!("bookmark {}", event.revision),
        WatchEvent::Disconnected(event) => {
            let reason = format!("{:?}", event.reason);
            let name = reason.split(['(', ' ', '{']).next().unwrap();
            format!("disconnected {name}")
        }
    }
}

async fn next(watch: &mut Watch) -> WatchEvent {
    tokio::time::timeout(TIMEOUT, watch.next()).await.expect("an event in time")
}

async fn events(watch: &mut Watch, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    while all.len() < count {
        all.push(short(&next(watch).await));
    }
    all
}

fn cursors(member: &Member) -> Vec<Option<String>> {
    member.seen().iter().map(|request| request.header("last-event-id").map(str::to_owned)).collect()
}

#[tokio::test]
async fn a_new_watch_starts_with_a_snapshot() {
    let member = Member::answering(open(&[bookmark(5), snapshot(5), change(6), change(7)])).await;
    let mut watch = watch(&[&member], WatchOptions::default());
    assert_eq!(events(&mut watch, 4).await, ["connected", "snapshot 5", "change 6", "change 7"]);
    assert_eq!(watch.revision(), Some(Revision(7)));
    assert_eq!(watch.cluster_id(), Some(ClusterId(1)));
    let request = &member.seen()[0];
    assert_eq!(request.target, "/api/upstream/watch");
    assert_eq!(request.header("authorization"), Some("Bearer secret"));
    assert_eq!(request.header("last-event-id"), None);
}

#[tokio::test]
async fn the_member_is_unknown_if_a_stream_starts_with_a_snapshot() {
    let member = Member::answering(open(&[snapshot(5), change(6)])).await;
    let mut watch = watch(&[&member], WatchOptions::default());
    let WatchEvent::Connected(first) = next(&mut watch).await else { panic!("not connected") };
    assert_eq!((first.endpoint.to_string(), first.cluster_id), (member.url(), ClusterId(1)));
    assert_eq!(events(&mut watch, 2).await, ["snapshot 5", "change 6"]);
}

#[tokio::test]
async fn a_broken_stream_continues_after_the_last_complete_event() {
    let half = change(8);
    let half = half[..half.len() - 1].to_owned();
    let first = cut(&[bookmark(5), snapshot(5), change(6), change(7), half]);
    let member = Member::answering_in_turn(vec![first, open(&[bookmark(7), change(7), change(8)])]).await;
    let mut watch = watch(&[&member], WatchOptions::default());
    let expected =
        ["connected", "snapshot 5", "change 6", "change 7", "disconnected Ended", "connected", "change 8"];
    assert_eq!(events(&mut watch, 7).await, expected);
    assert_eq!(cursors(&member), [None, Some("7".to_owned())]);
}

#[tokio::test]
async fn another_member_continues_the_feed_when_the_first_one_dies() {
    let first =
        Member::answering_in_turn(vec![cut(&[bookmark(5), snapshot(5), change(6)]), Reply::Reset]).await;
    let second = Member::answering(open(&[bookmark(6), change(7)])).await;
    let mut watch = watch(&[&first, &second], WatchOptions::default());
    let all = events(&mut watch, 7).await;
    let expected = ["disconnected Ended", "disconnected Connection", "connected", "change 7"];
    assert_eq!(all[3..], expected);
    assert_eq!(cursors(&second), [Some("6".to_owned())]);
}

#[tokio::test]
async fn a_watch_can_start_after_a_given_revision() {
    let member = Member::answering(open(&[bookmark(40), change(41)])).await;
    let options = WatchOptions {
        last_revision: Some(Revision(40)),
        expected_cluster: Some(ClusterId(1)),
        ..WatchOptions::default()
    };
    let mut watch = watch(&[&member], options);
    assert_eq!(events(&mut watch, 2).await, ["connected", "change 41"]);
    assert_eq!(cursors(&member), [Some("40".to_owned())]);
}

#[tokio::test]
async fn a_redirect_to_the_leader_is_followed_with_the_token() {
    let leader = Member::answering(open(&[bookmark(5), snapshot(5)])).await;
    let location = format!("location: {}/api/upstream/watch?ns=demo\r\n", leader.url());
    let follower = Member::answering(raw_reply(307, &location, b"")).await;
    let options = WatchOptions {
        from_leader: true,
        namespaces: vec!["demo".parse().unwrap()],
        ..WatchOptions::default()
    };
    let mut watch = watch(&[&follower], options);
    assert_eq!(events(&mut watch, 2).await, ["connected", "snapshot 5"]);
    let request = &leader.seen()[0];
    assert_eq!(request.target, "/api/upstream/watch?ns=demo&from=leader");
    assert_eq!(request.header("authorization"), Some("Bearer secret"));
    assert_eq!(follower.count(), 1);
}

#[tokio::test]
async fn the_watch_follows_a_change_of_leader_at_once() {
    let next_leader = Member::answering(open(&[bookmark(6), change(7)])).await;
    let address = next_leader.address.to_string();
    let leader = Member::answering_in_turn(vec![
        cut(&[bookmark(5), snapshot(5), change(6), leader_lost(Some(&address))]),
        Reply::Reset,
    ])
    .await;
    let mut watch = watch(&[&leader], WatchOptions { from_leader: true, ..WatchOptions::default() });
    assert_eq!(events(&mut watch, 4).await[3], "disconnected LeaderLost");
    assert_eq!(events(&mut watch, 2).await, ["connected", "change 7"]);
    assert_eq!(leader.count(), 1, "no other endpoint was tried");
}

#[tokio::test]
async fn the_watch_reconnects_to_the_leader_named_by_a_bookmark() {
    let leader = Member::answering(open(&[bookmark(5), change(6)])).await;
    let address = leader.address.to_string();
    let hint = bookmark_of(OURS, 5, Some((2, &address)));
    let member = Member::answering_in_turn(vec![cut(&[hint, snapshot(5)]), Reply::Reset]).await;
    let mut watch = watch(&[&member], WatchOptions { from_leader: true, ..WatchOptions::default() });
    assert_eq!(
        events(&mut watch, 5).await,
        ["connected", "snapshot 5", "disconnected Ended", "connected", "change 6"]
    );
    assert_eq!((member.count(), leader.count()), (1, 1));
}

#[tokio::test]
async fn the_watch_uses_another_member_while_the_leader_is_unreachable() {
    let location = format!("location: {}/api/upstream/watch\r\n", nobody());
    let follower = Member::start(move |_, request: &Request| {
        if request.target.contains("from=leader") {
            raw_reply(307, &location, b"")
        } else {
            open(&[bookmark(5), snapshot(5)])
        }
    })
    .await;
    let mut watch = watch(&[&follower], WatchOptions { from_leader: true, ..WatchOptions::default() });
    assert_eq!(events(&mut watch, 3).await, ["disconnected Connection", "connected", "snapshot 5"]);
}

/// Returns a follower that redirects requests for the leader's feed to `leader`, and answers others with its own
/// feed. That stream does not become overdue, so only a leader can replace it.
async fn follower_of(leader: &Arc<Mutex<String>>, events: Vec<String>) -> Member {
    let leader = Arc::clone(leader);
    Member::start(move |_, request: &Request| {
        if request.target.contains("from=leader") {
            let location = format!("location: {}/api/upstream/watch\r\n", leader.lock().unwrap());
            raw_reply(307, &location, b"")
        } else {
            open_with_keepalive(TIMEOUT, &events)
        }
    })
    .await
}

#[tokio::test]
async fn the_watch_switches_to_the_leader_once_it_is_reachable() {
    let named = Arc::new(Mutex::new(nobody()));
    // As a member does that is cut off from the others: it lives, and nothing new comes from it.
    let follower = follower_of(&named, vec![bookmark(5), snapshot(5), change(6)]).await;
    let mut watch = watch(&[&follower], WatchOptions { from_leader: true, ..WatchOptions::default() });
    let beginning = events(&mut watch, 4).await;
    assert_eq!(beginning, ["disconnected Connection", "connected", "snapshot 5", "change 6"]);
    let leader = Member::answering(open(&[bookmark(6), change(6), change(7)])).await;
    *named.lock().unwrap() = leader.url();
    assert_eq!(
        events(&mut watch, 2).await,
        ["connected", "change 7"],
        "without a disconnect or repeated events"
    );
    assert_eq!(cursors(&leader), [Some("6".to_owned())]);
}

#[tokio::test]
async fn the_watch_leaves_a_leader_that_hangs_for_the_new_one() {
    // Sends its first events and then hangs with open connections, as a suspended process does.
    let old = Member::start(|number, _| match number {
        0 => open(&[snapshot(5), bookmark_of(OURS, 5, Some((1, "127.0.0.1:1")))]),
        _ => Reply::Hang,
    })
    .await;
    let new = Member::answering(open(&[bookmark(5), change(6)])).await;
    let follower = follower_of(&Arc::new(Mutex::new(new.url())), Vec::new()).await;
    let options = WatchOptions { from_leader: true, ..WatchOptions::default() };
    let mut watch = watch(&[&old, &follower], options);
    assert_eq!(events(&mut watch, 3).await, ["connected", "snapshot 5", "bookmark 5"]);
    let silent_since = Instant::now();
    assert_eq!(events(&mut watch, 2).await, ["connected", "change 6"]);
    assert!(silent_since.elapsed() < Duration::from_secs(12), "{:?}", silent_since.elapsed());
    let asked = old.seen().iter().filter(|request| request.target.contains("from=leader")).count();
    assert_eq!(asked, 1, "the member that hangs is not taken for the leader again");
}

#[tokio::test]
async fn the_leader_of_another_cluster_does_not_replace_the_present_stream() {
    let foreign = Member::answering(open(&[bookmark_of(FOREIGN, 9, Some((1, "127.0.0.1:1")))])).await;
    let named = Arc::new(Mutex::new(nobody()));
    let follower = follower_of(&named, vec![bookmark(5), snapshot(5)]).await;
    let mut watch = watch(&[&follower], WatchOptions { from_leader: true, ..WatchOptions::default() });
    assert_eq!(events(&mut watch, 3).await, ["disconnected Connection", "connected", "snapshot 5"]);
    *named.lock().unwrap() = foreign.url();
    let poller = Poller::new(TIMEOUT);
    tokio::select! {
        event = watch.next() => panic!("the stream did not continue: {event:?}"),
        () = poller.until("the search is repeated", async || foreign.count() >= 2) => {}
    }
}

#[tokio::test]
async fn the_number_of_redirects_is_limited() {
    let member = Member::start(|_, request: &Request| {
        let host = request.header("host").unwrap();
        raw_reply(307, &format!("location: http://{host}/api/upstream/watch\r\n"), b"")
    })
    .await;
    let mut watch = watch(&[&member], WatchOptions { from_leader: true, ..WatchOptions::default() });
    assert_eq!(events(&mut watch, 1).await, ["disconnected Unavailable"]);
    assert_eq!(member.count(), 5, "the first request and four redirects");
}

#[tokio::test]
async fn members_of_another_cluster_are_reported_and_skipped() {
    let foreign_snapshot =
        event("snapshot", &json!({"cluster_id": FOREIGN, "revision": 99, "namespaces": [], "nodes": []}));
    let foreign = Member::answering(open(&[bookmark_of(FOREIGN, 99, None), foreign_snapshot])).await;
    let ours = Member::answering(open(&[bookmark(5), snapshot(5)])).await;
    let options = WatchOptions { expected_cluster: Some(ClusterId(1)), ..WatchOptions::default() };
    let mut watch = watch(&[&foreign, &ours], options);
    let WatchEvent::Disconnected(first) = next(&mut watch).await else { panic!("not refused") };
    let expected = DisconnectReason::ForeignCluster { expected: ClusterId(1), found: ClusterId(2) };
    assert_eq!((first.reason, first.endpoint.to_string()), (expected, foreign.url()));
    assert_eq!(events(&mut watch, 2).await, ["connected", "snapshot 5"]);
}

#[tokio::test]
async fn the_watch_follows_a_cluster_that_replaces_its_own() {
    let successor = event(
        "snapshot",
        &json!({"cluster_id": FOREIGN, "revision": 99, "namespaces": [], "nodes": [], "replaces": [OURS]}),
    );
    let member = Member::answering_in_turn(vec![
        open(&[bookmark_of(FOREIGN, 99, None)]),
        open(&[bookmark_of(FOREIGN, 99, None)]),
        cut(&[successor, bookmark_of(FOREIGN, 99, None)]),
        open(&[bookmark_of(FOREIGN, 99, None)]),
    ])
    .await;
    let options = WatchOptions {
        expected_cluster: Some(ClusterId(1)),
        last_revision: Some(Revision(70)),
        ..WatchOptions::default()
    };
    let mut watch = watch(&[&member], options);
    let replaced = format!("replaced by {FOREIGN}");
    let refused = "disconnected ForeignCluster";
    assert_eq!(events(&mut watch, 5).await, [refused, refused, "connected", &replaced, "snapshot 99"]);
    assert_eq!(events(&mut watch, 3).await, ["bookmark 99", "disconnected Ended", "connected"]);
    let followed: Vec<_> =
        member.seen().iter().map(|request| request.header("x-kenger-cluster").map(str::to_owned)).collect();
    assert_eq!(followed, [OURS, OURS, OURS, FOREIGN].map(|id| Some(id.to_owned())));
}

#[tokio::test]
async fn a_snapshot_follows_after_a_gap() {
    let member = Member::answering_in_turn(vec![
        open(&[bookmark(5), snapshot(5), change(7)]),
        open(&[bookmark(8), snapshot(8), change(9)]),
    ])
    .await;
    let mut watch = watch(&[&member], WatchOptions::default());
    let all = events(&mut watch, 6).await;
    assert_eq!(all[2..], ["disconnected Gap", "connected", "snapshot 8", "change 9"]);
    assert_eq!(cursors(&member), [None, None]);
}

#[tokio::test]
async fn a_filtered_watch_continues_after_the_last_bookmark() {
    let first = cut(&[bookmark(5), snapshot(5), change(9), bookmark(20)]);
    let member = Member::answering_in_turn(vec![first, open(&[bookmark(20)])]).await;
    let namespaces = vec!["demo".parse().unwrap(), "shop".parse().unwrap()];
    let mut watch = watch(&[&member], WatchOptions { namespaces, ..WatchOptions::default() });
    let all = events(&mut watch, 6).await;
    assert_eq!(
        all,
        ["connected", "snapshot 5", "change 9", "bookmark 20", "disconnected Ended", "connected"]
    );
    assert_eq!(member.seen()[0].target, "/api/upstream/watch?ns=demo%2Cshop");
    assert_eq!(cursors(&member), [None, Some("20".to_owned())]);
}

#[tokio::test]
async fn a_snapshot_follows_after_an_invalid_event() {
    let strange = event("change", &json!({"revision": 6, "changes": [{"type": "of_a_later_version"}]}));
    let garbage = "event: change\ndata: {\"revision\":6,\"changes\":[\n\n".to_owned();
    let invalid_utf8 = {
        let mut bytes = (HEAD.to_owned() + &bookmark(5) + &snapshot(5)).into_bytes();
        bytes.extend_from_slice(
            b"event: change\ndata: {\"revision\":6,\"changes\":[{\"type\":\"\xff\"}]}\n\n",
        );
        Reply::Bytes(bytes)
    };
    for reply in
        [open(&[bookmark(5), snapshot(5), strange]), open(&[bookmark(5), snapshot(5), garbage]), invalid_utf8]
    {
        let member = Member::answering_in_turn(vec![reply, open(&[bookmark(7), snapshot(7)])]).await;
        let mut watch = watch(&[&member], WatchOptions::default());
        let all = events(&mut watch, 5).await;
        assert_eq!(all[2..], ["disconnected Unreadable", "connected", "snapshot 7"]);
        assert_eq!(cursors(&member), [None, None]);
    }
}

#[tokio::test]
async fn unknown_events_and_comments_are_ignored() {
    let later = event("advice", &json!({"revision": 6}));
    let all = [bookmark(5), ": hello\n\n".to_owned(), snapshot(5), later, change(6)];
    let member = Member::answering(open(&all)).await;
    let mut watch = watch(&[&member], WatchOptions::default());
    assert_eq!(events(&mut watch, 3).await, ["connected", "snapshot 5", "change 6"]);
}

#[tokio::test]
async fn responses_without_a_feed_are_reported_and_retried() {
    let member = Member::answering_in_turn(vec![
        error(ErrorCode::NoLeader, "no leader"),
        error(ErrorCode::Unauthenticated, "no such token"),
        raw_reply(200, "content-type: text/html\r\n", b"<html>"),
        raw_reply(404, "", b"nothing here"),
        raw_reply(307, "location: /elsewhere\r\n", b""),
        Reply::Reset,
        open(&[bookmark(5), snapshot(5)]),
    ])
    .await;
    let mut watch = watch(&[&member], WatchOptions::default());
    let expected = [
        "disconnected Unavailable",
        "disconnected Refused",
        "disconnected Unexpected",
        "disconnected Unexpected",
        "disconnected Unexpected",
        "disconnected Connection",
        "connected",
        "snapshot 5",
    ];
    assert_eq!(events(&mut watch, 8).await, expected);
}

#[tokio::test]
async fn a_member_that_is_behind_does_not_reset_the_watch() {
    let first = Member::answering_in_turn(vec![
        cut(&[bookmark(5), snapshot(5), change(6)]),
        open(&[bookmark(5), snapshot(5)]),
    ])
    .await;
    let second = Member::answering(open(&[bookmark(6), change(7)])).await;
    let options = WatchOptions { stale: true, ..WatchOptions::default() };
    let mut watch = watch(&[&first, &second], options);
    let all = events(&mut watch, 8).await;
    assert_eq!(all[3..], ["disconnected Ended", "connected", "disconnected Behind", "connected", "change 7"]);
}

#[tokio::test]
async fn a_stream_without_events_ends_after_fifteen_seconds() {
    let comments = ": still here\n\n".to_owned();
    let member =
        Member::answering_in_turn(vec![open(&[bookmark(5), snapshot(5), comments]), Reply::Hang]).await;
    let mut watch = watch(&[&member], WatchOptions::default());
    assert_eq!(events(&mut watch, 2).await, ["connected", "snapshot 5"]);
    // Nothing more arrives, so that simulated time passes at once.
    tokio::time::pause();
    let before = tokio::time::Instant::now();
    let WatchEvent::Disconnected(idle) = watch.next().await else { panic!("not disconnected") };
    assert_eq!(idle.reason, DisconnectReason::Idle(Duration::from_secs(15)));
    let waited = before.elapsed();
    assert!((Duration::from_secs(14)..=Duration::from_secs(16)).contains(&waited), "{waited:?}");
}

#[tokio::test]
async fn cancelling_next_loses_no_event() {
    let all = [bookmark(5), snapshot(5), change(6), change(7), change(8)].concat();
    let bytes = (HEAD.to_owned() + &all).into_bytes();
    let member = Member::answering(Reply::Dribble(bytes, Duration::from_micros(300))).await;
    let mut watch = watch(&[&member], WatchOptions::default());
    let (mut received, mut cancelled) = (Vec::new(), 0);
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while received.len() < 5 && tokio::time::Instant::now() < deadline {
        match tokio::time::timeout(Duration::from_millis(1), watch.next()).await {
            Ok(event) => received.push(short(&event)),
            Err(_) => cancelled += 1,
        }
    }
    assert_eq!(received, ["connected", "snapshot 5", "change 6", "change 7", "change 8"]);
    assert!(cancelled > 10, "only {cancelled} calls were cancelled");
    assert_eq!(member.count(), 1);
}

#[tokio::test]
async fn too_many_namespaces_are_refused_without_a_request() {
    let member = Member::answering(Reply::Hang).await;
    let namespaces = (0..257).map(|n| format!("ns-{n}").parse().unwrap()).collect();
    client(&[&member]).watch(WatchOptions { namespaces, ..WatchOptions::default() }).unwrap_err();
    assert_eq!(member.count(), 0);
}

#[tokio::test]
async fn an_older_snapshot_of_an_up_to_date_member_is_accepted() {
    let member = Member::answering(open(&[bookmark(5), snapshot(5), change(6)])).await;
    let options = WatchOptions { last_revision: Some(Revision(99)), ..WatchOptions::default() };
    let mut watch = watch(&[&member], options);
    assert_eq!(events(&mut watch, 3).await, ["connected", "snapshot 5", "change 6"]);
}

fn policy(name: &str, revision: u64) -> Resource {
    let key = ResourceKey::of::<Policy>(name).unwrap();
    let spec = Spec::encode(&Policy::default()).unwrap();
    Resource::new(key, name.parse().ok(), spec, Timestamp::from_unix_ms(0), Revision(revision))
}

fn bookmark_with(revision: u64, resource: &Resource) -> String {
    let digest = FeedDigest::of_resource(&resource.key(), resource.mod_revision);
    event(
        "bookmark",
        &json!({"cluster_id": OURS, "revision": revision, "member_id": 1, "resource_digest": digest}),
    )
}

#[tokio::test]
async fn a_change_has_its_resources_also_after_bookmarks_without_their_digest() {
    let web = policy("web", 6);
    let put = event("change", &json!({"revision": 6, "changes": [], "resources": [web]}));
    let streams = vec![cut(&[snapshot(5), bookmark(5)]), open(&[bookmark(5), put, bookmark_with(6, &web)])];
    let member = Member::answering_in_turn(streams).await;

    let mut watch = watch(&[&member], WatchOptions::default()).with_resources::<Policy>([]);
    assert_eq!(events(&mut watch, 5).await[2..], ["bookmark 5", "disconnected Ended", "connected"]);
    let WatchEvent::Change(change) = watch.next().await else { panic!("no change") };
    assert_eq!(change.resources, [web]);
    assert_eq!(events(&mut watch, 1).await, ["bookmark 6"]);
    for request in member.seen() {
        assert_eq!(request.target, "/api/upstream/watch");
        assert_eq!(request.header("x-kenger-resources"), Some("policy"));
    }
}

#[tokio::test]
async fn resources_that_differ_from_the_digest_are_replaced_by_a_snapshot() {
    let [old, web, missed] = [policy("old", 3), policy("web", 4), policy("shop", 6)];
    let delete = event("change", &json!({"revision": 6, "changes": [], "deleted_resources": [old.key()]}));
    let whole =
        json!({"cluster_id": OURS, "revision": 6, "namespaces": [], "nodes": [], "resources": [missed]});
    let member = Member::answering_in_turn(vec![
        open(&[bookmark_with(6, &web), delete, bookmark_with(6, &web), bookmark_with(6, &missed)]),
        open(&[event("snapshot", &whole), bookmark_with(6, &missed)]),
    ])
    .await;

    let options = WatchOptions { last_revision: Some(Revision(5)), ..WatchOptions::default() };
    let mut watch = watch(&[&member], options).with_resources::<Policy>([&old, &web]);
    assert_eq!(
        events(&mut watch, 4).await,
        ["connected", "change 6", "bookmark 6", "disconnected ResourcesDiffer"]
    );
    assert_eq!(events(&mut watch, 3).await, ["connected", "snapshot 6", "bookmark 6"]);
    assert_eq!(cursors(&member), [Some("5".to_owned()), None]);
}
