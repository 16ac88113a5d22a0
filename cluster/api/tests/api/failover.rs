//! Clusters of three members: requests to any member, a new leader, and reads without a quorum.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::support::events::Events;
use crate::support::{ADMIN, Options, Server, answer, cluster, member_without_cluster, until};

/// Returns the endpoints that read the replicated state: those with `consistency`, unless they need other parameters.
async fn reads(server: &Server) -> Vec<String> {
    let document = server.get("/openapi.json").await.json;
    let reads = document["paths"].as_object().unwrap().iter().filter(|(_, item)| {
        let parameters = || item["get"]["parameters"].as_array().into_iter().flatten();
        parameters().any(|it| it["name"] == "consistency") && parameters().all(|it| it["required"] != true)
    });

    let paths: Vec<_> = reads.map(|(path, _)| path.clone()).collect();
    assert!(paths.iter().any(|path| path == "/api/upstream/sync"), "{paths:?}");
    paths
}

/// Returns the leader and the followers.
fn split(mut servers: Vec<Server>) -> (Server, Vec<Server>) {
    let leader = servers.iter().position(|server| server.member.leadership().is_leader).unwrap();
    let leader = servers.remove(leader);
    (leader, servers)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_serves_writes_and_current_reads() {
    let servers = cluster(3, Options::default()).await;
    for (port, writer) in (1..).zip(&servers) {
        let node = json!({"ns": "a", "host": "h", "port": port});
        writer.post("/api/upstream/node/register", node.clone()).await.data();
        for reader in &servers {
            let listed = reader.get("/api/upstream/node/list").await;
            assert_eq!(listed.data().as_array().unwrap().len(), port);
            assert!(listed.data()[0]["last_heartbeat"].is_string());
            assert_eq!(reader.post("/api/upstream/heartbeat", node.clone()).await.data()["status"], "online");
        }
    }
    let tags: Vec<_> = {
        let mut tags = Vec::new();
        for server in &servers {
            tags.push(server.get("/api/upstream/sync").await.header("etag").unwrap().to_owned());
        }
        tags
    };
    assert!(tags.iter().all(|tag| *tag == tags[0]), "each member has the same tag: {tags:?}");
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_redirects_to_the_leaders_feed() {
    let (leader, followers) = split(cluster(3, Options::default()).await);
    let path = "/api/upstream/watch?ns=a,b&from=leader";
    let redirect = followers[0].get(path).await;
    assert_eq!(redirect.status, 307);
    assert_eq!(redirect.header("location"), Some(&*format!("http://{}{path}", leader.address)));
    // Without `from=leader`, any member serves the feed.
    let mut events = Events::open(followers[0].request(Method::GET, "/api/upstream/watch")).await;
    events.snapshot().await;
    let node = json!({"ns": "a", "host": "h", "port": 1});
    leader.post("/api/upstream/node/register", node).await.data();
    events.expect("change").await;
    for server in followers.into_iter().chain([leader]) {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn when_the_leader_stops_clients_resume_the_feed_on_other_members_without_a_gap() {
    let (leader, followers) = split(cluster(3, Options::default()).await);
    let register = async |server: &Server, port: u16| {
        let node = json!({"ns": "a", "host": "h", "port": port});
        let registered = server.post("/api/upstream/node/register", node).await;
        registered.data();
        registered.header("x-kenger-revision").unwrap().parse::<u64>().unwrap()
    };
    register(&leader, 1).await;
    let mut events = Events::open(leader.request(Method::GET, "/api/upstream/watch?from=leader")).await;
    let last = events.snapshot().await.id.unwrap();
    leader.stop().await;
    events.expect("leader").await;
    assert_eq!(events.next().await, None);

    until("another member leads", || async { followers.iter().any(|f| f.member.leadership().is_leader) })
        .await;
    let revision = register(&followers[0], 2).await;
    assert_eq!(revision, last + 1);
    for follower in &followers {
        let request = follower.request(Method::GET, "/api/upstream/watch").header("last-event-id", last);
        let mut events = Events::open(request).await;
        assert_eq!(events.expect("bookmark").await.id, Some(last));
        assert_eq!(events.expect("change").await.id, Some(revision));
    }
    for server in followers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_report_the_registration_as_the_last_heartbeat() {
    let (leader, followers) = split(cluster(3, Options::default()).await);
    let mut node = json!({"ns": "a", "host": "h", "port": 1, "ttl_seconds": 2});
    leader.post("/api/upstream/node/register", node.clone()).await.data();
    node.as_object_mut().unwrap().remove("ttl_seconds");
    // Heartbeats for longer than the time to live.
    for _ in 0..11 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        leader.post("/api/upstream/heartbeat", node.clone()).await.data();
    }
    leader.stop().await;
    until("another member leads", || async { followers.iter().any(|f| f.member.leadership().is_leader) })
        .await;
    let listed = followers[0].get("/api/upstream/node/list").await;
    let node = &listed.data()[0];
    assert!(node["status"] == "offline" || node["last_heartbeat"] != node["created_at"], "{node}");
    for server in followers {
        server.stop().await;
    }
}

/// Opens silent connections from several addresses without end. Sets `is_full` once the member has closed one to make room.
async fn keep_silent_connections(to: SocketAddr, is_full: watch::Sender<bool>) {
    // More than the peer port accepts at a time. Each is closed before the handshake times out.
    const OPEN_MAX: usize = 300;
    let mut open = VecDeque::new();
    for host in (2..=9).cycle() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, host], 0))).unwrap();
        open.push_back(socket.connect(to).await);
        if open.len() > OPEN_MAX {
            open.pop_front();
        }
        if *is_full.borrow() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        } else if let Some(Ok(oldest)) = open.front() {
            is_full.send_replace(matches!(oldest.try_read(&mut [0]), Ok(0)));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_to_peer_ports_do_not_delay_an_election() {
    let (leader, followers) = split(cluster(3, Options::default()).await);
    let mut silent = Vec::new();
    for follower in &followers {
        let (sender, is_full) = watch::channel(false);
        silent.push(tokio::spawn(keep_silent_connections(follower.peer_address, sender)));
        until("the connections have reached the limit", async || *is_full.borrow()).await;
    }
    leader.stop().await;
    let node = json!({"ns": "a", "host": "h", "port": 1});
    until("a write is acknowledged", || async {
        followers[0].post("/api/upstream/node/register", node.clone()).await.status == 200
    })
    .await;
    silent.iter().for_each(JoinHandle::abort);
    for server in followers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_only_stale_reads_work() {
    let mut servers = cluster(3, Options::for_lost_quorum()).await;
    let left = servers.pop().unwrap();
    let node = json!({"ns": "a", "host": "h", "port": 1});
    let register = || left.post("/api/upstream/node/register", node.clone());
    until("the node is registered", async || register().await.status == 200).await;
    until("the member has it", async || left.get("/api/upstream/sync").await.status == 200).await;
    let mut plain = Events::open(left.request(Method::GET, "/api/upstream/watch")).await;
    plain.snapshot().await;
    for other in servers {
        other.stop().await;
    }

    until("the last member is not ready", || async { left.get("/readyz").await.status == 503 }).await;
    assert_eq!(left.get("/healthz").await.status, 200);
    let end = loop {
        let event = plain.next().await.expect("an event with the reason");
        if event.name != "bookmark" {
            break event;
        }
    };
    assert_eq!(end.name, "leader");

    for path in &reads(&left).await {
        let refused = left.get(path).await;
        assert_eq!((refused.status, refused.error()), (503, "no_leader"), "{path}");
        assert_eq!(refused.header("retry-after"), Some("1"));
        if !path.ends_with("/watch") {
            let stale = left.get(&format!("{path}?consistency=stale")).await;
            assert_eq!(stale.status, 200, "{path}");
            assert!(stale.header("x-kenger-leader-lag-ms").unwrap().parse::<u64>().unwrap() > 0, "{path}");
            assert!(stale.header("x-kenger-revision").is_some());
        }
    }
    let refused = left.get("/api/cluster/backup").await;
    assert_eq!((refused.status, refused.error()), (503, "no_leader"));
    let stale = left.request(Method::GET, "/api/cluster/backup?consistency=stale").send().await.unwrap();
    assert!(stale.status().is_success() && stale.headers().contains_key("x-kenger-leader-lag-ms"));
    let length = stale.content_length();
    assert_eq!(Some(stale.bytes().await.unwrap().len() as u64), length);
    let leaders = answer(left.bare(Method::GET, "/api/upstream/watch?from=leader").bearer_auth(ADMIN)).await;
    assert_eq!((leaders.status, leaders.error()), (503, "no_leader"));
    let write = left.post("/api/upstream/node/register", node.clone()).await;
    assert_eq!((write.status, write.error()), (503, "no_leader"));
    let heartbeat = left.post("/api/upstream/heartbeat", node).await;
    assert_eq!((heartbeat.status, heartbeat.error()), (503, "no_leader"));
    let stale = left.request(Method::GET, "/api/upstream/watch?consistency=stale");
    Events::open(stale).await.snapshot().await;
    left.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_cluster_refuses_reads_instead_of_returning_nothing() {
    let server = member_without_cluster(Options::for_lost_quorum()).await;
    assert_eq!(server.get("/healthz").await.status, 200);
    for path in &reads(&server).await {
        let stale = server.get(&format!("{path}?consistency=stale")).await;
        assert_eq!((stale.status, stale.error()), (503, "not_ready"), "{path}: {}", stale.text);
        let refused = server.get(path).await;
        assert_eq!((refused.status, refused.error()), (503, "no_leader"), "{path}: {}", refused.text);
    }
    server.stop().await;
}
