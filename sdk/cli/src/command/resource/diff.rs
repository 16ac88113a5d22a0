//! What `apply` changes, field by field.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kenger_types::api::{ResourceBatch, ResourceBatchResult};
use kenger_types::resource::{Resource, ResourceKey, Spec};
use kenger_types::{Namespace, NamespaceName, Revision, secret};
use serde::Serialize;
use serde_json::Value;

use crate::output::{Output, count};

/// Also the JSON output of `apply`.
#[derive(Serialize)]
pub(super) struct Diff {
    dry_run: bool,
    revision: Revision,
    created_namespaces: BTreeSet<NamespaceName>,
    changes: Vec<Change>,
}

#[derive(Serialize)]
struct Change {
    #[serde(flatten)]
    key: ResourceKey,
    /// `null` if the resource does not exist.
    before: Value,
    after: Value,
}

impl Change {
    fn new(key: ResourceKey, before: Option<&Spec>, after: Option<&Spec>, output: Output) -> Self {
        let [mut before, mut after] = [before, after].map(|spec| spec.map(Spec::value).unwrap_or_default());
        if !output.shows_secrets() {
            secret::hide_change(secret::of_kind(key.kind.as_str()), &mut before, &mut after);
        }
        Self { key, before, after }
    }
}

impl Diff {
    /// Compares with the specs as the member has normalized them, so another spelling of a value is no change.
    pub(super) fn new(
        namespaces: &[Namespace],
        current: &BTreeMap<ResourceKey, Resource>,
        batch: &ResourceBatch,
        result: ResourceBatchResult,
        output: Output,
    ) -> Self {
        let mut created_namespaces: BTreeSet<_> =
            result.resources.iter().filter_map(|put| put.ns.clone()).collect();
        for existing in namespaces {
            created_namespaces.remove(&existing.name);
        }

        let puts = result.resources.into_iter().map(|put| (put.key(), Some(put.spec)));
        let deletes = batch
            .delete
            .iter()
            .map(|it| (ResourceKey { kind: it.kind.clone(), name: it.name.clone() }, None));
        let changes = BTreeMap::from_iter(puts.chain(deletes))
            .into_iter()
            .map(|(key, after)| (current.get(&key).map(|it| &it.spec), after, key))
            .filter(|(before, after, _)| *before != after.as_ref())
            .map(|(before, after, key)| Change::new(key, before, after.as_ref(), output))
            .collect();
        Self { dry_run: batch.dry_run, revision: result.revision, created_namespaces, changes }
    }
}

impl fmt::Display for Diff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.changes.is_empty() {
            return f.write_str("no changes");
        }

        for namespace in &self.created_namespaces {
            writeln!(f, "+ namespace {namespace:?}")?;
        }
        for change in &self.changes {
            write!(f, "{change}")?;
        }

        let resources = count(self.changes.len() as u64, "resource");
        if self.dry_run {
            write!(f, "{resources} would change (dry run)")
        } else {
            write!(f, "{resources} changed (revision {})", self.revision)
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match (&self.before, &self.after) {
            (Value::Null, _) => '+',
            (_, Value::Null) => '-',
            _ => '~',
        };
        writeln!(f, "{sign} {}", self.key)?;

        let before = fields(&self.before);
        let after = fields(&self.after);
        for path in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            match (before.get(path), after.get(path)) {
                (None, Some(new)) => writeln!(f, "    + {path} = {new}")?,
                (Some(old), None) => writeln!(f, "    - {path} = {old}")?,
                (Some(old), Some(new)) if old != new => writeln!(f, "    ~ {path} = {old} -> {new}")?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns the values of a spec by their dotted paths.
fn fields(spec: &Value) -> BTreeMap<String, Value> {
    let mut fields = BTreeMap::new();
    let mut pending = match spec.clone() {
        Value::Object(object) => Vec::from_iter(object),
        _ => Vec::new(),
    };
    while let Some((path, value)) = pending.pop() {
        match value {
            Value::Object(object) if !object.is_empty() => {
                pending.extend(object.into_iter().map(|(field, value)| (format!("{path}.{field}"), value)));
            }
            value => {
                fields.insert(path, value);
            }
        }
    }
    fields
}
