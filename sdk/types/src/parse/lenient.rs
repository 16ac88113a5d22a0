//! Reads JSON as programs write it: with `null` for an unset field, and with the line break of the file that held a name.
//!
//! Only what a type rejects is changed. So `null` keeps its meaning where it has one, and free text keeps its whitespace.

use std::mem;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use serde_path_to_error::Segment;

use super::scalar::trim;

/// Each correction covers one field in all items of a list. No request has this many fields that can need one.
const CORRECTIONS_MAX: usize = 16;
/// Objects whose keys the client chooses. Only the entries of metadata are optional: `null` as a share or as a header's
/// value could also mean zero or a removal.
const MAPS: [&str; 5] = [METADATA, "shares", "set", "commands", "passwords"];
const METADATA: &str = "metadata";
/// The variants of a request key. Languages without such enums write all of them, the unused ones as `null`.
const VARIANTS: [&str; 3] = ["header", "cookie", "address"];

/// Parses a value after removing each `null` and trimming each string that `T` rejects.
///
/// Returns `None` if it is still invalid. Parsing the changed `value` then gives the remaining error.
pub fn lenient<T: DeserializeOwned>(value: &mut Value) -> Option<T> {
    for _ in 0..=CORRECTIONS_MAX {
        match serde_path_to_error::deserialize(&*value) {
            Ok(parsed) => return Some(parsed),
            Err(error) if correct_error(value, &error) => {}
            Err(_) => break,
        }
    }
    None
}

fn correct_error(value: &mut Value, error: &serde_path_to_error::Error<serde_json::Error>) -> bool {
    // A misspelt field is an error, whatever its value. serde's errors have no codes.
    let is_unknown = error.inner().to_string().starts_with("unknown field");
    !is_unknown && correct(value, &Vec::from_iter(error.path()))
}

/// Returns whether anything has changed.
fn correct(value: &mut Value, path: &[&Segment]) -> bool {
    match (value, path) {
        (Value::Object(fields), []) => {
            let count = fields.len();
            fields.retain(|key, field| !(field.is_null() && VARIANTS.contains(&key.as_str())));
            fields.len() < count
        }
        (value, []) => trim_string(value),
        (Value::Array(items), [Segment::Seq { .. }, rest @ ..]) => {
            items.iter_mut().map(|item| correct(item, rest)).filter(|is_changed| *is_changed).count() > 0
        }
        (Value::Object(fields), [Segment::Map { key } | Segment::Enum { variant: key }, rest @ ..]) => {
            match fields.get_mut(key) {
                Some(Value::Null) => fields.remove(key).is_some(),
                Some(Value::Object(entries)) if key == METADATA && entries.values().any(Value::is_null) => {
                    entries.retain(|_, entry| !entry.is_null());
                    true
                }
                Some(Value::Object(entries)) if MAPS.contains(&key.as_str()) => trim_entries(entries),
                Some(field) => correct(field, rest),
                None => false,
            }
        }
        _ => false,
    }
}

fn trim_string(value: &mut Value) -> bool {
    let Value::String(text) = value else { return false };
    let trimmed = trim(text).to_owned();
    mem::replace(text, trimmed).len() > text.len()
}

/// A key stays if it would replace another one.
fn trim_entries(entries: &mut Map<String, Value>) -> bool {
    let mut is_changed = false;
    for key in Vec::from_iter(entries.keys().cloned()) {
        is_changed |= entries.get_mut(&key).is_some_and(trim_string);
        if !entries.contains_key(trim(&key))
            && let Some(value) = entries.remove(&key)
        {
            entries.insert(trim(&key).to_owned(), value);
            is_changed = true;
        }
    }
    is_changed
}
