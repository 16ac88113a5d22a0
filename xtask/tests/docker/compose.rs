//! Starts `docker-compose.yml` as a project with a unique name on free ports, and removes all of it when the test ends.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use kenger_testkit::Poller;
use serde_json::Value;

/// Longest time until the system has recovered from a fault.
const WELL_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL_MS: u64 = 200;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Lines of each container's log that a failed test prints.
const LOG_LINES: &str = "40";

pub(crate) const MAIN_FILE: &str = "docker-compose.yml";
pub(crate) const MEMBERS: [Member; 3] = [Member(1), Member(2), Member(3)];

/// A member, by its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Member(pub(crate) u16);

impl Member {
    /// Its name in the compose file.
    pub(crate) fn service(self) -> String {
        format!("member-{}", self.0)
    }

    pub(crate) fn others(self) -> Vec<Member> {
        MEMBERS.into_iter().filter(|&member| member != self).collect()
    }
}

/// Containers and their volumes.
pub(crate) struct Project {
    name: String,
    image: String,
    /// Ports on loopback: three members, the gateway, and its admin API.
    ports: [u16; 5],
    /// `KENGER_TOKEN` and `KENGER_PEER_SECRET`. Empty counts as unset.
    secrets: [&'static str; 2],
    /// Compose files, relative to the repository. Naming them leaves a developer's override file out.
    files: Vec<String>,
    client: reqwest::Client,
}

impl Project {
    pub(crate) fn new(image: &str, test: &str) -> Self {
        let client = reqwest::Client::builder().no_proxy().timeout(REQUEST_TIMEOUT).build().unwrap();
        let name = format!("kenger-test-{test}-{}", std::process::id());
        let files = vec![MAIN_FILE.to_owned()];
        Self { name, files, image: image.to_owned(), ports: free_ports(), secrets: ["", ""], client }
    }

    /// Sets the variables for the following commands.
    pub(crate) fn set_secrets(&mut self, token: &'static str, peer_secret: &'static str) {
        self.secrets = [token, peer_secret];
    }

    /// Sets the files for the following commands.
    pub(crate) fn set_files(&mut self, files: &[&str]) {
        self.files = files.iter().map(ToString::to_string).collect();
    }

    pub(crate) fn remove_volume(&self, volume: &str) {
        docker(&["volume", "rm", &format!("{}_{volume}", self.name)]);
    }

    /// Runs a shell command in a service's container, and returns its output.
    pub(crate) fn exec(&self, service: &str, command: &str) -> String {
        self.compose(&["exec", "-T", service, "sh", "-ec", command]).trim().to_owned()
    }

    /// Starts all services of the compose file, and waits until they serve.
    pub(crate) async fn up(&self) {
        self.compose(&["up", "--detach", "--no-build"]);
        self.wait_until_all_is_well().await;
    }

    /// Returns the admin token, by the documented command.
    pub(crate) fn token(&self) -> String {
        self.compose(&["exec", "-T", "member-1", "cat", "/run/kenger/token"]).trim().to_owned()
    }

    /// Runs a command of the Compose tool, and returns its output. Panics if it fails.
    pub(crate) fn compose(&self, arguments: &[&str]) -> String {
        let output = self.run_compose(arguments);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "compose {}: {text}", arguments.join(" "));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub(crate) fn run_compose(&self, arguments: &[&str]) -> Output {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let plugin = Command::new("docker").args(["compose", "version"]).output();
        let mut command = if plugin.is_ok_and(|output| output.status.success()) {
            let mut command = Command::new("docker");
            command.arg("compose");
            command
        } else {
            Command::new("docker-compose")
        };
        let names = ["MEMBER_1", "MEMBER_2", "MEMBER_3", "GATEWAY", "ADMIN"];
        for (name, port) in names.iter().zip(self.ports) {
            command.env(format!("KENGER_{name}_PORT"), port.to_string());
        }
        command.env("KENGER_IMAGE", &self.image);
        command.envs(["KENGER_TOKEN", "KENGER_PEER_SECRET"].into_iter().zip(self.secrets));
        command.args(self.files.iter().map(|file| format!("--file={file}"))).arg("--project-directory=.");
        command.args(["--project-name", &self.name]).args(arguments).current_dir(root);
        command.output().expect("a Compose tool is installed")
    }

    /// Disconnects a member from the network.
    pub(crate) fn disconnect(&self, member: Member) {
        docker(&["network", "disconnect", &self.network(), &self.container(&member.service())]);
    }

    /// Connects it again under its old name.
    pub(crate) fn connect(&self, member: Member) {
        let (network, service) = (self.network(), member.service());
        docker(&["network", "connect", "--alias", &service, &network, &self.container(&service)]);
    }

    /// Checks that no process in a container runs as root.
    pub(crate) fn check_nobody_is_root(&self) {
        for service in ["member-1", "member-2", "member-3", "demo-v1", "demo-v2", "gateway"] {
            let users = docker(&["top", &self.container(service), "-eo", "pid,uid,comm"]);
            assert!(
                users.lines().skip(1).all(|line| line.split_whitespace().nth(1) != Some("0")),
                "{service}: {users}"
            );
            assert!(users.lines().count() > 1, "{service} runs nothing: {users}");
        }
    }

    fn network(&self) -> String {
        format!("{}_default", self.name)
    }

    fn container(&self, service: &str) -> String {
        let output = self.run_compose(&["ps", "--quiet", service]);
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    pub(crate) fn gateway_url(&self) -> String {
        format!("http://127.0.0.1:{}/", self.ports[3])
    }

    pub(crate) fn member_url(&self, member: Member) -> String {
        format!("http://127.0.0.1:{}", self.ports[usize::from(member.0) - 1])
    }

    pub(crate) fn client(&self) -> &reqwest::Client {
        &self.client
    }

    pub(crate) async fn wait_until_all_is_well(&self) {
        self.wait_until_members_are_ready(&MEMBERS).await;
        self.wait_until_the_demo_serves().await;
    }

    /// Waits until both versions have registered, because the gateway alone could serve from its cache.
    pub(crate) async fn wait_until_the_demo_serves(&self) {
        let both = "for v in v1 v2; do kenger healthcheck --url http://demo-$v:7000/ready; done";
        let check = async || self.run_compose(&["exec", "-T", "gateway", "sh", "-ec", both]).status.success();
        Poller::new(WELL_TIMEOUT).every_ms(POLL_INTERVAL_MS).until("the demo has registered", check).await;
        self.wait_for(&self.gateway_url()).await;
    }

    pub(crate) async fn wait_until_members_are_ready(&self, members: &[Member]) {
        for &member in members {
            self.wait_for(&format!("{}/readyz", self.member_url(member))).await;
        }
    }

    pub(crate) async fn wait_for(&self, url: &str) {
        let is_ok = async || self.client.get(url).send().await.is_ok_and(|answer| answer.status() == 200);
        let poller = Poller::new(WELL_TIMEOUT).every_ms(POLL_INTERVAL_MS);
        poller.until(&format!("{url} responds with 200"), is_ok).await;
    }

    /// Returns the leader. Asks all members until one knows it.
    pub(crate) async fn leader(&self, token: &str) -> Member {
        for member in MEMBERS.into_iter().cycle().take(100) {
            let url = format!("{}/api/cluster/status", self.member_url(member));
            if let Ok(answer) = self.client.get(url).bearer_auth(token).send().await
                && let Ok(body) = answer.json::<Value>().await
                && let Some(leader) = body["data"]["leader_id"].as_u64()
            {
                return Member(u16::try_from(leader).unwrap());
            }
            tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
        }
        panic!("no member knows a leader");
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = self.run_compose(&["logs", "--no-color", "--tail", LOG_LINES]);
            eprintln!("{}", String::from_utf8_lossy(&logs.stdout));
        }
        self.run_compose(&["down", "--volumes", "--remove-orphans", "--timeout", "5"]);
    }
}

pub(crate) fn docker(arguments: &[&str]) -> String {
    let output = Command::new("docker").args(arguments).output().expect("docker is installed");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "docker {}: {text}", arguments.join(" "));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns free ports above the kernel's ephemeral range, where nobody takes one while the containers are down.
fn free_ports() -> [u16; 5] {
    const BLOCKS: u16 = 750;
    let first = u16::try_from(std::process::id() % u32::from(BLOCKS)).unwrap();
    let mut blocks =
        (first..first + BLOCKS).map(|block| [0, 1, 2, 3, 4].map(|at| 61_000 + block % BLOCKS * 5 + at));
    blocks.find(|ports| ports.iter().all(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())).unwrap()
}
