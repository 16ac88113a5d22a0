//! The commands `export` and `apply`. Members validate the resources, so both work with the kinds of later releases.

mod diff;
mod listing;
mod manifest;
mod parts;

use std::collections::BTreeMap;

use kenger_sdk::{Client, Consistency, Error, ResourceQuery};
use kenger_types::api::{FileObject, ResourceBatch, ResourceBatchResult, ResourceDelete, ResourcePut};
use kenger_types::resource::{KindName, PUBLIC_KINDS, PublicKind, Resource, ResourceKey, Scope, Spec};
use kenger_types::{ErrorCode, Invalid, NamespaceName, Revision, secret};

use self::diff::Diff;
pub(super) use self::listing::Listing;
use self::manifest::Manifest;
use super::change::Change;
use super::file::{Digests, File};
use super::{consistency, expect_namespace, gateway, remark_staleness};
use crate::args::{ApplyOptions, ExportArgs};
use crate::confirm::{confirm, require_yes};
use crate::error::CommandError;
use crate::input;
use crate::output::{Output, bytes, count};

type Current = BTreeMap<ResourceKey, Resource>;

pub(super) async fn export(client: &Client, args: ExportArgs, output: Output) -> Result<(), CommandError> {
    let mut query = ResourceQuery::default();
    query.kind = args.kind;
    query.consistency = consistency(args.stale.stale);
    let selected = args.ns.concat();
    if !selected.is_empty() {
        let namespaces = client.namespaces(query.consistency).await?.data;
        selected.iter().try_for_each(|name| expect_namespace(name, &namespaces))?;
    }

    let mut listed = client.list_resources(&query).await?;
    remark_staleness(&listed, args.stale.stale, output);
    listed.data.retain(|resource| is_selected(resource, &selected));

    let listing = Listing::new(
        client,
        &listed.data,
        &selection(query.kind.as_ref(), &selected),
        args.stale.stale,
        output,
    )
    .await?;
    if output.is_json() {
        return output.answer(&listing.json(), String::new);
    }

    let text = listing.toml().map_err(|error| CommandError::Other(error.to_string()))?;
    if text.len() as u64 > manifest::MAX_BYTES {
        let max = bytes(manifest::MAX_BYTES);
        output.remark(&format!("warning: `apply` reads at most {max}; export in parts with --ns"));
    }
    output.value(&(), text)
}

/// Returns the [selection](kenger_types::api::FileRequest::selection) of an export.
fn selection(only: Option<&KindName>, namespaces: &[NamespaceName]) -> Vec<String> {
    let kinds = PUBLIC_KINDS
        .iter()
        .map(|kind| kind.name)
        .filter(|kind| only.is_none_or(|only| only.as_str() == *kind));
    match namespaces {
        [] => kinds.map(|kind| format!("{kind}/")).collect(),
        _ => kinds.flat_map(|kind| namespaces.iter().map(move |ns| format!("{kind}/{ns}/"))).collect(),
    }
}

pub(super) async fn apply(
    client: &Client,
    kind: Option<KindName>,
    args: ApplyOptions,
    output: Output,
) -> Result<(), CommandError> {
    let name = input::name(&args.file);
    let (mut wanted, digests) = read(&args, kind.as_ref())?;

    let mut query = ResourceQuery::default();
    query.kind = kind;
    let namespaces = client.namespaces(Consistency::Linearizable).await?.data;
    let listed = client.list_resources(&query).await?;
    let current = listed.data.into_iter().map(|resource| (resource.key(), resource)).collect();
    let mut file = File { client, name, digests, objects: Vec::new(), missing: Vec::new(), output };
    add_wanted(&mut file, &mut wanted, &current)?;
    let batch = plan(&wanted, &current, &args);
    file.objects.extend(batch.delete.iter().map(|it| FileObject::absent(it.kind.as_str(), it.name.as_str())));

    // A dry run first shows what the file would do, if it can.
    let change = Change::new(client, args.change, output);
    let obstacle = match file.obstacle(args.force).await? {
        Some(obstacle) if !change.is_dry_run() || !file.missing.is_empty() => return Err(obstacle),
        obstacle => obstacle,
    };

    // A command that failed earlier in a pipeline leaves an empty file.
    let needs_yes = wanted.is_empty() && !batch.delete.is_empty() && !args.change.yes;
    let fact = format!("{} has no resources", file.name);
    let action = format!("delete {}", count(batch.delete.len() as u64, "resource"));
    if needs_yes && !change.is_dry_run() {
        confirm(&fact, &action, false)?;
    }

    let result = if batch.put.is_empty() && batch.delete.is_empty() {
        ResourceBatchResult::new(listed.revision.unwrap_or_default(), Vec::new())
    } else {
        parts::write(&change, &batch, &current, output).await.map_err(|error| in_file(error, &file.name))?
    };

    let diff = Diff::new(&namespaces, &current, &batch, result, output);
    if change.is_dry_run() {
        output.answer(&diff, || format!("{diff}\n"))?;
        let obstacle = obstacle.or_else(|| needs_yes.then(|| require_yes(&fact, &action)));
        return obstacle.map_or_else(|| change.finish().map(drop), Err);
    }
    file.record().await;
    output.done(&diff, || diff.to_string())?;
    change.finish()?;
    affected(&wanted, &current, &batch).confirm(client, args.wait, output).await
}

fn affected(wanted: &Manifest, current: &Current, batch: &ResourceBatch) -> gateway::Affected {
    // Includes unchanged resources, so that repeating an unconfirmed command waits again.
    let mut affected = gateway::Affected::default();
    let deleted = batch.delete.iter().map(|delete| (&delete.kind, &delete.name));
    for (kind, name) in wanted.keys().map(|key| (&key.kind, &key.name)).chain(deleted) {
        let key = ResourceKey { kind: kind.clone(), name: name.clone() };
        let specs = [current.get(&key).map(|before| &before.spec), wanted.get(&key)];
        // A gateway that only an unchanged route concerns must not delay the changes of others.
        let counts = specs[0] != specs[1] || (batch.put.is_empty() && batch.delete.is_empty());
        let targets =
            specs.into_iter().flatten().filter(|_| counts).filter_map(|spec| spec.reference().ok()?);
        affected.add_resource(kind.as_str(), name.as_str(), targets);
    }
    affected
}

/// `kind` is the only one that the command accepts.
fn read(args: &ApplyOptions, kind: Option<&KindName>) -> Result<(Manifest, Digests), CommandError> {
    let usage = |error: String| CommandError::Usage(format!("{}: {error}", input::name(&args.file)));
    let text = input::read_up_to(&args.file, manifest::MAX_BYTES)?;
    let (wanted, digests) = manifest::parse(&text).map_err(|error| usage(error.0))?;

    if let Some(kind) = kind
        && let Some(other) = wanted.keys().find(|key| key.kind != *kind)
    {
        return Err(usage(format!("{other} is not a {kind}; `kengerctl apply` accepts all kinds")));
    }
    Ok((wanted, digests))
}

/// Gives the wanted resources the stored secrets that they hide, and describes them for the members' check.
fn add_wanted(file: &mut File<'_>, wanted: &mut Manifest, current: &Current) -> Result<(), Invalid> {
    for (key, spec) in wanted {
        let find = secret::of_kind(key.kind.as_str());
        let stored = current.get(key);
        let mut fields = spec.value();
        let is_hidden = secret::is_hidden(find, &mut fields);
        if is_hidden {
            let missing =
                secret::keep_stored(find, &mut fields, stored.map(|it| it.spec.value()).unwrap_or_default());
            file.missing.extend(missing.iter().map(|secret| format!("{secret} of {key}")));
            *spec = fields.try_into().map_err(|error| Invalid(format!("{key}: {error}")))?;
        }

        // The member reports an invalid spec.
        let normalize = || PublicKind::find(key.kind.as_str()).ok()?.normalize(spec).ok();
        let normalized = stored.is_none_or(|stored| stored.spec != *spec).then(normalize).flatten();
        let mut object = FileObject::resource(key, normalized.as_ref().unwrap_or(spec));

        let secrets = |object: &FileObject| object.parts.get(FileObject::SECRETS).cloned();
        if is_hidden
            && stored.is_some_and(|it| secrets(&FileObject::resource(key, &it.spec)) == secrets(&object))
        {
            object.parts.remove(FileObject::SECRETS);
        }
        file.objects.push(object);
    }
    Ok(())
}

/// Each write requires the revision that was listed, so the diff shows exactly what the batch replaces.
fn plan(wanted: &Manifest, current: &Current, args: &ApplyOptions) -> ResourceBatch {
    let mut batch = ResourceBatch::default();
    batch.create_namespaces = true;
    batch.dry_run = args.change.dry_run.dry_run;

    for (key, spec) in wanted {
        let before = current.get(key);
        if before.is_none_or(|before| before.spec != *spec) {
            let revision = before.map_or(Revision(0), |before| before.mod_revision);
            batch.put.push(ResourcePut::new(key.clone(), spec.clone(), Some(revision)));
        }
    }

    let pruned = args.prune_ns.concat();
    for (key, before) in current {
        if args.prune && !wanted.contains_key(key) && is_selected(before, &pruned) {
            batch.delete.push(ResourceDelete::new(key.clone(), Some(before.mod_revision)));
        }
    }
    batch
}

fn is_selected(resource: &Resource, namespaces: &[NamespaceName]) -> bool {
    match &resource.ns {
        Some(ns) => namespaces.is_empty() || namespaces.contains(ns),
        None => namespaces.is_empty() && !is_hidden(resource),
    }
}

/// Returns whether the token sees only the name of the resource.
fn is_hidden(resource: &Resource) -> bool {
    let kind = PublicKind::find(resource.kind.as_str());
    kind.is_ok_and(|kind| kind.descriptor.scope == Scope::Reference) && resource.spec == Spec::default()
}

/// Names the file before an error about one of its entries.
fn in_file(mut failure: CommandError, file: &str) -> CommandError {
    if let CommandError::Registry(Error::Refused { error, .. }) = &mut failure
        && error.error == ErrorCode::InvalidArgument
    {
        error.message.insert_str(0, &format!("{file}: "));
    }
    failure
}
