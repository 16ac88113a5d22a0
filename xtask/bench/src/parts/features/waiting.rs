//! Times a write while many clients wait for changes of something else.

use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use md5::{Digest, Md5};
use serde_json::{Value, json};

use super::cost::{Cost, time_process};
use super::store::Store;
use crate::clock::pause;
use crate::cluster::{CALL_LIMIT, Cluster};
use crate::etcd::Etcd;
use crate::http::{Server, body_text};
use crate::{Plan, tools};

/// Long polls get no response that would show that they have arrived.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// A member rejects a burst of requests that it cannot begin quickly enough.
const OPEN_INTERVAL: Duration = Duration::from_millis(1);
const NACOS_CONTENT_BYTES: usize = 16 << 10;

pub(super) fn measure(store: &Store<'_>, plan: &Plan) -> Result<Vec<Cost>, String> {
    let streams = 2 * store.services;
    let polls = store.services / 2;
    let cost = |what: &str, count, method, path: &dyn Fn(usize) -> String| {
        let _waiting = Waiting::open(&store.leader, count, |n| (method, path(n), Value::Null))?;
        let cpu_us = time_process(store.leader_pid, plan, |n| {
            let body = json!({"key": "consul/s0/k0", "value": n.to_string()});
            store.leader.call("POST", "/api/config/update", &body).map(drop)
        })?;
        Ok::<_, String>(Cost::new(format!("a write beside {what}"), format!("{count} of them"), cpu_us))
    };

    let service = |n| format!("s{}", 1 + n % (store.services - 1));
    let mut feeds = cost("feeds", streams, "GET", &|n| format!("/api/upstream/watch?ns={}", service(n)))?;
    if tools::missing(&["etcd"]).is_none() {
        feeds.peer = Some(("etcd", time_etcd(store, plan, streams)?));
    }

    // Consul's clients wait while the index is at most the one that they send.
    let index = consul_index(&store.leader)?;
    let blocking = |n| format!("/v1/kv/{}/k0?index={index}", service(n));
    let consul = cost("Consul's blocking queries", polls, "GET", &blocking)?;

    let listener = nacos_listener(&store.leader)?;
    let nacos = cost("Nacos's long polls", polls, "POST", &|_| listener.clone())?;
    Ok(vec![feeds, consul, nacos])
}

fn time_etcd(store: &Store<'_>, plan: &Plan, streams: usize) -> Result<f64, String> {
    let cluster = Cluster::<Etcd>::start(store.members.lab())?;
    let (leader, pid) = cluster.leader_process()?;
    let key = |n: usize| BASE64_STANDARD.encode(format!("s{n}"));

    let watch = |n| ("POST", "/v3/watch".to_owned(), json!({"create_request": {"key": key(n + 1)}}));
    let _waiting = Waiting::open(&leader, streams, watch)?;
    time_process(pid, plan, |n| {
        leader.call("POST", "/v3/kv/put", &json!({"key": key(0), "value": key(n)})).map(drop)
    })
}

fn consul_index(leader: &Server) -> Result<u64, String> {
    let entries = leader.call("GET", "/v1/kv/s0/k0", &Value::Null)?.json();
    entries[0]["ModifyIndex"].as_u64().ok_or_else(|| format!("no index in {entries}"))
}

/// Publishes a configuration, and returns the path of a long poll that already has it.
fn nacos_listener(leader: &Server) -> Result<String, String> {
    let content = "x".repeat(NACOS_CONTENT_BYTES);
    let entry = json!({"key": "nacos/public/DEFAULT_GROUP/large", "value": content, "value_type": "str"});
    leader.call("POST", "/api/config/add", &entry)?;

    let hash = Md5::digest(&content);
    Ok(format!("/nacos/v1/cs/configs/listener?Listening-Configs=large%02DEFAULT_GROUP%02{hash:x}%01"))
}

/// Open requests, which end when this value is dropped.
struct Waiting(Vec<TcpStream>);

impl Waiting {
    /// `request` returns the method, the path and the body. Fails if the server ends a request instead of holding it.
    fn open(
        server: &Server,
        count: usize,
        request: impl Fn(usize) -> (&'static str, String, Value),
    ) -> Result<Self, String> {
        let open = |n| {
            let (method, path, body) = request(n);
            pause(OPEN_INTERVAL);
            server.open(method, &path, &body_text(&body), CALL_LIMIT)
        };
        let streams = (0..count).map(open).collect::<io::Result<_>>();
        let waiting = Self(streams.map_err(|error| error.to_string())?);
        pause(SETTLE_TIME);

        for mut stream in &waiting.0 {
            stream.set_nonblocking(true).map_err(|error| error.to_string())?;
            let mut response = Vec::new();
            let read = io::copy(&mut stream, &mut response);
            if !read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                let response = String::from_utf8_lossy(&response);
                return Err(format!("{} does not wait: {response:?}", request(0).1));
            }
        }
        Ok(waiting)
    }
}
