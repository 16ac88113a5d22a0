//! The health and catalog endpoints, with blocking queries.
//!
//! Lists of instances omit what an operator has taken out, because some clients ignore checks. Lists of checks keep it: a service
//! that misses itself there may register again, which would end its draining.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use kenger_api::adapter::{Result, View};
use kenger_cluster::read_pool;
use kenger_cluster::state::NamespaceRecord;
use kenger_types::NamespaceName;
use serde_json::{Map, Value, json};

use super::Call;
use super::definition::status;
use super::entry::{Entry, PASSING, machine};
use super::query::{Query, Scope, with_index};
use crate::instance::instances;
use crate::{http, names};

pub(super) async fn health(call: &Call<'_>, name: &str) -> Result<Response> {
    let only_passing = call.params.flag("passing")?;
    of_service(call, name, |entry| {
        let checks = entry.checks();
        let is_wanted = !only_passing || checks.iter().all(|check| check["Status"] == PASSING);
        let is_listed = is_wanted && !entry.instance.is_taken_out();
        is_listed.then(|| json!({"Node": entry.node(), "Service": entry.service(), "Checks": checks}))
    })
    .await
}

pub(super) async fn checks(call: &Call<'_>, name: &str) -> Result<Response> {
    of_service(call, name, |entry| entry.checks()).await
}

pub(super) async fn service(call: &Call<'_>, name: &str) -> Result<Response> {
    of_service(call, name, |entry| (!entry.instance.is_taken_out()).then(|| entry.catalog_service())).await
}

pub(super) async fn checks_in_state(call: &Call<'_>, state: &str) -> Result<Response> {
    if state != "any" {
        status(state)?;
    }
    blocking(call, None, |view| {
        let checks = view
            .namespaces()
            .flat_map(|namespace| entries(call, view, namespace))
            .flat_map(|entry| entry.checks());
        call.filter.select(checks.filter(|check| state == "any" || check["Status"] == state))
    })
    .await
}

/// Lists the namespaces that have nodes, with their tags.
pub(super) async fn services(call: &Call<'_>) -> Result<Response> {
    blocking(call, None, |view| {
        if call.params.get("filter").is_some() {
            return filtered_services(call, view);
        }

        let mut services = call.index.services();
        let entry = |namespace: &NamespaceRecord| {
            let (name, tags) = services.remove(&namespace.name).unwrap_or_default();
            // An operator may have renamed the namespace.
            let is_current = names::namespace("", &[&name]).is_ok_and(|ns| ns == namespace.name);
            (if is_current { name } else { namespace.name.to_string() }, json!(tags))
        };
        let listed = view.namespaces().filter(|namespace| view.nodes(namespace).next().is_some());
        Ok(listed.map(entry).collect::<Map<_, _>>().into())
    })
    .await
}

fn filtered_services(call: &Call<'_>, view: &View) -> Result<Value> {
    let mut services = BTreeMap::<_, BTreeSet<_>>::new();
    for entry in view.namespaces().flat_map(|namespace| entries(call, view, namespace)) {
        if call.filter.accepts(&entry.catalog_service())? {
            services.entry(entry.name().to_owned()).or_default().extend(entry.tags().iter().cloned());
        }
    }
    Ok(json!(services))
}

/// Lists the hosts that have a service.
pub(super) async fn machines(call: &Call<'_>) -> Result<Response> {
    blocking(call, None, |view| {
        let nodes = view.namespaces().flat_map(|namespace| view.nodes(namespace));
        let hosts: BTreeSet<_> = nodes.map(|node| &node.host).collect();
        call.filter.select(hosts.into_iter().map(|host| machine(host, call.datacenter())))
    })
    .await
}

pub(super) fn entries<'a>(call: &'a Call<'_>, view: &'a View, namespace: &NamespaceRecord) -> Vec<Entry<'a>> {
    instances(view, namespace)
        .into_iter()
        .map(|instance| Entry { instance, datacenter: call.datacenter() })
        .collect()
}

/// Renders the nodes of a service that have all requested tags.
async fn of_service<I: IntoIterator<Item = Value>>(
    call: &Call<'_>,
    name: &str,
    render: impl Fn(&Entry<'_>) -> I,
) -> Result<Response> {
    let ns = in_any_case(call, names::namespace("service", &[name])?).await;
    let has_tags = |entry: &&Entry<'_>| {
        call.params.all("tag").all(|tag| entry.tags().iter().any(|own| own.eq_ignore_ascii_case(tag)))
    };
    blocking(call, Some(&ns), |view| {
        let entries =
            view.namespace(&ns)?.map(|namespace| entries(call, view, namespace)).unwrap_or_default();
        call.filter.select(entries.iter().filter(has_tags).flat_map(&render))
    })
    .await
}

/// Consul ignores the case of a name. An exact match wins.
pub(super) async fn in_any_case(call: &Call<'_>, ns: NamespaceName) -> NamespaceName {
    let view = call.principal.peek().filter(|view| !matches!(view.namespace(&ns), Ok(Some(_))));
    if view.is_some() {
        read_pool::enter().await;
    }

    let mut names = view.iter().flat_map(View::namespaces).map(|namespace| &namespace.name);
    names.find(|name| name.as_str().eq_ignore_ascii_case(ns.as_str())).cloned().unwrap_or(ns)
}

/// With `index`, first waits for a later change of the namespace, or of any.
async fn blocking(
    call: &Call<'_>,
    ns: Option<&NamespaceName>,
    render: impl Fn(&View) -> Result<Value>,
) -> Result<Response> {
    let query = Query::of(call)?;
    // A filter multiplies the work for each node.
    let view = match ns.filter(|_| !call.params.has("filter")) {
        Some(ns) => query.read_namespace(ns).await?,
        None => query.read().await?,
    };
    let render = |view: &View| Ok(render(view)?.to_string());
    let (index, body) = query.block_and_render(call, view, Scope::Nodes(ns), render).await?;
    Ok(with_index(http::rendered_json(body), index, call.registry))
}
