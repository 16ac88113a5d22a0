//! Keeps secrets off screens and out of files. Which reader may have them at all is a matter of its token.
//!
//! Objects are JSON here, because a placeholder fits no field's type. That is its purpose: nothing accepts it as a value.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// In the history, the value of a secret entry has this field instead of `value` while it is hidden.
pub const CONFIG_FIELD: &str = "secret_value";

/// The secrets of an object, by a name that another version of the object has for the same one.
pub type Secrets<'a> = BTreeMap<String, &'a mut Value>;

/// Finds the secrets in one kind of object.
pub type Finder = for<'a> fn(&'a mut Value) -> Secrets<'a>;

/// Returns what stands for a hidden value.
pub fn placeholder() -> Value {
    json!(["hidden"])
}

/// Returns the finder for a kind of object of the history, such as `route`.
pub fn of_kind(kind: &str) -> Finder {
    match kind {
        "route" => of_route,
        "split" => of_splits,
        "config" => |entry| entry.get_mut(CONFIG_FIELD).map(|it| (String::new(), it)).into_iter().collect(),
        _ => |_| Secrets::new(),
    }
}

/// Finds the password hashes of a route, and the values of the request headers that it sets.
pub fn of_route(route: &mut Value) -> Secrets<'_> {
    let mut secrets = Secrets::new();
    for (field, value) in entries(Some(route)) {
        if field == "passwords" {
            secrets
                .extend(entries(Some(value)).map(|(user, hash)| (format!("the password of {user:?}"), hash)));
        } else if field == "request_headers" {
            let headers =
                entries(value.get_mut("set")).map(|(name, text)| (name.trim().to_ascii_lowercase(), text));
            // That header can only have a host name.
            let headers = headers.filter(|(name, _)| name != "host");
            secrets.extend(headers.map(|(name, text)| (format!("the request header {name:?}"), text)));
        }
    }
    secrets
}

/// Finds the values of the rules for testers, in all splits at any depth.
pub fn of_splits(data: &mut Value) -> Secrets<'_> {
    let mut values = Vec::new();
    let mut pending = vec![data];
    while let Some(value) = pending.pop() {
        if value["shares"].is_object() {
            let rules = value.get_mut("rules").and_then(Value::as_array_mut).into_iter().flatten();
            values.extend(rules.filter_map(|rule| rule.get_mut("value")));
            continue;
        }
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => pending.extend(fields.values_mut()),
            _ => {}
        }
    }
    values.into_iter().enumerate().map(|(index, value)| (index.to_string(), value)).collect()
}

fn entries(object: Option<&mut Value>) -> impl Iterator<Item = (&String, &mut Value)> {
    object.and_then(Value::as_object_mut).into_iter().flatten()
}

/// Replaces all secrets by placeholders, and returns whether there were any.
pub fn hide(find: Finder, object: &mut Value) -> bool {
    let secrets = find(object);
    let has_secrets = !secrets.is_empty();
    secrets.into_values().for_each(|secret| *secret = placeholder());
    has_secrets
}

/// Hides the secrets on both sides of a diff, which still shows the ones that change.
pub fn hide_change(find: Finder, before: &mut Value, after: &mut Value) {
    let old = find(before);
    for (name, new) in find(after) {
        let is_changed = old.get(&name).is_some_and(|old| **old != *new);
        *new = if is_changed { json!(["hidden", "changed"]) } else { placeholder() };
    }
    hide(find, before);
}

/// Returns whether an object has a placeholder.
pub fn is_hidden(find: Finder, object: &mut Value) -> bool {
    find(object).values().any(|secret| **secret == placeholder())
}

/// Replaces each placeholder by the secret of the stored object. Returns the names of those that it lacks.
pub fn keep_stored(find: Finder, object: &mut Value, mut stored: Value) -> Vec<String> {
    let mut stored = find(&mut stored);
    let mut missing = Vec::new();
    for (name, secret) in find(object).into_iter().filter(|(_, secret)| **secret == placeholder()) {
        match stored.remove(&name) {
            Some(kept) => *secret = kept.take(),
            None => missing.push(name),
        }
    }
    missing
}

/// The reverse of [`keep_stored`]: hides only the secrets that the stored object has too.
pub fn hide_stored(find: Finder, object: &mut Value, mut stored: Value) {
    let stored = find(&mut stored);
    for (name, secret) in find(object) {
        if stored.get(&name).is_some_and(|stored| **stored == *secret) {
            *secret = placeholder();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(key: &str) -> Value {
        json!({"passwords": {"ann": "hash"}, "request_headers": {"set": {"host": "a.test", "x-key": key}}})
    }

    #[test]
    fn a_diff_shows_which_secret_changes() {
        let mut before = route("old");
        let mut after = route("new");
        hide_change(of_route, &mut before, &mut after);

        assert_eq!(before["request_headers"]["set"], json!({"host": "a.test", "x-key": ["hidden"]}));
        assert_eq!(after["request_headers"]["set"]["x-key"], json!(["hidden", "changed"]));
        assert_eq!(after["passwords"], before["passwords"]);
    }

    #[test]
    fn a_placeholder_keeps_the_stored_secret_in_any_spelling_of_its_header() {
        let mut edited = json!({
            "passwords": {"ann": ["hidden"], "Ann": ["hidden"], "bob": "new"},
            "request_headers": {"set": {"X-Key": ["hidden"]}},
        });
        assert_eq!(keep_stored(of_route, &mut edited, route("k")), [r#"the password of "Ann""#]);
        assert_eq!(edited["passwords"], json!({"ann": "hash", "Ann": ["hidden"], "bob": "new"}));
        assert_eq!(edited["request_headers"]["set"]["X-Key"], "k");

        hide_stored(of_route, &mut edited, route("k"));
        assert_eq!(edited["passwords"], json!({"ann": ["hidden"], "Ann": ["hidden"], "bob": "new"}));
    }

    #[test]
    fn rules_are_found_at_any_depth_and_only_in_splits() {
        let rules = json!([{"value": "a"}]);
        let mut data = json!([{"split": {"shares": {}, "rules": rules}}, {"rules": rules}]);
        assert!(hide(of_splits, &mut data));
        assert_eq!(data[0]["split"]["rules"][0]["value"], placeholder());
        assert_eq!(data[1]["rules"], rules);
    }
}
