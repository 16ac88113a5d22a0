//! The state that a subscriber builds from the feed: a snapshot, then changes.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::feed::{Change, ChangeEvent, NodeCause, SnapshotEvent};
use kenger_types::{Namespace, NamespaceId, Node, NodeId};

/// All namespaces and nodes at one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replica {
    pub revision: u64,
    namespaces: BTreeMap<NamespaceId, Namespace>,
    nodes: BTreeMap<NodeId, Node>,
}

impl Replica {
    /// Replaces everything with the content of a snapshot event.
    pub fn replace(&mut self, snapshot: SnapshotEvent) {
        self.revision = snapshot.revision.0;
        self.namespaces =
            snapshot.namespaces.into_iter().map(|namespace| (namespace.id, namespace)).collect();
        self.nodes = snapshot.nodes.into_iter().map(|node| (node.id, node)).collect();
    }

    /// Builds a replica from a member's state. Node counts and times of heartbeats are removed, because feed
    /// events do not have them.
    pub fn of(revision: u64, namespaces: &[Namespace], nodes: &[Node]) -> Self {
        let without_counts = |namespace: &Namespace| {
            let mut namespace = namespace.clone();
            namespace.node_count = None;
            namespace.online_count = None;
            namespace
        };
        Self {
            revision,
            namespaces: namespaces.iter().map(|it| (it.id, without_counts(it))).collect(),
            nodes: nodes.iter().map(|node| (node.id, without_heartbeat(node))).collect(),
        }
    }

    /// Returns the part that a subscriber with a namespace filter receives.
    #[must_use]
    pub fn only(&self, wants: impl Fn(&str) -> bool) -> Self {
        let mut only = self.clone();
        only.namespaces.retain(|_, namespace| wants(namespace.name.as_str()));
        only.nodes.retain(|_, node| wants(node.ns.as_str()));
        only
    }

    /// Describes the first difference; `None` if both are equal.
    pub fn difference(&self, other: &Self) -> Option<String> {
        let revisions = || {
            (self.revision != other.revision)
                .then(|| format!("revisions {} and {}", self.revision, other.revision))
        };
        first_difference(&self.namespaces, &other.namespaces)
            .or_else(|| first_difference(&self.nodes, &other.nodes))
            .or_else(revisions)
    }

    /// Applies the changes of the next revision. Fails if the event is not the next one, or
    /// removes or needs something that does not exist.
    pub fn apply(&mut self, event: ChangeEvent) -> Result<(), String> {
        if event.revision.0 != self.revision + 1 {
            return Err(format!("revision {} came after {}", event.revision, self.revision));
        }
        self.revision = event.revision.0;
        for change in event.changes {
            self.apply_change(change).map_err(|what| format!("revision {}: {what}", self.revision))?;
        }
        Ok(())
    }

    fn apply_change(&mut self, change: Change) -> Result<(), String> {
        match change {
            Change::NamespacePut { namespace } => {
                self.namespaces.insert(namespace.id, namespace);
            }
            Change::NamespaceDeleted { id, name } => {
                self.namespaces
                    .remove(&id)
                    .ok_or_else(|| format!("namespace {id} is deleted and did not exist"))?;
                self.nodes.retain(|_, node| node.ns != name);
            }
            Change::NodePut { node, .. } => {
                if !self.namespaces.values().any(|namespace| namespace.name == node.ns) {
                    return Err(format!("node {} is in {}, which does not exist", node.id, node.ns));
                }
                self.nodes.insert(node.id, node);
            }
            Change::NodeDeleted { cause, id, .. } => {
                // An expired node is reported as deleted a second time when another namespace registers its
                // address, or when its service deregisters late.
                let may_have_expired = matches!(cause, NodeCause::Registered | NodeCause::Deregistered);
                if self.nodes.remove(&id).is_none() && !may_have_expired {
                    return Err(format!("node {id} is deleted and did not exist"));
                }
            }
        }
        Ok(())
    }

    /// Describes each node that differs from the API's list.
    pub fn differences(&self, listed: &[Node]) -> Vec<String> {
        let listed: BTreeMap<_, _> = listed.iter().map(|node| (node.id, without_heartbeat(node))).collect();
        let ids = listed.keys().chain(self.nodes.keys()).collect::<BTreeSet<_>>();
        ids.into_iter()
            .filter(|id| listed.get(id) != self.nodes.get(id))
            .map(|id| {
                format!("node {id}: {:?} in the list, {:?} in the feed", listed.get(id), self.nodes.get(id))
            })
            .collect()
    }
}

fn without_heartbeat(node: &Node) -> Node {
    let mut node = node.clone();
    node.last_heartbeat = None;
    node
}

fn first_difference<K: Ord, V: PartialEq + std::fmt::Debug>(
    a: &BTreeMap<K, V>,
    b: &BTreeMap<K, V>,
) -> Option<String> {
    let key = a.keys().chain(b.keys()).find(|key| a.get(key) != b.get(key))?;
    Some(format!("{:?} and {:?}", a.get(key), b.get(key)))
}
