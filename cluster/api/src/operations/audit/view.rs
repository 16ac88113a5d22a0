//! Converts stored audit records to the entries that clients see.

use kenger_cluster::RouteSecrets;
use kenger_cluster::state::Actor;
use kenger_cluster::state::audit::{AuditRecord, Delta, Value};
use kenger_types::Timestamp;
use kenger_types::audit::{ActorKind, AuditActor, AuditChange, AuditEntry};
use kenger_types::resource::Kind;
use kenger_types::route::{self, Route};
use serde_json::json;

/// Returns a record with only these of its deltas.
pub(super) fn entry(record: &AuditRecord, deltas: &[&Delta], secrets: &RouteSecrets) -> AuditEntry {
    let time = Timestamp::from_unix_ms(record.at_ms);
    let reason = record.actor.client().and_then(|client| client.reason.clone());

    let mut entry = AuditEntry::new(record.id, time, actor(&record.actor), record.action.clone());
    entry.revision = record.revision;
    entry.reason = reason.filter(|reason| !reason.is_empty());
    entry.undoes = record.undoes;
    entry.undoable = record.undoable_deltas().is_ok();
    entry.changes = deltas.iter().map(|delta| change(delta, secrets)).collect();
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

pub(super) fn change(delta: &Delta, secrets: &RouteSecrets) -> AuditChange {
    let is_route = delta.target.subject.kind() == Route::NAME;
    let shown = |stored: &Value| match stored {
        Value::Resource { spec, .. } if is_route && !secrets.includes(stored.reference().as_ref()) => {
            route::without_secrets(spec).as_ref().unwrap_or(spec).value()
        }
        _ => value(stored),
    };

    let mut change = AuditChange::default();
    change.kind = delta.target.subject.kind().into();
    change.ns.clone_from(&delta.ns);
    change.name = delta.target.subject.name();
    change.before = delta.before.as_ref().map(shown).unwrap_or_default();
    change.after = delta.after.as_ref().map(shown).unwrap_or_default();
    change
}

fn value(value: &Value) -> serde_json::Value {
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
        Value::Config { value, description } => {
            json!({"value": value.value(), "value_type": value.value_type(), "description": description})
        }
        Value::Resource { spec, .. } => spec.value(),
        Value::Text(text) => json!(text),
        Value::Redacted => json!("(redacted)"),
        Value::Omitted => json!("(omitted)"),
    }
}
