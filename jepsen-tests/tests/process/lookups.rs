//! Lookups at a follower that cannot reach the leader, which alone knows the times of heartbeats.

use std::time::Duration;

use jepsen_tests::harness::{
    Cluster, Cut, LinkFault, Network, Proxies, Reply, Settings, eventually, eventually_some, http_client,
};
use kenger_types::{ErrorCode, Metadata, Node, Timestamp};
use tokio::time::sleep;

use crate::node_address;

/// Keeps the leader in office. A request that waited this long for it would exceed the client's timeout.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than a read's wait for the leader.
const OUTAGE: Duration = Duration::from_millis(500);
/// Two reports of one heartbeat differ by less. The leader computes each from its age.
const ROUNDING_MS: u64 = 200;
/// Less than any timeout for the leader.
const PROMPT: Duration = Duration::from_millis(800);

fn settings() -> Settings {
    Settings {
        election_timeout_min: ELECTION_TIMEOUT,
        election_timeout_max: ELECTION_TIMEOUT + Duration::from_secs(1),
        ..Settings::default()
    }
}

#[tokio::test]
async fn a_stale_read_does_not_wait_for_a_paused_leader() {
    let mut cluster = Cluster::start(Settings { adapters: Some("consul"), ..settings() }).await;
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.api(leader % 3 + 1);
    follower.register(&node_address("127.0.0.1"), Metadata::default()).await.acknowledged();
    // Connects it to the leader. A handshake would time out before the client does.
    follower.nodes().await.unwrap();
    let client = http_client().timeout(PROMPT).build().unwrap();
    let token = cluster.settings().token.clone();
    let get = |path: &str| client.get(format!("{}{path}", follower.url)).bearer_auth(&token).send();
    // Adapters serve nothing until the member has caught up once.
    eventually("the adapter responds", ELECTION_TIMEOUT, async || get("/v1/catalog/services").await.is_ok())
        .await;
    cluster.pause(leader);

    let reply: Reply = follower.get("/api/upstream/node/list?ns=unknown&consistency=stale").await;

    assert_eq!(reply.code(), Some(ErrorCode::NamespaceNotFound), "{reply:?}");

    let mut waited = Vec::new();
    for path in [
        "/api/upstream/node/list?consistency=stale",
        "/api/upstream/node/list?ns=web&consistency=stale",
        "/api/upstream/sync?consistency=stale",
        "/api/upstream/watch?consistency=stale",
        "/api/config/list?consistency=stale",
        "/api/cluster/backup?consistency=stale",
        "/v1/kv/?keys&stale",
        "/v1/health/service/web?stale",
        "/v1/agent/services?stale",
        "/v1/agent/checks?stale",
        "/v1/agent/health/service/name/web?stale",
    ] {
        let is_prompt = async || get(path).await.is_ok_and(|response| response.status() == 200);
        // A busy machine may delay one attempt.
        if !is_prompt().await && !is_prompt().await {
            waited.push(path);
        }
    }
    assert!(waited.is_empty(), "{waited:?}");
}

#[tokio::test]
async fn a_lookup_that_waited_for_the_leader_has_the_time_of_the_last_heartbeat() {
    let mut network = Proxies::new(3, 1).unwrap();
    let cluster = network.start(settings()).await;
    let leader = cluster.api(cluster.wait_for_leader().await);
    let follower = cluster.api(leader.member % 3 + 1);

    let address = node_address("127.0.0.1");
    let registered = follower.register(&address, Metadata::default()).await.acknowledged();
    let later = Timestamp::from_unix_ms(registered.created_at.unix_ms() + ROUNDING_MS);
    eventually("a heartbeat is later than the registration", ELECTION_TIMEOUT, async || {
        leader.heartbeat(&address).await.acknowledged();
        leader.nodes().await.is_some_and(|nodes| nodes[0].last_heartbeat > Some(later))
    })
    .await;

    eventually("a stale lookup has that heartbeat", ELECTION_TIMEOUT, async || {
        let reply: Reply<Vec<Node>> = follower.get("/api/upstream/node/list?consistency=stale").await;
        reply.acknowledged().iter().any(|node| node.last_heartbeat > Some(registered.created_at))
    })
    .await;

    // On a busy machine, the outage may last longer than the read waits.
    let nodes = eventually_some("a lookup outlasts an outage", ELECTION_TIMEOUT, async || {
        let fault = network.inject([((follower.member, leader.member), LinkFault::Cut(Cut::Reset))].into());
        let repair = async {
            sleep(OUTAGE).await;
            network.remove(fault);
        };
        tokio::join!(follower.nodes(), repair).0
    })
    .await;

    assert!(nodes[0].last_heartbeat > Some(registered.created_at), "{nodes:?}");
}
