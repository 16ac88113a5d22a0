//! Traefik's HTTP provider: a weighted service for each namespace. Routers are left to the operator, because a service must not be
//! able to claim a host.

use axum::response::Response;
use kenger_api::adapter::{Freshness, Principal, Request, Result};
use serde_json::{Map, Value, json};

use super::selected;
use crate::http;
use crate::instance::{Instance, instances};

pub(super) async fn serve(principal: &Principal, request: &Request) -> Result<Response> {
    let view = principal.read(Freshness::BestEffort).await?;
    let namespaces = selected(&view, request)?.into_iter().inspect(|it| principal.note_lookup(&it.name));
    let services: Map<_, _> =
        namespaces.map(|it| (it.name.to_string(), service(&instances(&view, it)))).collect();

    // Traefik rejects an empty map of services.
    Ok(http::json(&if services.is_empty() { json!({}) } else { json!({"http": {"services": services}}) }))
}

fn service(instances: &[Instance<'_>]) -> Value {
    let server = |Instance { node, weight, .. }: &Instance<'_>| json!({"url": format!("http://{}", node.host.authority(node.port)), "weight": weight});
    let servers: Vec<_> = instances.iter().filter(|instance| instance.takes_traffic()).map(server).collect();
    json!({"loadBalancer": {"servers": servers, "passHostHeader": true}})
}
