//! Writes resources. Nothing here depends on which kinds a release has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kenger_types::resource::{Quota, ResourceKey, Spec};
use kenger_types::{Description, HealthPath, NamespaceName, Revision};

use super::transition::Transition;
use crate::command::NamespaceKey;
use crate::outcome::{Output, Rejection};
use crate::resource::{ResourceEffect, ResourceRecord, ResourceWrite};
use crate::schema::Schema;

impl Transition<'_> {
    pub(super) fn write_resources(
        &mut self,
        writes: &[ResourceWrite],
        create_namespaces: bool,
    ) -> Result<Output, Rejection> {
        if self.state.schema < Schema::V4 {
            return Err(Rejection::Resource("resources require release 0.4 on all members".to_owned()));
        }
        check_unique(writes)?;
        let checked = writes.iter().map(|write| self.check_resource(write, create_namespaces));
        let namespaces = checked.collect::<Result<Vec<_>, _>>()?;
        self.check_quotas(writes)?;

        let mut records = Vec::new();
        for (write, ns) in writes.iter().zip(namespaces) {
            match &write.spec {
                Some(spec) => records.push(self.set_resource(write, ns, spec)),
                None => self.delete_resource(&write.key),
            }
        }
        Ok(Output::Resources(records))
    }

    pub(super) fn rename_resources(&mut self, from: &NamespaceName, to: &NamespaceName) {
        for before in self.state.resources.of_namespace(from) {
            self.delete_resource(&before.key);

            let mut after = Arc::unwrap_or_clone(before);
            after.key.name = to.into();
            after.ns = Some(to.clone());
            self.put_resource(after);
        }

        for before in self.state.resources.referring_to(from) {
            let mut after = Arc::unwrap_or_clone(before);
            after.spec = after.spec.with_reference(to);
            after.ns = Some(to.clone());
            self.put_resource(after);
        }
    }

    pub(super) fn check_unreferenced(&self, ns: &NamespaceName) -> Result<(), Rejection> {
        let (users, them) = match self.state.resources.referring_to(ns).as_slice() {
            [] => return Ok(()),
            [only] => (only.key.to_string(), "it"),
            [first, others @ ..] => (format!("{} and {} more", first.key, others.len()), "them"),
        };
        Err(Rejection::Resource(format!(
            "namespace {ns:?} is used by {users}; delete or change {them} first"
        )))
    }

    pub(super) fn delete_resources_of(&mut self, ns: &NamespaceName) {
        for record in self.state.resources.of_namespace(ns) {
            self.delete_resource(&record.key);
        }
    }

    /// Returns the namespace that the resource belongs or refers to.
    fn check_resource(
        &self,
        write: &ResourceWrite,
        create_namespace: bool,
    ) -> Result<Option<NamespaceName>, Rejection> {
        let key = &write.key;
        let current = self.state.resources.get(key).map_or(Revision(0), |record| record.mod_revision);
        if let Some(expected) = write.if_revision.filter(|expected| *expected != current) {
            return Err(Rejection::ResourceChanged { key: key.clone(), current, expected });
        }

        let must_exist = write.spec.is_some() && !create_namespace;
        match write.namespace().map_err(|error| Rejection::Resource(format!("{key}: {error}")))? {
            Some(ns) if must_exist && self.state.namespace(&ns).is_none() => {
                Err(Rejection::NamespaceNotFound(NamespaceKey::Name(ns)))
            }
            ns => Ok(ns),
        }
    }

    /// Only the result of the whole batch counts. A kind that exceeds a lowered quota may stay or shrink.
    fn check_quotas(&self, writes: &[ResourceWrite]) -> Result<(), Rejection> {
        let resources = &self.state.resources;
        let mut kinds = BTreeMap::new();
        for ResourceWrite { key, descriptor, spec, .. } in writes {
            let (_, usage) =
                kinds.entry(&key.kind).or_insert_with(|| (descriptor.quota, resources.usage(&key.kind)));
            usage.replace(resources.get(key).map(|before| &before.spec), spec.as_ref());
        }

        for (kind, (Quota { count, bytes }, after)) in kinds {
            let before = resources.usage(kind);
            if after.count > count.max(before.count) || after.bytes > bytes.max(before.bytes) {
                return Err(Rejection::Resource(format!(
                    "the {kind} quota is {count} resources and {bytes} bytes, and this change needs {} and {}; delete some first",
                    after.count, after.bytes
                )));
            }
        }
        Ok(())
    }

    fn set_resource(
        &mut self,
        write: &ResourceWrite,
        ns: Option<NamespaceName>,
        spec: &Spec,
    ) -> Arc<ResourceRecord> {
        let created_at_ms = match self.state.resources.get(&write.key) {
            Some(before) if before.spec == *spec => return Arc::clone(before),
            Some(before) => before.created_at_ms,
            None => self.at_ms,
        };

        if let Some(missing) = ns.as_ref().filter(|ns| self.state.namespace(ns).is_none()) {
            self.create_namespace(missing, &Description::default(), &HealthPath::default());
        }
        self.put_resource(ResourceRecord {
            key: write.key.clone(),
            descriptor: write.descriptor,
            ns,
            spec: spec.clone(),
            created_at_ms,
            updated_at_ms: self.at_ms,
            mod_revision: self.revision,
        })
    }

    /// Writes a resource that is new or has changed.
    fn put_resource(&mut self, mut record: ResourceRecord) -> Arc<ResourceRecord> {
        record.updated_at_ms = self.at_ms;
        record.mod_revision = if record.descriptor.visibility.has_revision() {
            self.revision
        } else {
            Revision(self.state.resources.version(record.key.kind.as_str())).next()
        };

        let after = Arc::new(record);
        let before = self.state.resources.put(&after);
        self.resources.push(ResourceEffect::Put { before, after: Arc::clone(&after) });
        after
    }

    fn delete_resource(&mut self, key: &ResourceKey) {
        self.resources.extend(self.state.resources.remove(key).map(ResourceEffect::Deleted));
    }
}

fn check_unique(writes: &[ResourceWrite]) -> Result<(), Rejection> {
    let mut keys = BTreeSet::new();
    match writes.iter().find(|write| !keys.insert(&write.key)) {
        Some(write) => Err(Rejection::Resource(format!("{} occurs twice in the batch", write.key))),
        None => Ok(()),
    }
}
