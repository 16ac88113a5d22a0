//! Clients leave a member that half works, and wait for one that is slow or distant. In simulated time.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "this is test code: a panic is a failed test")]

mod common;

use std::collections::VecDeque;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use common::feed::{OURS, bookmark_of, leader_lost};
use http::{HeaderMap, Request, StatusCode};
use kenger_sdk::{
    BackupDownload, BoxFuture, Chunks, Client, ClientBuilder, Consistency, Error, KeepOptions, Transport,
    TransportError, TransportResponse, WatchEvent, WatchOptions,
};
use kenger_types::Revision;
use kenger_types::api::{NodeWeight, header, path};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use Member::*;

const SECOND: Duration = Duration::from_secs(1);
const WATCHED_FOR: Duration = Duration::from_secs(60);
const BOOKMARK_INTERVAL_MS: u64 = 5_000;
const BODY_PARTS: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Member {
    Fine,
    /// Refuses connections.
    Dead,
    /// Sends nothing from this millisecond on.
    FrozenAt(u64),
    /// Each response takes these milliseconds, as on a new connection.
    Distant(u64),
    /// Pauses for these milliseconds between the parts of a body. Like the following ones, it responds to probes.
    Trickling(u64),
    Leaderless,
    /// Responds with 504.
    Unsure,
    /// Sends no comments on an idle stream.
    Release06,
}

/// The port of a member is its position in the list, from 1 on.
struct Network {
    members: Vec<Member>,
    began: Instant,
    /// The members that received a request, except for probes.
    requests: Mutex<Vec<u16>>,
}

impl Network {
    fn requests(&self) -> Vec<u16> {
        self.requests.lock().unwrap().clone()
    }
}

struct Body {
    parts: VecDeque<(Instant, Bytes)>,
    frozen_at: Option<Instant>,
}

impl Chunks for Body {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async {
            let Some((due, _)) = self.parts.front() else { return Ok(None) };
            arrive(*due, self.frozen_at).await;
            Ok(self.parts.pop_front().map(|(_, part)| part))
        })
    }
}

async fn arrive(due: Instant, frozen_at: Option<Instant>) {
    if frozen_at.is_some_and(|frozen_at| frozen_at <= due) { pending().await } else { sleep_until(due).await }
}

fn after(ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(ms)
}

impl Transport for Network {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<TransportResponse, TransportError>> {
        Box::pin(async move {
            let port = request.uri().port_u16().unwrap();
            let member = self.members[usize::from(port) - 1];
            let path = request.uri().path();
            let mut frozen_at = None;
            match member {
                Dead => return Err(TransportError::NotConnected("refused".to_owned())),
                FrozenAt(ms) => frozen_at = Some(self.began + Duration::from_millis(ms)),
                _ => {}
            }
            if path != path::HEALTHZ {
                self.requests.lock().unwrap().push(port);
            }
            arrive(after(if let Distant(ms) = member { ms } else { 10 }), frozen_at).await;

            let mut headers = HeaderMap::new();
            let (status, parts) = match (path, member) {
                (path::HEALTHZ, _) => (StatusCode::OK, VecDeque::new()),
                (path::WATCH, _) => (StatusCode::OK, feed(member, &request, &mut headers)),
                (_, Leaderless) => (StatusCode::SERVICE_UNAVAILABLE, VecDeque::new()),
                (_, Unsure) => (StatusCode::GATEWAY_TIMEOUT, VecDeque::new()),
                _ => (StatusCode::OK, document(member, path, &mut headers)),
            };
            Ok(TransportResponse { status, headers, body: Box::new(Body { parts, frozen_at }) })
        })
    }
}

fn document(member: Member, path: &str, headers: &mut HeaderMap) -> VecDeque<(Instant, Bytes)> {
    let data = match path {
        path::HEARTBEAT => json!({"status": "online", "ttl_seconds": 3}),
        path::NODE_WEIGHT | path::NODE_REGISTER => common::node_json(80),
        _ => json!([]),
    };
    let text = json!({"code": 0, "message": "ok", "data": data}).to_string();
    headers.insert("content-length", text.len().into());
    headers.insert(header::REVISION, 5.into());

    let pause_ms = if let Trickling(ms) = member { ms } else { 10 };
    let parts = text.as_bytes().chunks(text.len().div_ceil(BODY_PARTS));
    parts.zip(0..).map(|(part, index)| (after(index * pause_ms), Bytes::copy_from_slice(part))).collect()
}

fn feed(member: Member, request: &Request<Bytes>, headers: &mut HeaderMap) -> VecDeque<(Instant, Bytes)> {
    headers.insert("content-type", "text/event-stream".try_into().unwrap());
    if member == Leaderless && !request.uri().to_string().contains("stale") {
        return [(after(0), leader_lost(None).into())].into();
    }

    let mut interval_ms = BOOKMARK_INTERVAL_MS;
    if let Some(wanted) = request.headers().get(header::KEEPALIVE_MS).filter(|_| member != Release06) {
        headers.insert(header::KEEPALIVE_MS, wanted.clone());
        if member != Leaderless {
            interval_ms = wanted.to_str().unwrap().parse().unwrap();
        }
    }

    let bookmark = bookmark_of(OURS, 5, Some((1, request.uri().authority().unwrap().as_str())));
    let part = |ms| if ms % BOOKMARK_INTERVAL_MS == 0 { bookmark.clone().into() } else { ":\n\n".into() };
    (0..1_000).map(|index| index * interval_ms).map(|ms| (after(ms), part(ms))).collect()
}

fn client(members: &[Member]) -> (Client, Arc<Network>) {
    client_of(Client::builder(), members)
}

fn client_of(builder: ClientBuilder, members: &[Member]) -> (Client, Arc<Network>) {
    let network =
        Arc::new(Network { members: members.to_vec(), began: Instant::now(), requests: Mutex::default() });
    let endpoints = (1..=members.len()).map(|port| format!("127.0.0.1:{port}"));
    (builder.endpoints(endpoints).transport(Arc::<Network>::clone(&network)).build().unwrap(), network)
}

fn node() -> Value {
    json!({"ns": "demo", "host": "127.0.0.1", "port": 80, "weight": 5})
}

fn weight() -> NodeWeight {
    serde_json::from_value(node()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_distant_member_gets_its_time_whatever_the_others_do() {
    for ms in [600, 1_200, 3_000] {
        for last in [Dead, FrozenAt(0), Distant(ms)] {
            let (client, network) = client(&[Distant(ms), Distant(ms), last]);
            client.namespaces(Consistency::Linearizable).await.unwrap();
            client.set_weight(&weight()).await.unwrap();
            assert_eq!(network.requests(), [1, 1], "{ms} ms, {last:?}");
        }

        let (client, _) = client(&[Distant(ms), Leaderless]);
        client.namespaces(Consistency::Linearizable).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn frequent_heartbeats_reach_distant_members() {
    let (client, _) = client(&[Distant(800), Distant(800), Dead]);
    let options = KeepOptions { interval: Some(SECOND), ..KeepOptions::default() };
    let registration = client.register_and_keep(serde_json::from_value(node()).unwrap(), options);

    sleep(3 * SECOND).await;
    for _ in 0..100 {
        assert_eq!(registration.status().borrow().failures, 0);
        sleep(SECOND / 4).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_member_freezes_is_unknown_within_two_seconds() {
    let (client, network) = client(&[FrozenAt(15), Fine]);
    let error = client.set_weight(&weight()).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { repeatable: false, .. }), "{error}");
    assert!(network.began.elapsed() < 2 * SECOND);
    assert_eq!(network.requests(), [1]);
}

#[tokio::test(start_paused = true)]
async fn the_next_write_avoids_a_member_even_if_it_is_the_nearest() {
    let (client, network) = client(&[Unsure, Distant(800), Distant(800)]);
    client.set_weight(&weight()).await.unwrap_err();
    client.set_weight(&weight()).await.unwrap();
    assert_eq!(network.requests(), [1, 2]);
}

/// Reads a list, or a backup. Returns the member that has sent it.
async fn read(client: &Client, is_backup: bool) -> String {
    let receive = |mut download: BackupDownload| async move {
        while download.next().await?.is_some() {}
        Ok(download.endpoint)
    };
    let endpoint = match is_backup {
        true => client.backup_with(Consistency::Linearizable, receive).await.unwrap(),
        false => client.namespaces(Consistency::Linearizable).await.unwrap().endpoint,
    };
    endpoint.authority().to_owned()
}

#[tokio::test(start_paused = true)]
async fn reads_and_backups_leave_a_member_that_stops_before_or_within_the_body() {
    for is_backup in [false, true] {
        for first in [FrozenAt(0), FrozenAt(25), Trickling(3_600_000)] {
            let (client, network) = client(&[first, FrozenAt(0), Fine]);
            assert_eq!(read(&client, is_backup).await, "127.0.0.1:3");
            assert!(network.began.elapsed() < 3 * SECOND, "{first:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_makes_progress_is_not_restarted() {
    for is_backup in [false, true] {
        let (steady, network) = client(&[Trickling(1_900), Fine]);
        read(&steady, is_backup).await;
        assert_eq!(network.requests(), [1]);

        let (halting, _) = client(&[Trickling(3_000), Trickling(3_000)]);
        assert_eq!(read(&halting, is_backup).await, "127.0.0.1:1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_ends_after_the_timeout_if_all_members_freeze() {
    for (members, seconds) in
        [(&[FrozenAt(0); 3][..], 2), (&[FrozenAt(0)], 2), (&[Dead, FrozenAt(0)], 2), (&[FrozenAt(25); 3], 6)]
    {
        let (client, network) = client_of(Client::builder().timeout(2 * SECOND), members);
        let receive = |mut download: BackupDownload| async move {
            while download.next().await?.is_some() {}
            Ok(())
        };
        let error = client.backup_with(Consistency::Linearizable, receive).await.unwrap_err();

        assert!(matches!(error, Error::Unavailable { .. }), "{members:?}: {error}");
        assert_eq!(network.began.elapsed().as_secs(), seconds, "{members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_of_a_busy_member_may_take_longer_than_the_timeout() {
    for members in [&[Trickling(20_000)][..], &[FrozenAt(0), FrozenAt(0), Trickling(20_000)]] {
        let (client, network) = client_of(Client::builder().timeout(2 * SECOND), members);
        read(&client, true).await;
        assert!(network.began.elapsed() > 60 * SECOND);
    }
}

/// Watches for a minute. Returns when the watch connected, and the members that it asked.
async fn watch(members: &[Member], options: WatchOptions) -> (Vec<Duration>, Vec<u16>) {
    let (client, network) = client(members);
    let mut watch =
        client.watch(WatchOptions { last_revision: Some(Revision(5)), seed: Some(1), ..options }).unwrap();

    let mut connected = Vec::new();
    while let Ok(event) = timeout_at(network.began + WATCHED_FOR, watch.next()).await {
        if matches!(event, WatchEvent::Connected(_)) {
            connected.push(network.began.elapsed());
        }
    }
    (connected, network.requests())
}

fn gateway() -> WatchOptions {
    WatchOptions { from_leader: true, stale: true, ..WatchOptions::default() }
}

#[tokio::test(start_paused = true)]
async fn a_watch_leaves_a_frozen_member_in_time_although_the_next_is_frozen_too() {
    for (options, gap_max) in [(gateway(), 2 * SECOND), (WatchOptions::default(), 4 * SECOND)] {
        for ms in [0, 20, 5_020, 7_900] {
            let (connected, asked) = watch(&[FrozenAt(ms), FrozenAt(0), Fine], options.clone()).await;
            assert!(*connected.last().unwrap() < Duration::from_millis(ms) + gap_max, "{connected:?}");
            assert_eq!(asked, [1, 2, 3]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_leaves_a_member_without_a_leader_only_for_a_better_one() {
    let stale = WatchOptions { stale: true, ..WatchOptions::default() };
    for options in [WatchOptions::default(), stale.clone(), gateway()] {
        let (connected, asked) = watch(&[Leaderless, Fine], options).await;
        assert!(*connected.last().unwrap() < 4 * SECOND, "{connected:?}");
        assert_eq!(asked, [1, 2]);
    }

    assert_eq!(watch(&[Leaderless, Leaderless], stale).await.0.len(), 1);
    assert_eq!(watch(&[Leaderless, Distant(3_000)], WatchOptions::default()).await.0.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_watch_stays_with_an_idle_member_that_is_old_or_distant() {
    for options in [WatchOptions::default(), gateway()] {
        for first in [Fine, Release06, Distant(600)] {
            assert_eq!(watch(&[first, Fine], options.clone()).await.1, [1], "{first:?}");
        }

        let (connected, asked) = watch(&[Distant(3_000), Distant(3_000), Dead], options).await;
        assert_eq!((connected.len(), asked), (1, vec![1, 2]));
    }
}
