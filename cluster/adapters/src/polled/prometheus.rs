//! Prometheus's HTTP service discovery: the nodes of services, and Kenger's own processes.

use std::collections::BTreeMap;

use axum::response::Response;
use kenger_api::adapter::{Freshness, Principal, Request, Result, View};
use serde_json::{Value, json};

use super::selected;
use crate::http;
use crate::instance::{Instance, instances};

pub(super) const PATH: &str = "/compat/prometheus/";
/// Metadata keys that tell Prometheus how to scrape a node, and their labels.
const SCRAPE_KEYS: [(&str, &str); 2] =
    [("metrics_path", "__metrics_path__"), ("metrics_scheme", "__scheme__")];
/// The metadata key for a port other than the node's.
const PORT_KEY: &str = "metrics_port";

pub(super) async fn serve(principal: &Principal, request: &Request) -> Result<Response> {
    let groups = match request.head.uri.path().strip_prefix(PATH) {
        Some("sd") => return nodes(principal, request).await,
        Some("members") => members(principal).await?,
        Some("gateways") => gateways(principal).await?,
        _ => return Err(http::unsupported_endpoint(&request.head)),
    };
    Ok(http::json(&groups.into()))
}

/// Includes offline nodes: a target that disappears when it breaks raises no alert.
async fn nodes(principal: &Principal, request: &Request) -> Result<Response> {
    let render = |view: &View| {
        let all = selected(view, request)?.into_iter().flat_map(|namespace| instances(view, namespace));
        Ok(http::json_list(all.map(|instance| target(&instance))))
    };
    let view = principal.read(Freshness::BestEffort).await?;
    let query = format!("prometheus {:?}", request.head.uri.query());
    Ok(http::rendered_json(principal.render_once(view, query, render).await?.body))
}

fn target(Instance { node, data, weight, .. }: &Instance<'_>) -> Value {
    let mut labels = BTreeMap::new();
    let mut add = |name: &str, value: String| labels.insert(format!("__meta_kenger_{name}"), value);
    add("ns", node.ns.to_string());
    add("status", node.status.to_string());
    add("weight", weight.to_string());
    add("zone", node.zone.as_ref().map(ToString::to_string).unwrap_or_default());
    if let Some(consul) = &data.consul {
        add("tags", format!(",{},", consul.tags.join(",")));
    }
    for (key, value) in node.metadata.iter() {
        add(
            &format!("metadata_{}", key.replace(|char: char| !char.is_ascii_alphanumeric(), "_")),
            value.to_owned(),
        );
    }

    for (key, label) in SCRAPE_KEYS {
        labels.extend(node.metadata.get(key).map(|value| (label.to_owned(), value.to_owned())));
    }
    let port = node.metadata.get(PORT_KEY).and_then(|port| port.parse().ok()).unwrap_or(node.port);
    json!({"targets": [node.host.authority(port)], "labels": labels})
}

async fn members(principal: &Principal) -> Result<Vec<Value>> {
    // Fails on a member that does not know the others yet.
    principal.read(Freshness::BestEffort).await?;
    let members = principal.members().into_iter();
    Ok(members
        .map(|it| json!({"targets": [it.api], "labels": {"__meta_kenger_member": it.id.to_string()}}))
        .collect())
}

async fn gateways(principal: &Principal) -> Result<Vec<Value>> {
    let gateways = principal.gateways().await?;
    // During a graceful reload, a gateway has two processes.
    let targets: BTreeMap<_, _> =
        gateways.iter().filter_map(|it| Some((it.diagnostics.admin?, &it.name))).collect();
    Ok(targets
        .iter()
        .map(|(admin, name)| json!({"targets": [admin], "labels": {"__meta_kenger_gateway": name}}))
        .collect())
}
