//! Starts Kenger and Consul, and fills both with the same services and keys.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use crate::Plan;
use crate::cluster::Cluster;
use crate::consul::Consul;
use crate::http::Server;
use crate::lab::Lab;
use crate::parts::discovery::WithAdapters;

const NODES_PER_SERVICE: usize = 10;
const KEYS_PER_SERVICE: usize = 5;
/// Concurrent writes share their syncs.
const WRITERS: usize = 16;
pub(super) const NODE_PORT: u16 = 8_080;

/// The services are `s0`, `s1` and so on. Each has its keys below `consul/s0/`, a route, and nodes with different hosts.
pub(super) struct Store<'a> {
    pub(super) members: Cluster<'a, WithAdapters>,
    pub(super) leader: Server,
    pub(super) leader_pid: u32,
    pub(super) consul: Option<Consul>,
    pub(super) services: usize,
}

impl<'a> Store<'a> {
    pub(super) fn start(lab: &'a Lab, plan: &Plan, services: usize) -> Result<Self, String> {
        let members = Cluster::<WithAdapters>::start(lab)?;
        let (leader, leader_pid) = members.leader_process()?;
        let store = Self { members, leader, leader_pid, consul: Consul::start(lab, plan)?, services };

        for_each(store.nodes(), |node| store.add_node(node))?;
        for_each(store.keys(), |key| store.add_key(key))?;
        put_routes(&store.leader, (0..services).map(|n| (format!("s{n}.example.com"), format!("s{n}"))))?;
        Ok(store)
    }

    pub(super) fn nodes(&self) -> usize {
        self.services * NODES_PER_SERVICE
    }

    pub(super) fn keys(&self) -> usize {
        self.services * KEYS_PER_SERVICE
    }

    fn add_node(&self, node: usize) -> Result<(), String> {
        let service = format!("s{}", node / NODES_PER_SERVICE);
        self.leader.call("PUT", "/v1/agent/service/register", &consul_node(&service, node))?;

        // Consul's agent API compares all services at each registration, which would take hours here.
        let Some(consul) = &self.consul else { return Ok(()) };
        let body = json!({
            "Node": host(node), "Address": host(node), "Service": {"Service": service, "Port": NODE_PORT},
            "Check": {"Name": "ttl", "ServiceID": service, "Status": "passing"},
        });
        consul.api.call("PUT", "/v1/catalog/register", &body).map(drop)
    }

    fn add_key(&self, key: usize) -> Result<(), String> {
        let path = format!("/v1/kv/s{}/k{}", key / KEYS_PER_SERVICE, key % KEYS_PER_SERVICE);
        let mut servers = [&self.leader].into_iter().chain(self.consul.as_ref().map(|consul| &consul.api));
        servers.try_for_each(|server| server.call("PUT", &path, &json!("x".repeat(100))).map(drop))
    }
}

/// Returns a different loopback address for each number.
pub(super) fn host(node: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 1).to_bits() + node as u32)
}

pub(super) fn native_node(service: &str, node: usize) -> Value {
    json!({"ns": service, "host": host(node), "port": NODE_PORT, "ttl_seconds": 3_600})
}

pub(super) fn consul_node(service: &str, node: usize) -> Value {
    json!({
        "Name": service, "ID": format!("{service}-{node}"), "Address": host(node), "Port": NODE_PORT,
        "Check": {"TTL": "1h", "Status": "passing"},
    })
}

/// Takes the name and the namespace of each route.
pub(super) fn put_routes(
    leader: &Server,
    routes: impl Iterator<Item = (String, String)>,
) -> Result<(), String> {
    let put: Vec<_> =
        routes.map(|(name, ns)| json!({"kind": "route", "name": name, "spec": {"namespace": ns}})).collect();
    leader.call("POST", "/api/resource/batch", &json!({"put": put, "create_namespaces": true})).map(drop)
}

/// Calls `write` with each number below `count`, concurrently.
pub(super) fn for_each(
    count: usize,
    write: impl Fn(usize) -> Result<(), String> + Sync,
) -> Result<(), String> {
    std::thread::scope(|scope| {
        let write = &write;
        let spawn = |first| scope.spawn(move || (first..count).step_by(WRITERS).try_for_each(write));
        let writers: Vec<_> = (0..WRITERS).map(spawn).collect();
        writers.into_iter().try_for_each(|writer| writer.join().map_err(|_| "a writer has panicked")?)
    })
}
