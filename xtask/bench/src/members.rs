//! Kenger, with default timers, and its gateways.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::clock::{retry, wait_until};
use super::cluster::{Addresses, CALL_LIMIT, Cluster, POLL_LIMIT, Product, WRITE_LIMIT, Watched};
use super::http::{Answer, Server};
use super::lab::{Lab, Process, TOKEN, free_addresses};
use super::load;

/// A raw key, so that restart times include no key stretching.
const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const GATEWAY_START_LIMIT: Duration = Duration::from_secs(60);
const ROLLOUT_START_LIMIT: Duration = Duration::from_secs(30);
const CTL_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct Kenger;

/// Three members of Kenger.
pub(super) type Members<'a> = Cluster<'a, Kenger>;

impl Members<'_> {
    /// Registers a node with a time to live that is longer than the benchmark.
    pub(super) fn register(&self, ns: &str, address: SocketAddr, weight: u32) -> Result<(), String> {
        self.register_with(ns, address, weight, &json!({}))
    }

    pub(super) fn register_with(
        &self,
        ns: &str,
        address: SocketAddr,
        weight: u32,
        metadata: &Value,
    ) -> Result<(), String> {
        let body = json!({
            "ns": ns, "host": address.ip().to_string(), "port": address.port(), "weight": weight, "ttl_seconds": 3_600,
            "metadata": metadata,
        });
        self.post("/api/upstream/node/register", &body)
    }

    /// Starts a rollout from `v1` to `v2` that stays at this share, and waits for its first step.
    pub(super) fn start_rollout(&self, ns: &str, percent: u8) -> Result<(), String> {
        let body = json!({
            "ns": ns, "from": "v1", "to": "v2", "steps": [percent, 100], "manual": true, "warm_up_seconds": 86_400,
        });
        self.post("/api/upstream/rollout/start", &body)?;
        wait_until("the canary has a share", ROLLOUT_START_LIMIT, || self.check_rolling_out(ns).is_ok())?;
        Ok(())
    }

    /// Fails, with the cause, unless the namespace's rollout is in its first step.
    pub(super) fn check_rolling_out(&self, ns: &str) -> Result<(), String> {
        let path = format!("/api/upstream/rollout/list?ns={ns}");
        let response =
            self.servers()[0].get(&path, CALL_LIMIT).map_err(|error| format!("{path}: {error}"))?;
        let list = response.json();
        let rollout = &list["data"][0]["rollouts"][0];
        if rollout["step"] == 1 && (rollout["state"] == "running" || rollout["state"] == "blocked") {
            Ok(())
        } else {
            Err(format!("the rollout is not in its first step: {list}"))
        }
    }

    /// Starts a gateway with one worker for one namespace. Returns its address.
    pub(super) fn gateway(
        &self,
        name: &str,
        ns: &str,
        mut command: Command,
    ) -> Result<(Process, SocketAddr), String> {
        let [listen] = free_addresses()?;
        command.args(["gateway", "--listen", &format!("{listen}={ns}")]);
        Ok((self.start_gateway(name, command, listen)?, listen))
    }

    /// Completes a `kenger gateway` command for this cluster and one worker, starts it, and waits until it listens.
    pub(super) fn start_gateway(
        &self,
        name: &str,
        command: Command,
        listen: SocketAddr,
    ) -> Result<Process, String> {
        let [first, second] = free_addresses()?;
        self.start_gateway_with_admin(name, command, listen, if first == listen { second } else { first })
    }

    pub(super) fn start_gateway_with_admin(
        &self,
        name: &str,
        mut command: Command,
        listen: SocketAddr,
        admin: SocketAddr,
    ) -> Result<Process, String> {
        command.args(["--registry", &self.endpoints().join(","), "--workers", "1"]);
        command.args(["--admin", &admin.to_string(), "--cache-file"]);
        command.arg(self.lab().path(&format!("{name}.cache"))).env("KENGER_GATEWAY_TOKEN", TOKEN);
        let process = self.lab().start(name, &mut command)?;
        wait_until(&format!("{name} listens"), GATEWAY_START_LIMIT, || TcpStream::connect(listen).is_ok())
            .map_err(|why| format!("{why}\n{}", self.lab().log_tail(name)))?;
        Ok(process)
    }

    /// Runs an idempotent `kengerctl` command. Retries it, because a new cluster needs a moment to raise its schema.
    pub(super) fn ctl(&self, words: &[&str]) -> Result<(), String> {
        retry(CTL_LIMIT, || load::ctl(self.lab(), &self.endpoints(), words)).map(drop)
    }
}

impl Product for Kenger {
    const NAME: &'static str = "member";
    const TOKEN: Option<&'static str> = Some(TOKEN);

    fn command(lab: &Lab, members: &[Addresses], place: usize, name: &str) -> Command {
        let list: Vec<String> =
            (1..).zip(members).map(|(id, Addresses { api, peer })| format!("{id}={peer}@{api}")).collect();
        let Addresses { api, peer } = members[place];
        let mut command = Command::new(&lab.kenger);
        command.args(["serve", "--member-id", &(place + 1).to_string(), "--members", &list.join(",")]);
        command.args(["--listen-api", &api.to_string(), "--listen-peer", &peer.to_string()]);
        command.args(["--peer-secret", SECRET, "--data-dir"]).arg(lab.path(name)).env("KENGER_TOKEN", TOKEN);
        command
    }

    fn leader(servers: &[Server]) -> Option<usize> {
        let leader = servers.iter().find_map(|server| {
            let answer = server.get("/api/cluster/status", POLL_LIMIT).ok()?.json();
            answer["data"]["leader_id"].as_u64()
        });
        usize::try_from(leader?).ok()?.checked_sub(1)
    }

    fn is_ready(server: &Server) -> bool {
        server.get("/readyz", POLL_LIMIT).is_ok_and(|answer| answer.status == 200)
    }

    fn write(server: &Server, n: u64) -> bool {
        let body =
            json!({ "ns": "failover", "host": "127.0.0.1", "port": 1 + n % 60_000, "ttl_seconds": 3_600 });
        let answer = server.post("/api/upstream/node/register", &body, WRITE_LIMIT);
        answer.is_ok_and(|answer| answer.status == 200)
    }
}

impl Watched for Kenger {
    const CHANGE_MARK: &'static str = "event: change";

    fn watch(server: &Server) -> io::Result<TcpStream> {
        server.open("GET", "/api/upstream/watch", "", POLL_LIMIT)
    }

    fn write_large(server: &Server, bytes: usize) -> io::Result<Answer> {
        let body = json!({ "key": "large", "value": "x".repeat(bytes), "value_type": "str" });
        server.post("/api/config/add", &body, WRITE_LIMIT)
    }
}
