//! Questions about the versions of a namespace's nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kenger_types::policy::Policy;
use kenger_types::reason::{self, Reason};
use kenger_types::resource::ResourceKey;
use kenger_types::rollout::RolloutState;
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::standing::Standings;
use kenger_types::version_check::VersionCheck;
use kenger_types::{NamespaceId, NamespaceName, Node, NodeStatus, ServiceVersion, Share};

use super::State;
use crate::record::NamespaceRecord;
use crate::record::NodeRecord;

impl State {
    /// Returns the [view](NodeRecord::view) of a node, with `held`.
    pub fn node_view(&self, record: &NodeRecord) -> Node {
        let mut node = record.view();
        node.held = self.is_held(record);
        node
    }

    /// Returns the versions that have online nodes, with the total weight of these.
    pub fn version_weights(&self, id: NamespaceId) -> BTreeMap<ServiceVersion, u64> {
        let mut weights = BTreeMap::new();
        for node in self.nodes_of(id).filter(|node| node.status == NodeStatus::Online) {
            *weights.entry(node.version()).or_default() += u64::from(node.weight().get());
        }
        weights
    }

    /// Returns the versions that have a node, or a share of the namespace's requests. Backups keep their commands.
    pub fn versions_in_use(&self, ns: &NamespaceName) -> BTreeSet<ServiceVersion> {
        let Some(namespace) = self.namespace(ns) else { return BTreeSet::new() };
        let shares = namespace.split.iter().flat_map(|split| split.shares.iter());
        let serving = shares.filter(|(_, share)| *share > Share::NONE).map(|(version, _)| version.clone());
        serving
            .chain(self.nodes_of(namespace.id).filter_map(|node| node.metadata.version()?.parse().ok()))
            .collect()
    }

    /// Returns which versions of a namespace may serve. Not for `apply`, which does not know policies.
    pub fn standings(&self, namespace: &NamespaceRecord) -> Standings {
        let key = ResourceKey::of::<Policy>(namespace.name.as_str()).ok();
        let policy = key.and_then(|key| self.resource_record(&key));
        Standings::new(&namespace.view(), &namespace.extension(), policy.map(|policy| &policy.spec))
    }

    /// Returns the version with the largest share. Of those that get requests by their weights, it prefers the winner of the last
    /// rollout, then the largest, then the oldest. Without any, it returns `first`, unless the split holds that by name.
    pub fn stable_version(
        &self,
        namespace: &NamespaceRecord,
        first: Option<&ServiceVersion>,
    ) -> Option<ServiceVersion> {
        let shares = namespace.split.as_ref().map(|split| &split.shares);
        let largest = shares.and_then(|shares| shares.iter().max_by_key(|(_, share)| *share));
        if let Some((named, _)) = largest.filter(|(version, _)| version.as_str() != OTHER_VERSIONS) {
            return Some(named.clone());
        }

        let is_unlisted = |version: &ServiceVersion| {
            version.as_str() != OTHER_VERSIONS && shares.is_none_or(|shares| !shares.lists(version))
        };
        let last = namespace.rollouts.last();
        let winner = last.map(|last| if last.state == RolloutState::Done { &last.to } else { &last.from });
        let weights = self.version_weights(namespace.id);

        let nodes = self.nodes_of(namespace.id).chain(self.expired_nodes_of(namespace.id));
        let unlisted =
            nodes.map(|node| (node.version(), node.id)).filter(|(version, _)| is_unlisted(version));
        let best = unlisted.max_by_key(|(version, id)| {
            let weight = weights.get(version).copied().unwrap_or_default();
            (weight > 0, Some(version) == winner, weight, Reverse(*id))
        });
        best.map(|(version, _)| version).or_else(|| first.cloned().filter(is_unlisted))
    }

    /// Looks for mistyped versions before a command is proposed: the rules of `apply` are fixed for a released schema.
    ///
    /// # Errors
    /// That of `check`, with the namespace. `apply` reports a missing namespace.
    pub fn check_versions(
        &self,
        ns: &NamespaceName,
        check: impl FnOnce(&VersionCheck<'_>) -> Result<(), Reason>,
    ) -> Result<(), Reason> {
        let Some(namespace) = self.namespace(ns) else { return Ok(()) };

        let nodes = self.nodes_of(namespace.id).map(|node| (&node.metadata, node.status, node.weight()));
        let current = namespace.split.as_ref().map(|split| &split.shares);
        check(&VersionCheck::new(nodes, current)).map_err(|error| reason::in_namespace(ns, error))
    }
}
