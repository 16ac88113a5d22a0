//! The fields of an action. They are the only memory of an open dialog.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use maud::{Markup, html};

use crate::language::Language;
use crate::link::dialog_link;

/// The name of the action in `do`, and the values of its fields.
pub type Fields = BTreeMap<String, String>;

pub(super) const SHOW_SECRETS: &str = "show-secrets";

/// Returns whether the viewer has asked for the secrets of the action's object.
pub fn shows_secrets(fields: &Fields) -> bool {
    fields.contains_key(SHOW_SECRETS)
}

/// Returns a link that opens the same action with its secrets.
pub(super) fn reveal_link(language: Language, fields: &Fields) -> Markup {
    let field = |name| Some((name, fields.get(name)?.as_str()));
    let mut query = Vec::from_iter(["name", "revision"].into_iter().filter_map(field));
    query.push((SHOW_SECRETS, "1"));

    let action = fields.get("do").map_or("", String::as_str);
    html! { p.actions { (dialog_link(language.of("Show secrets", "显示敏感信息"), action, &query)) } }
}

/// Identifies a string in a field or in the id of an element.
pub(super) fn digest(text: &str) -> String {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    format!("{:x}", hasher.finish())
}
