//! The remedies of `cluster status` work when a new cluster cannot begin.

use std::ffi::{OsStr, OsString};
use std::fs;

use serde_json::Value;

use crate::recovery::run;
use crate::support::{Cluster, EXIT_UNAVAILABLE, eventually, kenger};

/// Waits until `cluster status` gives this advice.
async fn until_advised(cluster: &Cluster, asked: &[u64], advice: &str) {
    let endpoints: Vec<_> = asked.iter().map(|id| cluster.api_address(*id)).collect();
    eventually(advice, async || {
        let (code, out, err) =
            cluster.ctl(&format!("cluster status --endpoints {}", endpoints.join(","))).await;
        println!("{out}{err}");
        code == EXIT_UNAVAILABLE && err.contains(advice) && !out.contains("member replace")
    })
    .await;
}

fn empty_directory(cluster: &mut Cluster, id: u64) {
    cluster.kill(id);
    fs::remove_dir_all(cluster.data_dir(id)).unwrap();
}

/// Restores a backup while member 3 is down, with its old data.
async fn restored_without_one() -> Cluster {
    let mut cluster = Cluster::start(3).await;
    cluster.json("config set colour blue").await;
    let file = cluster.directory().join("kenger.backup").display().to_string();
    cluster.json(&format!("backup {file}")).await;

    cluster.kill(1);
    empty_directory(&mut cluster, 2);
    cluster.kill(3);
    assert_eq!(run(&cluster, 1, "restore", &[&file, "--yes"]).0, 0);
    cluster.start_member(1);
    cluster.start_member(2);
    cluster
}

#[tokio::test]
async fn a_member_that_has_missed_a_restore_joins_without_its_directory() {
    let advice = "start member 3; if a data directory there is from before a restore";
    let mut cluster = restored_without_one().await;
    until_advised(&cluster, &[1], advice).await;
    until_advised(&cluster, &[2], advice).await;

    cluster.start_member(3);
    until_advised(&cluster, &[3], advice).await;
    until_advised(&cluster, &[1, 2, 3], advice).await;
    until_advised(&cluster, &[2], advice).await;

    empty_directory(&mut cluster, 3);
    cluster.start_member(3);
    cluster.wait_until_all_ready().await;
    assert_eq!(cluster.json("config get colour").await["value"], "blue");
}

#[tokio::test]
async fn a_restored_cluster_begins_without_a_lost_machine() {
    let mut cluster = restored_without_one().await;
    until_advised(&cluster, &[1, 2, 3], "restart member 1 with only itself in `members`").await;

    let alone = OsString::from(format!("1={}@{}", cluster.peer_address(1), cluster.api_address(1)));
    cluster.kill(1);
    cluster.start_member_with(1, |command| {
        let listed = std::mem::replace(command, kenger());
        let is_list = |word: &OsStr| word.to_string_lossy().starts_with("1=");
        command.args(listed.get_args().map(|word| if is_list(word) { &alone } else { word }));
        command.envs(listed.get_envs().filter_map(|(name, value)| Some((name, value?))));
    });
    cluster.wait_until_ready(1).await;
    cluster.json(&format!("member add 2 {}", cluster.peer_address(2))).await;
    cluster.wait_until_all_ready().await;
    assert_eq!(cluster.json("config get colour").await["value"], "blue");
}

#[tokio::test]
async fn a_first_start_is_repeated_only_once_no_member_can_have_a_write() {
    let mut cluster = Cluster::start(3).await;
    (1..=3).for_each(|id| empty_directory(&mut cluster, id));

    // As after a founder has called the others, and has lost its directory before it sent them an entry.
    for id in [2, 3] {
        cluster.start_member(id);
        until_advised(&cluster, &[id], "start the missing members").await;
        cluster.kill(id);

        let path = cluster.data_dir(id).join("identity.json");
        let mut identity: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        identity["cluster_id"] = "00112233445566778899aabbccddeeff".into();
        fs::write(&path, identity.to_string()).unwrap();
    }

    cluster.start_member(1);
    cluster.start_member(2);
    until_advised(&cluster, &[1, 2, 3], "start member 3 without changing any data directory").await;

    cluster.start_member(3);
    for id in 1..=3 {
        until_advised(&cluster, &[id], "stop member 2, 3, move the data directories there away").await;
    }
    for id in [2, 3] {
        empty_directory(&mut cluster, id);
        cluster.start_member(id);
    }
    cluster.wait_until_all_ready().await;
    cluster.json("config set colour blue").await;
}
