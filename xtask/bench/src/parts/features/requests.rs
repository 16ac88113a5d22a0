//! Times single requests to the leader: Kenger's API, and those of Consul, Nacos and Prometheus.

use serde_json::{Value, json};

use super::cost::{Cost, time_process};
use super::store::{NODE_PORT, Store, consul_node, host, native_node};
use crate::Plan;
use crate::http::{CALL_TIMEOUT, Server};
use crate::parts::discovery::grpc_address;
use crate::parts::discovery::nacos::BlockingClient;

/// The name, the path, and a string that the response must have, or [`NOT_FOUND`].
type Read = (&'static str, &'static str, &'static str);

/// Stands for an empty response with status 404.
const NOT_FOUND: &str = "";

const READS: &[Read] = &[
    ("nodes of a service", "/api/upstream/node/list?ns=s0", "127.1.0.1"),
    ("sync of a service", "/api/upstream/sync?ns=s0", "127.1.0.1"),
    ("keys with a prefix", "/api/config/list?prefix=consul/s0/", "s0/k0"),
    ("search for a key", "/api/config/search?key=consul/s0/k0", "s0/k0"),
    ("a page of the audit log", "/api/audit/list?limit=10", "entries"),
    ("the history of a key", "/api/audit/list?limit=10&key=consul/s0/k0", "entries"),
    ("problems", "/api/cluster/problems", "data"),
    ("metrics", "/metrics", "kenger_"),
    ("all nodes", "/api/upstream/node/list", "127.1.0.1"),
    ("all namespaces", "/api/upstream/namespace/list", "s0"),
    ("all routes", "/api/resource/list?kind=route", "s0.example.com"),
    ("Prometheus, all targets", "/compat/prometheus/sd", "127.1.0.1"),
    ("Nacos by HTTP, instances of a service", "/nacos/v1/ns/instance/list?serviceName=s0", "127.1.0.1"),
];

/// Consul gets these, too.
const CONSUL_READS: &[Read] = &[
    ("Consul, health of a service", "/v1/health/service/s0", "127.1.0.1"),
    ("Consul, critical checks", "/v1/health/state/critical", "[]"),
    ("Consul, health of a node", "/v1/health/node/127.1.0.1", "passing"),
    ("Consul, services of a node", "/v1/catalog/node/127.1.0.1", "s0"),
    ("Consul, keys with a prefix", "/v1/kv/s0/?recurse", "s0/k0"),
    ("Consul, keys with an empty prefix", "/v1/kv/none/?recurse", NOT_FOUND),
    ("Consul, all services", "/v1/catalog/services", "s0"),
];

pub(super) fn measure(store: &Store<'_>, plan: &Plan) -> Result<Vec<Cost>, String> {
    let size = format!("{} services, {} nodes and {} keys", store.services, store.nodes(), store.keys());
    let mut costs = Vec::new();

    for read in READS {
        costs.push(Cost::new(read.0, &size, time_read(&store.leader, store.leader_pid, read, plan)?));
    }
    for read in CONSUL_READS {
        let mut cost = Cost::new(read.0, &size, time_read(&store.leader, store.leader_pid, read, plan)?);
        if let Some(consul) = &store.consul {
            cost.peer = Some(("Consul", time_read(&consul.api, consul.pid(), read, plan)?));
        }
        costs.push(cost);
    }

    for (what, cpu_us) in [writes(store, plan)?, nacos_calls(store, plan)?].concat() {
        costs.push(Cost::new(what, &size, cpu_us));
    }
    Ok(costs)
}

fn time_read(server: &Server, pid: u32, (_, path, expected): &Read, plan: &Plan) -> Result<f64, String> {
    let status = if *expected == NOT_FOUND { 404 } else { 200 };
    time_process(pid, plan, |_| match server.get(path, CALL_TIMEOUT) {
        Ok(response) if response.status == status && response.body.contains(expected) => Ok(()),
        Ok(response) => Err(format!("{path}: unexpected response {} {}", response.status, response.body)),
        Err(error) => Err(format!("{path}: {error}")),
    })
}

/// No peer is timed: Consul's development mode neither syncs nor replicates, and the part `writes` has etcd.
fn writes(store: &Store<'_>, plan: &Plan) -> Result<Vec<(&'static str, f64)>, String> {
    let time = |server: &Server, method, path, body: &dyn Fn(usize) -> Value| {
        time_process(store.leader_pid, plan, |n| server.call(method, path, &body(n)).map(drop))
    };
    let post = |path, body: &dyn Fn(usize) -> Value| time(&store.leader, "POST", path, body);
    let put = |path, body: &dyn Fn(usize) -> Value| time(&store.leader, "PUT", path, body);

    let weight = |n| json!({"ns": "s0", "host": host(0), "port": NODE_PORT, "weight": 1 + n % 2});
    let heartbeat = |_| json!({"ns": "s0", "host": host(0), "port": NODE_PORT});
    let value = |n: usize| json!({"key": "consul/s0/k0", "value": n.to_string()});
    let secret = |n: usize| json!({"put": [{"key": "password", "value": n.to_string(), "value_type": "str", "secret": true}]});
    let pause =
        |n| json!({"ns": "s1", "pause": {"version": "v2", "cause": {"failure": format!("exit {n}")}}});
    let route = |n| {
        let spec = json!({"redirect": format!("https://s0.example.com/{n}")});
        json!({"put": [{"kind": "route", "name": "moved.example.com", "spec": spec}]})
    };

    let rights = json!({"role": "read", "namespaces": ["s0"], "write_config": ["consul/s0/"]});
    let created = store.leader.call("POST", "/api/token/create", &json!({"name": "s0", "rights": rights}))?;
    let token = created.json()["data"]["token"].as_str().map(str::to_owned);
    let with_grant = Server { address: store.leader.address, token };

    Ok(vec![
        ("a new node", post("/api/upstream/node/register", &|n| native_node(&format!("a{}", n / 10), n))?),
        (
            "Consul, a new node",
            put("/v1/agent/service/register", &|n| consul_node(&format!("b{}", n / 10), n))?,
        ),
        ("a weight", post("/api/upstream/node/weight", &weight)?),
        ("a heartbeat", post("/api/upstream/heartbeat", &heartbeat)?),
        ("Consul, a heartbeat", put("/v1/agent/check/pass/service:s0-0", &|_| Value::Null)?),
        ("a route", post("/api/resource/batch", &route)?),
        ("a key", post("/api/config/update", &value)?),
        ("a key, with a token for its prefix", time(&with_grant, "POST", "/api/config/update", &value)?),
        ("a secret", post("/api/config/batch", &secret)?),
        ("a paused deployment", post("/api/inventory/pause", &pause)?),
        ("Consul, a key", put("/v1/kv/s0/k1", &|n| json!(n))?),
    ])
}

fn nacos_calls(store: &Store<'_>, plan: &Plan) -> Result<Vec<(&'static str, f64)>, String> {
    let client = BlockingClient::connect(grpc_address(store.leader.address))?;
    let time = |kind, body: &dyn Fn(usize) -> Value| {
        time_process(store.leader_pid, plan, |n| client.call(kind, body(n)))
    };

    let instance = |n| {
        let instance = json!({"ip": host(n), "port": NODE_PORT});
        json!({"serviceName": format!("c{}", n / 10), "type": "registerInstance", "instance": instance})
    };
    let config = |n: usize| json!({"dataId": "app", "group": "DEFAULT_GROUP", "content": n.to_string()});

    Ok(vec![
        (
            "Nacos by gRPC, instances of a service",
            time("ServiceQueryRequest", &|_| json!({"serviceName": "s0"}))?,
        ),
        ("Nacos by gRPC, a new node", time("InstanceRequest", &instance)?),
        ("Nacos by gRPC, publishing", time("ConfigPublishRequest", &config)?),
        ("Nacos by gRPC, a configuration", time("ConfigQueryRequest", &config)?),
    ])
}
