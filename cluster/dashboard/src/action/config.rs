//! Adds, edits and deletes configuration entries.

use kenger_types::api::{ConfigAdd, ConfigDelete, ConfigUpdate, path};
use kenger_types::config::{ConfigEntry, ConfigValue, ValueType, typed_value};
use kenger_types::{ConfigKey, Description, Revision};
use maud::{Markup, html};

use super::editor::Editor;
use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, json, words};
use crate::config::value_text;
use crate::diff::diff;
use crate::language::Language;

const TYPES: [&str; 5] = ["str", "int", "float", "bool", "json"];
const OPENED_HIDDEN: &str = "opened-hidden";

/// The fields of an entry as text.
#[derive(Default, PartialEq, Eq)]
struct Draft {
    value_type: String,
    description: String,
    text: String,
    is_secret: bool,
}

impl Draft {
    fn of(entry: &ConfigEntry) -> Self {
        Self {
            value_type: entry.value_type.to_string(),
            description: entry.description.as_str().to_owned(),
            text: value_text(&entry.value, entry.value_type == ValueType::Str),
            is_secret: entry.secret,
        }
    }

    /// Shows each field that a write of `next` changes.
    fn diff(&self, language: Language, next: &Self, is_hidden: bool) -> Markup {
        let hidden = language.of("(hidden)", "（已隐藏）");
        let (before, after) = match (&*self.text, &*next.text) {
            (before, after) if !is_hidden => (before, after),
            (before, after) if before == after => ("", ""),
            ("", _) => ("", hidden),
            (_, "") => (hidden, ""),
            _ => (hidden, language.of("(hidden, changed)", "（已隐藏，有更改）")),
        };
        let mark = |draft: &Self| if draft.is_secret { language.of("yes", "是") } else { "" };

        let fields = [
            (language.of("Value", "值"), before, after),
            (language.of("Type", "类型"), &self.value_type, &next.value_type),
            (language.of("Description", "说明"), &self.description, &next.description),
            (language.of("Secret", "敏感"), mark(self), mark(next)),
        ];
        html! { @for (label, before, after) in fields { @if before != after {
            p.object { (label) } (diff(language, before, after))
        } } }
    }

    /// Returns the arguments of `config set` that turn this draft into `next`, except its value.
    fn flags(&self, next: &Self) -> impl Iterator<Item = String> {
        let flags = [
            (next.value_type != self.value_type).then(|| format!("--type={}", next.value_type)),
            (next.description != self.description).then(|| format!("--description={}", next.description)),
            (next.is_secret || self.is_secret).then(|| format!("--secret={}", next.is_secret)),
        ];
        flags.into_iter().flatten()
    }
}

impl Editor<'_> {
    /// Returns `None` if the entry was deleted before the dialog opened.
    pub(super) fn config(&self, found: Option<&ConfigEntry>) -> Option<Dialog> {
        let language = self.language;
        if self.is_gone(found.is_some()) {
            return None;
        }
        let current = found.filter(|_| !self.is_new());
        let stored = current.map(Draft::of).unwrap_or_default();
        // The form remembers that it opened without the value: its empty field is no edit, even if the mark goes meanwhile.
        let is_hidden =
            (stored.is_secret && !self.shows_secrets()) || self.fields.contains_key(OPENED_HIDDEN);
        let shown = if is_hidden { "" } else { &stored.text };
        let draft = Draft {
            value_type: self.typed("type", current.map_or(TYPES[0], |_| &stored.value_type)).to_owned(),
            description: self.typed("description", &stored.description).to_owned(),
            text: with_line_endings_of(shown, self.typed("text", shown)),
            is_secret: self.fields.get("secret").map_or(stored.is_secret, |mark| mark == "yes"),
        };

        let hint = if is_hidden {
            language.of("Hidden. Leave this empty to keep the value.", "已隐藏。留空则保留原值。")
        } else {
            ""
        };
        let fields = html! {
            (self.name_input(language.of("Key", "键"), "shop.feature-flags"))
            (self.text_area(language.of("Value", "值"), &draft.text, hint))
            @if is_hidden { input type="hidden" name=(OPENED_HIDDEN) value="1"; }
            (self.reveal_link(is_hidden))
            label { (language.of("Type", "类型")) select name="type" {
                @for name in TYPES { option selected[name == draft.value_type] { (name) } }
            } }
            label { (language.of("Secret", "敏感")) select name="secret" {
                option value="no" selected[!draft.is_secret] { (language.of("no", "否")) }
                option value="yes" selected[draft.is_secret] { (language.of("yes", "是")) }
            } }
            label { (language.of("Description", "说明")) input type="text" name="description" value=(draft.description); }
            (self.conflict_check(revision(current)).input(language))
        };
        let name = self.name();
        let title = match current {
            Some(_) => say!(language, "Save {name}", "保存 {name}"),
            None if !self.is_new() => say!(language, "Create {name} again", "重新创建 {name}"),
            None => language.of("Add the entry", "添加配置项").to_owned(),
        };
        let keeps_value = is_hidden && draft.text.is_empty();
        let plan = self
            .check_name(found.is_some())
            .and_then(|()| self.config_plan(current, &stored, draft, keeps_value));
        Some(Dialog { title, fields, plan })
    }

    fn config_plan(
        &self,
        current: Option<&ConfigEntry>,
        stored: &Draft,
        mut draft: Draft,
        keeps_value: bool,
    ) -> Result<Plan, Obstacle> {
        let language = self.language;
        let key: ConfigKey = self.name().parse()?;
        let value_type = draft.value_type.parse()?;
        let description: Description = draft.description.parse()?;
        let value = match current.filter(|_| keeps_value) {
            Some(entry) => entry.value.clone(),
            None if keeps_value => {
                return Err(Obstacle::Notice(language.of("Enter a value.", "请输入值。").to_owned()));
            }
            None => typed_value(value_type, draft.text)?,
        };
        let value = ConfigValue::new(value_type, &value)?.value();
        draft.text = value_text(&value, value_type == ValueType::Str);
        draft.description = description.to_string();
        if draft == *stored {
            return Err(self.unchanged());
        }

        let check = self.conflict_check(revision(current));
        let base = check.base();
        let is_hidden = (stored.is_secret || draft.is_secret) && !self.shows_secrets();
        let mut command = words(["config", "set"]);
        command.extend(stored.flags(&draft));
        command.push(format!("--if-revision={base}"));
        let is_piped = !keeps_value && (is_hidden || draft.text.contains(['\r', '\n']));
        command.extend(is_piped.then(|| "--file=-".to_owned()));
        let texts = [key.as_str(), &draft.text];
        command.extend(operands(&texts[..if is_piped || keeps_value { 1 } else { 2 }]));
        let input = (is_piped && !is_hidden).then(|| draft.text.clone());

        let secret = (draft.is_secret != stored.is_secret).then_some(draft.is_secret);
        let (path, body) = match current {
            None => {
                let add = ConfigAdd { key, value, value_type, description: Some(description), secret };
                (path::CONFIG_ADD, json(&add))
            }
            Some(entry) => {
                let update = ConfigUpdate {
                    id: Some(entry.id),
                    key: None,
                    value: (!keeps_value).then_some(value),
                    value_type: Some(value_type),
                    description: Some(description),
                    secret,
                    if_revision: Some(base),
                };
                (path::CONFIG_UPDATE, json(&update))
            }
        };
        let effects =
            vec![language.of("Watchers get the change immediately.", "监听者会立即收到变更。").to_owned()];
        let diff = stored.diff(language, &draft, is_hidden);
        let has_conflict = check.has_conflict();
        Ok(Plan { effects, diff, command, input, path, body, has_conflict, ..Plan::default() })
    }

    pub(super) fn delete_config(&self, entry: &ConfigEntry) -> Dialog {
        let language = self.language;
        let key = entry.key.as_str();
        let check = self.conflict_check(entry.mod_revision);
        let base = check.base();
        let mut command = words(["config", "delete", &format!("--if-revision={base}")]);
        command.extend(operands(&[key]));

        let is_hidden = entry.secret && !self.shows_secrets();
        let body = ConfigDelete { id: Some(entry.id), key: None, if_revision: Some(base) };
        let plan = Plan {
            effects: vec![language.of("You can undo this under History.", "可在变更历史中撤销。").to_owned()],
            diff: Draft::of(entry).diff(language, &Draft::default(), is_hidden),
            has_conflict: check.has_conflict(),
            ..Plan::new(path::CONFIG_DELETE, &body, command)
        };
        Dialog {
            title: say!(language, "Delete {key}", "删除 {key}"),
            fields: html! { (self.reveal_link(is_hidden)) (check.input(language)) },
            plan: Ok(plan),
        }
    }
}

fn revision(current: Option<&ConfigEntry>) -> Revision {
    current.map_or(Revision(0), |entry| entry.mod_revision)
}

/// Keeps operands that begin with a dash from being read as options.
fn operands(words: &[&str]) -> Vec<String> {
    let separator = words.iter().any(|word| word.starts_with('-')).then_some(&"--");
    separator.into_iter().chain(words).map(|word| (*word).to_owned()).collect()
}

/// Restores what a text area alters: the whole text if it was not edited, and otherwise consistent CRLF.
fn with_line_endings_of(stored: &str, typed: &str) -> String {
    let as_shown = |text: &str| text.replace("\r\n", "\n").replace('\r', "\n").replace('\0', "\u{fffd}");
    let has_only_crlf = stored.contains("\r\n") && !stored.replace("\r\n", "").contains(['\r', '\n']);
    match (as_shown(stored) == as_shown(typed), has_only_crlf) {
        (true, _) => stored.to_owned(),
        (false, true) => as_shown(typed).replace('\n', "\r\n"),
        (false, false) => typed.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_the_line_endings_of_the_stored_value() {
        assert_eq!(with_line_endings_of("a\r\nb\r\n", "a\nc\n"), "a\r\nc\r\n");
        assert_eq!(with_line_endings_of("a\r\nb\r\0", "a\nb\n\u{fffd}"), "a\r\nb\r\0");
        assert_eq!(with_line_endings_of("a\nb\n", "a\nc\n"), "a\nc\n");
    }
}
