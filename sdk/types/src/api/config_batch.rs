//! The request that changes several configuration entries atomically.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::config::{ConfigValue, ValueType};
use crate::{ConfigKey, Description, Invalid, Revision};

/// Body of `config/batch`. Either all writes take effect, in one revision, or none. A key may appear only once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConfigBatch {
    /// Entries to add or replace.
    pub put: Vec<ConfigPut>,
    /// Entries to delete if they exist.
    pub delete: Vec<ConfigRemoval>,
}

impl ConfigBatch {
    /// Returns what a write adds to the size of a batch. `versions` are the entry before and after it, where it exists.
    pub fn write_bytes<'a>(
        key: &ConfigKey,
        versions: impl IntoIterator<Item = (&'a ConfigValue, &'a Description)>,
    ) -> usize {
        /// What the audit log counts for a change, and for each of its values, in addition to the texts.
        const CHANGE_BYTES: usize = 70;
        const VALUE_BYTES: usize = 64;

        let values = versions
            .into_iter()
            .map(|(value, description)| VALUE_BYTES + value.json().len() + description.as_str().len());
        CHANGE_BYTES + key.as_str().len() + values.sum::<usize>()
    }
}

/// Adds or replaces an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "PutFields", into = "PutFields")]
pub struct ConfigPut {
    /// The entry's key.
    pub key: ConfigKey,
    /// The value with its type.
    pub value: ConfigValue,
    /// `None` keeps the description of an existing entry.
    pub description: Option<Description>,
    /// Whether the entry is secret. `None` keeps that of an existing entry.
    pub secret: Option<bool>,
    /// The required `mod_revision`; 0 requires that the entry does not exist.
    pub if_revision: Option<Revision>,
}

impl ConfigPut {
    /// Returns a put without a condition.
    pub const fn new(key: ConfigKey, value: ConfigValue) -> Self {
        Self { key, value, description: None, secret: None, if_revision: None }
    }
}

// The trees of all values in a batch would take too much memory, so each exists only while its put is converted.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object with key, value and value_type")]
#[schemars(inline)]
struct PutFields {
    /// The entry's key.
    key: ConfigKey,
    /// The value, which must fit the type.
    value: Value,
    /// The type of the value.
    value_type: ValueType,
    /// The purpose of the entry. Default: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    description: Option<Description>,
    /// Hides the value from screens and files, or shows it again. Default: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret: Option<bool>,
    /// The required `mod_revision`; 0 requires that the entry does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    if_revision: Option<Revision>,
}

impl TryFrom<PutFields> for ConfigPut {
    type Error = Invalid;

    fn try_from(
        PutFields { key, value, value_type, description, secret, if_revision }: PutFields,
    ) -> Result<Self, Invalid> {
        let value =
            ConfigValue::new(value_type, &value).map_err(|error| Invalid(format!("{key:?}: {error}")))?;
        Ok(Self { key, value, description, secret, if_revision })
    }
}

impl From<ConfigPut> for PutFields {
    fn from(ConfigPut { key, value, description, secret, if_revision }: ConfigPut) -> Self {
        Self { key, value: value.value(), value_type: value.value_type(), description, secret, if_revision }
    }
}

/// Deletes an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object with key")]
pub struct ConfigRemoval {
    /// The entry's key.
    pub key: ConfigKey,
    /// The required `mod_revision`; 0 requires that the entry does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

impl ConfigRemoval {
    /// Returns a removal without a condition.
    pub const fn new(key: ConfigKey) -> Self {
        Self { key, if_revision: None }
    }
}

/// The response to `config/batch`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ConfigBatchResult {
    /// The revision after the batch. It is the `mod_revision` of each entry that was added or changed.
    pub revision: Revision,
    /// The keys that were added, changed or deleted. Without any, the batch has made no revision.
    pub changed: Vec<ConfigKey>,
}

impl ConfigBatchResult {
    /// Returns the result of a batch.
    pub const fn new(revision: Revision, changed: Vec<ConfigKey>) -> Self {
        Self { revision, changed }
    }
}
