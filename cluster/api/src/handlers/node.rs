//! `/api/upstream/node/*`

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::Response;
use kenger_cluster::state::{
    Command, NamespaceKey, NodePatch, NodeRecord, NodeSpec, Output, Rejection, Schema, State as Registry,
};
use kenger_cluster::{Committed, Condition, Draining, FeedFilter, Member};
use kenger_types::api::{
    NodeAddress, NodeDelete, NodeDeregister, NodeDrain, NodeRegister, NodeUpdate, NodeWeight,
};
use kenger_types::gateway::DrainProgress;
use kenger_types::log::THROTTLED;
use kenger_types::{Node, NodeId, NodeStatus, Timestamp, Weight};

use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::handlers::gateway;
use crate::wire::json::Json;
use crate::wire::query::Query;
use crate::wire::response;

/// Lists nodes, sorted by namespace, host and port.
pub(crate) async fn list(
    State(api): State<Api>,
    caller: Caller,
    RawQuery(query): RawQuery,
) -> Result<Response, HttpError> {
    let query = Query::parse(query.as_deref(), &["ns", "status", "version", "consistency"])?;
    let requested = query.namespaces()?;
    let status = query.value("status")?;
    let stale = query.is_stale()?;
    let filter = caller.filter(requested.clone())?;
    api.prepare_read(stale).await?;
    let state = api.member().state();
    if let Some(missing) = requested.iter().flatten().find(|name| state.namespace(name).is_none()) {
        return Err(Rejection::NamespaceNotFound(NamespaceKey::Name(missing.clone())).into());
    }
    let nodes = select(&state, &filter, status, query.text("version"));
    let last_heard = last_heard(&api, &filter, stale).await;
    let response =
        response::json(response::body(rendered(api.member().clone(), state.clone(), nodes, last_heard)));
    Ok(api.mark_stale(stale, response::with_revision(response, state.revision())))
}

fn select(
    state: &Registry,
    filter: &FeedFilter,
    status: Option<NodeStatus>,
    version: Option<&str>,
) -> Vec<Arc<NodeRecord>> {
    state
        .namespaces()
        .filter(|namespace| filter.wants(&namespace.name))
        .flat_map(|namespace| state.nodes_of(namespace.id))
        .filter(|node| status.is_none_or(|status| node.status == status))
        .filter(|node| version.is_none_or(|version| node.metadata.version() == Some(version)))
        .cloned()
        .collect()
}

/// Returns when the leader received the last heartbeat of each node, in Unix milliseconds, as far as it knows.
async fn last_heard(api: &Api, filter: &FeedFilter, stale: bool) -> HashMap<NodeId, u64> {
    // A stale read must not wait for a leader if there is none.
    if stale && api.member().leadership().leader.is_none() {
        return HashMap::new();
    }
    api.member().last_heard(filter).await.unwrap_or_else(|e| {
        tracing::debug!(error = %e, "the leader did not report the last heartbeats");
        HashMap::new()
    })
}

enum Piece {
    Text(&'static str),
    Node(Arc<NodeRecord>),
    NextNode(Arc<NodeRecord>),
}

fn rendered(
    member: Member,
    state: Arc<Registry>,
    nodes: Vec<Arc<NodeRecord>>,
    last_heard: HashMap<NodeId, u64>,
) -> impl Iterator<Item = axum::body::Bytes> {
    let mut nodes = nodes.into_iter();
    let head = [Piece::Text(r#"{"code":0,"message":"ok","data":["#)]
        .into_iter()
        .chain(nodes.next().map(Piece::Node));
    let pieces = head.chain(nodes.map(Piece::NextNode)).chain([Piece::Text("]}")]);
    response::chunks(pieces, move |piece, out| {
        let node = match piece {
            Piece::Text(text) => return out.extend_from_slice(text.as_bytes()),
            Piece::Node(node) => node,
            Piece::NextNode(node) => {
                out.push(b',');
                node
            }
        };
        let by_leader = last_heard.get(&node.id).copied();
        let heard_at_ms = by_leader.unwrap_or(0).max(node.heard_at_ms);
        // A new leader has not received a heartbeat of every node yet, and the state has only the time of the
        // last registration or return. For an online node that may be long ago.
        let is_known =
            by_leader.is_some() || node.status == NodeStatus::Offline || member.is_recent(&node, heard_at_ms);
        let last_heartbeat = is_known.then(|| Timestamp::from_unix_ms(heard_at_ms));
        response::write_json(&Node { last_heartbeat, held: state.is_held(&node), ..node.view() }, out);
    })
}

pub(crate) async fn register(
    State(api): State<Api>,
    caller: Caller,
    Json(body): Json<NodeRegister>,
) -> Result<Response, HttpError> {
    caller.check(&body.ns)?;
    let config = api.config();
    config.registration.check(&caller, &api.member().state(), &body)?;
    let create_namespace = config.auto_create_namespace;
    let NodeRegister { ns, host, port, weight, health_path, metadata, ttl_seconds, zone, if_revision } = body;
    // Members of release 0.1 could not read a command with a zone.
    let zone = match zone {
        Some(zone) if api.member().supports(Schema::V2).await => Some(zone),
        _ => None,
    };
    let key = NodeAddress { ns, host, port };
    let node = NodeSpec { weight, health_path, metadata, ttl_seconds, zone };
    let committed = api
        .member()
        .propose(Command::Register { key, node, create_namespace, if_revision }, caller.actor())
        .await?;
    if let Output::Node(node) = &committed.output
        && api.member().state().is_held(node)
    {
        let (ns, version) = (&node.ns, node.metadata.version().unwrap_or_default());
        tracing::info!(
            target: THROTTLED, %ns, version,
            "a node gets no requests: the split of its namespace has no share for its version"
        );
    }
    changed(&api, &committed)
}

/// Removes a node at the request of its service. Returns its last state.
pub(crate) async fn deregister(
    State(api): State<Api>,
    caller: Caller,
    Json(NodeDeregister { ns, host, port, if_revision }): Json<NodeDeregister>,
) -> Result<Response, HttpError> {
    caller.check(&ns)?;
    propose(&api, &caller, Command::Deregister { key: NodeAddress { ns, host, port }, if_revision }).await
}

/// Marks a node as draining, and waits until no gateway uses it.
pub(crate) async fn drain(
    State(api): State<Api>,
    caller: Caller,
    Json(body): Json<NodeDrain>,
) -> Result<Response, HttpError> {
    let NodeDrain { ns, host, port, draining, wait, if_revision } = body;
    caller.check(&ns)?;
    let key = NodeAddress { ns, host, port };
    let command = Command::Drain { key, is_draining: draining, if_revision };
    let committed = api.member().propose(command, caller.actor()).await?;
    let Output::Node(node) = &committed.output else { return Err(HttpError::unexpected(&committed.output)) };
    let is_last = || !has_other_node(&api.member().state(), node);
    let mut waiting_for = Vec::new();
    if draining {
        let condition = || Condition {
            revision: committed.revision,
            namespace: Some(node.ns.clone()),
            draining: Some(Draining { id: node.id, is_last: is_last() }),
        };
        (_, waiting_for) = gateway::until_met(&api, condition, wait).await;
    }
    let progress = DrainProgress {
        node: node.view(),
        drained: draining && waiting_for.is_empty(),
        last_node: is_last(),
        waiting_for,
    };
    Ok(response::ok_at(committed.revision, progress))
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
    State(api): State<Api>,
    caller: Caller,
    Json(NodeWeight { ns, host, port, weight, if_revision }): Json<NodeWeight>,
) -> Result<Response, HttpError> {
    caller.check(&ns)?;
    propose(&api, &caller, Command::SetWeight { key: NodeAddress { ns, host, port }, weight, if_revision })
        .await
}

pub(crate) async fn update(
    State(api): State<Api>,
    caller: Caller,
    Json(body): Json<NodeUpdate>,
) -> Result<Response, HttpError> {
    let NodeUpdate { id, weight, health_path, metadata, ttl_seconds, if_revision } = body;
    check(&api, &caller, id).await?;
    let patch = NodePatch { weight, health_path, metadata, ttl_seconds };
    propose(&api, &caller, Command::UpdateNode { id, patch, if_revision }).await
}

/// Removes a node at the request of an operator, also the record of a node that has left. Returns its last
/// state.
pub(crate) async fn delete(
    State(api): State<Api>,
    caller: Caller,
    Json(body): Json<NodeDelete>,
) -> Result<Response, HttpError> {
    let NodeDelete { id, ns, host, port, if_revision } = body;
    let id = match (id, ns, host, port) {
        (Some(id), None, None, None) => {
            check(&api, &caller, id).await?;
            id
        }
        (None, Some(ns), Some(host), Some(port)) => {
            caller.check(&ns)?;
            api.prepare_read(false).await?;
            id_at(&api.member().state(), &NodeAddress { ns, host, port })?
        }
        _ => return Err(HttpError::invalid("id", "give either the id of the node or its ns, host and port")),
    };
    propose(&api, &caller, Command::DeleteNode { id, if_revision }).await
}

async fn propose(api: &Api, caller: &Caller, command: Command) -> Result<Response, HttpError> {
    changed(api, &api.member().propose(command, caller.actor()).await?)
}

/// Returns the node after a change.
fn changed(api: &Api, committed: &Committed) -> Result<Response, HttpError> {
    match &committed.output {
        Output::Node(node) | Output::NodeDeleted(node) => {
            let held = api.member().state().is_held(node);
            Ok(response::ok_at(committed.revision, Node { held, ..node.view() }))
        }
        other => Err(HttpError::unexpected(other)),
    }
}

fn id_at(state: &Registry, address: &NodeAddress) -> Result<NodeId, Rejection> {
    let NodeAddress { ns, host, port } = address;
    let node = state.node(ns, host, *port).or_else(|| state.departed_node(ns, host, *port));
    node.map(|node| node.id).ok_or_else(|| Rejection::NodeNotFound(address.to_string()))
}

/// Fails unless the caller's token is valid for the namespace of this node.
async fn check(api: &Api, caller: &Caller, id: NodeId) -> Result<(), HttpError> {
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
