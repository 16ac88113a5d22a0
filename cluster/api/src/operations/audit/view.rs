//! Converts stored audit records to the entries that clients see.

use std::collections::HashMap;

use kenger_cluster::RouteSecrets;
use kenger_cluster::state::audit::{AuditRecord, Delta, Subject, Value};
use kenger_cluster::state::{Actor, State};
use kenger_types::audit::{ActorKind, AuditActor, AuditChange, AuditEntry};
use kenger_types::resource::Kind;
use kenger_types::route::{self, Route};
use kenger_types::{ConfigKey, Timestamp, secret};
use serde_json::json;

use crate::access::Caller;

/// Decides which secrets the changes of one response have.
pub(super) struct Disclosure<'a> {
    routes: RouteSecrets,
    is_requested: bool,
    /// The id of the last record in which each key is secret. Its earlier values may be the same password.
    secret_until: HashMap<&'a ConfigKey, u64>,
}

impl<'a> Disclosure<'a> {
    pub(super) fn new(state: &'a State, caller: &Caller, is_requested: bool) -> Self {
        let mut secret_until: HashMap<_, _> =
            state.config().filter(|entry| entry.is_secret).map(|entry| (&entry.key, u64::MAX)).collect();

        for record in state.audit().records() {
            for delta in &record.deltas {
                let mut values = delta.before.iter().chain(&delta.after);
                if let Subject::Config(key) = &delta.target.subject
                    && values.any(|value| matches!(value, Value::Config { is_secret: true, .. }))
                {
                    secret_until.entry(key).or_insert(record.id);
                }
            }
        }
        Self { routes: caller.route_secrets(), is_requested, secret_until }
    }

    /// Returns the change of a delta, from one of its values to the other.
    pub(super) fn change(
        &self,
        record: &AuditRecord,
        delta: &Delta,
        values: [&Option<Value>; 2],
    ) -> AuditChange {
        let subject = &delta.target.subject;
        let is_hidden_entry = !self.is_requested
            && matches!(subject, Subject::Config(key) if self.secret_until.get(key).is_some_and(|id| record.id <= *id));
        let shown = |stored: &Value| match stored {
            Value::Resource { spec, .. }
                if subject.kind() == Route::NAME && !self.routes.includes(stored.reference().as_ref()) =>
            {
                route::without_secrets(spec).as_ref().unwrap_or(spec).value()
            }
            _ => value(stored, if is_hidden_entry { secret::CONFIG_FIELD } else { "value" }),
        };

        let mut change = AuditChange::default();
        change.kind = subject.kind().into();
        change.ns.clone_from(&delta.ns);
        change.name = subject.name();
        [change.before, change.after] = values.map(|value| value.as_ref().map(shown).unwrap_or_default());
        if !self.is_requested {
            secret::hide_change(secret::of_kind(&change.kind), &mut change.before, &mut change.after);
        }
        change
    }
}

/// Returns a record without its changes.
pub(in crate::operations) fn entry(record: &AuditRecord) -> AuditEntry {
    let time = Timestamp::from_unix_ms(record.at_ms);
    let reason = record.actor.client().and_then(|client| client.reason.clone());

    let mut entry = AuditEntry::new(record.id, time, actor(&record.actor), record.action.clone());
    entry.revision = record.revision;
    entry.reason = reason.filter(|reason| !reason.is_empty());
    entry.undoes = record.undoes;
    entry.undoable = record.undoable_deltas().is_ok();
    entry
}

fn actor(actor: &Actor) -> AuditActor {
    let mut view = AuditActor::default();
    match actor {
        Actor::Unknown => {}
        Actor::Leader => view.kind = ActorKind::Leader,
        Actor::Client(client) => {
            view.kind = ActorKind::Client;
            view.token.clone_from(&client.token);
            view.address = client.address;
        }
    }
    view
}

/// `config_field` names the value of a configuration entry.
fn value(value: &Value, config_field: &str) -> serde_json::Value {
    match value {
        Value::Namespace { name, description, health_path, nodes } => {
            json!({"name": name, "description": description, "health_path": health_path, "node_count": nodes})
        }
        Value::Node {
            registered_weight,
            health_path,
            metadata,
            ttl_seconds,
            zone,
            is_draining,
            is_static,
            is_not_serving,
        } => json!({
            "registered_weight": registered_weight,
            "health_path": health_path,
            "metadata": metadata,
            "ttl_seconds": ttl_seconds,
            "zone": zone,
            "draining": is_draining,
            "static": is_static,
            "not_serving": is_not_serving,
        }),
        Value::Weight { operator, registered } => {
            json!({"weight": operator.unwrap_or(*registered), "override": operator.is_some()})
        }
        Value::Rollout { id, from, to, state, step, share, reason } => json!({
            "id": id,
            "from": from,
            "to": to,
            "state": state,
            "step": step,
            "share": share,
            "reason": reason,
        }),
        Value::Split(split) => json!({"shares": split.shares, "sticky": split.sticky, "rules": split.rules}),
        Value::Config { value, description, is_secret } => {
            let mut entry = json!({"value_type": value.value_type(), "description": description});
            entry[config_field] = value.value();
            if *is_secret {
                entry["secret"] = true.into();
            }
            entry
        }
        Value::Resource { spec, .. } => spec.value(),
        Value::Text(text) => json!(text),
        Value::Redacted => json!("(redacted)"),
        Value::Omitted => json!("(omitted)"),
    }
}
