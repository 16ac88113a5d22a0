//! A cluster of release 0.1 is upgraded to this release member by member, and loses nothing.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jepsen_tests::harness::{
    Cluster, MemberId, Settings, SseStream, eventually, eventually_some, kenger, old_kenger, skip,
};
use kenger_types::feed::ChangeEvent;
use kenger_types::{Metadata, Node};

use crate::node_address;

const LIMIT: Duration = Duration::from_secs(30);
/// The exit code of a member that cannot use its data directory.
const DATA_DIR_UNUSABLE: i32 = 74;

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

/// Returns for each member whether its data directory has the format of release 0.1.
fn have_old_format(cluster: &Cluster) -> Vec<bool> {
    let manifest = |id| fs::read_to_string(cluster.data_dir(id).join("store.json")).unwrap();
    cluster.ids().into_iter().map(|id| manifest(id).contains("\"format\": 1,")).collect()
}

/// Returns all files in a directory with their contents.
fn read_directory(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.append(&mut read_directory(&path));
        } else {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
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
async fn a_cluster_of_release_0_1_is_upgraded_member_by_member() {
    let Some(old) = old_kenger() else {
        let reason = "there is no program of release 0.1; `cargo xtask test --all` builds it";
        return skip("a_cluster_of_release_0_1_is_upgraded_member_by_member", reason);
    };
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
    assert_eq!(have_old_format(&cluster), [true; 3]);
    cluster.restart_with(2, &old).await;
    check_all_members(&cluster, &mut nodes, "downgraded").await;
    cluster.restart_with(2, &new).await;

    cluster.restart_with(3, &new).await;
    eventually("the schema is raised", LIMIT, async || have_old_format(&cluster) == [false; 3]).await;
    check_all_members(&cluster, &mut nodes, "new").await;

    // From then on the old release refuses the data directory, and leaves it unchanged.
    cluster.stop(3).await;
    let before = read_directory(&cluster.data_dir(3));
    cluster.set_program(3, &old);
    cluster.start_member(3);
    let (status, log) = cluster.wait_for_exit(3, LIMIT).await;
    assert_eq!(status.code(), Some(DATA_DIR_UNUSABLE), "{log}");
    let manifest: serde_json::Value =
        serde_json::from_slice(&before[&cluster.data_dir(3).join("store.json")]).unwrap();
    assert!(log.contains(&format!("format {}", manifest["format"])), "{log}");
    assert!(read_directory(&cluster.data_dir(3)) == before, "the old release changed the data directory");
    cluster.set_program(3, &new);
    cluster.start_member(3);
    cluster.wait_until_all_ready().await;
    check_all_members(&cluster, &mut nodes, "at-the-end").await;
}
