//! Commands about the configuration. They are not proposed before [`Schema::V2`](crate::Schema::V2).

use std::sync::Arc;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::api::ConfigBatch;
use kenger_types::config::ConfigValue;
use kenger_types::limits::{CONFIG_BATCH_MAX_BYTES, CONFIG_MAX_BYTES, CONFIG_MAX_ENTRIES};
use kenger_types::{ConfigId, ConfigKey, Description, Revision};

use super::transition::{Transition, check_revision};
use crate::config_write::ConfigWrite;
use crate::outcome::{ConfigEffect, Output, Rejection};
use crate::record::ConfigRecord;
use crate::state::ConfigStore;

impl Transition<'_> {
    pub(super) fn add_config(
        &mut self,
        key: &ConfigKey,
        value: &ConfigValue,
        description: &Description,
        is_secret: bool,
    ) -> Result<Output, Rejection> {
        if self.state.config.get(key.as_str()).is_some() {
            return Err(Rejection::ConfigExists(key.to_string()));
        }
        let id = self.state.config.next_id;
        self.write_config(&[ConfigWrite::put(key, value, Some(description)).marked(Some(is_secret))])?;
        self.find_config(id).map(Output::Config)
    }

    pub(super) fn update_config(
        &mut self,
        id: ConfigId,
        value: &ConfigValue,
        description: Option<&Description>,
        is_secret: Option<bool>,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let before = self.find_config(id)?;
        check_revision(if_revision, before.mod_revision)?;
        self.write_config(&[ConfigWrite::put(&before.key, value, description).marked(is_secret)])?;
        self.find_config(id).map(Output::Config)
    }

    pub(super) fn delete_config(
        &mut self,
        id: ConfigId,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let record = self.find_config(id)?;
        check_revision(if_revision, record.mod_revision)?;
        self.write_config(&[ConfigWrite::delete(&record.key)])?;
        Ok(Output::Config(record))
    }

    /// Writes to a copy of the store, which replaces it once all checks have passed. So only the result must fit the quotas.
    pub(super) fn write_config(&mut self, writes: &[ConfigWrite]) -> Result<Output, Rejection> {
        let mut store = self.state.config.clone();
        let mut effects = Vec::new();
        let mut audit_bytes = 0;
        for write in writes {
            let before = store.get(write.key.as_str()).cloned();
            let current = before.as_ref().map_or(Revision(0), |before| before.mod_revision);
            if let Some(expected) = write.if_revision.filter(|expected| *expected != current) {
                if mutant::is(Mutant::PartialBatch) && !effects.is_empty() {
                    break;
                }
                return Err(Rejection::ConfigChanged { key: write.key.to_string(), current, expected });
            }

            let Some(effect) = self.write_entry(&mut store, write, before.as_ref()) else { continue };
            let versions = before.iter().chain(store.get(write.key.as_str()));
            audit_bytes +=
                ConfigBatch::write_bytes(&write.key, versions.map(|it| (&it.value, &it.description)));
            effects.push(effect);
        }

        if store.len() > CONFIG_MAX_ENTRIES {
            return Err(Rejection::ConfigFull(format!("{CONFIG_MAX_ENTRIES} entries")));
        }
        if store.bytes() > CONFIG_MAX_BYTES {
            return Err(Rejection::ConfigFull(format!("{CONFIG_MAX_BYTES} bytes")));
        }
        // The audit log would drop the values, and an undo needs them.
        if audit_bytes > CONFIG_BATCH_MAX_BYTES {
            return Err(Rejection::ConfigBatchTooLarge(audit_bytes as u64));
        }

        self.state.config = store;
        self.config = effects;
        Ok(Output::ConfigKeys(self.config.iter().map(|effect| effect.record().key.clone()).collect()))
    }

    /// Returns `None` if the write changes nothing.
    fn write_entry(
        &self,
        store: &mut ConfigStore,
        write: &ConfigWrite,
        before: Option<&Arc<ConfigRecord>>,
    ) -> Option<ConfigEffect> {
        let Some(value) = &write.value else {
            store.remove(before?);
            return before.cloned().map(ConfigEffect::Deleted);
        };
        let description = write.description.as_ref().or(before.map(|before| &before.description));
        let is_secret = write.is_secret.unwrap_or(before.is_some_and(|before| before.is_secret));
        if before.is_some_and(|it| {
            (&it.value, Some(&it.description), it.is_secret) == (value, description, is_secret)
        }) {
            return None;
        }

        let record = Arc::new(ConfigRecord {
            id: before.map_or_else(|| store.new_id(), |before| before.id),
            key: write.key.clone(),
            value: value.clone(),
            description: description.cloned().unwrap_or_default(),
            created_at_ms: before.map_or(self.at_ms, |before| before.created_at_ms),
            updated_at_ms: self.at_ms,
            mod_revision: self.revision,
            is_secret,
        });
        store.put(Arc::clone(&record));
        Some(ConfigEffect::Put(record))
    }

    fn find_config(&self, id: ConfigId) -> Result<Arc<ConfigRecord>, Rejection> {
        let found = self.state.config.by_id(id).cloned();
        found.ok_or_else(|| Rejection::ConfigNotFound(format!("with id {id}")))
    }
}
