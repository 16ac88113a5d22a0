//! Adds, edits and deletes configuration entries.

use kenger_types::api::{ConfigAdd, ConfigDelete, ConfigUpdate, path};
use kenger_types::config::{ConfigEntry, ConfigValue, ValueType, typed_value};
use kenger_types::{ConfigKey, Description, Invalid, Revision};
use maud::{Markup, html};
use serde_json::Value;

use super::editor::Editor;
use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, json, words};
use crate::config::value_text;
use crate::diff::diff;
use crate::language::Language;

const TYPES: [&str; 5] = ["str", "int", "float", "bool", "json"];

/// The fields of an entry as text.
#[derive(Default, PartialEq, Eq)]
struct Draft {
    value_type: String,
    description: String,
    text: String,
}

impl Draft {
    fn new(value_type: ValueType, description: &Description, value: &Value) -> Self {
        Self {
            value_type: value_type.to_string(),
            description: description.as_str().to_owned(),
            text: value_text(value, value_type == ValueType::Str),
        }
    }

    fn of(entry: &ConfigEntry) -> Self {
        Self::new(entry.value_type, &entry.description, &entry.value)
    }

    /// Shows each field that a write of `next` changes.
    fn diff(&self, language: Language, next: &Self) -> Markup {
        let fields = [
            (language.of("Value", "值"), &self.text, &next.text),
            (language.of("Type", "类型"), &self.value_type, &next.value_type),
            (language.of("Description", "说明"), &self.description, &next.description),
        ];
        html! { @for (label, before, after) in fields { @if before != after {
            p.object { (label) } (diff(language, before, after))
        } } }
    }

    fn parse(&self) -> Result<(ValueType, Description, Value), Invalid> {
        let value_type = self.value_type.parse()?;
        let value = typed_value(value_type, self.text.clone())?;
        Ok((value_type, self.description.parse()?, ConfigValue::new(value_type, &value)?.value()))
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
        let draft = Draft {
            value_type: self.typed("type", current.map_or(TYPES[0], |_| &stored.value_type)).to_owned(),
            description: self.typed("description", &stored.description).to_owned(),
            text: with_line_endings_of(&stored.text, self.typed("text", &stored.text)),
        };

        let fields = html! {
            (self.name_input(language.of("Key", "键"), "shop.feature-flags"))
            (self.text_area(language.of("Value", "值"), &draft.text, ""))
            label { (language.of("Type", "类型")) select name="type" {
                @for name in TYPES { option selected[name == draft.value_type] { (name) } }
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
        let plan = self.check_name(found.is_some()).and_then(|()| self.config_plan(current, &stored, &draft));
        Some(Dialog { title, fields, plan })
    }

    fn config_plan(
        &self,
        current: Option<&ConfigEntry>,
        stored: &Draft,
        draft: &Draft,
    ) -> Result<Plan, Obstacle> {
        let language = self.language;
        let key: ConfigKey = self.name().parse()?;
        let (value_type, description, value) = draft.parse()?;
        let draft = Draft::new(value_type, &description, &value);
        if draft == *stored {
            return Err(self.unchanged());
        }

        let mut command = words(["config", "set"]);
        let effects =
            vec![language.of("Watchers get the change immediately.", "监听者会立即收到变更。").to_owned()];
        if draft.value_type != stored.value_type {
            command.push(format!("--type={value_type}"));
        }
        if draft.description != stored.description {
            command.push(format!("--description={}", draft.description));
        }
        let check = self.conflict_check(revision(current));
        let base = check.base();
        command.push(format!("--if-revision={base}"));
        let input = draft.text.contains(['\r', '\n']).then(|| draft.text.clone());
        if input.is_some() {
            command.push("--file=-".to_owned());
            command.extend(operands(&[key.as_str()]));
        } else {
            command.extend(operands(&[key.as_str(), &draft.text]));
        }

        let (path, body) = match current {
            None => {
                let add = ConfigAdd { key, value, value_type, description: Some(description) };
                (path::CONFIG_ADD, json(&add))
            }
            Some(entry) => {
                let update = ConfigUpdate {
                    id: Some(entry.id),
                    key: None,
                    value: Some(value),
                    value_type: Some(value_type),
                    description: Some(description),
                    if_revision: Some(base),
                };
                (path::CONFIG_UPDATE, json(&update))
            }
        };
        let diff = stored.diff(language, &draft);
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

        let body = ConfigDelete { id: Some(entry.id), key: None, if_revision: Some(base) };
        let plan = Plan {
            effects: vec![language.of("You can undo this under History.", "可在变更历史中撤销。").to_owned()],
            diff: Draft::of(entry).diff(language, &Draft::default()),
            has_conflict: check.has_conflict(),
            ..Plan::new(path::CONFIG_DELETE, &body, command)
        };
        Dialog {
            title: say!(language, "Delete {key}", "删除 {key}"),
            fields: check.input(language),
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
