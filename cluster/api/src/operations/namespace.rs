//! Lists and changes namespaces.

use kenger_cluster::state::{Command, NamespaceKey, NamespaceRecord, Output, Rejection, State as Registry};
use kenger_types::api::{NamespaceAdd, NamespaceDelete, NamespaceUpdate};
use kenger_types::review::{Change, Confirmed, Terms};
use kenger_types::{Namespace, NamespaceId, NamespaceName};

use super::review::make;
use super::{At, Authorized, ReadQuery, Result, Reviewed, read, role};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;

pub(crate) async fn list(
    api: &Api,
    caller: &Authorized<role::Read>,
    query: ReadQuery,
) -> Result<At<Vec<Namespace>>> {
    Ok(read(api, query.consistency).await?.map(|state| {
        let visible = state.namespaces().filter(|record| caller.allows(&record.name));
        visible.map(|record| with_counts(record, &state)).collect()
    }))
}

pub(crate) async fn add(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { request: NamespaceAdd { name, description, health_path }, terms }: Change<NamespaceAdd>,
) -> Result<At<Reviewed<Namespace>>> {
    caller.check(&name)?;
    let description = description.unwrap_or_default();
    let health_path = health_path.unwrap_or_default();
    change(api, caller, Command::AddNamespace { name, description, health_path }, terms).await
}

pub(crate) async fn update(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { request, terms }: Change<NamespaceUpdate>,
) -> Result<At<Reviewed<Namespace>>> {
    let NamespaceUpdate { id, name, new_name, description, health_path, if_revision } = request;
    let key = key(id, name)?;
    check(api, caller, &key).await?;
    if let Some(new_name) = &new_name {
        caller.check(new_name)?;
    }
    let command = Command::UpdateNamespace { key, new_name, description, health_path, if_revision };
    change(api, caller, command, terms).await
}

/// Deletes a namespace with its nodes. Returns its last state and the number of deleted nodes.
pub(crate) async fn delete(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { request: NamespaceDelete { id, name, if_revision }, terms }: Change<NamespaceDelete>,
) -> Result<At<Reviewed<Namespace>>> {
    let key = key(id, name)?;
    check(api, caller, &key).await?;
    change(api, caller, Command::DeleteNamespace { key, if_revision }, terms).await
}

/// Returns the namespace after the change. Only a request with `confirm` is stopped by a hazard, because the original API
/// has no way to confirm one.
pub(super) async fn change(
    api: &Api,
    caller: &Caller,
    command: Command,
    mut terms: Terms,
) -> Result<At<Reviewed<Namespace>>> {
    terms.confirm.get_or_insert_with(Confirmed::all);
    let made = make(api, caller, command, &terms).await?;
    let namespace = match &made.output {
        Output::Namespace(record) => with_counts(record, &made.state),
        Output::NamespaceDeleted(record, nodes) => {
            let mut deleted = record.view();
            deleted.node_count = Some(*nodes);
            deleted
        }
        other => return Err(HttpError::unexpected(other)),
    };
    Ok(made.respond(namespace))
}

fn with_counts(record: &NamespaceRecord, state: &Registry) -> Namespace {
    let (nodes, online) = state.counts(record.id);
    let mut namespace = record.view();
    namespace.node_count = Some(nodes);
    namespace.online_count = Some(online);
    namespace
}

fn key(id: Option<NamespaceId>, name: Option<NamespaceName>) -> Result<NamespaceKey> {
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
async fn check(api: &Api, caller: &Caller, key: &NamespaceKey) -> Result<()> {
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
