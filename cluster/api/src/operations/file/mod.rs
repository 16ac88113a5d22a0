//! Keeps a file of `config import` or `apply` from undoing a change that was made by other means.

mod rule;

use std::collections::HashSet;

use kenger_cluster::state::{Actor, Command, ResourceRecord, ResourceWrite, State};
use kenger_types::api::{
    FILE_MAX_DIGESTS, FILE_MAX_OBJECTS, FileConflict, FileDigests, FileObject, FileRequest, LaterChange,
};
use kenger_types::resource::{
    Descriptor, Kind, PUBLIC_KINDS, PublicKind, Quota, ResourceKey, Scope, Visibility,
};
use kenger_types::{ConfigKey, Invalid, Revision};
use serde::{Deserialize, Serialize};

use self::rule::{Export, Known, Signer, Writes, object_id};
use super::resource::check_size;
use super::{At, Authorized, Consistency, Result, audit, current_state, read, role};
use crate::access::{Caller, issued};
use crate::api::Api;
use crate::error::HttpError;

/// Beyond this number, the oldest records of deleted objects are dropped. At most 30,000 objects exist.
const RECORDS_MAX: usize = 40_000;

/// The key of all digests. A backup has it, so exports stay valid after a restore.
#[derive(Serialize, Deserialize)]
struct DigestKey {
    key: String,
}

impl Kind for DigestKey {
    const NAME: &str = "digest-key";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Cluster, Visibility::Internal, Quota { count: 1, bytes: 1 << 10 });
}

/// What files have last written to an object, whose id is the name of the record.
#[derive(Serialize, Deserialize)]
struct Record {
    parts: Writes,
    /// Begins with each [selection](FileRequest::selection) that has the object.
    place: String,
}

impl Kind for Record {
    const NAME: &str = "file-record";
    // Concurrent requests drop the same records, and so need room beyond the maximum.
    const DESCRIPTOR: Descriptor = Descriptor::new(
        Scope::Cluster,
        Visibility::Internal,
        Quota { count: 2 * RECORDS_MAX as u64, bytes: 64 << 20 },
    );
}

/// Returns `None` if the cluster has no key yet and cannot store one now.
pub(crate) async fn digest(
    api: &Api,
    caller: &Authorized<role::Read>,
    request: FileRequest,
) -> Result<At<Option<FileDigests>>> {
    check_sizes(&request)?;
    let consistency = if request.stale { Consistency::Stale } else { Consistency::Linearizable };
    let mut state = read(api, consistency).await?;
    if key_of(&state.value).is_none() && !request.stale {
        let key = DigestKey { key: issued::random_secret(api.member()) };
        let write = ResourceWrite::put(DigestKey::NAME, &key).map_err(|_| HttpError::internal())?;
        // Another request may be first. And an export must work while the cluster cannot write.
        let _ = write_as_leader(api, caller, vec![write.if_revision(Revision(0))]).await;
        state = read(api, consistency).await?;
    }

    Ok(state.map(|state| {
        let signer = Signer::new(&key_of(&state)?);
        let digest =
            |object| look_up(&state, caller, object).map(|found| signer.digest(&found.known, &found.wanted));
        let objects = request.objects.iter().map(|object| digest(object).unwrap_or_default()).collect();
        let deleted = of_deleted(&state).into_iter().filter_map(|record| record.spec.decode::<Record>().ok());
        // Otherwise an export would change with the objects of other teams.
        let selection: HashSet<_> = request.selection.iter().map(String::as_str).collect();
        let is_selected = |Record { place, .. }: &Record| {
            (0..=place.len()).filter_map(|end| place.get(..end)).any(|start| selection.contains(start))
        };
        Some(FileDigests::new(objects, signer.others(deleted.filter(is_selected).map(|record| record.parts))))
    }))
}

/// Returns the objects whose later changes the file would undo.
pub(crate) async fn check(
    api: &Api,
    caller: &Authorized<role::Read>,
    request: FileRequest,
) -> Result<At<Vec<FileConflict>>> {
    check_sizes(&request)?;
    Ok(read(api, Consistency::Linearizable).await?.map(|state| {
        let key = key_of(&state).unwrap_or_default();
        let export = Export::new(Signer::new(&key), &request);
        let found = request.objects.iter().filter_map(|object| look_up(&state, caller, object));
        let conflict =
            |it: Found| Some(FileConflict::new(&it.wanted, export.conflict(&it.known, &it.wanted)?));

        let mut conflicts = Vec::from_iter(found.filter_map(conflict));
        add_authors(&state, caller, &mut conflicts);
        conflicts
    }))
}

/// Remembers the parts that are stored as the file has them, of the objects that the caller may write.
pub(crate) async fn record(
    api: &Api,
    caller: &Authorized<role::Read>,
    request: FileRequest,
) -> Result<At<()>> {
    check_sizes(&request)?;
    let state = current_state(api, caller).await?;
    let key = key_of(&state).unwrap_or_default();
    let export = Export::new(Signer::new(&key), &request);

    let mut ids = HashSet::new();
    let mut writes = Vec::new();
    for Found { known, wanted, place, may_write } in
        request.objects.iter().filter_map(|it| look_up(&state, caller, it))
    {
        let parts = export.record(&known, &wanted, state.revision());
        if may_write && parts != known.recorded && ids.insert(known.id.clone()) {
            writes.push(ResourceWrite::put(&known.id, &Record { parts, place }));
        }
    }

    if !writes.is_empty() {
        writes.extend(drop_oldest(&state, &ids));
        let writes = writes.into_iter().collect::<Result<_, _>>().map_err(|_| HttpError::internal())?;
        write_as_leader(api, caller, writes).await?;
    }
    Ok(At::new(state.revision(), ()))
}

fn check_sizes(request: &FileRequest) -> Result<()> {
    check_size(request.objects.len(), FILE_MAX_OBJECTS, "objects")?;
    check_size(request.digests.len() + request.selection.len(), FILE_MAX_DIGESTS, "digests")
}

fn key_of(state: &State) -> Option<String> {
    Some(state.resource::<DigestKey>(DigestKey::NAME)?.value.key)
}

/// The history has the file's own write, and needs no entry for this bookkeeping.
async fn write_as_leader(api: &Api, caller: &Caller, writes: Vec<ResourceWrite>) -> Result<()> {
    let _turn = api.limits.proposal_turn(caller).await;
    api.member().propose(Command::write_resources(writes), Actor::Leader).await?;
    Ok(())
}

struct Found {
    known: Known,
    wanted: FileObject,
    place: String,
    may_write: bool,
}

/// Leaves out what the caller may not read, because a response would confirm a guess of it.
fn look_up(state: &State, caller: &Caller, object: &FileObject) -> Option<Found> {
    let mut wanted = object.clone();
    let (stored, place, may_write) = if object.kind == FileObject::CONFIG {
        let key: ConfigKey = object.name.parse().ok().filter(|_| caller.may_read_key(&object.name))?;
        let entry = state.config_entry(key.as_str());
        let stored = entry
            .map(|it| FileObject::entry(&key, Some(&it.value), Some(&it.description), Some(it.is_secret)));
        (stored, key.to_string(), caller.check_write_key(&key).is_ok())
    } else {
        let key = ResourceKey { kind: object.kind.parse().ok()?, name: object.name.parse().ok()? };
        let record = state.resource_record(&key);
        let target = record.and_then(|record| record.ns.as_ref());

        let (may_read, may_write) = match PublicKind::find(&object.kind).ok()?.descriptor.scope {
            Scope::Namespace => {
                let ns = object.name.parse().ok()?;
                (caller.allows(&ns), caller.is_admin() && caller.may_write(&ns))
            }
            _ => {
                (!caller.is_scoped() || target.is_some_and(|ns| caller.allows(ns)), caller.is_cluster_admin())
            }
        };
        if !may_read {
            return None;
        }
        if !caller.route_secrets().includes(target) {
            wanted.parts.remove(FileObject::SECRETS);
        }
        let place = target.map(|ns| format!("{ns}/")).unwrap_or_default();
        (record.map(|record| FileObject::resource(&key, &record.spec)), place, may_write)
    };

    let id = object_id(&object.kind, &object.name);
    let stored = stored.unwrap_or_else(|| FileObject::absent(&object.kind, &object.name)).parts;
    let recorded = state.resource::<Record>(&id).map(|record| record.value.parts).unwrap_or_default();
    Some(Found {
        known: Known { id, stored, recorded },
        wanted,
        place: format!("{}/{place}", object.kind),
        may_write,
    })
}

fn add_authors(state: &State, caller: &Caller, conflicts: &mut [FileConflict]) {
    if conflicts.is_empty() {
        return;
    }

    let last = audit::last_changes(state, caller);
    for conflict in conflicts {
        // A policy that has left with its renamed namespace has no entry about that.
        let fits = |is_deleted| is_deleted == (conflict.change == LaterChange::Deleted);
        let found = last.get(&(conflict.kind.clone(), conflict.name.clone()));
        conflict.entry =
            found.filter(|(_, delta)| fits(delta.after.is_none())).map(|(record, _)| audit::entry(record));
    }
}

/// Makes room for the records that are about to be written.
fn drop_oldest(state: &State, kept: &HashSet<String>) -> Vec<Result<ResourceWrite, Invalid>> {
    let excess = (state.resource_records(Record::NAME).count() + kept.len()).saturating_sub(RECORDS_MAX);
    if excess == 0 {
        return Vec::new();
    }

    let mut deleted = of_deleted(state);
    deleted.retain(|record| !kept.contains(record.key.name.as_str()));
    deleted.sort_by_key(|record| record.mod_revision);
    deleted
        .iter()
        .take(excess)
        .map(|record| ResourceWrite::delete::<Record>(record.key.name.as_str()))
        .collect()
}

/// Returns the records of the objects that do not exist.
fn of_deleted(state: &State) -> Vec<&ResourceRecord> {
    let resources = PUBLIC_KINDS.iter().flat_map(|kind| state.resource_records(kind.name));
    let resources = resources.map(|it| object_id(it.key.kind.as_str(), it.key.name.as_str()));
    let entries = state.config().map(|entry| object_id(FileObject::CONFIG, entry.key.as_str()));
    let existing: HashSet<_> = resources.chain(entries).collect();

    let records = state.resource_records(Record::NAME).map(|record| &**record);
    records.filter(|record| !existing.contains(record.key.name.as_str())).collect()
}
