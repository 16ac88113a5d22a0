//! Formats audit entries: a heading, and below it one line for each changed object.

use std::collections::BTreeSet;

use kenger_types::audit::{ActorKind, AuditActor, AuditChange, AuditEntry};
use serde_json::Value;

use super::plain::plain_line;

/// Longer values are truncated, except in wide output.
const VALUE_MAX_CHARS: usize = 120;
/// Maximum number of fields of one object, except in wide output.
const FIELDS_MAX: usize = 12;

pub(crate) fn entry(entry: &AuditEntry, is_wide: bool) -> String {
    let revision = entry.revision.map_or_else(|| "-".to_owned(), |revision| revision.to_string());
    let undoes = entry.undoes.map(|revision| format!(" of {revision}")).unwrap_or_default();
    let reason = entry.reason.as_ref().map(|reason| format!("  reason: {reason}")).unwrap_or_default();

    let heading = format!(
        "{revision:<13}  {}  {}{undoes}  by {}{reason}",
        entry.time,
        entry.action,
        actor(&entry.actor)
    );
    let more = match entry.more_changes {
        0 => String::new(),
        more => format!("    and {more} more in the same revision\n"),
    };
    format!("{}\n{}\n{more}", plain_line(&heading), changes(&entry.changes, is_wide))
}

pub(crate) fn actor(actor: &AuditActor) -> String {
    let name = match (actor.kind, &actor.token) {
        (ActorKind::Client, Some(token)) => token,
        (ActorKind::Client, None) => "(no token)",
        (ActorKind::Leader, _) => "the leader",
        _ => "(unknown)",
    };
    actor.address.map_or_else(|| name.to_owned(), |address| format!("{name} from {}", address.ip()))
}

pub(crate) fn changes(changes: &[AuditChange], is_wide: bool) -> String {
    changes
        .iter()
        .map(|it| format!("    {}", plain_line(&change(it, is_wide))))
        .collect::<Vec<_>>()
        .join("\n")
}

fn change(change: &AuditChange, is_wide: bool) -> String {
    let AuditChange { kind, ns, name, before, after, .. } = change;
    let verb = match (before, after) {
        (Value::Null, Value::Null) => None,
        (Value::Null, _) => Some("added"),
        (_, Value::Null) => Some("removed"),
        // Redacted values look the same.
        _ => (before == after).then_some("changed"),
    };
    let words = [Some(kind.as_str()), ns.as_ref().map(AsRef::as_ref), name.as_deref(), verb];
    let object = words.into_iter().flatten().collect::<Vec<_>>().join(" ");

    let mut fields = Vec::new();
    for (path, old, new) in differences("", before, after) {
        let values = if before.is_null() || after.is_null() {
            let only = if before.is_null() { new } else { old };
            if only == "" || only.as_array().is_some_and(Vec::is_empty) {
                continue;
            }
            value(only, is_wide)
        } else {
            format!("{} -> {}", value(old, is_wide), value(new, is_wide))
        };
        fields.push(if path.is_empty() { values } else { format!("{path} {values}") });
    }

    if !is_wide && fields.len() > FIELDS_MAX {
        let more = fields.split_off(FIELDS_MAX).len();
        fields.push(format!("and {more} more"));
    }
    if fields.is_empty() { object } else { format!("{object}: {}", fields.join(", ")) }
}

/// Returns the fields that differ, with their dotted paths. An absent field is `null`.
fn differences<'a>(path: &str, before: &'a Value, after: &'a Value) -> Vec<(String, &'a Value, &'a Value)> {
    if before == after {
        return Vec::new();
    }
    if ![before, after].iter().all(|value| value.is_object() || value.is_null()) {
        return vec![(path.to_owned(), before, after)];
    }

    let objects = [before, after].into_iter().filter_map(Value::as_object);
    let keys: BTreeSet<_> = objects.flat_map(|object| object.keys()).collect();
    let separator = if path.is_empty() { "" } else { "." };
    keys.into_iter()
        .flat_map(|key| differences(&format!("{path}{separator}{key}"), &before[key], &after[key]))
        .collect()
}

fn value(value: &Value, is_wide: bool) -> String {
    let text = if value.is_null() { "(none)".to_owned() } else { value.to_string() };
    match text.char_indices().nth(VALUE_MAX_CHARS) {
        Some((end, _)) if !is_wide => format!("{}…", &text[..end]),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn line(before: &Value, after: &Value, is_wide: bool) -> String {
        let change = json!({"kind": "policy", "ns": "web", "before": before, "after": after});
        changes(&[serde_json::from_value(change).unwrap()], is_wide)
    }

    #[test]
    fn a_line_has_only_the_fields_that_differ() {
        for (before, after, expected) in [
            (json!({"a": {"b": 1, "c": 2}}), json!({"a": {"b": 3, "c": 2}}), ": a.b 1 -> 3"),
            (json!({}), json!({"a\nb": "\u{202e}"}), r#": a\u{a}b (none) -> "\u{202e}""#),
            (json!(null), json!({"a": 1, "b": "", "c": []}), " added: a 1"),
            (json!({"a": 1}), json!(null), " removed: a 1"),
            (json!("(redacted)"), json!("(redacted)"), " changed"),
        ] {
            assert_eq!(line(&before, &after, false), format!("    policy web{expected}"));
        }
    }

    #[test]
    fn only_wide_output_has_long_values() {
        let long = "长".repeat(VALUE_MAX_CHARS);
        assert!(line(&Value::Null, &json!(long), false).ends_with("长…"));
        assert!(line(&Value::Null, &json!(long), true).contains(&long));
    }
}
