//! Stores audit records within the limits of their classes, and finds conflicts between them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use kenger_types::Revision;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::delta::{Delta, Subject, Target};
use super::record::{AuditRecord, Retention};

/// The most recent audit records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditLog {
    records: OrdMap<u64, Arc<AuditRecord>>,
    usage: OrdMap<Retention, Usage>,
}

/// The records of one [`Retention`] class.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Usage {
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

    /// Appends a record without its secrets, and drops the oldest ones beyond the limits of its class.
    pub(crate) fn push(&mut self, mut record: AuditRecord) {
        record.strip();
        let retention = record.retention;
        self.insert(record);

        // The newest record always stays, because the next id follows from it.
        let usage = self.usage.entry(retention).or_default();
        while usage.ids.len() > retention.max_records()
            || (usage.bytes > retention.max_bytes() && usage.ids.len() > 1)
        {
            let oldest = usage.ids.pop_front().and_then(|id| self.records.remove(&id));
            usage.bytes -= oldest.map_or(0, |record| record.bytes());
        }
    }

    fn insert(&mut self, record: AuditRecord) {
        let usage = self.usage.entry(record.retention).or_default();
        usage.ids.push_back(record.id);
        usage.bytes += record.bytes();
        self.records.insert(record.id, Arc::new(record));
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
