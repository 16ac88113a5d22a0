//! Stores audit records within the limits of their classes, and finds conflicts between them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use kenger_types::Revision;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::delta::{Delta, Subject, Target, Value};
use super::record::{AuditRecord, Owner, Retention};
use crate::schema::Schema;

/// The most recent audit records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditLog {
    records: OrdMap<u64, Arc<AuditRecord>>,
    usage: OrdMap<Retention, Usage>,
}

/// The records of one [`Retention`] class.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Usage {
    records: usize,
    bytes: usize,
    /// Only of owners that have records.
    shares: OrdMap<Owner, Share>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Share {
    /// Oldest first.
    ids: Vector<u64>,
    bytes: usize,
}

impl AuditLog {
    /// Returns all records, newest first.
    pub fn records(&self) -> impl Iterator<Item = &Arc<AuditRecord>> {
        self.records.values().rev()
    }

    /// Returns the record of the command that made a revision.
    pub fn at_revision(&self, revision: Revision) -> Option<&Arc<AuditRecord>> {
        self.records().find(|record| record.revision == Some(revision))
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.records.get_max().map_or(1, |(id, _)| id.saturating_add(1))
    }

    /// Appends a record without its secrets, and drops others beyond the limits of its class.
    pub(crate) fn push(&mut self, mut record: AuditRecord, schema: Schema) {
        record.strip();
        let retention = record.retention;
        self.insert(record);

        while let Some(dropped) = self.excess(retention, schema).and_then(|id| self.remove(id)) {
            self.supersede_earlier(&dropped, schema);
        }
    }

    /// Returns the record to drop if a class exceeds its limits: the oldest one, from [`Schema::V5`] on of the owner that uses
    /// most. So one token cannot displace the history of others.
    fn excess(&self, retention: Retention, schema: Schema) -> Option<u64> {
        let usage = self.usage.get(&retention)?;
        let has_too_many = usage.records > retention.max_records();
        if !has_too_many && usage.bytes <= retention.max_bytes() {
            return None;
        }

        let size = |share: &Share| match has_too_many {
            _ if schema < Schema::V5 => 0,
            true => share.ids.len(),
            false => share.bytes,
        };
        // The newest record always stays, because the next id follows from it.
        let (newest, _) = self.records.get_max()?;
        let oldest =
            usage.shares.values().filter_map(|share| Some((Reverse(size(share)), *share.ids.front()?)));
        oldest.filter(|(_, id)| id != newest).min().map(|(_, id)| id)
    }

    fn insert(&mut self, record: AuditRecord) {
        let bytes = record.bytes();
        let usage = self.usage.entry(record.retention).or_default();
        usage.records += 1;
        usage.bytes += bytes;

        let share = usage.shares.entry(record.owner()).or_default();
        share.ids.push_back(record.id);
        share.bytes += bytes;
        self.records.insert(record.id, Arc::new(record));
    }

    /// Removes the oldest record of an owner.
    fn remove(&mut self, id: u64) -> Option<Arc<AuditRecord>> {
        let record = self.records.remove(&id)?;
        let bytes = record.bytes();
        let usage = self.usage.get_mut(&record.retention)?;
        usage.records -= 1;
        usage.bytes -= bytes;

        let owner = record.owner();
        let share = usage.shares.get_mut(&owner)?;
        share.ids.pop_front();
        share.bytes -= bytes;
        if share.ids.is_empty() {
            usage.shares.remove(&owner);
        }
        Some(record)
    }

    /// Marks the earlier records that conflict with a dropped one, which [`AuditLog::conflict`] can no longer find.
    fn supersede_earlier(&mut self, dropped: &AuditRecord, schema: Schema) {
        if schema < Schema::V5 || !matches!(dropped.retention, Retention::General | Retention::Config) {
            return;
        }

        let targets: BTreeSet<_> = dropped.deltas.iter().map(|delta| &delta.target).collect();
        // An undo fails anyway if its own namespace was deleted, but a route names its namespace.
        let freed: Vec<_> = (dropped.deltas.iter())
            .filter(|delta| delta.target.subject == Subject::Namespace && delta.before.is_some())
            .collect();
        let conflicts = |delta: &Delta| {
            let references = || delta.before.iter().filter_map(Value::reference).collect();
            targets.contains(&delta.target) || freed.iter().any(|freed| freed.frees_any(&references()))
        };

        let earlier = self.records.range(..dropped.id).map(|(_, record)| record);
        let superseded: Vec<_> = earlier
            .filter(|record| record.retention == dropped.retention && !record.is_superseded)
            .filter(|record| record.deltas.iter().any(conflicts))
            .map(|record| AuditRecord { is_superseded: true, ..AuditRecord::clone(record) })
            .collect();
        self.records.extend(superseded.into_iter().map(|record| (record.id, Arc::new(record))));
    }

    /// Returns the newest change after `revision` that affects one of `deltas` and has not been undone.
    ///
    /// It compares histories rather than values, so a change from A to B and another back to A are a conflict.
    pub(crate) fn conflict(&self, revision: Revision, deltas: &[&Delta]) -> Option<(&AuditRecord, &Delta)> {
        let namespaces: BTreeSet<_> = deltas.iter().map(|delta| delta.target.ns_id).collect();
        // By now, such a name could belong to another service, which must not get the traffic of a restored route.
        let references = deltas.iter().filter_map(|delta| delta.before.as_ref()?.reference()).collect();
        // An undo returns a target to its state before the undone revision, which cancels all its changes from there on.
        let mut cancelled_from: BTreeMap<&Target, Revision> =
            deltas.iter().map(|delta| (&delta.target, Revision(u64::MAX))).collect();

        let records = self.records().filter_map(|record| Some((record.revision?, record)));
        for (later, record) in records.take_while(|(later, _)| *later > revision) {
            for delta in &record.deltas {
                let deletes_namespace = delta.target.subject == Subject::Namespace && delta.after.is_none();
                if (deletes_namespace && namespaces.contains(&delta.target.ns_id))
                    || delta.frees_any(&references)
                {
                    return Some((record, delta));
                }

                let Some(from) = cancelled_from.get_mut(&delta.target).filter(|from| later < **from) else {
                    continue;
                };
                match record.undoes {
                    Some(undone) if undone > revision => *from = undone,
                    _ => return Some((record, delta)),
                }
            }
        }
        None
    }
}

impl Serialize for AuditLog {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.records.values())
    }
}

impl<'de> Deserialize<'de> for AuditLog {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut log = Self::default();
        for record in Vec::<AuditRecord>::deserialize(deserializer)? {
            if record.id < log.next_id() {
                return Err(D::Error::custom(format!("audit record {} is out of order", record.id)));
            }
            log.insert(record);
        }
        Ok(log)
    }
}
