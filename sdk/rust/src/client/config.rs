//! Calls about the configuration. [`WatchOptions::config`](crate::WatchOptions::config) follows its changes.

use kenger_types::ConfigKey;
use kenger_types::api::{ConfigAdd, ConfigDelete, ConfigPage, ConfigUpdate, path};
use kenger_types::config::ConfigEntry;
use serde::de::IgnoredAny;

use super::call::{Call, Repeat};
use super::{Answer, Client, Consistency};
use crate::Error;

/// The parameters of [`Client::config`]. By default it returns the first ten entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigQuery {
    /// Only entries whose key contains this text.
    pub key: Option<String>,
    /// The number of the page, from 1.
    pub page: Option<u64>,
    /// The greatest number of entries on a page, at most
    /// [`CONFIG_MAX_ENTRIES`](kenger_types::limits::CONFIG_MAX_ENTRIES).
    pub page_size: Option<u64>,
    /// The consistency of the answer.
    pub consistency: Consistency,
}

impl Client {
    /// Lists configuration entries, sorted by key.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn config(&self, query: &ConfigQuery) -> Result<Answer<ConfigPage>, Error> {
        let call = Call::get(path::CONFIG_SEARCH)
            .query("key", query.key.as_ref())
            .query("page", query.page)
            .query("page_size", query.page_size)
            .consistency(query.consistency);
        self.call(&call).await
    }

    /// Returns the configuration entry with this key; `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn config_entry(&self, key: &ConfigKey) -> Result<Option<ConfigEntry>, Error> {
        Ok(self.config_entry_with(key, Consistency::Linearizable).await?.data)
    }

    /// As [`Client::config_entry`], with a choice of consistency.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn config_entry_with(
        &self,
        key: &ConfigKey,
        consistency: Consistency,
    ) -> Result<Answer<Option<ConfigEntry>>, Error> {
        // A search returns the entry with exactly this key first.
        let query = ConfigQuery { key: Some(key.to_string()), page: None, page_size: Some(1), consistency };
        let Answer { data, endpoint, revision, leader_lag } = self.config(&query).await?;
        let data = data.items.into_iter().next().filter(|entry| entry.key == *key);
        Ok(Answer { data, endpoint, revision, leader_lag })
    }

    /// Adds a configuration entry. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`]. If there is an entry with the key, its code is
    /// [`ConfigExists`](kenger_types::ErrorCode::ConfigExists).
    pub async fn add_config(&self, body: &ConfigAdd) -> Result<ConfigEntry, Error> {
        Ok(self.call(&Call::post(path::CONFIG_ADD, body, Repeat::Never)?).await?.data)
    }

    /// Changes a configuration entry and returns its new state. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_config(&self, body: &ConfigUpdate) -> Result<ConfigEntry, Error> {
        Ok(self.call(&Call::post(path::CONFIG_UPDATE, body, Repeat::Never)?).await?.data)
    }

    /// Deletes a configuration entry. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_config(&self, body: &ConfigDelete) -> Result<(), Error> {
        self.call::<IgnoredAny>(&Call::post(path::CONFIG_DELETE, body, Repeat::Never)?).await.map(drop)
    }
}
