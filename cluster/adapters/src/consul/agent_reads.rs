//! The agent endpoints that read.
//!
//! A gateway on the client's machine acts as that machine's agent. Any other address acts as one agent that all machines share,
//! whose list clients use for discovery.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use kenger_api::adapter::{Freshness, Result, View};
use kenger_types::{Host, NamespaceName};
use serde_json::{Value, json};

use super::Call;
use super::agent::unknown;
use super::catalog::{hosts, in_any_case, instances, servers};
use super::entry::{CRITICAL, Entry, MAINTENANCE, PASSING, WARNING, peer};
use super::index::Key;
use super::query::{Query, with_index};
use super::scope::Scope;
use crate::instance::Instance;
use crate::{http, names};

/// The release of Consul that the tests compare with. Clients choose features by it.
const VERSION: &str = "1.7.3";

pub(super) async fn describe(call: &Call<'_>) -> Result<Response> {
    let member = member(call, &servers(call, &call.principal.read(Freshness::Stale).await?), &call.agent);
    let config = json!({
        "Datacenter": call.datacenter, "NodeName": call.agent, "NodeID": "",
        "Server": member["Tags"]["role"] == "consul", "Version": VERSION, "Revision": "kenger",
    });
    Ok(http::json(&json!({
        "Config": config, "Member": member, "DebugConfig": {}, "Coord": {}, "Meta": {}, "xDS": {},
        "Stats": {"consul": {"leader_addr": peer(call.registry.leader())}},
    })))
}

/// Lists the machines of the catalog, and the client's.
pub(super) async fn members(call: &Call<'_>) -> Result<Response> {
    let view = Query::of(call)?.read().await?;
    let servers = servers(call, &view);
    let mut hosts = hosts(call, &view);
    hosts.insert(call.agent.clone());
    Ok(http::rendered_json(call.filter.select(hosts.iter().map(|host| member(call, &servers, host)))?.into()))
}

/// There is no gossip, but clients require its fields. They have Consul's defaults.
fn member(call: &Call<'_>, servers: &[Entry], host: &Host) -> Value {
    let role = if servers.iter().any(|server| server.host == *host) { "consul" } else { "node" };
    json!({
        "Name": host, "Addr": host, "Port": 8301, "Status": 1,
        "Tags": {"role": role, "dc": call.datacenter, "build": VERSION},
        "ProtocolMin": 1, "ProtocolMax": 5, "ProtocolCur": 2, "DelegateMin": 2, "DelegateMax": 5, "DelegateCur": 4,
    })
}

pub(super) async fn services(call: &Call<'_>) -> Result<Response> {
    by_id(call, "ID", |entry| is_listed(call, entry).then(|| entry.agent_service())).await
}

pub(super) async fn checks(call: &Call<'_>) -> Result<Response> {
    by_id(call, "CheckID", |entry| entry.checks.clone()).await
}

/// With `hash`, waits until the service has another one.
pub(super) async fn service(call: &Call<'_>, id: &str) -> Result<Response> {
    let query = Query::of(call)?;
    let mut view = query.read().await?;
    if let Some(hash) = call.params.get("hash") {
        let ns = find(call, &view, id)?.address.map(|address| address.ns);
        let is_known = |view: &View| {
            find(call, view, id).is_ok_and(|entry| entry.agent_service()["ContentHash"] == hash)
        };
        view = query.block_while(view, Scope::Nodes(ns.as_ref()), is_known).await?;
    }

    let service = find(call, &view, id)?.agent_service();
    let hash = [("x-consul-contenthash", service["ContentHash"].as_str().unwrap_or_default())];
    Ok(with_index((hash, http::json(&service)).into_response(), view.revision(), call.registry))
}

pub(super) async fn health_by_id(call: &Call<'_>, id: &str) -> Result<Response> {
    let view = Query::of(call)?.read().await?;
    let entry = find(call, &view, id)?;
    Ok(health_response(call, worst(&entry.checks), &health(&entry)))
}

pub(super) async fn health_by_name(call: &Call<'_>, name: &str) -> Result<Response> {
    let view = Query::of(call)?.read().await?;
    let ns = in_any_case(call, names::namespace("service", &[name])?).await;
    // A name that the token may not read is an error, not an empty list.
    view.namespace(&ns)?;

    let entries: Vec<_> =
        of_agent(call, &view, |name| *name == ns).filter(|entry| is_listed(call, entry)).collect();
    let checks: Vec<_> = entries.iter().flat_map(|entry| entry.checks.clone()).collect();
    let status = if entries.is_empty() { (StatusCode::NOT_FOUND, "no such service") } else { worst(&checks) };
    Ok(health_response(call, status, &entries.iter().map(health).collect()))
}

fn health(entry: &Entry) -> Value {
    let checks = &entry.checks;
    json!({"AggregatedStatus": worst(checks).1, "Service": entry.agent_service(), "Checks": checks})
}

fn health_response(call: &Call<'_>, (code, status): (StatusCode, &str), body: &Value) -> Response {
    let body = if call.params.get("format") == Some("text") { http::text(status) } else { http::json(body) };
    (code, [("x-consul-reason", status)], body).into_response()
}

fn worst(checks: &[Value]) -> (StatusCode, &'static str) {
    let has = |field: &str, value: &str| checks.iter().any(|check| check[field] == value);
    match () {
        () if has("Type", MAINTENANCE) => (StatusCode::SERVICE_UNAVAILABLE, MAINTENANCE),
        () if has("Status", CRITICAL) => (StatusCode::SERVICE_UNAVAILABLE, CRITICAL),
        () if has("Status", WARNING) => (StatusCode::TOO_MANY_REQUESTS, WARNING),
        () => (StatusCode::OK, PASSING),
    }
}

/// Machines may use the same id. Then all keys but the first also have the node's address.
async fn by_id<I: IntoIterator<Item = Value>>(
    call: &Call<'_>,
    id_field: &str,
    render: impl Fn(&Entry) -> I,
) -> Result<Response> {
    let view = Query::of(call)?.read().await?;
    let own = call.is_local_agent.then(|| call.index.namespaces_of(&call.agent));

    // As one tree, 10,000 nodes would take 50 MB.
    let mut items = BTreeMap::new();
    for entry in of_agent(call, &view, |ns| own.as_ref().is_none_or(|own| own.contains(ns))) {
        for item in render(&entry) {
            let mut key = item[id_field].as_str().unwrap_or_default().to_owned();
            if let Some(address) = entry.address.as_ref().filter(|_| items.contains_key(&key)) {
                key = format!("{key}@{address}");
            }
            items.extend(call.filter.accepts(&item)?.then(|| (key, item.to_string())));
        }
    }

    let fields: Vec<_> =
        items.into_iter().map(|(key, item)| format!("{}:{item}", Value::from(key))).collect();
    Ok(http::rendered_json(format!("{{{}}}", fields.join(",")).into()))
}

fn find(call: &Call<'_>, view: &View, id: &str) -> Result<Entry> {
    let key = Key::Service(id.to_owned());
    let indexed = call.index.namespaces_with(&key);
    // The id of a node from another protocol begins with its namespace.
    let mut candidates = of_agent(call, view, |ns| indexed.contains(ns) || id.starts_with(ns.as_str()));
    candidates.find(|entry| entry.text("ID") == id).ok_or_else(|| unknown(&key))
}

/// Returns the agent's nodes in some namespaces. Those that the client's machine has registered come first.
fn of_agent(
    call: &Call<'_>,
    view: &View,
    is_wanted: impl Fn(&NamespaceName) -> bool,
) -> impl Iterator<Item = Entry> {
    let is_own = |instance: &Instance<'_>| {
        instance.data.consul.as_ref().is_some_and(|origin| origin.agent == call.agent)
    };
    let namespaces = view.namespaces().filter(|namespace| is_wanted(&namespace.name));
    let (mut nodes, others): (Vec<_>, _) =
        namespaces.flat_map(|namespace| instances(view, namespace)).partition(is_own);
    if !call.is_local_agent {
        nodes.extend(others);
    }
    nodes.into_iter().map(|instance| Entry::new(&instance, call.datacenter))
}

fn is_listed(call: &Call<'_>, entry: &Entry) -> bool {
    call.is_local_agent || !entry.is_taken_out
}
