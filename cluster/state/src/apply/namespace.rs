//! Commands about namespaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use kenger_types::feed::{Change, NodeCause};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::{Description, HealthPath, NamespaceId, NamespaceName, Revision};

use super::transition::{Transition, check_revision};
use crate::command::NamespaceKey;
use crate::outcome::{LeaseEffect, Output, Rejection};
use crate::record::{NamespaceRecord, NodeRecord};

impl Transition<'_> {
    pub(super) fn add_namespace(
        &mut self,
        name: &NamespaceName,
        description: &Description,
        health_path: &HealthPath,
    ) -> Result<Output, Rejection> {
        self.check_free(name)?;
        Ok(Output::Namespace(self.create_namespace(name, description, health_path)))
    }

    pub(super) fn update_namespace(
        &mut self,
        key: &NamespaceKey,
        new_name: Option<&NamespaceName>,
        description: Option<&Description>,
        health_path: Option<&HealthPath>,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let before = self.find_namespace(key)?;
        check_revision(if_revision, before.mod_revision)?;
        let new_name = new_name.filter(|name| **name != before.name);
        if let Some(name) = new_name {
            self.check_free(name)?;
            check_release(&before)?;
        }

        let mut after = NamespaceRecord::clone(&before);
        after.name = new_name.unwrap_or(&before.name).clone();
        after.description = description.unwrap_or(&before.description).clone();
        after.health_path = health_path.unwrap_or(&before.health_path).clone();
        if after == *before {
            return Ok(Output::Namespace(before));
        }
        if new_name.is_some() {
            self.changes.push(Change::NamespaceDeleted { id: before.id, name: before.name.clone() });
            self.keep_deleted_name(&before.name);
        }
        let after = self.put_namespace(after);
        if new_name.is_some() {
            self.rename_nodes(&after);
            self.rename_departed(&after);
            self.rename_resources(&before.name, &after.name);
        }
        Ok(Output::Namespace(after))
    }

    pub(super) fn delete_namespace(
        &mut self,
        key: &NamespaceKey,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let namespace = self.find_namespace(key)?;
        check_revision(if_revision, namespace.mod_revision)?;
        check_release(&namespace)?;
        self.check_unreferenced(&namespace.name)?;
        self.record_deletion(&namespace);
        self.delete_resources_of(&namespace.name);
        let nodes = self.state.remove_namespace(namespace.id);
        self.leases.extend(nodes.iter().map(|node| LeaseEffect::Removed { id: node.id }));
        self.changes.push(Change::NamespaceDeleted { id: namespace.id, name: namespace.name.clone() });
        self.keep_deleted_name(&namespace.name);
        Ok(Output::NamespaceDeleted(namespace, nodes.len() as u64))
    }

    /// Creates a namespace. The name must be free.
    pub(super) fn create_namespace(
        &mut self,
        name: &NamespaceName,
        description: &Description,
        health_path: &HealthPath,
    ) -> Arc<NamespaceRecord> {
        let id = self.state.next_namespace_id;
        self.state.next_namespace_id = NamespaceId(id.0 + 1);
        self.put_namespace(NamespaceRecord {
            id,
            name: name.clone(),
            description: description.clone(),
            health_path: health_path.clone(),
            created_at_ms: self.at_ms,
            updated_at_ms: self.at_ms,
            mod_revision: self.revision,
            split: None,
            rollouts: Vec::new(),
            rollout_options: RolloutOptions::default(),
            coded_reasons: BTreeMap::new(),
            rollout_is_rollback: false,
        })
    }

    /// Writes a namespace that is new or has changed.
    pub(super) fn put_namespace(&mut self, mut namespace: NamespaceRecord) -> Arc<NamespaceRecord> {
        namespace.updated_at_ms = self.at_ms;
        namespace.mod_revision = self.revision;
        self.record_events(&namespace);
        self.changes.push(Change::NamespacePut { namespace: namespace.view() });
        let namespace = Arc::new(namespace);
        self.state.put_namespace(Arc::clone(&namespace));
        namespace
    }

    /// Each node contains the name of its namespace, so renaming the namespace changes all its nodes.
    fn rename_nodes(&mut self, namespace: &NamespaceRecord) {
        let nodes: Vec<_> = self.state.nodes_of(namespace.id).cloned().collect();
        for before in nodes {
            let after = NodeRecord { ns: namespace.name.clone(), ..NodeRecord::clone(&before) };
            self.put_node(Some(&before), after, NodeCause::NamespaceRenamed);
        }
    }

    pub(super) fn find_namespace(&self, key: &NamespaceKey) -> Result<Arc<NamespaceRecord>, Rejection> {
        match key {
            NamespaceKey::Id(id) => self.state.namespace_by_id(*id),
            NamespaceKey::Name(name) => self.state.namespace(name),
        }
        .cloned()
        .ok_or_else(|| Rejection::NamespaceNotFound(key.clone()))
    }

    fn check_free(&self, name: &NamespaceName) -> Result<(), Rejection> {
        match self.state.namespace(name) {
            Some(_) => Err(Rejection::NamespaceExists(name.clone())),
            None => Ok(()),
        }
    }
}

/// The rollouts of a release name each other's namespaces.
fn check_release(namespace: &NamespaceRecord) -> Result<(), Rejection> {
    let name = &namespace.name;
    match namespace.active_rollout().and_then(|rollout| rollout.with.first()) {
        None => Ok(()),
        Some(other) => Err(Rejection::Rollout(format!(
            "{name:?} is being released together with {other:?}; end the rollout first, for example with `kengerctl rollout abort \
             {name}`"
        ).into())),
    }
}
