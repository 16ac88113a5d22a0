//! Members that lose their data directory, while they run or between two starts.

use std::fs;
use std::process::Command;

use nix::sys::signal::Signal;

use crate::join::{Place, SECRET};
use crate::run::Running;
use crate::support::{Cluster, EXIT_IO, PATIENCE, eventually, text};

async fn write(place: &Place, key: &str) {
    eventually("a write is acknowledged", async || try_write(place, key)).await;
}

fn try_write(place: &Place, key: &str) -> bool {
    place.ctl(&format!("config set {key} value")).is_some()
}

async fn wait_for_key(place: &Place, key: &str) {
    eventually("the member has the data", async || place.ctl(&format!("config get {key}")).is_some()).await;
}

/// Runs a script beside the directory `data` of a member.
fn shell(place: &Place, script: &str) {
    let status = Command::new("sh").args(["-ec", script]).current_dir(&place.directory).status().unwrap();
    assert!(status.success(), "{script}");
}

/// As [`shell`], for a running member: `rm -r` and `cp -r` fail if it creates or renames a file meanwhile.
fn shell_beside(member: &Running, place: &Place, script: &str) {
    member.while_paused(|| shell(place, script));
}

/// Waits until a member exits with 74, and returns the log line that contains `message`.
fn exits_with(mut member: Running, message: &str) -> String {
    let line = member.line(message);
    assert_eq!(member.exit_code(), Some(EXIT_IO), "{line}");
    line
}

/// Runs `kenger restore` with the file that `instructions` name.
fn restore(mut command: Command, instructions: &str) {
    let (_, rest) = instructions.split_once("`kenger restore ").unwrap();
    let (file, _) = rest.split_once('`').unwrap();
    let output = command.args([file, "--yes"]).output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
}

/// Runs `kenger recover` on a member that had joined `founder`, and starts it.
fn recover(member: &Place, founder: &Place) -> Running {
    let mut command = member.command("recover");
    command.args(["--yes", "--join", &founder.api.to_string()]).env("KENGER_PEER_SECRET", SECRET);
    assert!(command.output().unwrap().status.success());
    member.start(SECRET, Some(founder))
}

/// Starts the first member alone, writes the key `kept`, and lets the others join.
async fn grow(places: &[Place]) -> (Running, Vec<Running>) {
    let first = &places[0];
    let founder = first.start(SECRET, None);
    write(first, "kept").await;

    let others = first.admit(&places[1..]);
    for place in places {
        place.wait_for_voters(places.len()).await;
    }
    (founder, others)
}

#[tokio::test]
async fn a_founder_that_learns_of_its_cluster_late_stops_for_good_and_rejoins_with_an_empty_directory() {
    let places = [(); 3].map(|()| Place::new());
    let [first, second, third] = &places;
    drop(grow(&places).await);
    shell(first, "rm -r data");
    let duplicate = first.start(SECRET, None);
    write(first, "alone").await;

    // One member without a leader is enough to stop the second cluster, also after that has restarted.
    drop(duplicate);
    let duplicate = first.start(SECRET, None);
    write(first, "alone").await;
    let _lone = second.start(SECRET, Some(first));
    exits_with(duplicate, "founded a second cluster");

    let _majority = third.start(SECRET, Some(first));
    let instructions = exits_with(first.start(SECRET, None), "the member cannot start");
    assert!(instructions.contains("To rejoin, move"), "{instructions}");

    shell(first, "mv data duplicate");
    let _rejoined = first.start(SECRET, None);
    wait_for_key(first, "kept").await;
    first.wait_for_voters(3).await;
    assert!(first.ctl("config get alone").is_none());
}

#[tokio::test]
async fn a_founder_whose_cluster_has_no_majority_waits_also_after_a_restart() {
    let places = [(); 2].map(|()| Place::new());
    let [first, second] = &places;
    let (founder, others) = grow(&places).await;
    drop(founder);
    shell(first, "rm -r data");
    first.start(SECRET, None).line("waits to rejoin");

    drop(others);
    let waiting = first.start(SECRET, None);
    waiting.line("after `kenger recover` there");

    let _recovered = recover(second, first);
    let replace = format!("member replace 1 --peer {}", first.peer);
    eventually("the founder is added", async || second.ctl(&replace).is_some()).await;
    wait_for_key(first, "kept").await;
}

#[tokio::test]
async fn a_founder_is_readmitted_only_while_a_majority_of_the_others_stores_writes() {
    let places = [(); 5].map(|()| Place::new());
    let (founder, mut others) = grow(&places).await;
    let [first, second, _, fourth, _] = &places;
    drop(founder);
    shell(first, "rm -r data");

    others.truncate(2);
    let waiting = first.start(SECRET, None);
    waiting.line("waits to rejoin");
    assert!(!try_write(second, "lost"));
    let members = second.ctl("member list").unwrap();
    assert_eq!(members.as_array().unwrap().iter().filter(|member| member["voter"] == true).count(), 5);

    // The fifth member stays down.
    let _majority = fourth.start(SECRET, Some(second));
    wait_for_key(first, "kept").await;
}

#[tokio::test]
async fn a_founder_whose_readmission_stops_halfway_asks_for_its_vote() {
    let places = [(); 2].map(|()| Place::new());
    let [first, second] = &places;
    let (founder, others) = grow(&places).await;
    drop(founder);
    shell(first, "rm -r data");
    let waiting = first.start(SECRET, None);
    waiting.line("waits to rejoin");

    drop(others);
    let _recovered = recover(second, first);
    let add = format!("member add 1 {} --learner", first.peer);
    eventually("the founder is added", async || second.ctl(&add).is_some()).await;
    second.wait_for_voters(2).await;
}

#[tokio::test]
async fn a_recovered_member_is_not_stopped_by_a_new_cluster_at_its_join_address() {
    let places = [(); 2].map(|()| Place::new());
    let [first, second] = &places;
    drop(grow(&places).await);
    let recovered = recover(second, first);
    write(second, "recovered").await;
    drop(recovered);

    shell(first, "rm -r data");
    let _unrelated = first.start(SECRET, None);
    write(first, "alone").await;
    let restarted = second.start(SECRET, Some(first));
    restarted.line("this member stays in its own");
    wait_for_key(second, "recovered").await;
}

#[tokio::test]
async fn the_rescued_secret_of_a_single_member_keeps_its_pin() {
    let place = Place::new();
    let first = Running::start(place.command("serve"));
    write(&place, "kept").await;
    drop(first);

    // Each start generates a secret, but only the first one seals the CA.
    let member = Running::start(place.command("serve"));
    write(&place, "kept").await;
    let pin = || Some(place.ctl("tls status")?["pins"][0].as_str()?.to_owned());
    let before = pin().unwrap();
    shell_beside(&member, &place, "rm -r data");
    exits_with(member, "first copy");

    let instructions = exits_with(Running::start(place.command("serve")), "first copy");
    let (secret, _) = instructions.split_once("first copy `").unwrap().1.split_once('`').unwrap();
    shell(
        &place,
        &format!("test $(stat -c %a {secret}) = 600; mkdir -p data; cp {secret} data/generated-secret"),
    );
    restore(place.command("restore"), &instructions);

    let _restored = Running::start(place.command("serve"));
    wait_for_key(&place, "kept").await;
    assert_eq!(pin(), Some(before));
}

#[tokio::test]
async fn an_unreadable_rescue_backup_still_prevents_an_empty_start() {
    let place = Place::new();
    let member = Running::start(place.command("serve"));
    write(&place, "kept").await;
    shell_beside(&member, &place, "rm -r data");
    exits_with(member, "the state is saved");

    shell(&place, "truncate --size 20 kenger-rescue-*.backup");
    exits_with(Running::start(place.command("serve")), "cannot be read");
}

#[tokio::test]
async fn calls_of_the_old_cluster_stop_neither_one_with_another_secret_nor_a_restored_one() {
    let places = [(); 2].map(|()| Place::new());
    let first = &places[0];
    let (founder, mut others) = grow(&places).await;
    shell_beside(&founder, first, "rm -r data");
    let instructions = exits_with(founder, "`kenger restore ");

    let stranger = Place { peer: first.peer, ..Place::new() };
    let unrelated = stranger.start("the secret of another cluster", None);
    others[0].line("does not know the peer secret");
    write(&stranger, "unrelated").await;
    drop(unrelated);

    restore(first.command("restore"), &instructions);
    let _restored = first.start(SECRET, None);
    exits_with(others.remove(0), "has replaced the cluster");
    wait_for_key(first, "kept").await;
    write(first, "restored").await;
}

/// Runs each script on the directory of an only member, and then follows the instructions.
async fn loses_no_acknowledged_write(store: &str, scripts: &[&str]) {
    let place = Place::new();
    let command = |task| {
        let mut command = place.command(task);
        command.args(["--store", store]);
        command
    };

    for (round, script) in scripts.iter().enumerate() {
        let member = Running::start(command("serve"));
        write(&place, "started").await;
        shell_beside(&member, &place, "rm -rf old data/reserve data/replaced-*; cp -r data old");
        write(&place, &format!("key{round}")).await;

        shell_beside(&member, &place, script);
        assert!(!try_write(&place, "lost"), "acknowledged after `{script}`");
        exits_with(member, "the state is saved");

        // A supervisor restarts the member.
        let instructions = exits_with(Running::start(command("serve")), "the member cannot start");
        restore(command("restore"), &instructions);
    }

    let _member = Running::start(command("serve"));
    for round in 0..scripts.len() {
        wait_for_key(&place, &format!("key{round}")).await;
    }
}

#[tokio::test]
async fn an_only_member_with_sled_loses_no_acknowledged_write() {
    let scripts =
        ["rm -r data", "cp -r old/. data", "rm data/sled/db", ": > data/sled/db", "rm data/identity.json"];
    loses_no_acknowledged_write("sled", &scripts).await;
}

#[tokio::test]
async fn an_only_member_with_redb_loses_no_acknowledged_write() {
    let scripts =
        ["rm -r data/*", "mv data moved; mv old data", "rm data/snapshots/snap-*", "rm data/store.json"];
    loses_no_acknowledged_write("redb", &scripts).await;
}

#[tokio::test]
async fn a_stopping_member_saves_its_state_and_starts_again_when_its_directory_is_back() {
    let place = Place::new();
    let member = Running::start(place.command("serve"));
    write(&place, "kept").await;
    shell(&place, "mv data moved");
    member.signal(Signal::SIGTERM);
    exits_with(member, "the state is saved");

    shell(&place, "mv moved data");
    let member = Running::start(place.command("serve"));
    member.line("archived the rescue backup");
    wait_for_key(&place, "kept").await;
}

#[tokio::test]
async fn members_that_all_lose_their_directories_found_no_empty_cluster() {
    let mut cluster = Cluster::start(3).await;
    cluster.json("config set colour blue").await;
    let on_first = |line: &str| format!("{line} --endpoints {}", cluster.api_address(1));
    let status = on_first("cluster status -o json");
    cluster.json(&on_first("config get colour")).await;
    (1..=3).for_each(|id| cluster.pause(id));
    (1..=3).for_each(|id| fs::remove_dir_all(cluster.data_dir(id)).unwrap());
    (1..=3).for_each(|id| cluster.resume(id));
    for id in 1..=3 {
        let (exit, log) = cluster.wait_for_exit(id, PATIENCE).await;
        assert_eq!(exit.code(), Some(EXIT_IO), "{log}");
    }

    (1..=3).for_each(|id| cluster.start_member(id));
    let mut instructions = String::new();
    eventually("the first member waits", async || {
        instructions = cluster.ctl(&status).await.1;
        instructions.contains("does not found a new one")
    })
    .await;

    cluster.kill(1);
    restore(cluster.member_command(1, "restore"), &instructions);
    cluster.start_member(1);
    cluster.wait_until_all_ready().await;
    assert_eq!(cluster.json("config get colour").await["value"], "blue");
}
