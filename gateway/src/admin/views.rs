//! Builds the bodies of `/nodes`, `/health`, `/config` and `/routes`. The first three keep the fields of the original Kenger
//! (`docs/from-nginx.md`) and add new ones.

use std::time::Duration;

use kenger_types::{NamespaceName, Timestamp};
use serde_json::{Map, Value, json};

use super::state::Admin;
use crate::config::{HealthConfig, ListenerConfig};
use crate::routing::{NamedRoute, NodeHealth, SharedTable};

/// Returns the nodes of a namespace as a list, or the nodes of all namespaces as a map.
pub(super) fn nodes(admin: &Admin, namespace: Option<&NamespaceName>) -> Value {
    let router = &admin.sources.router;
    match namespace {
        Some(name) => list(&router.node_healths(name).unwrap_or_default()),
        None => {
            let all = router.all_node_healths();
            all.iter().map(|(name, nodes)| (name.to_string(), list(nodes))).collect()
        }
    }
}

/// Returns the health of a namespace. Without a name, the same as `/nodes`, as in the original Kenger.
pub(super) fn health(admin: &Admin, namespace: Option<&NamespaceName>) -> Value {
    let Some(name) = namespace else { return nodes(admin, None) };
    let nodes = admin.sources.router.node_healths(name).unwrap_or_default();
    let healthy = nodes.iter().filter(|health| health.is_healthy).count();
    let feed = admin.sources.feed.report();
    let mut body = json!({
        "namespace": name,
        "total": nodes.len(),
        "healthy": healthy,
        "unhealthy": nodes.len() - healthy,
        "nodes": nodes.iter().map(|health| with_details(health, json!({
            "address": health.node.host.authority(health.node.port),
            "weight": health.node.weight,
            "healthy": health.is_healthy,
            "health_path": health.health_path,
        }))).collect::<Vec<_>>(),
        "stale": feed.is_stale(),
        "age_ms": feed.age.map(milliseconds),
    });
    if let Some(error) = feed.last_error {
        body["registry_error"] = error.into();
    }
    body
}

fn with_details(health: &NodeHealth, mut node: Value) -> Value {
    if let Some(reason) = &health.reason {
        node["reason"] = reason.as_str().into();
    }
    if health.is_ejected {
        node["ejected"] = true.into();
    }
    if let Some(status) = health.check_status {
        node["check_status"] = status.into();
    }
    if let Some(check) = &health.ineffective_check {
        node["warning"] = check.to_string().into();
    }
    if !health.addresses.is_empty() {
        let address = |health: &NodeHealth| {
            with_details(health, json!({"ip": health.ip, "healthy": health.is_healthy}))
        };
        node["addresses"] = health.addresses.iter().map(address).collect();
    }
    node
}

/// Returns the routes in effect, or only those to one namespace.
pub(super) fn routes(admin: &Admin, namespace: Option<&NamespaceName>) -> Value {
    let Some(routes) = admin.sources.router.routes().and_then(|current| current.routes.load_full()) else {
        return json!([]);
    };
    let view = |NamedRoute { name, spec, error, .. }: &NamedRoute| {
        let mut view = json!({ "name": **name, "spec": spec });
        // This API needs no token, and a header may be a credential for the node.
        for secrets in ["/spec/request_headers/set", "/spec/passwords"] {
            if let Some(Value::Object(secrets)) = view.pointer_mut(secrets) {
                secrets.values_mut().for_each(|value| *value = "(hidden)".into());
            }
        }
        if spec.namespace.is_some() && spec.is_withheld() {
            view["error"] = "the gateway's token does not get its password hashes or request headers".into();
        } else if spec.namespace.is_some() {
            view["routable_nodes"] = routes.nodes(spec).load().endpoints().count().into();
        } else if spec.redirect.is_none() {
            view["error"] =
                error.as_deref().unwrap_or("the gateway's token may not read its namespace").into();
        }
        view
    };

    let all = routes.resolver.table().iter().map(|(_, (_, route))| &**route);
    all.filter(|route| namespace.is_none() || route.spec.namespace.as_ref() == namespace).map(view).collect()
}

/// Returns the configuration, and the state of the connection to the registry.
pub(super) fn config(admin: &Admin) -> Value {
    let (config, feed) = (&admin.config, admin.sources.feed.report());
    let position = admin.sources.router.position();
    let mut body = Map::new();
    let mut set = |key: &str, value: Value| body.insert(key.to_owned(), value);
    set("registry_url", json!(config.registry.endpoints.first()));
    set("token_set", json!(config.registry.credentials.has_token()));
    // The original Kenger polled the registry at this interval. This gateway does not poll.
    set("sync_interval", json!(0));
    set("endpoints", json!(config.registry.endpoints));
    set("listeners", admin.sources.listeners.iter().map(listener).collect());
    set("group", json!(config.has_routes().then_some(&config.group)));
    set("cluster_id", json!(position.map(|(cluster_id, _)| cluster_id)));
    set("revision", json!(position.map(|(_, revision)| revision)));
    set("connected", json!(feed.member.is_some()));
    set("connected_to", json!(feed.member));
    set("from_leader", json!(feed.is_leader));
    set("stale", json!(feed.is_stale()));
    set("from_cache", json!(feed.from_cache));
    set("age_ms", json!(feed.age.map(milliseconds)));
    set("last_error", json!(feed.last_error));
    set("workers", json!(config.workers));
    set("health_checks", health_checks(&config.health));
    set("namespaces", namespace_settings(admin));
    Value::Object(body)
}

pub(super) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn listener(config: &ListenerConfig) -> Value {
    json!({
        "address": config.address,
        "namespace": config.kind.namespace(),
        "kind": config.kind.setting(),
        "proxy_protocol": config.proxy_protocol,
    })
}

/// Returns the settings in effect for each namespace: the gateway's, with the policy applied.
fn namespace_settings(admin: &Admin) -> Value {
    let router = &admin.sources.router;
    let settings = |(name, table): (NamespaceName, SharedTable)| {
        let held_requests = table.hold_queue.waiting();
        let table = table.load();
        let timeouts = admin.config.proxy.timeouts(table.policy.timeouts);
        let settings = json!({
            "health_checks": health_checks(&admin.config.health.with_policy(&table.policy.health)),
            "protocol": table.policy.upstream.protocol,
            "balance": table.policy.balance,
            "connect_timeout_ms": milliseconds(timeouts.connect),
            "response_timeout_ms": milliseconds(timeouts.response),
            "tunnel_idle_timeout_ms": milliseconds(timeouts.tunnel_idle),
            "hold_timeout_ms": table.policy.timeouts.hold.map(|timeout| milliseconds(timeout.get())),
            "held_requests": held_requests,
        });
        (name.to_string(), settings)
    };
    router.tables(|_| true).into_iter().map(settings).collect()
}

fn health_checks(health: &HealthConfig) -> Value {
    json!({
        "on": health.is_on,
        "interval_ms": milliseconds(health.interval),
        "timeout_ms": milliseconds(health.timeout),
        "expected_status": health.expected_status,
        "statuses": health.statuses,
        "host": health.host,
        "grpc": health.grpc,
        "panic_percent": health.panic_percent,
        "rise": health.rise,
        "fall": health.fall,
        "ejection_time_ms": milliseconds(health.ejection_time),
    })
}

fn list(nodes: &[NodeHealth]) -> Value {
    nodes.iter().map(one).collect()
}

fn one(health: &NodeHealth) -> Value {
    let node = &health.node;
    let body = json!({
        "host": node.host,
        "port": node.port,
        "weight": node.weight,
        "health_path": health.health_path,
        "created_at": seconds(node.created_at),
        "updated_at": seconds(node.updated_at),
        "healthy": health.is_healthy,
    });
    with_details(health, body)
}

/// Returns seconds since 1970, as in the original Kenger.
fn seconds(time: Timestamp) -> u64 {
    time.unix_ms() / 1_000
}
