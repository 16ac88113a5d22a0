//! The gateway's copy of routes, certificates and ACME challenges. They are kept as the registry sent them, so that the cache
//! and the digest include those of other groups and of later releases.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use kenger_types::resource::{Kind, Resource, ResourceKey};

#[derive(Debug, Clone, Default)]
pub(super) struct ResourceView {
    by_key: BTreeMap<ResourceKey, Resource>,
    changed: BTreeSet<ResourceKey>,
}

/// The new value of a resource; `None` if it was deleted.
pub(super) type ResourceChange = (ResourceKey, Option<Resource>);

impl ResourceView {
    pub(super) fn apply(&mut self, (key, resource): ResourceChange) {
        if self.by_key.get(&key) == resource.as_ref() {
            return;
        }

        self.changed.insert(key.clone());
        match resource {
            Some(resource) => self.by_key.insert(key, resource),
            None => self.by_key.remove(&key),
        };
    }

    /// Deletes the resources that a snapshot lacks.
    pub(super) fn retain(&mut self, snapshot: &[Resource]) {
        let kept: BTreeSet<_> = snapshot.iter().map(Resource::key).collect();
        let deleted = self.by_key.extract_if(.., |key, _| !kept.contains(key));
        self.changed.extend(deleted.map(|(key, _)| key));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Resource> {
        self.by_key.values()
    }

    /// Returns the changes since the last call.
    pub(super) fn take_changes(&mut self) -> Vec<ResourceChange> {
        let keys = mem::take(&mut self.changed).into_iter();
        keys.map(|key| (key.clone(), self.by_key.get(&key).cloned())).collect()
    }
}

/// The resources of one kind, each parsed once.
#[derive(Debug)]
pub(super) struct Decoded<K>(BTreeMap<ResourceKey, Resource<K>>);

impl<K: Kind> Decoded<K> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Returns whether a resource of this kind has changed. An unreadable one leaves its previous value in effect.
    pub(super) fn apply(&mut self, changes: &[ResourceChange]) -> bool {
        let mut has_changed = false;
        for (key, resource) in changes.iter().filter(|(key, _)| key.kind.as_str() == K::NAME) {
            has_changed = true;
            let Some(Resource { ns, spec, updated_at, mod_revision, .. }) = resource else {
                self.0.remove(key);
                continue;
            };
            if let Ok(spec) = spec.decode_known() {
                self.0.insert(
                    key.clone(),
                    Resource::new(key.clone(), ns.clone(), spec, *updated_at, *mod_revision),
                );
            }
        }
        has_changed
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Resource<K>> {
        self.0.values()
    }
}
