//! The commands `export` and `apply`. Members validate the resources, so both work with the kinds of later releases.

mod diff;
mod manifest;
mod parts;

use std::collections::BTreeMap;

use kenger_sdk::{Client, Consistency, Error, ResourceQuery};
use kenger_types::api::{ResourceBatch, ResourceBatchResult, ResourceDelete, ResourcePut};
use kenger_types::resource::{Kind, KindName, PublicKind, Resource, ResourceKey, Scope, Spec};
use kenger_types::route::Route;
use kenger_types::{ErrorCode, NamespaceName, Revision};

use self::diff::Diff;
use self::manifest::Manifest;
use super::change::Change;
use super::{consistency, expect_namespace, gateway, remark_staleness};
use crate::args::{ApplyOptions, ExportArgs};
use crate::confirm::{confirm, require_yes};
use crate::error::CommandError;
use crate::input;
use crate::output::{Output, bytes, count};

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

    let text = manifest::render(&listed.data).map_err(|error| CommandError::Other(error.to_string()))?;
    if text.len() as u64 > manifest::MAX_BYTES {
        let max = bytes(manifest::MAX_BYTES);
        output.remark(&format!("warning: `apply` reads at most {max}; export in parts with --ns"));
    }
    if listed.data.iter().any(|resource| is_withheld(&resource.key(), &resource.spec)) {
        output.remark("warning: only an admin token gets password hashes and request headers, so this file cannot be applied");
    }
    output.value(&listed.data, text)
}

pub(super) async fn apply(
    client: &Client,
    kind: Option<KindName>,
    args: ApplyOptions,
    output: Output,
) -> Result<(), CommandError> {
    let file = input::name(&args.file);
    let text = input::read_up_to(&args.file, manifest::MAX_BYTES)?;
    let wanted = manifest::parse(&text).map_err(|error| CommandError::Usage(format!("{file}: {error}")))?;
    check_entries(&wanted, kind.as_ref()).map_err(|error| CommandError::Usage(format!("{file}: {error}")))?;

    let mut query = ResourceQuery::default();
    query.kind = kind;
    let namespaces = client.namespaces(Consistency::Linearizable).await?.data;
    let listed = client.list_resources(&query).await?;
    let current = listed.data.into_iter().map(|resource| (resource.key(), resource)).collect();
    let batch = plan(&wanted, &current, &args);

    // A command that failed earlier in a pipeline leaves an empty file.
    let change = Change::new(client, args.change, output);
    let needs_yes = wanted.is_empty() && !batch.delete.is_empty() && !args.change.yes;
    let fact = format!("{file} has no resources");
    let action = format!("delete {}", count(batch.delete.len() as u64, "resource"));
    if needs_yes && !change.is_dry_run() {
        confirm(&fact, &action, false)?;
    }

    let result = if batch.put.is_empty() && batch.delete.is_empty() {
        ResourceBatchResult::new(listed.revision.unwrap_or_default(), Vec::new())
    } else {
        parts::write(&change, &batch, &current, output).await.map_err(|error| in_file(error, &file))?
    };

    let diff = Diff::new(&namespaces, &current, &batch, result);
    if change.is_dry_run() {
        output.answer(&diff, || format!("{diff}\n"))?;
        return if needs_yes { Err(require_yes(&fact, &action)) } else { change.finish().map(drop) };
    }
    output.done(&diff, || diff.to_string())?;
    change.finish()?;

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
    affected.confirm(client, args.wait, output).await
}

/// `kind` is the only one that the command accepts.
fn check_entries(wanted: &Manifest, kind: Option<&KindName>) -> Result<(), String> {
    if let Some(kind) = kind
        && let Some(other) = wanted.keys().find(|key| key.kind != *kind)
    {
        return Err(format!("{other} is not a {kind}; `kengerctl apply` accepts all kinds"));
    }

    match wanted.iter().find(|(key, spec)| is_withheld(key, spec)) {
        Some((key, _)) => Err(format!(
            "{key} lacks its password hashes or request headers, which were withheld from the token of the export; \
             export it again with an admin token"
        )),
        None => Ok(()),
    }
}

/// Each write requires the revision that was listed, so the diff shows exactly what the batch replaces.
fn plan(wanted: &Manifest, current: &BTreeMap<ResourceKey, Resource>, args: &ApplyOptions) -> ResourceBatch {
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

fn is_withheld(key: &ResourceKey, spec: &Spec) -> bool {
    key.kind.as_str() == Route::NAME && spec.decode_known().is_ok_and(|route: Route| route.is_withheld())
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
