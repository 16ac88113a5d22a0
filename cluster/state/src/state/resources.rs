//! The resource collection: one table for each kind.

use std::sync::Arc;

use imbl::OrdMap;
use kenger_types::NamespaceName;
use kenger_types::resource::{KindName, ResourceKey, ResourceName, Spec};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::resource::ResourceRecord;

/// An empty table stays, so that its version never repeats.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Resources(OrdMap<KindName, Table>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Table {
    records: OrdMap<ResourceName, Arc<ResourceRecord>>,
    usage: Usage,
    /// The number of changes so far.
    version: u64,
}

/// The used part of a quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

impl Usage {
    pub(crate) fn replace(&mut self, before: Option<&Spec>, after: Option<&Spec>) {
        let bytes = |spec: Option<&Spec>| spec.map_or(0, |spec| spec.json().len() as u64);
        self.count = self.count + u64::from(after.is_some()) - u64::from(before.is_some());
        self.bytes = self.bytes + bytes(after) - bytes(before);
    }
}

impl Resources {
    pub(crate) fn get(&self, key: &ResourceKey) -> Option<&Arc<ResourceRecord>> {
        self.0.get(&key.kind)?.records.get(&key.name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<ResourceRecord>> {
        self.0.values().flat_map(|table| table.records.values())
    }

    pub(crate) fn of_kind(&self, kind: &str) -> impl Iterator<Item = &Arc<ResourceRecord>> + use<'_> {
        self.0.get(kind).into_iter().flat_map(|table| table.records.values())
    }

    pub(crate) fn of_namespace(&self, ns: &NamespaceName) -> Vec<Arc<ResourceRecord>> {
        let named = self.0.values().filter_map(|table| table.records.get(ns.as_str()));
        named.filter(|record| record.owner() == Some(ns)).cloned().collect()
    }

    /// Scans all resources. Only renaming and deleting a namespace need this, so there is no index.
    pub(crate) fn referring_to(&self, ns: &NamespaceName) -> Vec<Arc<ResourceRecord>> {
        self.iter().filter(|record| record.reference() == Some(ns)).cloned().collect()
    }

    pub(crate) fn usage(&self, kind: &KindName) -> Usage {
        self.0.get(kind).map(|table| table.usage).unwrap_or_default()
    }

    pub(crate) fn version(&self, kind: &str) -> u64 {
        self.0.get(kind).map_or(0, |table| table.version)
    }

    /// Returns the replaced record.
    pub(crate) fn put(&mut self, record: &Arc<ResourceRecord>) -> Option<Arc<ResourceRecord>> {
        let table = self.0.entry(record.key.kind.clone()).or_default();
        let before = table.records.insert(record.key.name.clone(), Arc::clone(record));
        table.usage.replace(before.as_ref().map(|before| &before.spec), Some(&record.spec));
        table.version += 1;
        before
    }

    pub(crate) fn remove(&mut self, key: &ResourceKey) -> Option<Arc<ResourceRecord>> {
        let table = self.0.get_mut(&key.kind)?;
        let before = table.records.remove(&key.name)?;
        table.usage.replace(Some(&before.spec), None);
        table.version += 1;
        Some(before)
    }
}

#[derive(Serialize, Deserialize)]
struct StoredResources {
    records: Vec<Arc<ResourceRecord>>,
    versions: Vec<(KindName, u64)>,
}

impl Serialize for Resources {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let versions = self.0.iter().map(|(kind, table)| (kind.clone(), table.version)).collect();
        StoredResources { records: self.iter().cloned().collect(), versions }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Resources {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = StoredResources::deserialize(deserializer)?;
        let mut resources = Self::default();
        for record in &stored.records {
            if resources.put(record).is_some() {
                return Err(D::Error::custom(format!("{} occurs twice", record.key)));
            }
        }
        for (kind, version) in stored.versions {
            resources.0.entry(kind).or_default().version = version;
        }
        Ok(resources)
    }
}
