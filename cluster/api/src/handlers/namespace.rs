//! `/api/upstream/namespace/*`

use axum::extract::{RawQuery, State};
use axum::response::Response;
use kenger_cluster::state::{Command, NamespaceKey, NamespaceRecord, Output, Rejection, State as Registry};
use kenger_types::api::{NamespaceAdd, NamespaceDelete, NamespaceUpdate};
use kenger_types::{Namespace, NamespaceId, NamespaceName};

use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
use crate::wire::json::Json;
use crate::wire::query::Query;
use crate::wire::response;

pub(crate) async fn list(
    State(api): State<Api>,
    caller: Caller,
    RawQuery(query): RawQuery,
) -> Result<Response, HttpError> {
    let stale = Query::parse(query.as_deref(), &["consistency"])?.is_stale()?;
    api.prepare_read(stale).await?;
    let state = api.member().state();
    let namespaces: Vec<Namespace> = state
        .namespaces()
        .filter(|record| caller.allows(&record.name))
        .map(|record| with_counts(record, &state))
        .collect();
    let response = response::ok_at(state.revision(), namespaces);
    Ok(api.mark_stale(stale, response))
}

pub(crate) async fn add(
    State(api): State<Api>,
    caller: Caller,
    Json(NamespaceAdd { name, description, health_path }): Json<NamespaceAdd>,
) -> Result<Response, HttpError> {
    caller.check(&name)?;
    let description = description.unwrap_or_default();
    let health_path = health_path.unwrap_or_default();
    propose(&api, &caller, Command::AddNamespace { name, description, health_path }).await
}

pub(crate) async fn update(
    State(api): State<Api>,
    caller: Caller,
    Json(body): Json<NamespaceUpdate>,
) -> Result<Response, HttpError> {
    let NamespaceUpdate { id, name, new_name, description, health_path, if_revision } = body;
    let key = key(id, name)?;
    check(&api, &caller, &key).await?;
    if let Some(new_name) = &new_name {
        caller.check(new_name)?;
    }
    propose(&api, &caller, Command::UpdateNamespace { key, new_name, description, health_path, if_revision })
        .await
}

/// Deletes a namespace with its nodes. Returns its last state and the number of deleted nodes.
pub(crate) async fn delete(
    State(api): State<Api>,
    caller: Caller,
    Json(NamespaceDelete { id, name, if_revision }): Json<NamespaceDelete>,
) -> Result<Response, HttpError> {
    let key = key(id, name)?;
    check(&api, &caller, &key).await?;
    propose(&api, &caller, Command::DeleteNamespace { key, if_revision }).await
}

pub(super) async fn propose(api: &Api, caller: &Caller, command: Command) -> Result<Response, HttpError> {
    let committed = api.member().propose(command, caller.actor()).await?;
    let namespace = match &committed.output {
        Output::Namespace(record) => with_counts(record, &api.member().state()),
        Output::NamespaceDeleted(record, nodes) => Namespace { node_count: Some(*nodes), ..record.view() },
        other => return Err(HttpError::unexpected(other)),
    };
    Ok(response::ok_at(committed.revision, namespace))
}

fn with_counts(record: &NamespaceRecord, state: &Registry) -> Namespace {
    let (nodes, online) = state.counts(record.id);
    Namespace { node_count: Some(nodes), online_count: Some(online), ..record.view() }
}

fn key(id: Option<NamespaceId>, name: Option<NamespaceName>) -> Result<NamespaceKey, HttpError> {
    match (id, name) {
        (Some(id), None) => Ok(NamespaceKey::Id(id)),
        (None, Some(name)) => Ok(NamespaceKey::Name(name)),
        (None, None) => Err(HttpError::invalid("name", "give the id or the name of the namespace")),
        (Some(_), Some(_)) => {
            Err(HttpError::invalid("id", "give the id or the name of the namespace, not both"))
        }
    }
}

/// Fails unless the caller's token is valid for this namespace. Tokens have names of namespaces, so an id must
/// be looked up.
async fn check(api: &Api, caller: &Caller, key: &NamespaceKey) -> Result<(), HttpError> {
    let id = match key {
        NamespaceKey::Name(name) => return caller.check(name),
        NamespaceKey::Id(_) if !caller.is_scoped() => return Ok(()),
        NamespaceKey::Id(id) => *id,
    };
    api.prepare_read(false).await?;
    match api.member().state().namespace_by_id(id) {
        Some(record) => caller.check(&record.name),
        None => Err(Rejection::NamespaceNotFound(NamespaceKey::Id(id)).into()),
    }
}
