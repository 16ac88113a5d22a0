//! The commands `export` and `apply`. Members validate the resources, so both work with the kinds of later releases.

mod diff;
mod manifest;

use std::collections::BTreeMap;

use kenger_sdk::{Client, Consistency, Error, ResourceQuery};
use kenger_types::api::{ResourceBatch, ResourceBatchResult, ResourceDelete, ResourcePut};
use kenger_types::resource::{Resource, ResourceKey};
use kenger_types::{NamespaceName, Revision, parse};

use self::diff::Diff;
use self::manifest::Manifest;
use super::{consistency, expect_namespace, remark_staleness};
use crate::args::{ApplyArgs, ExportArgs};
use crate::confirm::confirm;
use crate::error::CommandError;
use crate::input;
use crate::output::{Output, bytes, count};

pub(super) async fn export(client: &Client, args: ExportArgs, output: Output) -> Result<(), CommandError> {
    let mut query = ResourceQuery::default();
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
    if text.len() as u64 > parse::FILE_MAX_BYTES {
        let max = bytes(parse::FILE_MAX_BYTES);
        output.remark(&format!("warning: `apply` reads at most {max}; export in parts with --ns"));
    }
    output.value(&listed.data, text)
}

pub(super) async fn apply(client: &Client, args: ApplyArgs, output: Output) -> Result<(), CommandError> {
    let file = input::name(&args.file);
    let text = input::read(&args.file)?;
    let wanted = manifest::parse(&text).map_err(|error| CommandError::Usage(format!("{file}: {error}")))?;

    let namespaces = client.namespaces(Consistency::Linearizable).await?.data;
    let listed = client.list_resources(&ResourceQuery::default()).await?;
    let current = listed.data.into_iter().map(|resource| (resource.key(), resource)).collect();
    let batch = plan(&wanted, &current, &args);

    // A command that failed earlier in a pipeline leaves an empty file.
    if wanted.is_empty() && !batch.delete.is_empty() && !args.dry_run {
        let action = format!("delete {}", count(batch.delete.len() as u64, "resource"));
        confirm(&format!("{file} has no resources"), &action, args.yes)?;
    }

    let result = if batch.put.is_empty() && batch.delete.is_empty() {
        ResourceBatchResult::new(listed.revision.unwrap_or_default(), Vec::new())
    } else {
        client.write_resources(&batch).await.map_err(|error| in_file(error, &file))?
    };

    let diff = Diff::new(&namespaces, &current, &batch, result);
    if args.dry_run {
        output.answer(&diff, || format!("{diff}\n"))
    } else {
        output.done(&diff, || diff.to_string())
    }
}

/// Each write requires the revision that was listed, so the diff shows exactly what the batch replaces.
fn plan(wanted: &Manifest, current: &BTreeMap<ResourceKey, Resource>, args: &ApplyArgs) -> ResourceBatch {
    let mut batch = ResourceBatch::default();
    batch.create_namespaces = true;
    batch.dry_run = args.dry_run;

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
    namespaces.is_empty() || resource.ns.as_ref().is_some_and(|ns| namespaces.contains(ns))
}

/// Replaces the position in the request, such as `put[3].spec`, by the name of the file.
fn in_file(mut failure: Error, file: &str) -> Error {
    if let Error::Refused { error, .. } = &mut failure
        && let Some(field) = error.field.as_deref().filter(|field| field.starts_with("put["))
    {
        error.message = error.message.replacen(field, file, 1);
    }
    failure
}
