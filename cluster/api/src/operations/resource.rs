//! Lists and changes the resources of all public kinds.

use kenger_cluster::state::{Command, Output, ResourceRecord, ResourceWrite, Schema};
use kenger_types::api::{ResourceBatch, ResourceBatchResult, ResourceDelete, ResourcePut};
use kenger_types::limits::{RESOURCE_BATCH_MAX_BYTES, RESOURCE_BATCH_MAX_WRITES};
use kenger_types::policy::Policy;
use kenger_types::reason::code;
use kenger_types::resource::{
    Kind, KindName, PUBLIC_KINDS, PublicKind, Resource, ResourceKey, ResourceName, Scope, Spec,
};
use kenger_types::review::{Change, Confirmed};
use kenger_types::route::Route;
use kenger_types::{ApiError, ErrorCode, Invalid, Revision, secret};
use schemars::JsonSchema;
use serde::Deserialize;

use super::review::make;
use super::{
    At, Authorized, Consistency, List, Namespaces, Result, Reviewed, current_state, read, role, split,
};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only this kind.
    kind: Option<KindName>,
    /// Only resources with this name.
    name: Option<ResourceName>,
    /// Omits the resources of other namespaces.
    ns: Option<Namespaces>,
    #[serde(default)]
    consistency: Consistency,
}

pub(crate) async fn list(
    api: &Api,
    caller: &Authorized<role::Read>,
    query: ListQuery,
) -> Result<At<List<Resource>>> {
    let mut name = query.name;
    let kinds = match query.kind {
        Some(kind) => {
            let public =
                PublicKind::find(kind.as_str()).map_err(|error| HttpError::invalid("kind", error))?;
            name = name.map(|name| public.canonical_name(&name).unwrap_or(name));
            vec![kind]
        }
        None => PUBLIC_KINDS.iter().filter_map(|kind| kind.name.parse().ok()).collect(),
    };
    let lists_hidden = query.ns.is_none();
    let filter =
        caller.filter(query.ns.map(Into::into))?.with_kinds(kinds).with_secrets(caller.route_secrets());

    Ok(read(api, query.consistency).await?.map(|state| {
        let named =
            filter.resources(&state).filter(|it| name.as_ref().is_none_or(|name| it.key.name == *name));
        let listed = named.filter(|record| lists_hidden || !filter.hides_spec(record));
        let resources: Vec<_> = listed.map(|record| filter.view(record)).collect();
        List::new(resources.into_iter())
    }))
}

pub(crate) async fn batch(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { mut request, mut terms }: Change<ResourceBatch>,
) -> Result<At<Reviewed<ResourceBatchResult>>> {
    keep_hidden(api, caller, &mut request.put).await?;
    let writes = checked_writes(caller, &request)?;
    if writes.iter().any(is_policy_of_v10) && !api.member().supports(Schema::V10).await {
        let message = "health.gateways_only needs release 0.14 on all members; finish the upgrade first";
        return Err(HttpError::new(ErrorCode::Conflict, message));
    }

    // A script may move a route before the first deployment of its new service.
    let confirmed =
        terms.confirm.get_or_insert_with(|| Confirmed::from_iter([code::moves_to_missing_namespace]));
    confirmed.allow_open(request.allow_open);

    let command = Command::WriteResources { writes, create_namespaces: request.create_namespaces };
    let made = make(api, caller, command, &terms).await?;
    let Output::Resources(records) = &made.output else { return Err(HttpError::unexpected(&made.output)) };
    if !terms.dry_run {
        let automatic = records.iter().filter(|record| is_auto_rollout_policy(record));
        split::follow_policies(api, &automatic.filter_map(|record| record.owner()).collect::<Vec<_>>()).await;
    }

    let result =
        ResourceBatchResult::new(made.revision, records.iter().map(|record| record.view()).collect());
    Ok(made.respond(result))
}

/// Replaces the placeholders of routes by the stored secrets, which then must not change before the write.
async fn keep_hidden(api: &Api, caller: &Caller, puts: &mut [ResourcePut]) -> Result<()> {
    let is_hidden = |put: &&mut ResourcePut| {
        put.kind.as_str() == Route::NAME && secret::is_hidden(secret::of_route, &mut put.spec.value())
    };
    let hidden = Vec::from_iter(puts.iter_mut().filter(is_hidden));
    if hidden.is_empty() {
        return Ok(());
    }

    caller.check_unscoped()?;
    let state = current_state(api, caller).await?;
    for put in hidden {
        let invalid = |error| HttpError::invalid("put", error);
        let name = PublicKind::of::<Route>().canonical_name(&put.name).map_err(invalid)?;
        let key = ResourceKey { kind: put.kind.clone(), name };
        let stored = state.resource_record(&key);

        let mut fields = put.spec.value();
        let stored_fields = stored.map(|it| it.spec.value()).unwrap_or_default();
        if let Some(missing) = secret::keep_stored(secret::of_route, &mut fields, stored_fields).first() {
            return Err(HttpError::new(
                ErrorCode::Conflict,
                format!("{key}: {missing} is hidden, but none is stored"),
            ));
        }
        put.spec = fields.try_into().map_err(invalid)?;
        put.if_revision = put.if_revision.or(stored.map(|it| it.mod_revision));
    }
    Ok(())
}

/// Validates and authorizes the entries of a batch.
fn checked_writes(caller: &Caller, batch: &ResourceBatch) -> Result<Vec<ResourceWrite>> {
    check_size(batch.put.len() + batch.delete.len(), RESOURCE_BATCH_MAX_WRITES, "writes")?;

    let mut writes = Vec::new();
    for (index, ResourcePut { kind, name, spec, if_revision, .. }) in batch.put.iter().enumerate() {
        let key = ResourceKey { kind: kind.clone(), name: name.clone() };
        writes.push(checked_write(caller, &format!("put[{index}]"), &key, Some(spec), *if_revision)?);
    }
    for (index, ResourceDelete { kind, name, if_revision, .. }) in batch.delete.iter().enumerate() {
        let key = ResourceKey { kind: kind.clone(), name: name.clone() };
        writes.push(checked_write(caller, &format!("delete[{index}]"), &key, None, *if_revision)?);
    }
    check_size(writes.iter().map(size).sum(), RESOURCE_BATCH_MAX_BYTES, "bytes")?;
    Ok(writes)
}

/// Earlier members would treat such a policy as missing.
fn is_policy_of_v10(write: &ResourceWrite) -> bool {
    let policy = write.spec.as_ref().filter(|_| write.key.kind.as_str() == Policy::NAME);
    policy
        .is_some_and(|spec| spec.decode::<Policy>().is_ok_and(|policy| policy.health.gateways_only.is_some()))
}

fn is_auto_rollout_policy(record: &ResourceRecord) -> bool {
    record.key.kind.as_str() == Policy::NAME
        && record.spec.decode::<Policy>().is_ok_and(|policy| policy.rollout.is_auto())
}

/// Validates and authorizes the entry of a batch at the JSON path `entry`.
fn checked_write(
    caller: &Caller,
    entry: &str,
    key: &ResourceKey,
    spec: Option<&Spec>,
    if_revision: Option<Revision>,
) -> Result<ResourceWrite> {
    // The key says more to people than the position, which `field` has for programs.
    let invalid = |field: &str, error: Invalid| {
        let mut error = ApiError::new(ErrorCode::InvalidArgument, format!("{key}: {error}"));
        error.field = Some(format!("{entry}.{field}"));
        HttpError::from(error)
    };
    let kind = PublicKind::find(key.kind.as_str()).map_err(|error| invalid("kind", error))?;
    let name = kind.canonical_name(&key.name).map_err(|error| invalid("name", error))?;
    let spec = spec.map(|spec| kind.normalize(spec)).transpose().map_err(|error| invalid("spec", error))?;
    let write = ResourceWrite {
        key: ResourceKey { name, ..key.clone() },
        descriptor: kind.descriptor,
        spec,
        if_revision,
    };

    match write.namespace().map_err(|error| invalid("name", error))? {
        Some(ns) if kind.descriptor.scope == Scope::Namespace => caller.check(&ns)?,
        // With a route, the admin of one namespace could take the traffic of all others.
        _ => caller.check_unscoped()?,
    }
    Ok(write)
}

fn size(write: &ResourceWrite) -> usize {
    ResourceBatch::write_bytes(&write.key, write.spec.as_ref())
}

pub(super) fn check_size(size: usize, max: usize, unit: &str) -> Result<()> {
    if size > max {
        let message = format!("a batch must have at most {max} {unit}, not {size}; split it");
        return Err(HttpError::new(ErrorCode::PayloadTooLarge, message));
    }
    Ok(())
}
