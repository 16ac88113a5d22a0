//! Lists, registers, changes and removes nodes.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kenger_cluster::state::{
    AddressClaim, Command, Declared, NamespaceKey, NodePatch, NodeRecord, NodeSpec, Output, Rejection,
    State as Registry,
};
use kenger_cluster::{Committed, Condition, Draining, FeedFilter, Member};
use kenger_types::api::{
    NodeAddress, NodeDelete, NodeDeregister, NodeDrain, NodeRegister, NodeUpdate, NodeWeight,
};
use kenger_types::gateway::DrainProgress;
use kenger_types::log::THROTTLED;
use kenger_types::review::Change;
use kenger_types::{
    Host, Metadata, NamespaceName, Node, NodeId, NodeStatus, Revision, Timestamp, Weight, parse,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::review::{Made, make, make_routine};
use super::versions::Versions;
use super::weight::{end_canary_weight, make_weight, node_at};
use super::{At, Authorized, Consistency, List, Namespaces, Result, Reviewed, gateway, propose, read, role};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;

/// A node with the fields that the feed lacks.
#[derive(Serialize, JsonSchema)]
// Generated clients use this name.
#[schemars(rename = "NodeWithNodeExtension", description = "")]
pub(crate) struct NodeView {
    #[serde(flatten)]
    pub(crate) node: Node,
}

const STATIC_WITH_TTL: &str = "must not be set for a static node, which never expires";
/// A stale read does without the times of heartbeats unless the leader reports them this quickly.
const STALE_HEARD_TIMEOUT: Duration = Duration::from_millis(50);
/// It does not even ask a leader that has been silent for this long.
const STALE_LEADER_LAG_MAX: Duration = Duration::from_millis(250);

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    pub(crate) ns: Option<Namespaces>,
    /// Only nodes with this status.
    pub(crate) status: Option<NodeStatus>,
    /// Only nodes with this `metadata.version`.
    pub(crate) version: Option<String>,
    #[serde(default)]
    pub(crate) consistency: Consistency,
}

/// Lists nodes, sorted by namespace, host and port.
pub(crate) async fn list(
    api: &Api,
    caller: &Authorized<role::Read>,
    query: ListQuery,
) -> Result<At<List<NodeView>>> {
    let requested = query.ns.map(BTreeSet::from);
    let filter = caller.filter(requested.clone())?;

    api.admit_lookup(&filter).await;
    let reading = read_existing(api, requested.as_ref(), query.consistency);
    let (state, last_heard) = with_last_heard(api, &filter, query.consistency, reading).await?;

    // All lookups that have waited for the leader continue at the same moment.
    api.admit_lookup(&filter).await;
    let member = api.member().clone();
    Ok(state.map(|state| {
        let nodes = select(&state, &filter, query.status, query.version.as_deref());
        List::new(nodes.into_iter().map(move |node| {
            let mut view = view(&state, &node);
            view.node.last_heartbeat = last_heartbeat(&member, &node, last_heard.get(&node.id).copied());
            view
        }))
    }))
}

fn view(state: &Registry, record: &NodeRecord) -> NodeView {
    let mut node = state.node_view(record);
    node.is_static = record.is_static;
    node.not_serving = record.declared.is_not_serving;
    NodeView { node }
}

fn select(
    state: &Registry,
    filter: &FeedFilter,
    status: Option<NodeStatus>,
    version: Option<&str>,
) -> Vec<Arc<NodeRecord>> {
    filter
        .namespaces_in(state)
        .flat_map(|namespace| state.nodes_of(namespace.id))
        .filter(|node| status.is_none_or(|status| node.status == status))
        .filter(|node| {
            version
                .is_none_or(|version| node.metadata.version().map(parse::trim) == Some(parse::trim(version)))
        })
        .cloned()
        .collect()
}

async fn read_existing(
    api: &Api,
    namespaces: Option<&BTreeSet<NamespaceName>>,
    consistency: Consistency,
) -> Result<At<Arc<Registry>>> {
    let state = read(api, consistency).await?;
    match namespaces.into_iter().flatten().find(|name| state.value.namespace(name).is_none()) {
        Some(missing) => Err(Rejection::NamespaceNotFound(NamespaceKey::Name(missing.clone())).into()),
        None => Ok(state),
    }
}

/// During a read, asks when the leader received the last heartbeat of each node, in Unix milliseconds, as far as it knows.
async fn with_last_heard<T>(
    api: &Api,
    filter: &FeedFilter,
    consistency: Consistency,
    reading: impl Future<Output = Result<T>>,
) -> Result<(T, Arc<HashMap<NodeId, u64>>)> {
    let ask = || api.member().last_heard(filter);
    if consistency.is_stale() {
        let state = reading.await?;
        if api.member().leadership().lag <= STALE_LEADER_LAG_MAX
            && let Ok(Ok(heard)) = timeout(STALE_HEARD_TIMEOUT, ask()).await
        {
            return Ok((state, heard));
        }
        return Ok((state, Arc::default()));
    }

    let (state, mut heard) = tokio::try_join!(reading, ask().map(Ok))?;
    if heard.is_err() {
        // The read may have waited for an election.
        heard = ask().await;
    }

    let heard =
        heard.inspect_err(|error| tracing::debug!(%error, "the leader did not report the last heartbeats"));
    Ok((state, heard.unwrap_or_default()))
}

fn last_heartbeat(member: &Member, node: &NodeRecord, by_leader_ms: Option<u64>) -> Option<Timestamp> {
    let heard_at_ms = by_leader_ms.unwrap_or(0).max(node.heard_at_ms);
    // A new leader has not received a heartbeat of every node yet, and the state has only the time of the
    // last registration or return. For an online node that may be long ago.
    let is_known =
        by_leader_ms.is_some() || node.status == NodeStatus::Offline || member.is_recent(node, heard_at_ms);
    (is_known && !node.is_static).then(|| Timestamp::from_unix_ms(heard_at_ms))
}

pub(crate) async fn register(
    api: &Api,
    caller: &Authorized<role::Register>,
    request: NodeRegister,
) -> Result<At<NodeView>> {
    register_declared(api, caller, request, Declared::default()).await
}

/// Registers a node with the properties that only adapters set.
pub(crate) async fn register_declared(
    api: &Api,
    caller: &Authorized<role::Register>,
    request: NodeRegister,
    declared: Declared,
) -> Result<At<NodeView>> {
    put(api, caller, request, false, declared).await
}

/// Replaces the properties that only adapters set, unless the node has changed since `node` was read.
pub(crate) async fn declare(
    api: &Api,
    caller: &Authorized<role::Register>,
    node: &NodeRecord,
    declared: Declared,
) -> Result<At<NodeView>> {
    caller.check(&node.ns)?;
    check_limits(api, caller, node, &node.metadata, &declared)?;

    let if_revision = Some(node.mod_revision);
    changed(
        api,
        &propose(api, caller, Command::Declare { key: node.address(), declared, if_revision }).await?,
    )
}

/// Fails if the caller could not register the node again with these properties.
fn check_limits(
    api: &Api,
    caller: &Caller,
    node: &NodeRecord,
    metadata: &Metadata,
    declared: &Declared,
) -> Result<()> {
    let request = NodeRegister {
        weight: node.registered_weight,
        metadata: metadata.clone(),
        ..NodeRegister::new(node.ns.clone(), node.host.clone(), node.port)
    };
    api.config().registration.check(caller, &api.member().state(), &request, declared)
}

/// Registers a node that needs no heartbeats, or makes a registered node static.
pub(crate) async fn register_static(
    api: &Api,
    caller: &Authorized<role::Admin>,
    request: NodeRegister,
) -> Result<At<NodeView>> {
    if request.ttl_seconds.is_some() {
        return Err(HttpError::invalid("ttl_seconds", STATIC_WITH_TTL));
    }
    put(api, caller, request, true, Declared::default()).await
}

async fn put(
    api: &Api,
    caller: &Caller,
    mut request: NodeRegister,
    is_static: bool,
    declared: Declared,
) -> Result<At<NodeView>> {
    caller.check(&request.ns)?;
    Versions { state: &api.member().state(), ns: &request.ns }.trim_metadata(&mut request.metadata)?;
    let config = api.config();
    config.registration.check(caller, &api.member().state(), &request, &declared)?;
    let create_namespace = config.auto_create_namespace;
    let NodeRegister { ns, host, port, weight, health_path, metadata, ttl_seconds, zone, if_revision } =
        request;
    // A request that expects an existing node brings no first version, and must leave no trace if it fails.
    let may_be_first = if_revision.is_none_or(|revision| revision == Revision(0));
    let first = metadata.version().unwrap_or_default().parse().ok().filter(|_| may_be_first);
    api.member().hold_new_versions(&ns, first).await?;

    let claim = address_claim(caller, &host);
    let key = NodeAddress { ns, host, port };
    let if_revision = end_canary_weight(api, caller, &key, &metadata, weight, if_revision).await?;
    let node = NodeSpec { weight, health_path, metadata, ttl_seconds, zone, is_static, declared, claim };
    let committed =
        propose(api, caller, Command::Register { key, node, create_namespace, if_revision }).await?;
    if let Output::Node(node) = &committed.output
        && api.member().state().is_held(node)
    {
        let (ns, version) = (&node.ns, node.metadata.version().unwrap_or_default());
        tracing::info!(
            target: THROTTLED, %ns, version,
            "a node gets no requests: the split of its namespace has no share for its version"
        );
    }
    changed(api, &committed)
}

fn address_claim(caller: &Caller, host: &Host) -> AddressClaim {
    if !caller.is_scoped() {
        return AddressClaim::Trusted;
    }
    limited_claim(caller.address().map(|address| address.ip()), host)
}

/// Every machine has the loopback addresses, so they prove nothing.
fn limited_claim(sender: Option<IpAddr>, host: &Host) -> AddressClaim {
    match sender {
        Some(ip) if !ip.is_loopback() && host.address() == Some(ip) => AddressClaim::FromHost,
        _ => AddressClaim::Remote,
    }
}

/// Removes a node at the request of its service. Returns its last state.
pub(crate) async fn deregister(
    api: &Api,
    caller: &Authorized<role::Register>,
    Change { request: NodeDeregister { ns, host, port, if_revision }, terms }: Change<NodeDeregister>,
) -> Result<At<Reviewed<NodeView>>> {
    caller.check(&ns)?;
    let command = Command::Deregister { key: NodeAddress { ns, host, port }, if_revision };
    reviewed(make_routine(api, caller, command, &terms).await?)
}

/// Marks a node as draining, and waits until no gateway uses it.
pub(crate) async fn drain(
    api: &Api,
    caller: &Authorized<role::Register>,
    Change { request, terms }: Change<NodeDrain>,
) -> Result<At<Reviewed<DrainProgress>>> {
    let NodeDrain { ns, host, port, draining, wait, if_revision } = request;
    caller.check(&ns)?;
    let key = NodeAddress { ns, host, port };
    let command = Command::Drain { key, is_draining: draining, if_revision };
    let made = make_routine(api, caller, command, &terms).await?;
    let Output::Node(node) = &made.output else { return Err(HttpError::unexpected(&made.output)) };
    let is_last = || !has_other_node(&api.member().state(), node);
    let mut waiting_for = Vec::new();
    if draining && !terms.dry_run {
        let condition = || Condition {
            revision: made.revision,
            namespace: Some(node.ns.clone()),
            draining: Some(Draining { id: node.id, is_last: is_last() }),
            is_for_routes: false,
        };
        let mut caller = api.authenticator.watch(Caller::clone(caller));
        (_, waiting_for) = tokio::select! {
            error = caller.ended() => return Err(error),
            progress = gateway::until_met(api, condition, wait) => progress,
        };
    }
    let mut progress = DrainProgress::new(node.view(), waiting_for);
    progress.drained = draining && !terms.dry_run && progress.waiting_for.is_empty();
    progress.last_node = is_last();
    Ok(made.respond(progress))
}

/// Returns true if another node of the namespace takes traffic.
fn has_other_node(state: &Registry, node: &NodeRecord) -> bool {
    state.nodes_of(node.ns_id).any(|other| {
        let is_online = other.status == NodeStatus::Online && other.weight() > Weight::ZERO;
        other.id != node.id && is_online && !state.is_held(other)
    })
}

/// Overrides the weight that the service declares, or ends the override.
pub(crate) async fn weight(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { request: NodeWeight { ns, host, port, weight, if_revision }, terms }: Change<NodeWeight>,
) -> Result<At<Reviewed<NodeView>>> {
    caller.check(&ns)?;
    let key = NodeAddress { ns, host, port };
    let command = |weight, if_revision| Command::SetWeight { key: key.clone(), weight, if_revision };
    reviewed(
        make_weight(api, caller, &terms, (weight, if_revision), |state| node_at(state, &key), command)
            .await?,
    )
}

pub(crate) async fn update(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { request, terms }: Change<NodeUpdate>,
) -> Result<At<Reviewed<NodeView>>> {
    let NodeUpdate { id, weight, health_path, mut metadata, ttl_seconds, if_revision } = request;
    check(api, caller, id).await?;
    let state = api.member().state();
    if let Some((node, metadata)) = state.node_by_id(id).zip(metadata.as_mut()) {
        Versions { state: &state, ns: &node.ns }.trim_metadata(metadata)?;
    }
    if ttl_seconds.flatten().is_some() && state.node_by_id(id).is_some_and(|node| node.is_static) {
        return Err(HttpError::invalid("ttl_seconds", STATIC_WITH_TTL));
    }
    if let Some(metadata) = metadata.as_ref().filter(|_| caller.is_scoped())
        && let Some(node) = api.member().state().node_by_id(id)
    {
        check_limits(api, caller, node, metadata, &node.declared)?;
    }
    let command = |new_weight, if_revision| {
        let (health_path, metadata) = (health_path.clone(), metadata.clone());
        let patch = NodePatch { weight: weight.map(|_| new_weight), health_path, metadata, ttl_seconds };
        Command::UpdateNode { id, patch, if_revision }
    };
    let requested = (weight.flatten(), if_revision);
    reviewed(make_weight(api, caller, &terms, requested, |state| state.node_by_id(id), command).await?)
}

/// Removes a node at the request of an operator, also the record of a node that has left. Returns its last
/// state.
pub(crate) async fn delete(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { request, terms }: Change<NodeDelete>,
) -> Result<At<Reviewed<NodeView>>> {
    let NodeDelete { id, ns, host, port, if_revision } = request;
    let id = match (id, ns, host, port) {
        (Some(id), None, None, None) => {
            check(api, caller, id).await?;
            id
        }
        (None, Some(ns), Some(host), Some(port)) => {
            caller.check(&ns)?;
            api.prepare_read(false).await?;
            id_at(&api.member().state(), &NodeAddress { ns, host, port })?
        }
        _ => return Err(HttpError::invalid("id", "give either the id of the node or its ns, host and port")),
    };
    reviewed(make(api, caller, Command::DeleteNode { id, if_revision }, &terms).await?)
}

fn reviewed(made: Made) -> Result<At<Reviewed<NodeView>>> {
    let node = output_view(&made.state, &made.output)?;
    Ok(made.respond(node))
}

fn changed(api: &Api, committed: &Committed) -> Result<At<NodeView>> {
    Ok(At::new(committed.revision, output_view(&api.member().state(), &committed.output)?))
}

/// Returns the node after a change.
fn output_view(state: &Registry, output: &Output) -> Result<NodeView> {
    match output {
        Output::Node(node) | Output::NodeDeleted(node) => Ok(view(state, node)),
        other => Err(HttpError::unexpected(other)),
    }
}

fn id_at(state: &Registry, address: &NodeAddress) -> Result<NodeId, Rejection> {
    node_at(state, address).map(|node| node.id).ok_or_else(|| Rejection::NodeNotFound(address.to_string()))
}

/// Fails unless the caller's token is valid for the namespace of this node.
async fn check(api: &Api, caller: &Caller, id: NodeId) -> Result<()> {
    if !caller.is_scoped() {
        return Ok(());
    }
    api.prepare_read(false).await?;
    let state = api.member().state();
    match state.node_by_id(id).or_else(|| state.departed_node_by_id(id)) {
        Some(node) => caller.check(&node.ns),
        None => Err(Rejection::NodeNotFound(format!("with id {id}")).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_from_the_node_s_own_address_is_from_its_host() {
        for (sender, host, expected) in [
            ("192.0.2.7", "192.0.2.7", AddressClaim::FromHost),
            ("192.0.2.8", "192.0.2.7", AddressClaim::Remote),
            ("192.0.2.7", "web.example", AddressClaim::Remote),
            ("127.0.0.1", "127.0.0.1", AddressClaim::Remote),
        ] {
            assert_eq!(
                limited_claim(sender.parse().ok(), &host.parse().unwrap()),
                expected,
                "{sender} {host}"
            );
        }
    }
}
