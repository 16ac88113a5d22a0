//! Restores the values from before a revision, unless that would overwrite a later change.

use kenger_types::api::NodeAddress;
use kenger_types::{ConfigKey, Reason, Revision, Split, reason};

use super::transition::Transition;
use crate::audit::{Delta, Subject, Value};
use crate::command::NamespaceKey;
use crate::outcome::{Explanation, Output, Rejection};
use crate::resource::ResourceWrite;

impl Transition<'_> {
    pub(super) fn undo(&mut self, revision: Revision) -> Result<Output, Rejection> {
        let reject = |reason: Explanation| Rejection::Undo { revision, reason };

        let record = self.state.audit.at_revision(revision).cloned();
        let record = record.ok_or_else(|| reject("it is not in the audit log".to_owned().into()))?;
        let deltas = record.undoable_deltas().map_err(|reason| reject(reason.to_owned().into()))?;
        self.check_unchanged(revision, &deltas).map_err(|reason| reject(reason.into()))?;

        self.restore(&deltas).map_err(|rejection| {
            reject(rejection.reason().map_or_else(|| rejection.to_string().into(), Explanation::from))
        })
    }

    fn check_unchanged(&self, revision: Revision, deltas: &[&Delta]) -> Result<(), Reason> {
        if let Some((record, delta)) = self.state.audit.conflict(revision, deltas) {
            let later = record.revision.unwrap_or_default().0;
            return Err(match (record.undoes == Some(revision), &delta.after) {
                (true, _) => reason::already_undone(&record.actor, later),
                (false, Some(_)) => reason::changed_later(&record.actor, describe(delta), later),
                (false, None) => reason::deleted_later(&record.actor, describe(delta), later),
            });
        }

        // Only a weight can change without an audit record: it may end when its node leaves.
        for delta in deltas {
            let current = self.state.value_of(&delta.target);
            if !delta.target.subject.is_same(current.as_ref(), delta.after.as_ref()) {
                return Err(reason::weight_was_reset(describe(delta)));
            }
        }
        Ok(())
    }

    /// Runs exactly one ordinary command, so an undo is atomic and subject to the same rules and quotas.
    fn restore(&mut self, deltas: &[&Delta]) -> Result<Output, Rejection> {
        let [Delta { target, before, .. }] = deltas else {
            return match deltas.iter().map(|delta| delta.config_undo()).collect::<Option<Vec<_>>>() {
                Some(writes) => self.write_config(&writes),
                None => self.restore_resources(deltas),
            };
        };
        let ns = self.state.namespace_of(target).map(|namespace| namespace.name.clone());

        match (&target.subject, ns) {
            (Subject::Weight(host, port), Some(ns)) => {
                let key = NodeAddress { ns, host: host.clone(), port: *port };
                self.set_weight(&key, before.as_ref().and_then(Value::operator_weight), None)
            }
            (Subject::Split, Some(ns)) => {
                self.change_split(&NamespaceKey::Name(ns), None, |_, _| match before {
                    Some(Value::Split(split)) => Some(Split::clone(split)),
                    _ => None,
                })
            }
            (Subject::Config(key), _) => self.restore_config(key, before.as_ref()),
            _ => self.restore_resources(deltas),
        }
    }

    fn restore_config(&mut self, key: &ConfigKey, before: Option<&Value>) -> Result<Output, Rejection> {
        let current = self.state.config_entry(key.as_str()).map(|entry| entry.id);
        match (before, current) {
            (Some(Value::Config { value, description, is_secret }), Some(id)) => {
                self.update_config(id, value, Some(description), Some(*is_secret), None)
            }
            (Some(Value::Config { value, description, is_secret }), None) => {
                self.add_config(key, value, description, *is_secret)
            }
            (_, Some(id)) => self.delete_config(id, None),
            (_, None) => Err(Rejection::ConfigNotFound(format!("{key:?}"))),
        }
    }

    fn restore_resources(&mut self, deltas: &[&Delta]) -> Result<Output, Rejection> {
        let mut writes = Vec::new();
        for delta in deltas {
            let (Some(key), Some(descriptor)) =
                (self.state.resource_key_of(&delta.target), delta.descriptor())
            else {
                return Err(Rejection::Resource(format!("{} cannot be restored", describe(delta))));
            };
            let spec = match &delta.before {
                Some(Value::Resource { spec, .. }) => Some(spec.clone()),
                _ => None,
            };
            writes.push(ResourceWrite { key, descriptor, spec, if_revision: None });
        }
        self.write_resources(&writes, false)
    }
}

/// Names the target, as in `weight "web/192.0.2.17:8080"`.
fn describe(delta: &Delta) -> String {
    let subject = &delta.target.subject;
    let path: Vec<_> = delta.ns.iter().map(ToString::to_string).chain(subject.name()).collect();
    format!("{} {:?}", subject.kind(), path.join("/"))
}
