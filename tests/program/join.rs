//! Members that join a running cluster with `--join`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use kenger_harness::free_ip;
use serde_json::Value;
use tempfile::TempDir;

use crate::run::Running;
use crate::support::{Cluster, EXIT_IO, EXIT_UNAVAILABLE, TOKEN, eventually, free_address, kenger, text};

pub(crate) const SECRET: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2";

/// The addresses and the data directory of a member.
pub(crate) struct Place {
    pub(crate) api: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) directory: TempDir,
}

impl Place {
    pub(crate) fn new() -> Self {
        Self { api: free_address(), peer: free_address(), directory: TempDir::new().unwrap() }
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Returns `kenger TASK` with the settings of this member, but without a peer secret.
    pub(crate) fn command(&self, task: &str) -> Command {
        let mut command = kenger();
        command.args([task, "--listen-api", &self.api.to_string(), "--listen-peer", &self.peer.to_string()]);
        command.arg("--data-dir").arg(self.data_dir()).env("KENGER_TOKEN", TOKEN);
        command
    }

    pub(crate) fn start(&self, secret: &str, join: Option<&Place>) -> Running {
        let mut command = self.command("serve");
        command.env("KENGER_PEER_SECRET", secret);
        if let Some(other) = join {
            command.args(["--join", &format!("http://{}", other.api)]);
        }
        Running::start(command)
    }

    /// Waits until this member's cluster has `count` members, all of which vote and respond.
    /// A new voter is listed while the change still needs a majority of the old ones. [`Place::admit`] waits for its end.
    pub(crate) async fn wait_for_voters(&self, count: usize) {
        eventually("all members vote", async || {
            let Some(Value::Array(members)) = self.ctl("member list") else { return false };
            members.len() == count
                && members.iter().all(|it| it["voter"] == true && it["role"] != "unreachable")
        })
        .await;
    }

    /// Starts new members that join this one, and waits until they vote.
    pub(crate) fn admit(&self, others: &[Place]) -> Vec<Running> {
        let members: Vec<_> = others.iter().map(|place| place.start(SECRET, Some(self))).collect();
        for member in &members {
            member.line("this member votes");
        }
        members
    }

    /// Runs `kenger ctl LINE` with this member. Returns its JSON if it succeeds.
    pub(crate) fn ctl(&self, line: &str) -> Option<Value> {
        let mut command: Command = kenger();
        command.arg("ctl").args(line.split(' ')).args(["-o", "json"]);
        let output = command
            .env("KENGER_ENDPOINTS", self.api.to_string())
            .env("KENGER_TOKEN", TOKEN)
            .output()
            .unwrap();
        output.status.success().then(|| serde_json::from_str(&text(&output.stdout)).unwrap())
    }
}

#[tokio::test]
async fn a_cluster_grows_from_one_member_to_three_and_survives_the_first_one() {
    let (secret, places) = (SECRET, [Place::new(), Place::new(), Place::new()]);
    let [first, second, third] = &places;
    let founder = first.start(secret, None);
    eventually("the first member serves", async || first.ctl("ns add before").is_some()).await;
    let joined = second.start(secret, Some(first));
    joined.line("this member votes");
    // Any member can be asked for the others.
    let last = third.start(secret, Some(second));
    last.line("this member votes");
    eventually("all three vote", async || {
        let members = third.ctl("member list").unwrap_or_default();
        let votes = members.as_array().into_iter().flatten().map(|member| (&member["id"], &member["voter"]));
        votes.eq([1, 2, 3].map(Value::from).iter().zip([&Value::Bool(true); 3]))
    })
    .await;
    drop(founder);
    eventually("the others work without it", async || third.ctl("ns add after").is_some()).await;

    // The command that joined the cluster also restarts the member, although the first member is gone.
    drop(joined);
    let _restarted = second.start(secret, Some(first));
    eventually("the restarted member has all data", async || {
        let names = second.ctl("ns list").unwrap_or_default();
        names.as_array().into_iter().flatten().map(|ns| &ns["name"]).eq(["after", "before"])
    })
    .await;
}

#[tokio::test]
async fn a_member_with_another_secret_cannot_join() {
    let (first, second) = (Place::new(), Place::new());
    let _founder = first.start(SECRET, None);
    eventually("the first member serves", async || first.ctl("ns list").is_some()).await;
    let mut refused = second.start("another secret, as long", Some(&first));
    refused.line("give all members the same one");
    assert_eq!(refused.exit_code(), Some(EXIT_UNAVAILABLE));
}

#[tokio::test]
async fn a_member_with_a_lost_directory_joins_again_and_one_of_another_cluster_does_not() {
    let (secret, first, second, other) = (SECRET, Place::new(), Place::new(), Place::new());
    let _founder = first.start(secret, None);
    eventually("the first member serves", async || first.ctl("ns add kept").is_some()).await;
    let joined = second.start(secret, Some(&first));
    joined.line("this member votes");
    // A second voter that is lost would stop the cluster, so there is a third one.
    let third = Place::new();
    let last = third.start(secret, Some(&first));
    last.line("this member votes");
    drop(joined);
    std::fs::remove_dir_all(second.directory.path().join("data")).unwrap();
    let again = second.start(secret, Some(&first));
    again.line("this member votes");
    assert_eq!(first.ctl("member list").unwrap().as_array().unwrap().len(), 3, "it has its old id");
    eventually("it has all data", async || {
        second.ctl("ns list").is_some_and(|names| names[0]["name"] == "kept")
    })
    .await;

    let alone = other.start(secret, None);
    eventually("another cluster serves", async || other.ctl("ns list").is_some()).await;
    drop(alone);
    let mut wrong = other.start(secret, Some(&first));
    wrong.line("`join` names members of another one");
    assert_eq!(wrong.exit_code(), Some(EXIT_IO));
}

#[tokio::test]
async fn members_that_join_simultaneously_all_vote() {
    let first = Place::new();
    let others = [(); 4].map(|()| Place::new());
    // They all wait for the founder, and then see the same free id.
    let _joining = others.each_ref().map(|other| other.start(SECRET, Some(&first)));
    let _founder = first.start(SECRET, None);
    first.wait_for_voters(5).await;
}

#[tokio::test]
async fn a_replacement_on_another_machine_updates_both_addresses_despite_an_outdated_member_list() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill(3);

    let new = Place::new();
    let old_list =
        [1, 2, 3].map(|id| format!("{id}={}@{}", cluster.peer_address(id), cluster.api_address(id)));
    let mut command = new.command("serve");
    command.args(["--member-id", "3", "--members", &old_list.join(",")]);
    command.env("KENGER_PEER_SECRET", kenger_harness::Settings::default().peer_secret);
    let _replacement = Running::start(command);
    let replace = format!("member replace 3 --peer {}", new.peer);
    eventually("the member is replaced", async || cluster.ctl(&replace).await.0 == 0).await;

    let members = cluster.json("member list").await;
    assert_eq!(members[2]["peer"], new.peer.to_string());
    assert_eq!(members[2]["api"], new.api.to_string());
}

#[tokio::test]
async fn a_byte_order_mark_or_newline_in_the_secret_does_not_keep_a_member_out() {
    let [first, second] = [Place::new(), Place::new()];
    let _founder = first.start("\u{feff}the secret of all members", None);
    eventually("the first member serves", async || first.ctl("ns add before").is_some()).await;

    second.start("the secret of all members\r\n", Some(&first)).line("this member votes");
}

#[tokio::test]
async fn three_members_found_a_cluster_as_the_help_says() {
    let help = text(&kenger().args(["serve", "--help"]).output().unwrap().stdout);
    let lines = help.lines().skip_while(|line| !line.contains("The first of three")).skip(1);
    let example = Vec::from_iter(lines.take_while(|line| line.starts_with("    "))).join("\n");
    let mut example =
        example.replacen('…', TOKEN, 1).replace('…', SECRET).replace("kenger serve", "exec \"$0\" serve");

    let places = [1, 2, 3].map(|id| {
        let ip = free_ip();
        example = example.replace(&format!("m{id}:"), &format!("{ip}:"));
        (id, Place { api: (ip, 5000).into(), ..Place::new() })
    });
    let _members = places.each_ref().map(|(id, place)| {
        let script = example.replace("-id 1", &format!("-id {id}")).replace("/var/lib/kenger", "data");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &script.replace("0.0.0.0", &place.api.ip().to_string())])
            .arg(kenger().get_program());
        shell.env_clear().current_dir(&place.directory);
        Running::start(shell)
    });
    places[0].1.wait_for_voters(3).await;
}
