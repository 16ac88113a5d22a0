//! Times the members' review of changes, and the account of a rollout.

use serde_json::{Value, json};

use super::cost::{Cost, time_process};
use super::store::{NODE_PORT, Store, host, native_node};
use crate::Plan;

const HOSTS_PER_SERVICE: usize = 2;
const SERVICES_PER_RESTRICTED_PATH: usize = 20;
const ROUTES_PER_BATCH: usize = 500;

pub(super) fn measure(store: &Store<'_>, plan: &Plan) -> Result<Vec<Cost>, String> {
    let size = format!("{} routes and {} nodes", store.services, store.nodes());
    let cost = |what, size: &str, method, path, body: Value| {
        let request = |_| store.leader.call(method, path, &body).map(drop);
        Ok::<_, String>(Cost::new(what, size, time_process(store.leader_pid, plan, request)?))
    };
    let review = |what, size: &str, path, mut body: Value| {
        body["dry_run"] = json!(true);
        body["confirm"] = json!(["all"]);
        cost(what, size, "POST", path, body)
    };
    let put = |route| json!({"put": [route]});

    let restriction = put(restricted("s0.example.com/admin", "s0"));
    let weight = json!({"ns": "s0", "host": host(0), "port": NODE_PORT, "weight": 0});
    let mut costs = vec![
        review("review of a restricted route", &size, "/api/resource/batch", restriction)?,
        review("review of a weight", &size, "/api/upstream/node/weight", weight)?,
    ];

    start_rollout(store)?;
    costs.push(cost("account of a rollout", &size, "GET", "/api/upstream/rollout/list", Value::Null)?);

    let size = add_tenants(store)?;
    let restriction = put(restricted("*.tenants.example.com/new", "tenants"));
    costs.push(review("review of a restricted wildcard", &size, "/api/resource/batch", restriction)?);
    Ok(costs)
}

fn restricted(name: &str, ns: &str) -> Value {
    json!({"kind": "route", "name": name, "spec": {"namespace": ns, "allow_from": ["127.0.0.0/8"]}})
}

fn start_rollout(store: &Store<'_>) -> Result<(), String> {
    for (node, version) in ["v1", "v2"].into_iter().enumerate() {
        let mut body = native_node("canary", node);
        body["metadata"] = json!({"version": version});
        store.leader.call("POST", "/api/upstream/node/register", &body)?;
    }
    let rollout = json!({"ns": "canary", "from": "v1", "to": "v2", "manual": true});
    store.leader.call("POST", "/api/upstream/rollout/start", &rollout).map(drop)
}

/// Adds hosts below a wildcard that has restricted paths. Returns their numbers in words.
fn add_tenants(store: &Store<'_>) -> Result<String, String> {
    let hosts = HOSTS_PER_SERVICE * store.services;
    let paths = store.services.div_ceil(SERVICES_PER_RESTRICTED_PATH);

    let open = |name: String| json!({"kind": "route", "name": name, "spec": {"namespace": "tenants"}});
    let mut routes = vec![open("*.tenants.example.com".to_owned())];
    routes.extend((0..paths).map(|n| restricted(&format!("*.tenants.example.com/p{n}"), "tenants")));
    routes.extend((0..hosts).map(|n| open(format!("t{n}.tenants.example.com"))));

    for put in routes.chunks(ROUTES_PER_BATCH) {
        let batch = json!({"put": put, "create_namespaces": true, "confirm": ["all"]});
        store.leader.call("POST", "/api/resource/batch", &batch)?;
    }
    Ok(format!("{hosts} hosts and {paths} restricted paths"))
}
