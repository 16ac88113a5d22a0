//! Tests data directories that other releases have written.
//!
//! `tests/stores` has one of release 0.1 for each engine; later ones are in `tests/compatibility/releases`. They contain one member, a
//! snapshot, later log entries, a namespace without nodes, an offline node, and weights set by an operator.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kenger_cluster::state::{Actor, Schema, State};
use kenger_cluster::{StartError, StoreKind};
use kenger_types::{NodeId, Revision};

use crate::harness::{Cluster, barrier, eventually, register, register_until_committed};

const ENGINES: [(StoreKind, &str); 2] = [(StoreKind::Sled, "sled"), (StoreKind::Redb, "redb")];

/// Configures a member with a data directory of this release.
fn with_directory_of(release: &str, store: StoreKind, engine: &str) -> Cluster {
    let mut cluster = Cluster::configured(1, store);
    let directory = &cluster.config(1).data_dir;
    fs::create_dir_all(directory).unwrap();
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/stores/{release}-{engine}.tar.gz"));
    let unpacked = Command::new("tar")
        .args(["--strip-components=1", "-xzf"])
        .arg(&archive)
        .arg("-C")
        .arg(directory)
        .status()
        .unwrap();
    assert!(unpacked.success(), "{}", archive.display());
    cluster
}

/// Formats each node as `namespace host:port weight/registered status version`.
fn nodes(state: &State) -> Vec<String> {
    let shown = state.nodes().map(|node| {
        let version = node.metadata.version().unwrap_or("-");
        let (weight, registered) = (node.weight(), node.registered_weight);
        format!(
            "{} {} {weight}/{registered} {} {version}",
            node.ns,
            node.host.authority(node.port),
            node.status
        )
    });
    shown.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_release_0_1_keeps_its_content() {
    for (store, engine) in ENGINES {
        let mut cluster = with_directory_of("0.1", store, engine);
        for start in ["first", "second"] {
            let member = cluster.start(1).await.unwrap();
            barrier(&member).await;
            let state = member.state();
            let namespaces: Vec<_> =
                state.namespaces().map(|it| format!("{} {}", it.name, it.health_path)).collect();
            assert_eq!(
                namespaces,
                ["empty /api/status", "other /api/status", "shop.prod /healthz"],
                "{start}"
            );
            let expected = [
                "shop.prod 192.0.2.1:8001 0/100 online v1",
                "shop.prod 192.0.2.2:8002 3/50 online v2",
                "shop.prod silent.example:8003 100/100 offline -",
                "other [2001:db8::1]:443 100/100 online -",
            ];
            assert_eq!(nodes(&state), expected, "{engine}, {start} start");
            assert!(state.revision() >= Revision(17), "{engine}, {start} start: {}", state.revision());
            // All members run the new release, so the schema is raised soon.
            eventually("the schema is raised", || member.state().schema() == Schema::NEWEST).await;
            cluster.stop(1).await;
        }
        let member = cluster.start(1).await.unwrap();
        barrier(&member).await;
        member.propose(register(9_000), Actor::Leader).await.unwrap();
        assert!(member.state().node_by_id(NodeId(6)).is_some(), "the id of a deleted node was used again");
        cluster.stop_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_the_newest_schema_before_its_first_write() {
    let mut cluster = Cluster::configured(3, StoreKind::Redb);
    cluster.start_all().await;
    let member = cluster.member(2).clone();
    register_until_committed(&member, 9_000).await;
    barrier(&member).await;
    assert_eq!(member.state().schema(), Schema::NEWEST);
    cluster.stop_all().await;
}

/// Reads all files below `directory`.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for item in fs::read_dir(directory).unwrap() {
        let path = item.unwrap().path();
        if path.is_dir() {
            found.append(&mut contents(&path));
        } else {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_a_newer_release_is_refused_and_not_changed() {
    for (store, engine) in ENGINES {
        for file in ["store.json", "identity.json"] {
            let mut cluster = with_directory_of("0.1", store, engine);
            let directory = cluster.config(1).data_dir.clone();
            let newer = fs::read_to_string(directory.join(file)).unwrap();
            let newer = newer.replace("\"format\": 1,", "\"format\": 99, \"what_is_new\": [1],");
            fs::write(directory.join(file), newer).unwrap();
            let before = contents(&directory);
            let error = cluster.start(1).await.err().unwrap();
            assert!(matches!(error, StartError::DataDir { .. }), "{error}");
            for part in [file, "format 99", "start the newer release"] {
                assert!(error.to_string().contains(part), "{error}");
            }
            assert!(contents(&directory) == before, "{engine}, {file}: the directory was changed");
        }
    }
}
