//! The properties of a service itself, as the configuration entry `nacos/.services/NAMESPACE`. Most services have none.

use std::collections::BTreeMap;

use kenger_api::adapter::{Result, View};
use kenger_types::{ConfigKey, NamespaceName};
use serde::{Deserialize, Serialize};

use crate::http::parsed;

/// A configuration's key has one more segment.
const PREFIX: &str = "nacos/.services/";

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Settings {
    pub(super) namespace_id: String,
    pub(super) group_name: String,
    pub(super) name: String,
    /// If at most this fraction of the instances is healthy, all are listed as healthy. 0 disables that.
    pub(super) protect_threshold: f64,
    pub(super) metadata: BTreeMap<String, String>,
    pub(super) ephemeral: bool,
}

impl Settings {
    pub(super) fn key(ns: &str) -> Result<ConfigKey> {
        parsed("serviceName", &format!("{PREFIX}{ns}"))
    }

    /// A token with read access to the namespace may read these.
    pub(super) fn of(view: &View, ns: &NamespaceName) -> Option<Self> {
        view.namespace(ns).ok()?;
        let key = Self::key(ns.as_str()).ok()?;
        serde_json::from_value(view.unrestricted().config(&key).ok()??.value.value()).ok()
    }

    pub(super) fn all(view: &View) -> Vec<Self> {
        let whole = view.unrestricted();
        let records = Self::key("").and_then(|prefix| whole.configs(&prefix)).unwrap_or_default();
        let namespaces = records.iter().filter_map(|record| record.key.as_str()[PREFIX.len()..].parse().ok());
        namespaces.filter_map(|ns| Self::of(view, &ns)).collect()
    }
}
