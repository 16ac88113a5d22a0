//! Selects the changes of one namespace or one configuration key.

use kenger_cluster::state::State;
use kenger_cluster::state::audit::{AuditRecord, Delta, Subject, Value};
use kenger_types::NamespaceName;

use super::rights;

/// Selects the changes of the namespace that has a name now, or had it at the time, and of the routes that lead to it.
pub(crate) struct NamespaceFilter<'a> {
    state: &'a State,
    name: &'a NamespaceName,
    /// The ids of the records that have created or changed the namespace, newest first, each with the name before it. Routes
    /// refer to a namespace by its name at the time.
    renames: Vec<(u64, Option<&'a NamespaceName>)>,
}

impl<'a> NamespaceFilter<'a> {
    pub(crate) fn new(state: &'a State, name: &'a NamespaceName) -> Self {
        let id = state.namespace(name).map(|namespace| namespace.id);
        let rename = |record: &'a AuditRecord| {
            let is_own =
                |delta: &&Delta| delta.target.subject == Subject::Namespace && delta.target.ns_id == id;
            let before = match &record.deltas.iter().find(is_own)?.before {
                Some(Value::Namespace { name, .. }) => Some(name),
                _ => None,
            };
            Some((record.id, before))
        };
        let renames = state.audit().records().filter_map(|record| rename(record));
        Self { state, name, renames: renames.collect() }
    }

    pub(crate) fn selects(&self, record: &AuditRecord, delta: &Delta) -> bool {
        let next_rename = self.renames.iter().rev().find(|(id, _)| *id > record.id);
        let name_then = next_rename.and_then(|(_, before)| *before);
        let mut references = delta.before.iter().chain(&delta.after).filter_map(Value::reference);

        delta.ns.as_ref() == Some(self.name)
            || rights::namespace(self.state, delta) == Some(self.name)
            || references.any(|target| target == *self.name || Some(&target) == name_then)
    }
}

pub(crate) fn is_of_key(delta: &Delta, key: &str) -> bool {
    matches!(&delta.target.subject, Subject::Config(own) if own.as_str() == key)
}
