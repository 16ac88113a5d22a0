//! Automatic rollouts with a real member, a route gateway, and applications that only register.

mod accept;
mod named_paths;
mod paths;
mod queries;

use std::cell::Cell;
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use kenger_harness::{Process, eventually_some, http_client};
use serde_json::Value;
use tokio::net::TcpStream;

use crate::support::{Cluster, TOKEN, eventually, free_address, kenger};

const APP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/auto_rollout/app.py");
const HOST: &str = "shop.test";
/// Far less than a rollout takes at the default pace.
const ROLLOUT_PATIENCE: Duration = Duration::from_secs(200);

struct Site {
    /// Dropped first, because its log is in the cluster's directory.
    _gateway: Process,
    cluster: Cluster,
    address: SocketAddr,
    client: reqwest::Client,
}

impl Site {
    async fn start() -> Self {
        Self::on(Cluster::start(1).await).await
    }

    async fn on(cluster: Cluster) -> Self {
        cluster.json(&format!("route set {HOST} shop --allow-http")).await;
        cluster.json("policy set shop --auto-rollout").await;

        let address = free_address();
        let mut command = kenger();
        command.args([
            "gateway",
            "--registry",
            &cluster.api_address(1),
            "--workers",
            "1",
            "--cache-file",
            "off",
        ]);
        command.args(["--http", &address.to_string(), "--admin", &free_address().to_string()]);
        command.env("KENGER_GATEWAY_TOKEN", TOKEN);
        let gateway = Process::start("gateway", &mut command, &cluster.directory().join("gateway.log"), None);
        Self { cluster, address, client: http_client().build().unwrap(), _gateway: gateway }
    }

    /// Starts an application and registers it. It sends no heartbeats.
    async fn deploy(&self, version: &str, status: u16, delay_seconds: f64, ttl_seconds: u32) -> Process {
        let address = free_address();
        let mut command = Command::new("python3");
        command.args([APP, &address.ip().to_string(), &address.port().to_string(), version]);
        command.args([status.to_string(), delay_seconds.to_string()]);
        let app = Process::start(version, &mut command, &self.cluster.directory().join(version), None);

        eventually("the application listens", async || TcpStream::connect(address).await.is_ok()).await;
        self.cluster
            .json(&format!("node register shop {address} -m version={version} --ttl {ttl_seconds}"))
            .await;
        app
    }

    /// Returns the status and the version.
    async fn get(&self) -> Option<(u16, String)> {
        let request = self.client.get(format!("http://{}/", self.address)).header("host", HOST);
        let response = request.send().await.ok()?;
        Some((response.status().as_u16(), response.text().await.ok()?))
    }

    async fn until_served_by(&self, version: &str) {
        eventually(version, async || self.get().await.is_some_and(|(_, body)| body == version)).await;
    }

    async fn namespace(&self) -> Value {
        let request =
            self.client.get(format!("http://{}/api/upstream/namespace/list", self.cluster.api_address(1)));
        let mut list: Value = request.bearer_auth(TOKEN).send().await.unwrap().json().await.unwrap();
        list["data"][0].take()
    }

    async fn ended_rollout(&self) -> Value {
        self.rollout_ended_within(ROLLOUT_PATIENCE).await
    }

    async fn rollout_ended_within(&self, patience: Duration) -> Value {
        eventually_some("the rollout ends", patience, async || {
            let rollout = self.namespace().await["rollout"].take();
            matches!(rollout["state"].as_str(), Some("done" | "rolled_back" | "aborted")).then_some(rollout)
        })
        .await
    }
}

#[tokio::test]
async fn an_unannounced_broken_version_gets_no_client_request() {
    let site = Site::start().await;
    let _v1 = site.deploy("v1", 200, 0.0, 600).await;
    site.until_served_by("v1").await;
    // Without the retry, even one request to v2 would be seen.
    site.cluster.json("policy set shop --no-retry").await;

    let has_ended = Cell::new(false);
    let load = async {
        while !has_ended.get() {
            assert_eq!(site.get().await, Some((200, "v1".to_owned())));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let release = async {
        let v2 = site.deploy("v2", 500, 0.0, 600).await;
        let rollout = site.ended_rollout().await;
        has_ended.set(true);
        (v2, rollout)
    };
    let ((), (_v2, rollout)) = tokio::join!(load, release);

    assert_eq!(rollout["state"], "rolled_back", "{rollout}");
    assert!(rollout["reason"].as_str().unwrap().starts_with("check GET /: "), "{rollout}");
}

#[tokio::test]
async fn a_text_that_the_policy_forbids_rolls_a_version_back() {
    let site = Site::start().await;
    site.cluster.json("policy set shop --require-text v --forbid-text Traceback").await;
    let _v1 = site.deploy("v1", 200, 0.0, 600).await;
    let _v2 = site.deploy("v2-Traceback", 200, 0.0, 600).await;

    let rollout = site.ended_rollout().await;
    assert_eq!(rollout["state"], "rolled_back", "{rollout}");
    let forbidden = kenger_types::reason::text_forbidden("Traceback");
    assert!(rollout["reason"].as_str().unwrap().contains(forbidden.text()), "{rollout}");
}

#[tokio::test]
async fn a_good_version_of_a_slow_quiet_site_behind_a_login_is_promoted() {
    let site = Site::start().await;
    let _v1 = site.deploy("v1", 401, 0.3, 600).await;
    let _v2 = site.deploy("v2", 401, 0.3, 600).await;

    let rollout = site.ended_rollout().await;
    assert_eq!(rollout["state"], "done", "{rollout}");
    site.until_served_by("v2").await;
}

#[tokio::test]
async fn a_new_version_takes_the_place_of_a_dead_one_but_not_of_a_silent_one() {
    let site = Site::start().await;
    let mut v1 = site.deploy("v1", 200, 0.0, 5).await;
    site.until_served_by("v1").await;
    eventually("v1 is offline", async || site.namespace().await["online_count"] == 0).await;

    let _v2 = site.deploy("v2", 200, 0.0, 600).await;
    let log = site.cluster.directory().join("member-1.log");
    eventually("the leader explains the hold", async || {
        fs::read_to_string(&log).unwrap().contains("still uses it")
    })
    .await;
    assert_eq!(site.get().await, Some((200, "v1".to_owned())));

    v1.kill();
    eventually("v2 is stable", async || site.namespace().await["split"]["shares"]["v2"] == 100).await;
    site.until_served_by("v2").await;
}
