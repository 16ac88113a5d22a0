//! Hides secrets, unless the user asks for them.

use kenger_types::config::ConfigEntry;
use kenger_types::secret::{self, Finder};
use serde::Serialize;
use serde_json::{Value, json};

use super::Output;
use super::config_value::excerpt;
use crate::error::CommandError;

/// Stands for a secret in a table.
pub(crate) const HIDDEN: &str = "(hidden)";

/// What the command line says about secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Secrets {
    Unsaid,
    Show,
    Hide,
}

impl Output {
    pub(crate) const fn with_secrets(self, secrets: Secrets) -> Self {
        Self { secrets, ..self }
    }

    pub(crate) fn shows_secrets(self) -> bool {
        self.secrets == Secrets::Show
    }

    /// Fails unless the user has chosen: a file may be a backup, which needs its secrets, or go into git. `first` names one.
    pub(crate) fn require_choice(self, first: Option<String>) -> Result<(), CommandError> {
        match first.filter(|_| self.secrets == Secrets::Unsaid) {
            Some(first) => Err(CommandError::Usage(format!(
                "there are secrets, such as {first}; add --hide-secrets if others may read the output, or --show-secrets for a backup or a program"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the JSON of data that may have secrets.
    pub(crate) fn conceal(self, find: Finder, data: &impl Serialize) -> Value {
        let mut data = json!(data);
        if !self.shows_secrets() {
            secret::hide(find, &mut data);
        }
        data
    }

    pub(crate) fn hides(self, entry: &ConfigEntry) -> bool {
        entry.secret && !self.shows_secrets()
    }

    /// Returns the JSON of an entry. A hidden one has no `value`, because any JSON could be one.
    pub(crate) fn conceal_entry(self, entry: &ConfigEntry) -> Value {
        let mut data = json!(entry);
        if let Some(fields) = data.as_object_mut().filter(|_| self.hides(entry)) {
            fields.remove("value");
            fields.insert("hidden".to_owned(), true.into());
        }
        data
    }

    /// Returns the beginning of an entry's value, for a table.
    pub(crate) fn excerpt(self, entry: &ConfigEntry) -> String {
        if self.hides(entry) { HIDDEN.to_owned() } else { excerpt(&entry.value) }
    }
}
