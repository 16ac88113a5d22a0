//! Calls about the configuration. [`WatchOptions::config`](crate::WatchOptions::config) follows its changes.

use kenger_types::api::{ConfigAdd, ConfigDelete, ConfigPage, ConfigPageExtension, ConfigUpdate, path};
use kenger_types::config::ConfigEntry;
use kenger_types::{ApiError, ConfigKey, ErrorCode, Extended};
use serde::de::IgnoredAny;

use super::call::{Call, Repeat};
use super::{Answer, Client, Consistency};
use crate::{Endpoint, Error};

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
    /// Lists the configuration entries that the token may read, sorted by key.
    ///
    /// # Errors
    /// See [`Error`]. If a search finds no entry, and the token does not cover its text as a key, the code is
    /// [`PermissionDenied`](ErrorCode::PermissionDenied).
    pub async fn config(&self, query: &ConfigQuery) -> Result<Answer<ConfigPage>, Error> {
        let Answer { data, endpoint, revision, leader_lag } = self.config_extended(query).await?;
        if let Some(text) = query.key.as_ref().filter(|text| !text.is_empty() && data.total == 0) {
            check_covered(text, &data.extension, &endpoint)?;
        }
        Ok(Answer { data: data.inner, endpoint, revision, leader_lag })
    }

    /// As [`Client::config`], but returns the keys that the token covers instead of checking them.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn config_extended(
        &self,
        query: &ConfigQuery,
    ) -> Result<Answer<Extended<ConfigPage, ConfigPageExtension>>, Error> {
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
    /// See [`Error`]. If the token does not cover the key, the code is [`PermissionDenied`](ErrorCode::PermissionDenied).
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
        let Answer { data, endpoint, revision, leader_lag } = self.config_extended(&query).await?;
        check_covered(key.as_str(), &data.extension, &endpoint)?;

        let data = data.inner.items.into_iter().next().filter(|entry| entry.key == *key);
        Ok(Answer { data, endpoint, revision, leader_lag })
    }

    /// Adds a configuration entry. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`]. If there is an entry with the key, its code is
    /// [`ConfigExists`](ErrorCode::ConfigExists).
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

/// A member omits the keys that the token does not cover, which would otherwise read as missing.
fn check_covered(key: &str, page: &ConfigPageExtension, endpoint: &Endpoint) -> Result<(), Error> {
    match page.readable_prefixes.as_ref().and_then(|prefixes| prefixes.explain(key)) {
        Some(text) => {
            Err(Error::refused(endpoint.clone(), ApiError::new(ErrorCode::PermissionDenied, text), None))
        }
        None => Ok(()),
    }
}
