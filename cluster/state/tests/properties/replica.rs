//! A copy of the registry that a subscriber of the feed builds: from a snapshot and the changes after it.

use std::collections::BTreeMap;

use kenger_state::{Applied, ConfigEffect, Schema, State};
use kenger_types::config::{ConfigChange, ConfigEntry};
use kenger_types::feed::{Change, NodeCause};
use kenger_types::resource::{Resource, ResourceKey};
use kenger_types::{ConfigId, FeedDigest, Namespace, NamespaceId, Node, NodeId};

use crate::history::RESOURCE_KINDS;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replica {
    schema: Schema,
    namespaces: BTreeMap<NamespaceId, Namespace>,
    nodes: BTreeMap<NodeId, Node>,
    silent: BTreeMap<NodeId, Node>,
    config: BTreeMap<ConfigId, ConfigEntry>,
    resources: BTreeMap<ResourceKey, Resource>,
}

impl Replica {
    pub(crate) fn of(state: &State) -> Self {
        let silent = state.namespaces().flat_map(|namespace| state.expired_nodes_of(namespace.id));
        let public = RESOURCE_KINDS.iter().filter(|(_, _, visibility)| visibility.is_public());
        let resources = public.flat_map(|(kind, ..)| state.resource_records(kind));
        Self {
            schema: state.schema(),
            namespaces: state.namespaces().map(|namespace| (namespace.id, namespace.view())).collect(),
            nodes: state.nodes().map(|node| (node.id, node.view())).collect(),
            silent: silent.map(|node| (node.id, node.view())).collect(),
            config: state.config().map(|record| (record.id, record.view())).collect(),
            resources: resources.map(|record| (record.key.clone(), record.view())).collect(),
        }
    }

    /// Returns the digest that the subscriber compares with that of the registry.
    pub(crate) fn digest(&self) -> FeedDigest {
        let namespaces = self.namespaces.values().map(|it| FeedDigest::of_namespace(it.id, it.mod_revision));
        let nodes = self.nodes.values().map(|it| FeedDigest::of_node(it.id, it.mod_revision));
        namespaces.chain(nodes).fold(FeedDigest::default(), FeedDigest::plus)
    }

    pub(crate) fn apply_all(&mut self, applied: &Applied) {
        applied.changes.iter().for_each(|change| self.apply(change));
        for effect in applied.resources.iter().filter(|effect| effect.has_revision()) {
            let before = match effect.after() {
                Some(after) => self.resources.insert(after.key.clone(), after.view()),
                None => self.resources.remove(&effect.record().key),
            };
            assert_eq!(before, effect.before().map(|before| before.view()));
        }
        for change in applied.config.iter().map(ConfigEffect::view) {
            match change {
                ConfigChange::ConfigPut { entry } => {
                    self.config.insert(entry.id, entry);
                }
                ConfigChange::ConfigDeleted { id, key } => {
                    assert!(self.config.remove(&id).is_some_and(|entry| entry.key == key));
                }
            }
        }
    }

    /// Implements the documentation of [`kenger_types::feed`] independently of the state machine.
    fn apply(&mut self, change: &Change) {
        match change {
            Change::NamespacePut { namespace } => {
                self.namespaces.insert(namespace.id, namespace.clone());
            }
            Change::NamespaceDeleted { id, name } => {
                assert!(self.namespaces.remove(id).is_some_and(|namespace| namespace.name == *name));
                self.nodes.retain(|_, node| node.ns != *name);
                self.silent.retain(|_, node| node.ns != *name);
            }
            Change::NodePut { node, .. } => {
                assert!(self.namespaces.values().any(|namespace| namespace.name == node.ns));
                self.silent.retain(|_, it| (&it.ns, &it.host, it.port) != (&node.ns, &node.host, node.port));
                self.nodes.insert(node.id, node.clone());
            }
            Change::NodeDeleted { cause, id, ns, host, port } => match self.nodes.remove(id) {
                Some(node) => {
                    assert_eq!((&node.ns, &node.host, node.port), (ns, host, *port));
                    if self.schema >= Schema::V2 && *cause == NodeCause::Expired {
                        self.silent.insert(*id, node);
                    }
                }
                None => {
                    assert!(self.schema >= Schema::V2, "a deletion of an unknown node");
                    self.silent.remove(id);
                }
            },
        }
    }
}
