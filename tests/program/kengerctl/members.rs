//! Tests the commands that change the membership, with a real cluster.

use std::fs;

use kenger_harness::{Process, command_of, free_ip, kenger};

use crate::support::{Cluster, EXIT_IO, PATIENCE, eventually};

#[tokio::test]
async fn a_member_is_removed_ends_with_74_and_is_added_again() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.json("cluster status").await["leader_id"].as_u64().unwrap();
    let (next, removed) = (1 + leader % 3, 1 + (leader + 1) % 3);
    let moved = cluster.ctl(&format!("cluster transfer-leader {next}")).await;
    assert_eq!((moved.0, moved.1), (0, format!("member {next} leads\n")), "{}", moved.2);
    let (_, listed, _) = cluster.ctl("member list").await;
    assert!(listed.lines().any(|line| line.contains("leader") && line.trim().starts_with(&next.to_string())));
    assert_eq!(listed.matches("yes").count(), 3, "{listed}");

    let (code, _, err) = cluster.ctl("member remove 9").await;
    assert!(code == 66 && err.contains("the members are 1, 2, 3"), "{code} {err}");
    let (code, _, err) = cluster.ctl(&format!("member remove {removed}")).await;
    assert!(code == 64 && err.contains("is running as a follower; use --yes"), "{code} {err}");
    let (code, out, err) = cluster.ctl(&format!("member remove {removed} --yes")).await;
    assert!(code == 0 && out.contains("no longer belongs to the cluster"), "{code} {out} {err}");
    let (status, log) = cluster.wait_for_exit(removed, PATIENCE).await;
    assert_eq!(status.code(), Some(EXIT_IO), "{log}");
    assert!(log.contains(&format!("`kengerctl member add {removed}`")), "{log}");

    fs::remove_dir_all(cluster.data_dir(removed)).unwrap();
    cluster.start_member(removed);
    let other = cluster.api_address(next);
    let add = format!("member add {removed} {} --endpoints {other}", cluster.peer_address(removed));
    let mut added = String::new();
    eventually("the member is added", async || {
        let (code, out, _) = cluster.ctl(&add).await;
        added = out;
        code == 0
    })
    .await;
    assert_eq!(added, format!("member {removed} has all data and votes\n"));
    assert_eq!(cluster.json("member list").await.as_array().unwrap().len(), 3);
}

#[tokio::test]
async fn a_fourth_member_is_added_as_the_help_says() {
    let cluster = Cluster::start(3).await;
    let (_, help, _) = cluster.ctl("member add --help").await;
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(help.contains("list of three: itself and two others"), "{help}");

    let ip = free_ip();
    let [peer, api] = [5001, 5000].map(|port| format!("{ip}:{port}"));
    let others = [1, 2].map(|id| format!("{id}={}@{}", cluster.peer_address(id), cluster.api_address(id)));
    let mut serve = command_of(&kenger());
    serve.args(["serve", "--member-id", "4", "--listen-peer", &peer, "--listen-api", &api]);
    serve.args(["--members", &format!("{},4={peer}@{api}", others.join(","))]);
    serve.arg("--data-dir").arg(cluster.directory().join("fourth"));
    serve
        .env("KENGER_PEER_SECRET", &cluster.settings().peer_secret)
        .env("KENGER_TOKEN", &cluster.settings().token);
    let _fourth = Process::start("member 4", &mut serve, &cluster.directory().join("fourth.log"), None);

    let add = format!("member add 4 {peer} --learner");
    eventually("the member is added", async || cluster.ctl(&add).await.0 == 0).await;
    assert_eq!(cluster.json("member list").await[3]["voter"], false);
    cluster.json("member promote 4").await;
    until_status_has(&cluster, 0, "may fail  1 of 4").await;
}

/// Returns the output of `cluster status`, once it exits with `code` and contains `text`.
async fn until_status_has(cluster: &Cluster, code: i32, text: &str) -> String {
    let mut printed = String::new();
    eventually(text, async || {
        let (exit_code, out, err) = cluster.ctl("cluster status").await;
        printed = out + &err;
        exit_code == code && printed.contains(text)
    })
    .await;
    printed
}

#[tokio::test]
async fn the_remedy_for_a_member_fits_the_cause() {
    let mut cluster = Cluster::start(3).await;
    until_status_has(&cluster, 0, "may fail  1 of 3").await;

    cluster.pause(3);
    until_status_has(&cluster, 0, "its process is not frozen").await;
    cluster.kill(3);
    let stopped = until_status_has(&cluster, 0, "if it is stopped, start it").await;
    assert!(stopped.contains("may fail  none of 3"), "{stopped}");

    cluster.start_member_with(3, |command| {
        command.env("KENGER_PEER_SECRET", "f".repeat(64));
    });
    let other_secret = until_status_has(&cluster, 0, "running with another peer secret").await;
    assert!(!other_secret.contains("replace"), "{other_secret}");
    cluster.kill(3);

    let elsewhere = cluster.start_clone(3, &cluster.data_dir(3));
    let moved =
        until_status_has(&cluster, 0, "member 3 is running, but connections to it from member 1, 2").await;
    assert!(moved.contains("listen_peer") && !moved.contains("start it"), "{moved}");
    drop(elsewhere);

    fs::remove_dir_all(cluster.data_dir(3)).unwrap();
    cluster.start_member(3);
    cluster.kill(2);
    let (code, out, err) = cluster.ctl("cluster status").await;
    assert_eq!(code, 69, "{out}{err}");
    let no_quorum = until_status_has(&cluster, 69, "with the id and the data directory of member 3").await;
    assert!(no_quorum.contains("no quorum") && !no_quorum.contains("replace"), "{no_quorum}");

    cluster.start_member(2);
    until_status_has(&cluster, 0, "run `kengerctl member replace 3`").await;
    let (code, _, err) = cluster.ctl("member replace 3").await;
    assert_eq!(code, 0, "{err}");
    until_status_has(&cluster, 0, "may fail  1 of 3").await;
}
