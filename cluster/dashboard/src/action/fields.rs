//! The fields of an action. They are the only memory of an open dialog.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The name of the action in `do`, and the values of its fields.
pub type Fields = BTreeMap<String, String>;

/// Identifies a string in a field or in the id of an element.
pub(super) fn digest(text: &str) -> String {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    format!("{:x}", hasher.finish())
}
