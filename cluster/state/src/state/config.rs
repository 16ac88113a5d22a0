//! The configuration store.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use kenger_types::{ConfigId, ConfigKey};

use crate::record::ConfigRecord;

/// Is equal for two states of a cluster only if they have the same configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfigVersion(u64, u128);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConfigStore {
    pub(crate) next_id: ConfigId,
    entries: OrdMap<ConfigKey, Arc<ConfigRecord>>,
    keys: OrdMap<ConfigId, ConfigKey>,
    bytes: u64,
    /// The sum of all `mod_revision`s.
    revisions: u128,
}

impl Default for ConfigStore {
    /// Returns an empty store. The first id is 1.
    fn default() -> Self {
        Self { next_id: ConfigId(1), entries: OrdMap::new(), keys: OrdMap::new(), bytes: 0, revisions: 0 }
    }
}

impl ConfigStore {
    /// Returns the size of all entries.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    /// A write has a higher revision than all entries, so two states of one history that have the same length differ in the sum.
    pub(crate) fn version(&self) -> ConfigVersion {
        ConfigVersion(self.len(), self.revisions)
    }

    /// Returns all entries, ordered by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<ConfigRecord>> {
        self.entries.values()
    }

    pub(crate) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Arc<ConfigRecord>> {
        let from = self.entries.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
        from.take_while(move |(key, _)| key.as_str().starts_with(prefix)).map(|(_, record)| record)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Arc<ConfigRecord>> {
        self.entries.get(key)
    }

    pub(crate) fn by_id(&self, id: ConfigId) -> Option<&Arc<ConfigRecord>> {
        self.entries.get(self.keys.get(&id)?)
    }

    pub(crate) fn new_id(&mut self) -> ConfigId {
        let id = self.next_id;
        self.next_id = ConfigId(id.0 + 1);
        id
    }

    /// Adds an entry, or replaces the entry with its key, which must have the same id.
    pub(crate) fn put(&mut self, record: Arc<ConfigRecord>) {
        self.bytes += record.bytes();
        self.revisions += u128::from(record.mod_revision.0);
        self.keys.insert(record.id, record.key.clone());
        if let Some(before) = self.entries.insert(record.key.clone(), record) {
            self.subtract(&before);
        }
    }

    pub(crate) fn remove(&mut self, record: &ConfigRecord) {
        self.keys.remove(&record.id);
        if let Some(removed) = self.entries.remove(&record.key) {
            self.subtract(&removed);
        }
    }

    fn subtract(&mut self, record: &ConfigRecord) {
        self.bytes -= record.bytes();
        self.revisions -= u128::from(record.mod_revision.0);
    }
}
