//! etcd, with its default timers.

use std::io;
use std::net::TcpStream;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;

use super::cluster::{Addresses, Cluster, POLL_LIMIT, Product, WRITE_LIMIT, Watched};
use super::http::{Answer, Server};
use super::lab::Lab;

pub(super) struct Etcd;

impl Cluster<'_, Etcd> {
    pub(super) fn version(&self) -> String {
        let response = self.servers()[0].get("/version", POLL_LIMIT).map(|response| response.json());
        response.unwrap_or_default()["etcdserver"].as_str().unwrap_or("?").to_owned()
    }

    /// Requests a lease with this id.
    pub(super) fn grant(&self, id: u64) -> Result<(), String> {
        self.post("/v3/lease/grant", &json!({ "ID": id.to_string(), "TTL": "3600" }))
    }

    pub(super) fn put(&self, key: &str, value: &str) -> Result<(), String> {
        self.post(
            "/v3/kv/put",
            &json!({ "key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode(value) }),
        )
    }
}

impl Product for Etcd {
    const NAME: &'static str = "etcd";
    const TOKEN: Option<&'static str> = None;

    fn command(lab: &Lab, members: &[Addresses], place: usize, name: &str) -> Command {
        let list: Vec<String> =
            (1..).zip(members).map(|(id, member)| format!("etcd-{id}=http://{}", member.peer)).collect();
        let Addresses { api, peer } = members[place];
        let (api, peer) = (format!("http://{api}"), format!("http://{peer}"));
        let mut command = Command::new("etcd");
        command.args([
            "--name",
            name,
            "--initial-cluster",
            &list.join(","),
            "--initial-cluster-state",
            "new",
        ]);
        command.args(["--listen-client-urls", &api, "--advertise-client-urls", &api]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.arg("--data-dir").arg(lab.path(name));
        command
    }

    fn leader(servers: &[Server]) -> Option<usize> {
        servers.iter().position(|server| {
            let answer = server.post("/v3/maintenance/status", &json!({}), POLL_LIMIT);
            let answer = answer.map(|answer| answer.json()).unwrap_or_default();
            answer["leader"].is_string() && answer["leader"] == answer["header"]["member_id"]
        })
    }

    fn is_ready(server: &Server) -> bool {
        server.get("/health", POLL_LIMIT).is_ok_and(|answer| answer.json()["health"] == "true")
    }

    fn write(server: &Server, n: u64) -> bool {
        // The API takes Base64. Any twelve digits are valid Base64, because their number is a multiple of
        // four.
        let body = json!({ "key": format!("{n:012}"), "value": "YQ==" });
        server.post("/v3/kv/put", &body, WRITE_LIMIT).is_ok_and(|answer| answer.status == 200)
    }
}

impl Watched for Etcd {
    const CHANGE_MARK: &'static str = "\"events\"";

    fn watch(server: &Server) -> io::Result<TcpStream> {
        // A zero byte at both ends selects all keys.
        let body = json!({ "create_request": { "key": "AA==", "range_end": "AA==" } });
        server.open("POST", "/v3/watch", &body.to_string(), POLL_LIMIT)
    }

    fn write_large(server: &Server, bytes: usize) -> io::Result<Answer> {
        let body = json!({ "key": BASE64_STANDARD.encode("large"), "value": BASE64_STANDARD.encode("x".repeat(bytes)) });
        server.post("/v3/kv/put", &body, WRITE_LIMIT)
    }
}
