//! Lists and changes namespaces.

use kenger_cluster::state::{Command, NamespaceKey, NamespaceRecord, Output, Rejection, State as Registry};
use kenger_types::api::{NamespaceAdd, NamespaceDelete, NamespaceUpdate};
use kenger_types::{Namespace, NamespaceId, NamespaceName};

use super::{At, Authorized, ReadQuery, Result, propose, read, role};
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
    NamespaceAdd { name, description, health_path }: NamespaceAdd,
) -> Result<At<Namespace>> {
    caller.check(&name)?;
    let description = description.unwrap_or_default();
    let health_path = health_path.unwrap_or_default();
    change(api, caller, Command::AddNamespace { name, description, health_path }).await
}

pub(crate) async fn update(
    api: &Api,
    caller: &Authorized<role::Admin>,
    request: NamespaceUpdate,
) -> Result<At<Namespace>> {
    let NamespaceUpdate { id, name, new_name, description, health_path, if_revision } = request;
    let key = key(id, name)?;
    check(api, caller, &key).await?;
    if let Some(new_name) = &new_name {
        caller.check(new_name)?;
    }
    change(api, caller, Command::UpdateNamespace { key, new_name, description, health_path, if_revision })
        .await
}

/// Deletes a namespace with its nodes. Returns its last state and the number of deleted nodes.
pub(crate) async fn delete(
    api: &Api,
    caller: &Authorized<role::Admin>,
    NamespaceDelete { id, name, if_revision }: NamespaceDelete,
) -> Result<At<Namespace>> {
    let key = key(id, name)?;
    check(api, caller, &key).await?;
    change(api, caller, Command::DeleteNamespace { key, if_revision }).await
}

/// Returns the namespace after the change.
pub(super) async fn change(api: &Api, caller: &Caller, command: Command) -> Result<At<Namespace>> {
    let committed = propose(api, caller, command).await?;
    let namespace = match &committed.output {
        Output::Namespace(record) => with_counts(record, &api.member().state()),
        Output::NamespaceDeleted(record, nodes) => {
            let mut deleted = record.view();
            deleted.node_count = Some(*nodes);
            deleted
        }
        other => return Err(HttpError::unexpected(other)),
    };
    Ok(At::new(committed.revision, namespace))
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
