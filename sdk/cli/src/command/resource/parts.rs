//! Writes changes that exceed one batch in several. All quotas together allow about four times as much as a batch.

use std::cmp::Reverse;

use kenger_types::api::{ResourceBatch, ResourceBatchResult};
use kenger_types::limits::{RESOURCE_BATCH_MAX_BYTES, RESOURCE_BATCH_MAX_WRITES};
use kenger_types::resource::{PUBLIC_KINDS, PublicKind, Resource, ResourceKey, Scope, Spec};
use kenger_types::{ErrorCode, Revision, Timestamp};

use super::Current;
use crate::command::change::Change;
use crate::error::CommandError;
use crate::output::Output;

/// A put or delete of the whole batch.
struct Write {
    key: ResourceKey,
    /// As the member will store it, if this release can tell. `None` for a delete.
    spec: Option<Spec>,
    /// The position among the puts or the deletes.
    index: usize,
    bytes: usize,
    /// What it adds to the usage of its kind's quota.
    added_count: i64,
    added_bytes: i64,
}

/// Changes nothing unless all parts are valid.
pub(super) async fn write(
    change: &Change<'_>,
    batch: &ResourceBatch,
    current: &Current,
    output: Output,
) -> Result<ResourceBatchResult, CommandError> {
    let mut writes = writes(batch, current);
    if split(&writes).len() <= 1 {
        return change.write(batch).await;
    }

    check_quotas(writes.iter(), current)?;
    sort(&mut writes, current);
    let parts = split(&writes);

    let mut total = ResourceBatchResult::new(Revision(0), Vec::new());
    for (number, part) in parts.iter().enumerate() {
        match change.write(&select(batch, part, true)).await {
            Ok(result) => merge(&mut total, result),
            // The member lacks the earlier parts, which make room in the quota. It has checked everything else.
            Err(CommandError::Registry(error)) if number > 0 && error.code() == Some(ErrorCode::Conflict) => {
                total.resources.extend(part.iter().filter_map(Write::predicted));
            }
            Err(error) => return Err(error),
        }
    }
    if batch.dry_run {
        return Ok(total);
    }

    output.remark(&format!("the changes exceed one batch, and take effect in {} revisions", parts.len()));
    total.resources.clear();
    for (number, part) in parts.iter().enumerate() {
        let result = change.write(&select(batch, part, false)).await.inspect_err(|_| {
            output.remark(&format!(
                "{number} of {} parts are applied; repeat the command to apply the rest",
                parts.len()
            ));
        })?;
        merge(&mut total, result);
    }
    Ok(total)
}

fn writes(batch: &ResourceBatch, current: &Current) -> Vec<Write> {
    let write = |index, key: ResourceKey, sent: Option<&Spec>| {
        let normalize = |sent| PublicKind::find(key.kind.as_str()).ok()?.normalize(sent).ok();
        let spec = sent.map(|sent| normalize(sent).unwrap_or_else(|| sent.clone()));
        let before = current.get(&key).map(|resource| &resource.spec);
        Write {
            index,
            // The spec as it is sent may be longer, and the body has a limit too.
            bytes: ResourceBatch::write_bytes(&key, spec.as_ref())
                .max(ResourceBatch::write_bytes(&key, sent) * 2 / 3),
            added_count: i64::from(spec.is_some()) - i64::from(before.is_some()),
            added_bytes: spec_bytes(spec.as_ref()) - spec_bytes(before),
            key,
            spec,
        }
    };

    let puts = batch.put.iter().enumerate().map(|(index, put)| {
        write(index, ResourceKey { kind: put.kind.clone(), name: put.name.clone() }, Some(&put.spec))
    });
    let deletes = batch.delete.iter().enumerate().map(|(index, delete)| {
        write(index, ResourceKey { kind: delete.kind.clone(), name: delete.name.clone() }, None)
    });
    puts.chain(deletes).collect()
}

fn spec_bytes(spec: Option<&Spec>) -> i64 {
    spec.map_or(0, |spec| spec.json().len() as i64)
}

/// Members check each part alone, so the last one could fail after the others have taken effect.
fn check_quotas<'a>(writes: impl Iterator<Item = &'a Write>, current: &Current) -> Result<(), CommandError> {
    let writes = Vec::from_iter(writes);
    for PublicKind { name, descriptor, .. } in PUBLIC_KINDS {
        let stored = current.values().filter(|resource| resource.kind.as_str() == *name);
        let before = stored
            .fold((0, 0), |(count, bytes), resource| (count + 1, bytes + spec_bytes(Some(&resource.spec))));
        let own = writes.iter().filter(|write| write.key.kind.as_str() == *name);
        let (count, bytes) =
            own.fold(before, |(count, bytes), write| (count + write.added_count, bytes + write.added_bytes));

        let quota = descriptor.quota;
        if count > before.0.max(quota.count as i64) || bytes > before.1.max(quota.bytes as i64) {
            return Err(CommandError::Conflict(format!(
                "the {name} quota is {} resources and {} bytes, and this change needs {count} and {bytes}; delete some first",
                quota.count, quota.bytes
            )));
        }
    }
    Ok(())
}

/// Keeps requests on their routes between the parts: policies precede routes, a path precedes its prefixes, and deletes come
/// last. If the quotas leave no room for that, everything that makes room comes first.
fn sort(writes: &mut [Write], current: &Current) {
    let grows = |write: &Write| write.added_count > 0 || write.added_bytes > 0;
    let has_room = check_quotas(writes.iter().filter(|write| grows(write)), current).is_ok();
    writes.sort_by_cached_key(|write| {
        let is_late = if has_room { write.spec.is_none() } else { grows(write) };
        (is_late, write.key.kind.clone(), Reverse(write.key.name.clone()))
    });
}

fn split(mut writes: &[Write]) -> Vec<&[Write]> {
    let mut parts = Vec::new();
    while !writes.is_empty() {
        let mut bytes = 0;
        let fitting = writes.iter().take(RESOURCE_BATCH_MAX_WRITES).take_while(|write| {
            bytes += write.bytes;
            bytes <= RESOURCE_BATCH_MAX_BYTES
        });
        let (part, rest) = writes.split_at(fitting.count().max(1));
        parts.push(part);
        writes = rest;
    }
    parts
}

fn select(whole: &ResourceBatch, part: &[Write], dry_run: bool) -> ResourceBatch {
    let mut batch = ResourceBatch::default();
    batch.create_namespaces = whole.create_namespaces;
    batch.dry_run = dry_run;
    for write in part {
        match write.spec {
            Some(_) => batch.put.push(whole.put[write.index].clone()),
            None => batch.delete.push(whole.delete[write.index].clone()),
        }
    }
    batch
}

fn merge(total: &mut ResourceBatchResult, part: ResourceBatchResult) {
    total.revision = part.revision;
    total.resources.extend(part.resources);
}

impl Write {
    /// Returns the result of a put, as far as a diff reads it.
    fn predicted(&self) -> Option<Resource> {
        let spec = self.spec.clone()?;
        let kind = PublicKind::find(self.key.kind.as_str());
        let ns = match kind.map(|kind| kind.descriptor.scope) {
            Ok(Scope::Namespace) => self.key.name.as_str().parse().ok(),
            _ => spec.reference().ok().flatten(),
        };
        Some(Resource::new(self.key.clone(), ns, spec, Timestamp::from_unix_ms(0), Revision(0)))
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::api::{ResourceDelete, ResourcePut};
    use serde_json::json;

    use super::*;

    fn key(kind: &str, name: &str) -> ResourceKey {
        ResourceKey { kind: kind.parse().unwrap(), name: name.parse().unwrap() }
    }

    /// Adds two routes and a policy, and deletes two of the stored routes.
    fn order(stored: usize) -> Vec<String> {
        let spec = Spec::try_from(json!({"namespace": "web"})).unwrap();
        let old = |number| key("route", &format!("old{number}.test"));
        let resource = |key| Resource::new(key, None, spec.clone(), Timestamp::from_unix_ms(0), Revision(1));
        let current = (0..stored).map(|number| (old(number), resource(old(number)))).collect();

        let mut batch = ResourceBatch::default();
        batch.put = Vec::from(
            ["a.test", "a.test/admin"].map(|name| ResourcePut::new(key("route", name), spec.clone(), None)),
        );
        batch.put.push(ResourcePut::new(key("policy", "web"), Spec::default(), None));
        batch.delete = Vec::from([0, 1].map(|number| ResourceDelete::new(old(number), None)));

        let mut writes = writes(&batch, &current);
        sort(&mut writes, &current);
        writes.iter().map(|write| write.key.name.to_string()).collect()
    }

    #[test]
    fn deletes_come_last_unless_the_quota_needs_their_room() {
        assert_eq!(order(9_998), ["web", "a.test/admin", "a.test", "old1.test", "old0.test"]);
        assert_eq!(order(9_999), ["old1.test", "old0.test", "web", "a.test/admin", "a.test"]);
    }
}
