//! What the editors of configuration entries, routes and policies share.

use kenger_types::Revision;
use maud::{Markup, html};

use super::scope::Fields;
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

    /// Remembers the revision at which the editor was opened, and asks before a later one is overwritten.
    pub(super) fn revision_input(&self, current: Revision) -> Markup {
        let opened = self.revision("opened-at").unwrap_or(current);
        html! {
            input type="hidden" name="opened-at" value=(opened);
            // With a new id, `page.js` replaces the box, so that each further change needs another tick.
            @if opened != current { label.bad id=(format!("overwrite-{current}")) {
                input type="checkbox" name="overwrite" value=(current) checked[self.base(current) == current];
                " " (self.language.of(
                    "Someone has changed this since you opened it. Overwrite that change, as the diff shows.",
                    "你打开之后，其他人修改了它。按下面的差异覆盖这次修改。",
                ))
            } }
        }
    }

    /// Returns the `if_revision` of the request: the last revision that the viewer knows of.
    pub(super) fn base(&self, current: Revision) -> Revision {
        self.revision("overwrite").or_else(|| self.revision("opened-at")).unwrap_or(current)
    }

    /// Returns true while the box of [`Self::revision_input`] is shown and not ticked.
    pub(super) fn has_conflict(&self, current: Revision) -> bool {
        self.revision("opened-at").is_some_and(|opened| opened != current) && self.base(current) != current
    }

    fn revision(&self, field: &str) -> Option<Revision> {
        self.fields.get(field)?.parse().ok().map(Revision)
    }

    /// Fails if a new object has no name yet, or that of an existing one.
    pub(super) fn check_name(&self, exists: bool) -> Result<(), String> {
        let name = self.name();
        if name.is_empty() {
            return Err(self.language.of("Enter a name.", "请输入名称。").to_owned());
        }
        if self.is_new() && exists {
            return Err(say!(
                self.language,
                "{name} already exists; edit it instead.",
                "{name} 已存在，请直接编辑它。"
            ));
        }
        Ok(())
    }

    pub(super) fn unchanged(&self) -> String {
        self.language.of("No changes yet.", "还没有更改。").to_owned()
    }
}
