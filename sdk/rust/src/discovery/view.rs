//! A namespace at one revision, and how events of the feed change it. Does no IO.

use std::collections::BTreeMap;
use std::sync::Arc;

use kenger_types::feed::{Change, ChangeEvent, NamespaceExtension, SnapshotEvent};
use kenger_types::resource::Spec;
use kenger_types::rollout::Rollout;
use kenger_types::standing::Standings;
use kenger_types::{Namespace, Node, NodeId, Revision};

use super::balancer::Balancer;
use super::unreachable::Unreachable;

/// A namespace and its nodes at one revision.
#[derive(Debug)]
pub struct NamespaceView {
    revision: Revision,
    namespace: Option<Namespace>,
    extension: NamespaceExtension,
    /// The only resource in the feed.
    policy: Option<Spec>,
    nodes: BTreeMap<NodeId, Arc<Node>>,
    standings: Standings,
    balancer: Balancer,
}

impl NamespaceView {
    fn new(
        revision: Revision,
        namespace: Option<Namespace>,
        extension: NamespaceExtension,
        policy: Option<Spec>,
        nodes: BTreeMap<NodeId, Arc<Node>>,
    ) -> Self {
        let standings = namespace
            .as_ref()
            .map(|namespace| Standings::new(namespace, &extension, policy.as_ref()))
            .unwrap_or_default();
        let balancer = Balancer::new(namespace.as_ref(), &standings, nodes.values());
        Self { revision, namespace, extension, policy, nodes, standings, balancer }
    }

    /// Reads the snapshot of a feed that is restricted to one namespace. Silent nodes are left out: only health checks
    /// could tell whether they still exist.
    pub(super) fn from_snapshot(mut event: SnapshotEvent) -> Self {
        let nodes = event.nodes.into_iter().map(|node| (node.id, Arc::new(node))).collect();
        let namespace = event.namespaces.into_iter().next();
        let extension =
            namespace.as_ref().and_then(|namespace| event.namespace_extensions.remove(&namespace.name));
        let policy = event.resources.pop().map(|policy| policy.spec);
        Self::new(event.revision, namespace, extension.unwrap_or_default(), policy, nodes)
    }

    pub(super) fn after(&self, mut event: ChangeEvent) -> Self {
        let mut current = self.namespace.clone();
        let mut extension = self.extension.clone();
        let mut nodes = self.nodes.clone();
        for change in event.changes {
            match change {
                Change::NamespacePut { namespace } => {
                    extension = event.namespace_extensions.remove(&namespace.name).unwrap_or_default();
                    current = Some(namespace);
                }
                Change::NamespaceDeleted { .. } => {
                    current = None;
                    nodes.clear();
                }
                Change::NodePut { node, .. } => {
                    nodes.insert(node.id, Arc::new(node));
                }
                Change::NodeDeleted { id, .. } => {
                    nodes.remove(&id);
                }
            }
        }

        let kept = self.policy.clone().filter(|_| event.deleted_resources.is_empty());
        let policy = event.resources.pop().map(|policy| policy.spec).or(kept);
        Self::new(event.revision, current, extension, policy, nodes)
    }

    /// Returns the revision of the last snapshot or change.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the namespace with its split and rollout; `None` while it does not exist.
    pub fn namespace(&self) -> Option<&Namespace> {
        self.namespace.as_ref()
    }

    /// Returns all nodes, including those that are offline, draining or held.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    pub(super) fn active_rollout(&self) -> Option<&Rollout> {
        self.namespace()?.rollout.as_deref().filter(|rollout| rollout.state.is_active())
    }

    pub(super) fn pick(&self, excluded: &[Arc<Node>], unreachable: &Unreachable) -> Option<Arc<Node>> {
        let is_excluded =
            |node: &Node| excluded.iter().any(|it| it.host == node.host && it.port == node.port);
        let pick_from = |balancer: &Balancer| {
            let node = match excluded {
                [] => balancer.pick(fastrand::f64())?,
                _ => balancer.pick_except(is_excluded, fastrand::f64)?,
            };
            if unreachable.admits(&node) {
                return Some(node);
            }
            let is_avoided = |other: &Node| is_excluded(other) || unreachable.has_failed(other);
            Some(balancer.pick_sibling(&node, is_avoided, fastrand::f64()).unwrap_or(node))
        };

        pick_from(&self.balancer).or_else(|| {
            let others = self.nodes().filter(|node| !is_excluded(node));
            pick_from(&Balancer::new(self.namespace(), &self.standings, others))
        })
    }
}
