//! Calls about the configuration. [`WatchOptions::config`](crate::WatchOptions::config) follows its changes.

use kenger_types::api::{
    ConfigAdd, ConfigBatch, ConfigBatchResult, ConfigDelete, ConfigPage, ConfigUpdate, path,
};
use kenger_types::config::ConfigEntry;
use kenger_types::{ApiError, ConfigKey, ErrorCode};
use serde::de::IgnoredAny;

use super::call::{Call, Repeat};
use super::{Answer, Client, Consistency};
use crate::{Endpoint, Error};

/// The parameters of [`Client::config`]. By default it returns the first ten entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigQuery {
    /// Only entries whose key contains this text.
    pub key: Option<String>,
    /// Only entries whose key starts with this text.
    pub prefix: Option<String>,
    /// The number of the page, from 1.
    pub page: Option<u64>,
    /// The greatest number of entries on a page, at most
    /// [`CONFIG_MAX_ENTRIES`](kenger_types::limits::CONFIG_MAX_ENTRIES).
    pub page_size: Option<u64>,
    /// The consistency of the answer.
    pub consistency: Consistency,
    /// A search for a key that the token does not cover finds nothing, instead of failing. The page's
    /// [`readable_prefixes`](ConfigPage::readable_prefixes) then tell the two apart.
    pub allow_uncovered: bool,
}

impl Client {
    /// Lists the configuration entries that the token may read, sorted by key.
    ///
    /// # Errors
    /// See [`Error`]. If a search finds no entry, and the token does not cover its text as a key, the code is
    /// [`PermissionDenied`](ErrorCode::PermissionDenied).
    pub async fn config(&self, query: &ConfigQuery) -> Result<Answer<ConfigPage>, Error> {
        let call = Call::get(path::CONFIG_SEARCH)
            .query("key", query.key.as_ref())
            .query("prefix", query.prefix.as_ref())
            .query("page", query.page)
            .query("page_size", query.page_size)
            .consistency(query.consistency);
        let answer: Answer<ConfigPage> = self.call(&call).await?;

        let must_be_covered = answer.data.total == 0 && !query.allow_uncovered;
        if let Some(text) = query.key.as_ref().filter(|text| must_be_covered && !text.is_empty()) {
            check_covered(text, &answer.data, &answer.endpoint)?;
        }
        Ok(answer)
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
        let query = ConfigQuery {
            key: Some(key.to_string()),
            page_size: Some(1),
            consistency,
            ..ConfigQuery::default()
        };
        let Answer { data, endpoint, revision, leader_lag } = self.config(&query).await?;
        check_covered(key.as_str(), &data, &endpoint)?;

        let data = data.items.into_iter().next().filter(|entry| entry.key == *key);
        Ok(Answer { data, endpoint, revision, leader_lag })
    }

    /// Adds a configuration entry. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`]. If there is an entry with the key, its code is
    /// [`ConfigExists`](ErrorCode::ConfigExists).
    pub async fn add_config(&self, body: &ConfigAdd) -> Result<ConfigEntry, Error> {
        Ok(self.call(&Call::post(path::CONFIG_ADD, body, Repeat::Never)?).await.map_err(explain_mark)?.data)
    }

    /// Changes a configuration entry and returns its new state. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_config(&self, body: &ConfigUpdate) -> Result<ConfigEntry, Error> {
        Ok(self
            .call(&Call::post(path::CONFIG_UPDATE, body, Repeat::Never)?)
            .await
            .map_err(explain_mark)?
            .data)
    }

    /// Deletes a configuration entry. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_config(&self, body: &ConfigDelete) -> Result<(), Error> {
        self.call::<IgnoredAny>(&Call::post(path::CONFIG_DELETE, body, Repeat::Never)?).await.map(drop)
    }

    /// Puts and deletes several entries: all in one revision, or none. Never sent twice.
    ///
    /// ```no_run
    /// # async fn example(client: kenger_sdk::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use kenger_sdk::types::api::{ConfigBatch, ConfigPut};
    /// use kenger_sdk::types::config::{ConfigValue, ValueType};
    ///
    /// let mut batch = ConfigBatch::default();
    /// for (key, text) in [("shop.db.user", "shop2"), ("shop.db.password", "secret")] {
    ///     batch.put.push(ConfigPut::new(key.parse()?, ConfigValue::new(ValueType::Str, &text.into())?));
    /// }
    /// client.write_config(&batch).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Error`]. If a condition fails, the code is [`RevisionMismatch`](ErrorCode::RevisionMismatch).
    pub async fn write_config(&self, batch: &ConfigBatch) -> Result<ConfigBatchResult, Error> {
        Ok(self
            .call(&Call::post(path::CONFIG_BATCH, batch, Repeat::Never)?)
            .await
            .map_err(explain_mark)?
            .data)
    }
}

/// A member of 0.13 only says that it does not know the field.
fn explain_mark(mut failure: Error) -> Error {
    if let Error::Refused { error, .. } = &mut failure
        && error.message.contains("unknown field `secret`")
    {
        "a secret entry needs release 0.14 on all members; finish the upgrade first"
            .clone_into(&mut error.message);
    }
    failure
}

/// A member omits the keys that the token does not cover, which would otherwise read as missing.
fn check_covered(key: &str, page: &ConfigPage, endpoint: &Endpoint) -> Result<(), Error> {
    match page.readable_prefixes.as_ref().and_then(|prefixes| prefixes.explain(key)) {
        Some(text) => Err(Error::Refused {
            endpoint: endpoint.clone(),
            error: ApiError::new(ErrorCode::PermissionDenied, text),
        }),
        None => Ok(()),
    }
}
