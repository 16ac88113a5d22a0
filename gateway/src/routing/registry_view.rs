//! The gateway's copy of the registry, built from the events of the feed. It uses no clock and no connection.
//!
//! *Unknown is not empty*: only events of the same cluster, or of a cluster that replaces it, change the
//! copy. Each event is applied as a whole or not at all.
//!
//! *Silent is not dead*: the registry deletes a node when its heartbeats have stopped for too long. Such a
//! node remains here, marked as expired, because it may still serve.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::feed::{
    self, Change, ChangeEvent, NamespaceExtension, NamespaceExtensions, NodeCause, SnapshotEvent,
};
use kenger_types::policy::Policy;
use kenger_types::resource::{Kind, Resource, ResourceKey};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::standing::Standings;
use kenger_types::{
    ClusterId, FeedDigest, HealthPath, Namespace, NamespaceName, Node, NodeId, NodeStatus, Revision,
};

use super::nodes::endpoint::Address;
use super::resource_view::{ResourceChange, ResourceView};

/// The state of a node in the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The registry has the node.
    Listed,
    /// The registry has deleted the node because its heartbeats stopped, and keeps a record of it for a day.
    Expired,
    /// The registry has deleted that record, too.
    Forgotten,
    /// The node is known from the registry that the present one has replaced.
    Inherited,
}

/// A node that the registry has or had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeRecord {
    pub(crate) node: Arc<Node>,
    pub(crate) origin: Origin,
    /// It sends no heartbeats.
    pub(crate) is_static: bool,
    /// The revision of the last registration that the feed has shown as a change, or 0.
    pub(crate) registered_at: Revision,
}

impl NodeRecord {
    fn new(node: Node, origin: Origin, static_nodes: &BTreeSet<NodeId>) -> Self {
        let is_static = static_nodes.contains(&node.id);
        Self { node: Arc::new(node), origin, is_static, registered_at: Revision(0) }
    }

    /// Returns whether the registry receives its heartbeats.
    pub(crate) fn is_online(&self) -> bool {
        self.origin == Origin::Listed && self.node.status == NodeStatus::Online
    }
}

#[derive(Debug, Clone)]
pub(crate) struct NamespaceView {
    pub(crate) namespace: Namespace,
    extension: NamespaceExtension,
    /// As the registry sent it, so that the cache keeps the fields of later releases.
    pub(crate) policy: Option<Resource>,
    /// The registry has the namespace. If not, it is known from the registry that the present one has replaced.
    is_listed: bool,
    pub(crate) nodes: BTreeMap<Address, NodeRecord>,
}

impl NamespaceView {
    fn new(namespace: Namespace, extension: NamespaceExtension, is_listed: bool) -> Self {
        Self { namespace, extension, policy: None, is_listed, nodes: BTreeMap::new() }
    }

    /// Returns the options of the namespace's last rollout.
    pub(crate) fn rollout_options(&self) -> &RolloutOptions {
        &self.extension.rollout_options
    }

    pub(crate) fn standings(&self) -> Standings {
        Standings::new(&self.namespace, &self.extension, self.policy.as_ref().map(|policy| &policy.spec))
    }

    /// Returns the node's own health path, or else that of the namespace.
    pub(crate) fn health_path<'a>(&'a self, node: &'a Node) -> &'a HealthPath {
        node.health_path.as_ref().unwrap_or(&self.namespace.health_path)
    }
}

/// The state of the registry at one revision.
#[derive(Debug, Clone, Default)]
pub(crate) struct RegistryView {
    cluster_id: Option<ClusterId>,
    revision: Revision,
    /// Changes were applied since the last snapshot.
    has_changes: bool,
    namespaces: HashMap<NamespaceName, NamespaceView>,
    /// All except policies.
    resources: ResourceView,
}

/// The parts of the view that events have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Touched {
    All,
    /// Parts of these namespaces.
    Some(BTreeMap<NamespaceName, TouchedNodes>),
}

/// The nodes of a namespace that events have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TouchedNodes {
    /// The namespace itself has changed, which may affect all its nodes.
    All,
    Some(BTreeSet<Address>),
}

impl Default for Touched {
    fn default() -> Self {
        Self::Some(BTreeMap::new())
    }
}

impl Touched {
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Some(namespaces) if namespaces.is_empty())
    }

    fn add(&mut self, change: &Change) {
        let Self::Some(namespaces) = self else { return };
        let touched = namespaces.entry(change.namespace().clone());
        let touched = touched.or_insert_with(|| TouchedNodes::Some(BTreeSet::new()));
        let address = match change {
            Change::NamespacePut { .. } | Change::NamespaceDeleted { .. } => {
                *touched = TouchedNodes::All;
                return;
            }
            Change::NodePut { node, .. } => (node.host.clone(), node.port),
            Change::NodeDeleted { host, port, .. } => (host.clone(), *port),
        };
        if let TouchedNodes::Some(nodes) = touched {
            nodes.insert(address);
        }
    }
}

/// The reason why an event was rejected. A rejected event changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ApplyError {
    #[error("the event belongs to cluster {found}, not to {expected}")]
    ForeignCluster { expected: ClusterId, found: ClusterId },
    #[error("the change of revision {found} arrived before the first snapshot")]
    NoSnapshot { found: Revision },
    #[error("revision {found} arrived after revision {known}")]
    OutOfOrder { known: Revision, found: Revision },
    /// An earlier event is missing.
    #[error("revision {found} adds a node to the unknown namespace {namespace}")]
    UnknownNamespace { found: Revision, namespace: NamespaceName },
    #[error("the registry has other nodes at revision {0} than this gateway")]
    Different(Revision),
}

impl RegistryView {
    /// Returns `None` before the first snapshot.
    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// Returns the revision up to which this copy is complete.
    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &NamespaceName> {
        self.namespaces.keys()
    }

    pub(crate) fn namespace(&self, name: &NamespaceName) -> Option<&NamespaceView> {
        self.namespaces.get(name)
    }

    /// Replaces the whole state, except for nodes of an earlier registry that have not registered again yet.
    pub(crate) fn apply_snapshot(
        &mut self,
        mut event: SnapshotEvent,
        touched: &mut Touched,
    ) -> Result<(), ApplyError> {
        let is_successor = self.check_cluster(&event)?;
        let new = |namespace: Namespace| {
            let extension = event.namespace_extensions.remove(&namespace.name).unwrap_or_default();
            (namespace.name.clone(), NamespaceView::new(namespace, extension, true))
        };
        let mut namespaces: HashMap<_, _> = event.namespaces.into_iter().map(new).collect();
        for node in event.nodes {
            let Some(view) = namespaces.get_mut(&node.ns) else {
                return Err(ApplyError::UnknownNamespace { found: event.revision, namespace: node.ns });
            };
            view.nodes.insert(
                (node.host.clone(), node.port),
                NodeRecord::new(node, Origin::Listed, &event.static_nodes),
            );
        }
        for node in event.silent {
            if let Some(view) = namespaces.get_mut(&node.ns) {
                let address = (node.host.clone(), node.port);
                view.nodes
                    .entry(address)
                    .or_insert_with(|| NodeRecord::new(node, Origin::Expired, &event.static_nodes));
            }
        }
        for (name, before) in std::mem::take(&mut self.namespaces) {
            let is_inherited = |known: &NodeRecord| match known.origin {
                Origin::Listed | Origin::Expired | Origin::Forgotten => is_successor,
                Origin::Inherited => true,
            };
            for (address, known) in before.nodes.into_iter().filter(|(_, known)| is_inherited(known)) {
                let view = namespaces.entry(name.clone());
                let view = view.or_insert_with(|| {
                    NamespaceView::new(before.namespace.clone(), before.extension.clone(), false)
                });
                view.nodes.entry(address).or_insert(NodeRecord { origin: Origin::Inherited, ..known });
            }
        }
        self.cluster_id = Some(event.cluster_id);
        self.revision = event.revision;
        self.has_changes = false;
        self.namespaces = namespaces;
        self.resources.retain(&event.resources);
        *touched = Touched::All;
        self.apply_resources(event.resources, Vec::new(), touched);
        Ok(())
    }

    /// Applies all changes of one revision, and adds them to `touched`.
    pub(crate) fn apply_change(
        &mut self,
        mut event: ChangeEvent,
        touched: &mut Touched,
    ) -> Result<(), ApplyError> {
        let found = event.revision;
        if self.cluster_id.is_none() {
            return Err(ApplyError::NoSnapshot { found });
        }
        if found <= self.revision {
            return Err(ApplyError::OutOfOrder { known: self.revision, found });
        }
        self.check_namespaces(&event)?;
        for change in event.changes {
            touched.add(&change);
            self.apply(change, &mut event.namespace_extensions, &event.static_nodes);
        }
        self.apply_resources(event.resources, event.deleted_resources, touched);
        self.revision = found;
        self.has_changes = true;
        Ok(())
    }

    /// Must be called after the namespaces of the same event were applied.
    fn apply_resources(&mut self, put: Vec<Resource>, deleted: Vec<ResourceKey>, touched: &mut Touched) {
        let deleted = deleted.into_iter().map(|key| (key, None));
        let put = put.into_iter().map(|resource| (resource.key(), Some(resource)));

        for (key, resource) in deleted.chain(put) {
            if key.kind.as_str() != Policy::NAME {
                self.resources.apply((key, resource));
                continue;
            }

            let Some(view) = self.namespaces.get_mut(key.name.as_str()) else { continue };
            view.policy = resource;
            if let Touched::Some(namespaces) = touched {
                namespaces.insert(view.namespace.name.clone(), TouchedNodes::All);
            }
        }
    }

    pub(crate) fn resources(&self) -> Vec<Resource> {
        let policies = self.namespaces.values().filter_map(|view| view.policy.as_ref());
        policies.chain(self.resources.iter()).cloned().collect()
    }

    /// Returns the changes since the last call, except those of policies.
    pub(super) fn take_resource_changes(&mut self) -> Vec<ResourceChange> {
        self.resources.take_changes()
    }

    /// Compares this copy with the digest of the registry. A difference means that a change was lost on its way, or applied in
    /// a wrong way.
    pub(crate) fn check(&self, revision: Revision, digest: FeedDigest) -> Result<(), ApplyError> {
        // Another snapshot would not change a copy that is one.
        let is_comparable =
            self.has_changes && revision == self.revision && !mutant::is(Mutant::GatewayKeepsRemoved);
        if is_comparable && self.digest() != digest {
            return Err(ApplyError::Different(revision));
        }
        Ok(())
    }

    fn digest(&self) -> FeedDigest {
        let views = || self.namespaces.values().filter(|view| view.is_listed);
        let namespaces = views().map(|view| &view.namespace);
        let namespaces = namespaces.map(|it| FeedDigest::of_namespace(it.id, it.mod_revision));
        let nodes =
            views().flat_map(|view| view.nodes.values()).filter(|known| known.origin == Origin::Listed);
        let nodes = nodes.map(|known| FeedDigest::of_node(known.node.id, known.node.mod_revision));
        namespaces.chain(nodes).fold(FeedDigest::default(), FeedDigest::plus)
    }

    /// Records that all changes up to this revision have arrived.
    pub(crate) fn advance_to(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
    }

    /// Returns a copy that can be encoded outside the lock, or `None` before the first snapshot.
    pub(crate) fn copy(&self) -> Option<ViewCopy> {
        let mut namespaces: Vec<_> = self.namespaces.values().map(|view| view.namespace.clone()).collect();
        namespaces.sort_by(|a, b| a.name.cmp(&b.name));
        let views = namespaces.iter().filter_map(|namespace| self.namespaces.get(&namespace.name));
        let nodes = views.flat_map(|view| view.nodes.values().cloned()).collect();

        let mut snapshot = SnapshotEvent::new(self.cluster_id?, self.revision, namespaces, Vec::new());
        let extensions = self.namespaces.iter().map(|(name, view)| (name.clone(), view.extension.clone()));
        snapshot.namespace_extensions = feed::namespace_extensions(extensions);
        snapshot.resources = self.resources();
        Some(ViewCopy { snapshot, nodes })
    }

    /// Returns whether the event belongs to a cluster that replaces the present one, or an error if it
    /// belongs to an unrelated cluster.
    fn check_cluster(&self, event: &SnapshotEvent) -> Result<bool, ApplyError> {
        let found = event.cluster_id;
        match self.cluster_id {
            None => Ok(false),
            Some(expected) if expected == found => Ok(false),
            Some(expected) if event.replaces.contains(&expected) => Ok(true),
            Some(expected) => Err(ApplyError::ForeignCluster { expected, found }),
        }
    }

    /// Checks before the event is applied that each of its nodes will find its namespace.
    fn check_namespaces(&self, event: &ChangeEvent) -> Result<(), ApplyError> {
        let mut seen = BTreeMap::new();
        for change in &event.changes {
            let name = change.namespace();
            let exists = seen.entry(name).or_insert_with(|| self.namespaces.contains_key(name));
            match change {
                Change::NamespacePut { .. } => *exists = true,
                Change::NamespaceDeleted { .. } => *exists = false,
                Change::NodePut { .. } if !*exists => {
                    return Err(ApplyError::UnknownNamespace {
                        found: event.revision,
                        namespace: name.clone(),
                    });
                }
                Change::NodePut { .. } | Change::NodeDeleted { .. } => {}
            }
        }
        Ok(())
    }

    fn apply(
        &mut self,
        change: Change,
        extensions: &mut NamespaceExtensions,
        static_nodes: &BTreeSet<NodeId>,
    ) {
        match change {
            Change::NamespacePut { namespace } => match self.namespaces.get_mut(&namespace.name) {
                Some(view) => {
                    // A new namespace has taken the name: the nodes of the earlier one are not its own.
                    if view.namespace.id != namespace.id {
                        view.nodes.retain(|_, known| known.origin == Origin::Inherited);
                    }
                    view.extension = extensions.remove(&namespace.name).unwrap_or_default();
                    (view.namespace, view.is_listed) = (namespace, true);
                }
                None => {
                    let extension = extensions.remove(&namespace.name).unwrap_or_default();
                    self.namespaces
                        .insert(namespace.name.clone(), NamespaceView::new(namespace, extension, true));
                }
            },
            Change::NamespaceDeleted { id, name } => {
                if self.namespaces.get(&name).is_some_and(|view| view.namespace.id == id) {
                    self.namespaces.remove(&name);
                }
            }
            Change::NodePut { cause, node } => {
                let Some(view) = self.namespaces.get_mut(&node.ns) else { return };
                let address = (node.host.clone(), node.port);
                let registered_at = if cause == NodeCause::Registered {
                    node.mod_revision
                } else {
                    view.nodes.get(&address).map_or(Revision(0), |known| known.registered_at)
                };
                let record = NodeRecord::new(node, Origin::Listed, static_nodes);
                view.nodes.insert(address, NodeRecord { registered_at, ..record });
            }
            Change::NodeDeleted { .. } if mutant::is(Mutant::GatewayKeepsRemoved) => {}
            Change::NodeDeleted { cause, id, ns, host, port } => {
                let Some(view) = self.namespaces.get_mut(&ns) else { return };
                let address = (host, port);
                match view.nodes.get_mut(&address).filter(|known| known.node.id == id) {
                    // The registry reports an expired node twice: when it deletes the node, and when it deletes
                    // the record that it has kept.
                    Some(known) if cause == NodeCause::Expired => {
                        let is_listed = known.origin == Origin::Listed;
                        known.origin = if is_listed { Origin::Expired } else { Origin::Forgotten };
                    }
                    Some(_) => {
                        view.nodes.remove(&address);
                    }
                    None => {}
                }
            }
        }
    }

    /// Removes a node unless the registry has it or keeps a record of it. Returns whether it was removed.
    pub(crate) fn remove_if_forgotten(&mut self, namespace: &NamespaceName, address: &Address) -> bool {
        let Some(view) = self.namespaces.get_mut(namespace) else { return false };
        let is_remembered = view.nodes.get(address).is_none_or(|known| match known.origin {
            Origin::Listed | Origin::Expired => true,
            Origin::Forgotten | Origin::Inherited => false,
        });
        !is_remembered && view.nodes.remove(address).is_some()
    }
}

/// A copy of a view. It shares the nodes, so that copying takes little time under a lock.
#[derive(Debug)]
pub(crate) struct ViewCopy {
    /// Everything but the nodes.
    snapshot: SnapshotEvent,
    nodes: Vec<NodeRecord>,
}

impl ViewCopy {
    /// Clones all nodes, which takes time.
    pub(crate) fn into_snapshot(self) -> SnapshotEvent {
        let mut event = self.snapshot;
        for NodeRecord { node, origin, is_static, .. } in self.nodes {
            let node = Arc::unwrap_or_clone(node);
            match origin {
                Origin::Listed => {
                    event.static_nodes.extend(is_static.then_some(node.id));
                    event.nodes.push(node);
                }
                Origin::Expired | Origin::Forgotten | Origin::Inherited => event.silent.push(node),
            }
        }
        event
    }
}

#[cfg(test)]
mod tests;
