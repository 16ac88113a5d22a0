//! One write in a batch of the configuration.

use kenger_types::config::ConfigValue;
use kenger_types::{ConfigKey, Description, Revision};
use serde::{Deserialize, Serialize};

/// A part of [`WriteConfig`](crate::Command::WriteConfig).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigWrite {
    pub key: ConfigKey,
    /// `None` deletes the entry.
    pub value: Option<ConfigValue>,
    /// `None` keeps the description.
    pub description: Option<Description>,
    pub if_revision: Option<Revision>,
    /// `None` keeps the mark.
    #[serde(with = "crate::since::v10")]
    pub is_secret: Option<bool>,
}

impl ConfigWrite {
    /// Returns a put without a condition.
    pub fn put(key: &ConfigKey, value: &ConfigValue, description: Option<&Description>) -> Self {
        Self { value: Some(value.clone()), description: description.cloned(), ..Self::delete(key) }
    }

    /// Returns a delete without a condition.
    pub fn delete(key: &ConfigKey) -> Self {
        Self { key: key.clone(), value: None, description: None, if_revision: None, is_secret: None }
    }

    /// Sets or removes the mark of a secret, unless `is_secret` is `None`.
    #[must_use]
    pub fn marked(self, is_secret: Option<bool>) -> Self {
        Self { is_secret, ..self }
    }
}
