//! Envoy's endpoint discovery (EDS) over REST.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use kenger_api::adapter::{Freshness, Principal, Request, Result, View};
use kenger_types::limits::FILTER_MAX_NAMESPACES;
use kenger_types::{ApiError, NamespaceName};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::instance::{Instance, instances};
use crate::{http, names};

const TYPE_URL: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

/// The rest, mostly a list of Envoy's extensions, is skipped.
#[derive(Default, Deserialize)]
#[serde(default)]
struct DiscoveryRequest {
    #[serde(alias = "versionInfo")]
    version_info: String,
    #[serde(alias = "resourceNames")]
    resource_names: BTreeSet<NamespaceName>,
}

pub(super) async fn serve(principal: &Principal, request: &Request) -> Result<Response> {
    let DiscoveryRequest { version_info, resource_names } =
        serde_json::from_slice(&request.body).map_err(|error| ApiError::invalid("", error))?;
    if resource_names.len() > FILTER_MAX_NAMESPACES {
        return Err(ApiError::invalid(
            "resource_names",
            format!("has more than {FILTER_MAX_NAMESPACES} names"),
        ));
    }

    let view = principal.read(Freshness::BestEffort).await?;
    resource_names.iter().for_each(|name| principal.note_lookup(name));
    let resources = resource_names.iter().map(|name| assignment(&view, name)).collect::<Result<Value>>()?;
    // Not the revision, which changes with every other namespace.
    let version = names::hash(resources.to_string());
    if version == version_info {
        return Ok(StatusCode::NOT_MODIFIED.into_response());
    }
    Ok(http::json(&json!({"version_info": version, "type_url": TYPE_URL, "resources": resources})))
}

fn assignment(view: &View, name: &NamespaceName) -> Result<Value> {
    let instances = view.namespace(name)?.map(|namespace| instances(view, namespace)).unwrap_or_default();
    // Envoy rejects the whole response for a weight of 0, or a host name.
    let endpoint = |Instance { node, weight, .. }: &Instance<'_>| {
        let address = json!({"socket_address": {"address": node.host.address()?, "port_value": node.port}});
        Some(json!({"endpoint": {"address": address}, "load_balancing_weight": weight}))
    };
    let endpoints: Vec<_> =
        instances.iter().filter(|instance| instance.takes_traffic()).filter_map(endpoint).collect();
    Ok(json!({"@type": TYPE_URL, "cluster_name": name, "endpoints": [{"lb_endpoints": endpoints}]}))
}
