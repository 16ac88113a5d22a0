//! The health and catalog endpoints, with blocking queries.
//!
//! Lists of instances omit what an operator has taken out, because some clients ignore checks. Lists of checks keep it: a service
//! that misses itself there may register again, which would end its draining.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use kenger_api::adapter::{Result, View};
use kenger_cluster::read_pool;
use kenger_cluster::state::{NamespaceRecord, NodeRecord};
use kenger_types::{Host, NamespaceName, parse};
use serde_json::{Value, json};

use super::Call;
use super::definition::status;
use super::entry::{BUILT_IN, Entry, PASSING, SERVER_PORT, machine, may_fail, serf_health};
use super::query::{Query, with_index};
use super::scope::Scope;
use crate::instance::{Instance, keep_last_selected, with_portless};
use crate::{http, names};

pub(super) async fn health(call: &Call<'_>, name: &str) -> Result<Response> {
    let only_passing = call.params.flag("passing")?;
    of_service(
        call,
        name,
        only_passing || !call.is_scraper,
        |Entry { host, service, mut checks, is_taken_out, .. }| {
            // Last, because released versions have the service's own check first.
            checks.push(serf_health(&host));
            let is_listed =
                !is_taken_out && (!only_passing || checks.iter().all(|check| check["Status"] == PASSING));
            is_listed.then(
                || json!({"Node": machine(&host, call.datacenter), "Service": service, "Checks": checks}),
            )
        },
    )
    .await
}

pub(super) async fn checks(call: &Call<'_>, name: &str) -> Result<Response> {
    of_service(call, name, false, |entry| entry.checks).await
}

pub(super) async fn service(call: &Call<'_>, name: &str) -> Result<Response> {
    of_service(call, name, !call.is_scraper, |entry| {
        (!entry.is_taken_out).then(|| entry.catalog_service(call.datacenter))
    })
    .await
}

/// Lists the checks of one machine, or of all.
pub(super) async fn checks_in_state(call: &Call<'_>, state: &str, host: Option<&str>) -> Result<Response> {
    if !["any", "unknown"].contains(&state) {
        status(state)?;
    }
    let wants_passing = ["any", PASSING].contains(&state);
    blocking(call, None, |view| {
        let hosts = match host {
            _ if !wants_passing => BTreeSet::new(),
            Some(name) => find_host(call, view, name).into_iter().collect(),
            None => hosts(call, view),
        };
        let entries = selected(call, view, |namespace, node| {
            host.is_none_or(|host| node.host.as_str() == host) && (wants_passing || may_fail(namespace, node))
        });

        let checks = hosts.iter().map(serf_health).chain(entries.flat_map(|entry| entry.checks));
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
        let built_in = servers(call, view).pop().map(|_| (BUILT_IN.to_owned(), json!([])));
        Ok(listed.map(entry).chain(built_in).collect::<Value>().to_string())
    })
    .await
}

fn filtered_services(call: &Call<'_>, view: &View) -> Result<String> {
    let mut services = BTreeMap::<_, BTreeSet<_>>::new();
    for entry in selected(call, view, |_, _| true).chain(servers(call, view)) {
        if call.filter.accepts(&entry.catalog_service(call.datacenter))? {
            services
                .entry(entry.text("Service").to_owned())
                .or_default()
                .extend(entry.tags().map(String::from));
        }
    }
    Ok(json!(services).to_string())
}

pub(super) async fn machines(call: &Call<'_>) -> Result<Response> {
    let render = |host| machine(&host, call.datacenter);
    blocking(call, None, |view| call.filter.select(hosts(call, view).into_iter().map(render))).await
}

/// Describes a machine with its services, which are in a list or `by_id`.
pub(super) async fn machine_services(call: &Call<'_>, name: &str, by_id: bool) -> Result<Response> {
    blocking(call, None, |view| {
        let Some(host) = find_host(call, view, name) else {
            return Ok(if by_id { Value::Null } else { json!({"Node": null, "Services": null}) }.to_string());
        };
        let built_in = servers(call, view).into_iter().filter(|server| server.host == host);
        let entries = selected(call, view, |_, node| node.host == host).chain(built_in);

        let mut services = Vec::new();
        for entry in entries.filter(|entry| !entry.is_taken_out) {
            if call.filter.accepts(&entry.service)? {
                services.push((entry.text("ID").to_owned(), entry.service));
            }
        }
        let services = services.into_iter();
        let services: Value = if by_id { services.collect() } else { services.map(|(_, it)| it).collect() };
        Ok(json!({"Node": machine(&host, call.datacenter), "Services": services}).to_string())
    })
    .await
}

/// Returns one of [`hosts`].
fn find_host(call: &Call<'_>, view: &View, name: &str) -> Option<Host> {
    let mut nodes = view.namespaces().flat_map(|namespace| view.nodes(namespace));
    let server =
        || servers(call, view).into_iter().map(|server| server.host).find(|host| host.as_str() == name);
    nodes.find(|node| node.host.as_str() == name).map(|node| node.host.clone()).or_else(server)
}

/// Returns the hosts that have a service.
pub(super) fn hosts(call: &Call<'_>, view: &View) -> BTreeSet<Host> {
    let hosts = view.namespaces().flat_map(|namespace| view.nodes(namespace)).map(|node| node.host.clone());
    hosts.chain(servers(call, view).into_iter().map(|server| server.host)).collect()
}

/// Returns the members as the built-in service, unless a namespace has its name or the token may not read it.
pub(super) fn servers(call: &Call<'_>, view: &View) -> Vec<Entry> {
    let is_visible = BUILT_IN.parse().is_ok_and(|ns| matches!(view.namespace(&ns), Ok(None)));
    let members = call.principal.members().into_iter().filter(|_| is_visible);
    let hosts = members.filter_map(|member| Some(parse::split_host_port(&member.api).ok()?.0));
    hosts.map(|host| Entry::plain(&host, BUILT_IN, BUILT_IN, SERVER_PORT)).collect()
}

pub(super) fn instances<'a>(view: &'a View, namespace: &NamespaceRecord) -> Vec<Instance<'a>> {
    let mut all = with_portless(view, namespace);
    // Placeholder ports have no meaningful order.
    all.sort_by_cached_key(|one| {
        Some(one.data.consul.as_ref().filter(|origin| origin.lacks_port)?.id.clone())
    });
    all
}

/// Renders only the wanted nodes, and weighs only the namespaces that have one.
fn selected<'a>(
    call: &'a Call<'_>,
    view: &'a View,
    is_wanted: impl Fn(&NamespaceRecord, &NodeRecord) -> bool + Copy + 'a,
) -> impl Iterator<Item = Entry> + 'a {
    let datacenter = call.datacenter;
    let has_wanted = move |namespace: &&NamespaceRecord| {
        view.nodes(namespace).chain(view.expired_nodes(namespace)).any(|node| is_wanted(namespace, node))
    };
    let wanted = view.namespaces().filter(has_wanted).flat_map(move |namespace| {
        instances(view, namespace).into_iter().filter(move |instance| is_wanted(namespace, instance.node))
    });
    wanted.map(move |instance| Entry::new(&instance, datacenter))
}

/// Renders the nodes of a service that have all requested tags. With `is_lookup`, the client may call them.
async fn of_service<I: IntoIterator<Item = Value>>(
    call: &Call<'_>,
    name: &str,
    is_lookup: bool,
    render: impl Fn(Entry) -> I,
) -> Result<Response> {
    let ns = in_any_case(call, names::namespace("service", &[name])?).await;
    if is_lookup {
        call.principal.note_lookup(&ns);
    }

    let has_tags = |entry: &Entry| {
        call.params.all("tag").all(|tag| entry.tags().any(|own| own.eq_ignore_ascii_case(tag)))
    };
    blocking(call, Some(&ns), |view| {
        let (mut instances, built_in) = match view.namespace(&ns)? {
            Some(namespace) => (instances(view, namespace), Vec::new()),
            None if name == BUILT_IN => (Vec::new(), servers(call, view)),
            None => Default::default(),
        };
        if is_lookup {
            let is_accepted = |item: Value| call.filter.accepts(&item).unwrap_or_default();
            let is_selected = |instance: &Instance<'_>| {
                let entry = Entry::new(instance, call.datacenter);
                has_tags(&entry) && render(entry).into_iter().any(is_accepted)
            };
            let split = view.namespace(&ns)?.and_then(|namespace| namespace.split.as_deref());
            keep_last_selected(split, &mut instances, |_| (), is_selected);
        }

        let entries = instances.iter().map(|instance| Entry::new(instance, call.datacenter)).chain(built_in);
        call.filter.select(entries.filter(has_tags).flat_map(&render))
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
    render: impl Fn(&View) -> Result<String>,
) -> Result<Response> {
    let query = Query::of(call)?;
    // A filter multiplies the work for each node.
    let view = match ns.filter(|_| !call.params.has("filter")) {
        Some(ns) => query.read_namespace(ns).await?,
        None => query.read().await?,
    };
    let (index, body) = query.block_and_render(view, Scope::Nodes(ns), render).await?;
    Ok(with_index(http::rendered_json(body), index, call.registry))
}
