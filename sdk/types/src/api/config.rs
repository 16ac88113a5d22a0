//! Requests and answers about the configuration. The original Python client, kengerkit, sends them, too.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::config::{ConfigEntry, ValueType};
use crate::token::ReadablePrefixes;
use crate::{ConfigId, ConfigKey, Description, Revision};

pub(crate) mod paths {
    /// `GET` [`ConfigPage`](super::ConfigPage): all configuration entries.
    pub const CONFIG_LIST: &str = "/api/config/list";
    /// `GET` [`ConfigPage`](super::ConfigPage): the configuration entries whose key contains the text `key`.
    pub const CONFIG_SEARCH: &str = "/api/config/search";
    /// `POST` [`ConfigAdd`](super::ConfigAdd).
    pub const CONFIG_ADD: &str = "/api/config/add";
    /// `POST` [`ConfigUpdate`](super::ConfigUpdate).
    pub const CONFIG_UPDATE: &str = "/api/config/update";
    /// `POST` [`ConfigDelete`](super::ConfigDelete).
    pub const CONFIG_DELETE: &str = "/api/config/delete";
    /// `POST` [`ConfigBatch`](crate::api::ConfigBatch).
    pub const CONFIG_BATCH: &str = "/api/config/batch";
    /// `GET`: the [change feed](crate::feed) of the configuration.
    pub const CONFIG_WATCH: &str = "/api/config/watch";
}

/// Body of `config/add`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigAdd {
    /// The key, which no other entry may have.
    pub key: ConfigKey,
    /// The value, which must fit the type.
    pub value: Value,
    /// The type of the value.
    pub value_type: ValueType,
    /// The purpose of the entry. Default: empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<Description>,
    /// Hides the value from screens and files. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<bool>,
}

impl ConfigAdd {
    /// Returns an entry without a description.
    pub const fn new(key: ConfigKey, value: Value, value_type: ValueType) -> Self {
        Self { key, value, value_type, description: None, secret: None }
    }
}

/// Body of `config/update`. Names the entry by `id` or `key`; fields that are absent stay unchanged. If only the type
/// changes, the present value is converted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigUpdate {
    /// The entry's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<ConfigId>,
    /// The entry's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<ConfigKey>,
    /// The new value. `null` is a value of the type `json`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
    /// The new type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_type: Option<ValueType>,
    /// The purpose of the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<Description>,
    /// Hides the value from screens and files, or shows it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<bool>,
    /// If set, the request is refused unless the entry's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

/// Body of `config/delete`. Names the entry by `id` or `key`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigDelete {
    /// The entry's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<ConfigId>,
    /// The entry's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<ConfigKey>,
    /// If set, the request is refused unless the entry's `mod_revision` equals it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<Revision>,
}

/// The answer of `config/list` and `config/search`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
// Generated clients use this name.
#[schemars(rename = "ConfigPageWithConfigPageExtension")]
#[non_exhaustive]
pub struct ConfigPage {
    /// The number of entries on all pages.
    pub total: u64,
    /// The number of this page, from 1.
    pub page: u64,
    /// The greatest number of entries on a page.
    pub page_size: u64,
    /// The entries of this page, sorted by key. A search begins with the entry whose key is the searched text.
    pub items: Vec<ConfigEntry>,
    /// The keys to which the token limits the entries. Absent if it may read all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readable_prefixes: Option<ReadablePrefixes>,
}

/// Reads the value of a key that is present, so that `null` is a value.
fn given<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(from).map(Some)
}
