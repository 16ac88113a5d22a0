//! What a new member with a `members` list says while it waits to be added, and what `member add` says about it.

use std::fs::{self, File};
use std::process::Child;

use crate::join::Place;
use crate::support::{Cluster, EXIT_UNAVAILABLE, TOKEN, eventually, free_address};

const OTHER_LIST: &str = "another member list";

/// A member beside those of a [`Cluster`]. It is killed when this is dropped.
struct Newcomer {
    place: Place,
    process: Child,
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        let _ended = self.process.kill();
        let _status = self.process.wait();
    }
}

impl Newcomer {
    /// `others` are the other entries of its list.
    async fn start(cluster: &Cluster, id: u64, place: Place, others: [String; 2]) -> Self {
        let log = File::create(place.directory.path().join("log")).unwrap();
        let mut command = place.command("serve");
        command.arg(format!("--member-id={id}"));
        command.arg(format!("--members={},{}", others.join(","), entry(id, &place)));
        command.env("KENGER_PEER_SECRET", cluster.peer_secret(1)).env("KENGER_TOKEN", TOKEN);
        let process = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();

        let newcomer = Self { place, process };
        newcomer.until_logged("serving").await;
        newcomer
    }

    fn log(&self) -> String {
        fs::read_to_string(self.place.directory.path().join("log")).unwrap()
    }

    async fn until_logged(&self, text: &str) {
        eventually(text, async || self.log().contains(text)).await;
    }
}

fn entry(id: u64, place: &Place) -> String {
    format!("{id}={}@{}", place.peer, place.api)
}

fn entry_in(cluster: &Cluster, id: u64) -> String {
    format!("{id}={}@{}", cluster.peer_address(id), cluster.api_address(id))
}

#[tokio::test]
async fn new_members_do_not_warn_of_the_lists_of_a_running_cluster_or_of_each_other() {
    let cluster = Cluster::start(3).await;
    let [fourth, fifth] = [Place::new(), Place::new()];
    let lists = [[entry_in(&cluster, 2), entry(5, &fifth)], [entry_in(&cluster, 3), entry(4, &fourth)]];
    let [of_fourth, of_fifth] = lists;
    let newcomers = [
        (4, Newcomer::start(&cluster, 4, fourth, of_fourth).await),
        (5, Newcomer::start(&cluster, 5, fifth, of_fifth).await),
    ];

    for (id, newcomer) in &newcomers {
        newcomer.until_logged("kengerctl member add").await;
        cluster.json(&format!("member add {id} {}", newcomer.place.peer)).await;
        assert!(!newcomer.log().contains(OTHER_LIST), "{}", newcomer.log());
    }
}

#[tokio::test]
async fn lists_that_differ_at_the_first_start_cause_a_warning() {
    // It only supplies the secret.
    let cluster = Cluster::start(1).await;
    let [second, third] = [Place::new(), Place::new()];
    let of_second = [entry(1, &Place::new()), entry(3, &third)];
    let of_third = [entry(1, &Place::new()), entry(2, &second)];

    let second = Newcomer::start(&cluster, 2, second, of_second).await;
    let third = Newcomer::start(&cluster, 3, third, of_third).await;
    second.until_logged(&format!("member 3 was started with {OTHER_LIST}")).await;
    third.until_logged(&format!("member 2 was started with {OTHER_LIST}")).await;
}

#[tokio::test]
async fn the_status_of_a_waiting_member_blames_no_other_member() {
    let cluster = Cluster::start(3).await;
    let others = [2, 3].map(|id| entry_in(&cluster, id));
    let newcomer = Newcomer::start(&cluster, 4, Place::new(), others).await;
    newcomer.until_logged("kengerctl member add").await;

    let (code, out, err) = cluster.ctl(&format!("cluster status --endpoints {}", newcomer.place.api)).await;
    assert_eq!(code, EXIT_UNAVAILABLE);
    assert!(out.contains("kengerctl member add 4") && err.contains("--endpoints"), "{out}{err}");
    assert!(out.contains("leader    unknown"), "{out}");
    assert!(!out.contains("reachable") && !out.contains("does not respond"), "{out}");

    let endpoints = format!("{},{}", newcomer.place.api, cluster.api_address(1));
    let listed = cluster.json(&format!("member list --endpoints {endpoints}")).await;
    assert_eq!(listed.as_array().unwrap().len(), 3, "{listed}");
}

#[tokio::test]
async fn only_the_command_that_has_the_flag_peer_advises_it() {
    let cluster = Cluster::start(1).await;
    let nobody = free_address();

    let (_, _, err) = cluster.ctl(&format!("member add 2 {nobody}")).await;
    assert!(err.contains("Start member 2 there") && !err.contains("--peer"), "{err}");
    let (_, _, err) = cluster.ctl(&format!("member replace 2 --peer {nobody}")).await;
    assert!(err.contains("Start member 2 there") && err.contains("--peer"), "{err}");
}
