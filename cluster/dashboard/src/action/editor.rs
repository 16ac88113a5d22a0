//! What the editors of configuration entries, routes and policies share.

use kenger_types::Revision;
use maud::{Markup, html};

use super::conflict::{ConflictCheck, OPENED_AT};
use super::fields::{Fields, reveal_link, shows_secrets};
use super::obstacle::Obstacle;
use crate::language::Language;

/// The form of an object that has a name: the field `name` if it exists, and `new-name` if it is to be created.
pub(super) struct Editor<'a> {
    pub(super) language: Language,
    pub(super) fields: &'a Fields,
}

impl Editor<'_> {
    /// Returns what the viewer has typed into a field, or else its stored value.
    pub(super) fn typed<'a>(&'a self, name: &str, stored: &'a str) -> &'a str {
        self.fields.get(name).map_or(stored, String::as_str)
    }

    pub(super) fn is_new(&self) -> bool {
        !self.fields.contains_key("name")
    }

    /// Returns true if the object was deleted before the dialog opened. After that, the draft can create it again.
    pub(super) fn is_gone(&self, exists: bool) -> bool {
        !exists && !self.is_new() && !self.fields.contains_key(OPENED_AT)
    }

    pub(super) fn name(&self) -> &str {
        self.typed("name", self.typed("new-name", "").trim())
    }

    /// Asks for the name of a new object.
    pub(super) fn name_input(&self, label: &str, example: &str) -> Markup {
        html! { @if self.is_new() {
            label { (label) input type="text" name="new-name" value=(self.name()) placeholder=(example) autofocus; }
        } }
    }

    pub(super) fn text_area(&self, label: &str, text: &str, example: &str) -> Markup {
        // Browsers drop the first newline of a text area.
        html! { label { (label) textarea name="text" rows="9" spellcheck="false" placeholder=(example) { "\n" (text) } } }
    }

    /// `current` is 0 if the object does not exist.
    pub(super) fn conflict_check(&self, current: Revision) -> ConflictCheck {
        ConflictCheck::new(self.fields, current)
    }

    /// Fails if a new object has no name yet, or that of an existing one.
    pub(super) fn check_name(&self, exists: bool) -> Result<(), Obstacle> {
        let name = self.name();
        if name.is_empty() {
            return Err(Obstacle::Notice(self.language.of("Enter a name.", "请输入名称。").to_owned()));
        }
        if self.is_new() && exists {
            return Err(Obstacle::Mistake(say!(
                self.language,
                "{name} already exists; edit it instead.",
                "{name} 已存在，请直接编辑它。"
            )));
        }
        Ok(())
    }

    pub(super) fn shows_secrets(&self) -> bool {
        shows_secrets(self.fields)
    }

    pub(super) fn reveal_link(&self, is_hidden: bool) -> Markup {
        html! { @if is_hidden { (reveal_link(self.language, self.fields)) } }
    }

    pub(super) fn unchanged(&self) -> Obstacle {
        Obstacle::Notice(self.language.of("No changes yet.", "还没有更改。").to_owned())
    }
}
