//! A cluster is upgraded to this release and loses nothing: member by member from the latest release, and otherwise after stopping all.

use std::fs;
use std::time::Duration;

use jepsen_tests::harness::{
    Cluster, MemberId, Settings, SseStream, eventually, eventually_some, kenger, old_kenger, skip,
};
use kenger_types::feed::ChangeEvent;
use kenger_types::{Metadata, Node};

use crate::node_address;

const LIMIT: Duration = Duration::from_secs(30);
const NO_OLD_BIN: &str = "KENGER_OLD_BIN is not set; `cargo xtask test --all` builds the earlier releases";

/// Writes, reads, sends heartbeats and subscribes to the feed at each member. Checks that each member has
/// exactly the nodes that were registered so far.
async fn check_all_members(cluster: &Cluster, nodes: &mut Vec<Node>, step: &str) {
    for id in cluster.running() {
        let api = cluster.api(id);
        let open = async || SseStream::open(&api, None).await.ok();
        let mut feed = eventually_some("the feed can be opened", LIMIT, open).await;
        assert_eq!(feed.expect(LIMIT).await.name, "snapshot", "{step}");
        let node = node_address(&format!("{step}-through-{id}"));
        let register = async || {
            let reply = api.register(&node, Metadata::default()).await;
            reply.is_acknowledged().then(|| reply.acknowledged())
        };
        let registered = eventually_some("a registration is acknowledged", LIMIT, register).await;
        api.heartbeat(&node).await.acknowledged();
        nodes.push(api.set_weight(&node, 7).await.acknowledged());
        let change = loop {
            let event = feed.expect(LIMIT).await;
            if event.name == "change" {
                break serde_json::from_str::<ChangeEvent>(&event.data).unwrap();
            }
        };
        assert!(change.revision >= registered.mod_revision, "{step}");
    }
    nodes.sort_by_key(|node| node.id);
    for id in cluster.running() {
        let read = async || cluster.api(id).nodes().await;
        let mut found = eventually_some("the nodes can be read", LIMIT, read).await;
        found.iter_mut().for_each(|node| node.last_heartbeat = None);
        found.sort_by_key(|node| node.id);
        assert_eq!(found, *nodes, "{step}: member {id}");
    }
}

/// Returns the last log index in a member's newest snapshot, from the file name `snap-TERM-INDEX-CHECKSUM`.
fn snapshot_index(cluster: &Cluster, id: MemberId) -> u64 {
    let names = fs::read_dir(cluster.data_dir(id).join("snapshots")).unwrap();
    let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter_map(|name| name.strip_prefix("snap-")?.split('-').nth(1)?.parse().ok()).max().unwrap_or(0)
}

/// If this member leads, stops it until another one does, so that it cannot be elected again.
async fn replace_leader(cluster: &mut Cluster, id: MemberId) {
    if cluster.wait_for_leader().await == id {
        cluster.stop(id).await;
        cluster.wait_for_leader().await;
        cluster.start_member(id);
        cluster.wait_until_all_ready().await;
    }
}

#[tokio::test]
async fn a_cluster_of_the_latest_release_is_upgraded_member_by_member() {
    let Some(old) = old_kenger() else { return skip("a rolling upgrade", NO_OLD_BIN) };
    let new = kenger();
    let settings = Settings {
        program: Some(old.clone()),
        snapshot_after_entries: 60,
        snapshot_keep_entries: 10,
        ..Settings::default()
    };
    let keep = settings.snapshot_keep_entries;
    let mut cluster = Cluster::start(settings).await;
    let mut nodes = Vec::new();
    check_all_members(&cluster, &mut nodes, "old").await;

    cluster.restart_with(1, &new).await;
    replace_leader(&mut cluster, 1).await;
    check_all_members(&cluster, &mut nodes, "old-leader").await;
    assert_ne!(cluster.wait_for_leader().await, 1, "the new member has led the check");

    cluster.restart_with(2, &new).await;
    replace_leader(&mut cluster, 3).await;
    check_all_members(&cluster, &mut nodes, "new-leader").await;
    assert_ne!(cluster.wait_for_leader().await, 3, "the old member has led the check");

    // The old member misses so many entries that it gets a snapshot from a new one.
    let known = cluster.api(3).status().await.unwrap().members[2].last_log_index.unwrap();
    cluster.stop(3).await;
    let leader = cluster.wait_for_leader().await;
    let busy = node_address("busy");
    cluster.api(leader).register(&busy, Metadata::default()).await.acknowledged();
    let mut weight = 0;
    while snapshot_index(&cluster, leader) <= known + keep {
        weight += 1;
        assert!(weight < 1_000, "the leader takes no snapshots");
        cluster.api(leader).set_weight(&busy, weight).await.acknowledged();
    }
    nodes.push(cluster.api(leader).set_weight(&busy, 1_000).await.acknowledged());
    cluster.start_member(3);
    cluster.wait_until_all_ready().await;
    check_all_members(&cluster, &mut nodes, "after-a-snapshot").await;

    // As long as one member has the old release, the others can be downgraded.
    cluster.restart_with(2, &old).await;
    check_all_members(&cluster, &mut nodes, "downgraded").await;
    cluster.restart_with(2, &new).await;

    cluster.restart_with(3, &new).await;
    check_all_members(&cluster, &mut nodes, "new").await;
}

#[tokio::test]
async fn members_of_release_0_12_are_refused_until_all_are_restarted() {
    const REFUSAL: &str = "is too old to share a cluster";

    let Some(old) = old_kenger() else { return skip("the refusal of release 0.12", NO_OLD_BIN) };
    let mut cluster = Cluster::start(Settings { program: Some(old.clone()), ..Settings::default() }).await;
    let mut nodes = Vec::new();
    check_all_members(&cluster, &mut nodes, "old").await;

    // A rolling upgrade, by mistake. The old members keep their majority.
    cluster.stop(1).await;
    cluster.set_program(1, &kenger());
    cluster.start_member(1);
    for id in cluster.ids() {
        let log = cluster.directory().join(format!("member-{id}.log"));
        let is_logged = async || fs::read_to_string(&log).unwrap().contains(REFUSAL);
        eventually("the refusal is logged", LIMIT, is_logged).await;
    }
    let node = node_address("beside-a-new-member");
    let register = async || {
        let reply = cluster.api(2).register(&node, Metadata::default()).await;
        reply.is_acknowledged().then(|| reply.acknowledged())
    };
    nodes.push(eventually_some("the old members accept a write", LIMIT, register).await);
    assert!(!cluster.api(1).is_ready().await);

    cluster.restart_with(1, &old).await;
    check_all_members(&cluster, &mut nodes, "rolled-back").await;

    for id in cluster.ids() {
        cluster.stop(id).await;
        cluster.set_program(id, &kenger());
    }
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    cluster.wait_until_all_ready().await;
    check_all_members(&cluster, &mut nodes, "new").await;
}
