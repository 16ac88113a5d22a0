//! The replicated tables. Namespaces and nodes are written only by the few functions at the end, which keep
//! indexes and counts consistent.

mod audited;
mod config;
mod deleted_namespaces;
mod departed;
mod keys;
mod known_nodes;
mod resources;
mod versions;

pub use deleted_namespaces::{DELETED_NAMESPACE_KEPT_MS, DELETED_NAMESPACES_MAX};
pub use departed::{DEPARTED_KEPT_MS, DEPARTED_MAX_METADATA_BYTES, DEPARTED_MAX_NODES};
pub(crate) use departed::{Departed, StateAge};
pub(crate) use keys::NodeKey;
pub use known_nodes::KnownNodes;
pub(crate) use resources::Resources;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kenger_types::resource::{Kind, ResourceKey};
use kenger_types::silence::{Peak, are_silent_nodes_candidates, lifetime};
use kenger_types::{
    ClusterId, ConfigId, FeedDigest, Host, NamespaceId, NamespaceName, NodeId, NodeStatus, Port, Revision,
    Share, Shares,
};

pub(crate) use self::config::ConfigStore;
pub use self::config::ConfigVersion;
use self::deleted_namespaces::DeletedNamespaces;
use self::departed::DepartedNodes;
use self::keys::{AddressHash, NamespaceEdge};
use crate::audit::AuditLog;
use crate::outbox::Outbox;
use crate::record::{AddressClaim, ConfigRecord, NamespaceRecord, NodeRecord};
use crate::resource::{ResourceRecord, Typed};
use crate::schema::Schema;

/// Limit on the ids of replaced clusters that a state keeps. The oldest are dropped first.
pub const REPLACED_CLUSTERS_MAX: usize = 16;

/// Number of neighbors whose metadata a node may share.
const SIBLINGS_COMPARED: usize = 4;

/// All namespaces, nodes, resources and configuration entries at one revision. Cloning is O(1), because clones share their structure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    pub(crate) schema: Schema,
    pub(crate) revision: Revision,
    pub(crate) next_namespace_id: NamespaceId,
    pub(crate) next_node_id: NodeId,
    pub(crate) next_epoch: u64,
    pub(crate) age: StateAge,
    /// Records of nodes that were deregistered or have expired.
    pub(crate) departed: DepartedNodes,
    pub(crate) deleted_namespaces: DeletedNamespaces,
    /// Clusters that this one has replaced, the latest last.
    pub(crate) replaces: Vec<ClusterId>,
    pub(crate) config: ConfigStore,
    pub(crate) resources: Resources,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) audit: AuditLog,
    total: Counts,
    namespaces: OrdMap<NamespaceId, NamespaceEntry>,
    namespace_ids: OrdMap<NamespaceName, NamespaceId>,
    nodes: OrdMap<NodeKey, Arc<NodeRecord>>,
    nodes_by_id: OrdMap<NodeId, Arc<NodeRecord>>,
    /// Finds all nodes at one address, whatever their namespace.
    addresses: OrdSet<(AddressHash, NodeId)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct NamespaceEntry {
    record: Arc<NamespaceRecord>,
    counts: Counts,
}

/// Sums over the nodes of a namespace, or over all nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Counts {
    nodes: u64,
    online: u64,
    unhealthy: u64,
    operator_weights: u64,
    metadata_bytes: u64,
    digest: FeedDigest,
}

impl Counts {
    fn of(node: &NodeRecord) -> Self {
        let online = u64::from(node.status == NodeStatus::Online);
        let digest = FeedDigest::of_node(node.id, node.mod_revision);
        let operator_weights = u64::from(node.has_operator_weight());
        let unhealthy = u64::from(node.is_unhealthy);
        Self { nodes: 1, online, unhealthy, operator_weights, metadata_bytes: node.metadata_bytes(), digest }
    }

    fn replace(&mut self, before: Self, after: Self) {
        self.nodes = self.nodes + after.nodes - before.nodes;
        self.online = self.online + after.online - before.online;
        self.unhealthy = self.unhealthy + after.unhealthy - before.unhealthy;
        self.operator_weights = self.operator_weights + after.operator_weights - before.operator_weights;
        self.metadata_bytes = self.metadata_bytes + after.metadata_bytes - before.metadata_bytes;
        self.digest = self.digest.plus(after.digest).minus(before.digest);
    }
}

impl Default for State {
    /// Returns an empty state at revision 0. The first ids and the first epoch are 1.
    fn default() -> Self {
        Self {
            schema: Schema::V1,
            revision: Revision(0),
            next_namespace_id: NamespaceId(1),
            next_node_id: NodeId(1),
            next_epoch: 1,
            age: StateAge::default(),
            departed: DepartedNodes::default(),
            deleted_namespaces: DeletedNamespaces::default(),
            replaces: Vec::new(),
            config: ConfigStore::default(),
            resources: Resources::default(),
            outbox: Arc::default(),
            audit: AuditLog::default(),
            total: Counts::default(),
            namespaces: OrdMap::new(),
            namespace_ids: OrdMap::new(),
            nodes: OrdMap::new(),
            nodes_by_id: OrdMap::new(),
            addresses: OrdSet::new(),
        }
    }
}

impl State {
    /// Decides which rules `apply` follows and in which format the state is stored.
    pub fn schema(&self) -> Schema {
        self.schema
    }

    /// Grows by one with each command that changed anything observable.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the events that wait for the webhook.
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Returns all namespaces, ordered by name.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        self.namespace_ids.values().filter_map(|id| self.namespace_by_id(*id))
    }

    /// Returns the namespace with this name.
    pub fn namespace(&self, name: &NamespaceName) -> Option<&Arc<NamespaceRecord>> {
        self.namespace_by_id(*self.namespace_ids.get(name)?)
    }

    /// Returns the namespace with this id.
    pub fn namespace_by_id(&self, id: NamespaceId) -> Option<&Arc<NamespaceRecord>> {
        self.namespaces.get(&id).map(|entry| &entry.record)
    }

    /// Returns all nodes of a namespace, ordered by host and port.
    pub fn nodes_of(&self, id: NamespaceId) -> impl Iterator<Item = &Arc<NodeRecord>> {
        self.nodes.range(NamespaceEdge::around(id)).map(|(_, node)| node)
    }

    /// Returns all nodes, ordered by namespace id, host and port.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<NodeRecord>> {
        self.nodes.values()
    }

    /// Returns the node of a namespace at this address.
    pub fn node(&self, ns: &NamespaceName, host: &Host, port: Port) -> Option<&Arc<NodeRecord>> {
        self.nodes.get(&self.node_key(ns, host, port)?)
    }

    pub(crate) fn node_key(&self, ns: &NamespaceName, host: &Host, port: Port) -> Option<NodeKey> {
        Some(NodeKey { ns_id: *self.namespace_ids.get(ns)?, host: host.clone(), port })
    }

    /// Returns the node with this id.
    pub fn node_by_id(&self, id: NodeId) -> Option<&Arc<NodeRecord>> {
        self.nodes_by_id.get(&id)
    }

    /// Returns the record of a departed node by its last address. A node departs when it is deregistered or
    /// expires, and its record is kept for [`DEPARTED_KEPT_MS`].
    pub fn departed_node(&self, ns: &NamespaceName, host: &Host, port: Port) -> Option<&Arc<NodeRecord>> {
        self.departed.get(&self.node_key(ns, host, port)?).map(|departed| &departed.node)
    }

    /// Returns one of [`State::expired_nodes_of`] by its address.
    pub fn expired_node(&self, ns: &NamespaceName, host: &Host, port: Port) -> Option<&Arc<NodeRecord>> {
        let departed = self.departed.get(&self.node_key(ns, host, port)?)?;
        departed.has_expired.then_some(&departed.node)
    }

    /// Returns the record of a departed node by its id.
    pub fn departed_node_by_id(&self, id: NodeId) -> Option<&Arc<NodeRecord>> {
        self.departed.by_id(id).map(|departed| &departed.node)
    }

    /// Nodes of a namespace that were deleted because their heartbeats had stopped, and that may still serve
    /// requests. Ordered by host and port.
    pub fn expired_nodes_of(&self, id: NamespaceId) -> impl Iterator<Item = &Arc<NodeRecord>> {
        self.departed.of(id).filter(|departed| departed.has_expired).map(|departed| &departed.node)
    }

    /// Returns the expired nodes of a namespace, and the deregistered ones whose operator's weight is kept.
    pub fn departed_nodes_of(&self, id: NamespaceId) -> impl Iterator<Item = &Arc<NodeRecord>> {
        self.departed.of(id).map(|departed| &departed.node)
    }

    /// Returns the nodes of a namespace that may receive traffic: all online nodes, and also the nodes without heartbeats
    /// (offline or expired) while these have more than half of the namespace's weight, or are all that the stable version has.
    ///
    /// An offline node is left out if another namespace has a trusted claim to its address: another service
    /// answers there now.
    pub fn candidates_of(&self, id: NamespaceId) -> Vec<Arc<NodeRecord>> {
        let partition = self.partition_of(id);
        let stable_share = self.silent_stable_share(id);
        let is_stable = |node: &NodeRecord| {
            let version = node.metadata.version().unwrap_or_default();
            stable_share.is_some_and(|(shares, position)| shares.position(version) == Some(position))
        };
        let stable = stable_share.map(|_| self.silent_peak(id, &is_stable));

        // A node that had fallen silent before the others registered was replaced by them.
        let may_be_silent = |node: &NodeRecord| {
            let has_reached = |peak: Peak| node.updated_at_ms >= peak.at_ms;
            partition.is_some_and(has_reached) || (is_stable(node) && stable.is_some_and(has_reached))
        };
        let is_candidate = |node: &&Arc<NodeRecord>| {
            node.status == NodeStatus::Online || (may_be_silent(node) && !self.is_address_reused(node))
        };

        let mut nodes: Vec<_> = self.nodes_of(id).filter(is_candidate).cloned().collect();
        if partition.is_some() || stable.is_some() {
            nodes.extend(self.expired_nodes_of(id).filter(|node| may_be_silent(node)).cloned());
            nodes.sort_by(|a, b| (&a.host, a.port).cmp(&(&b.host, b.port)));
        }
        nodes
    }

    /// Returns the stable version's position in the split if it has no online node. Without an active rollout, the version with
    /// more than half of the traffic counts as stable.
    fn silent_stable_share(&self, id: NamespaceId) -> Option<(&Shares, usize)> {
        let namespace = self.namespace_by_id(id)?;
        let shares = &namespace.split.as_ref()?.shares;
        let position = match namespace.rollouts.last().filter(|rollout| rollout.state.is_active()) {
            Some(rollout) => shares.position(rollout.from.as_str()),
            None => shares.iter().position(|(_, share)| share > share.rest()),
        }?;

        let is_online = self.nodes_of(id).any(|node| {
            let is_stable = shares.position(node.metadata.version().unwrap_or_default()) == Some(position);
            is_stable && node.status == NodeStatus::Online && node.weight().get() > 0
        });
        (!is_online).then_some((shares, position))
    }

    /// Returns the peak of the silent nodes if they may receive traffic.
    fn partition_of(&self, id: NamespaceId) -> Option<Peak> {
        let (nodes, online) = self.counts(id);
        if nodes == online && self.departed.expired_weight(id) == 0 {
            return None;
        }

        let online = self.nodes_of(id).filter(|node| node.status == NodeStatus::Online);
        let online_weight = online.map(|node| u64::from(node.weight().get())).sum();
        let peak = self.silent_peak(id, &|_| true);
        are_silent_nodes_candidates(online_weight, peak.weight).then_some(peak)
    }

    fn silent_peak(&self, id: NamespaceId, counts: &dyn Fn(&NodeRecord) -> bool) -> Peak {
        let offline = self.nodes_of(id).filter(|node| node.status == NodeStatus::Offline);
        let silent = offline.chain(self.expired_nodes_of(id)).filter(|node| counts(node));
        Peak::of(silent.map(|node| {
            let ttl_seconds = node.ttl_seconds.map(|ttl| ttl.get().into());
            (lifetime(node.created_at_ms, node.updated_at_ms, ttl_seconds), node.weight().get().into())
        }))
    }

    /// Returns whether the split of its namespace has no share for the node's version.
    pub fn is_held(&self, node: &NodeRecord) -> bool {
        let split = self.namespace_by_id(node.ns_id).and_then(|namespace| namespace.split.as_ref());
        split.is_some_and(|split| split.shares.of(node.metadata.version().unwrap_or_default()) == Share::NONE)
    }

    pub(crate) fn is_address_reused(&self, node: &NodeRecord) -> bool {
        self.rival_claim(node) == Some(AddressClaim::Trusted)
    }

    /// Returns the strongest claim of the node's [rivals](Self::rivals).
    pub fn rival_claim(&self, node: &NodeRecord) -> Option<AddressClaim> {
        self.rivals(node).map(|other| other.claim).min()
    }

    /// Returns the online nodes that other namespaces have at this node's address, the oldest first.
    pub fn rivals(&self, node: &NodeRecord) -> impl DoubleEndedIterator<Item = &Arc<NodeRecord>> {
        let hash = AddressHash::of(node);
        self.addresses
            .range((hash, NodeId(0))..=(hash, NodeId(u64::MAX)))
            .filter_map(|(_, id)| self.node_by_id(*id))
            .filter(|other| other.ns_id != node.ns_id && other.host == node.host && other.port == node.port)
            .filter(|other| other.status == NodeStatus::Online)
    }

    /// Former names of namespaces that were deleted or renamed within [`DELETED_NAMESPACE_KEPT_MS`], except names
    /// that are in use again.
    pub fn deleted_namespaces(&self) -> impl ExactSizeIterator<Item = &NamespaceName> {
        self.deleted_namespaces.iter().map(|(name, _)| name)
    }

    /// Clusters that this one has replaced, the latest last.
    pub fn replaced_clusters(&self) -> &[ClusterId] {
        &self.replaces
    }

    /// Returns all configuration entries, ordered by key.
    pub fn config(&self) -> impl Iterator<Item = &Arc<ConfigRecord>> {
        self.config.iter()
    }

    /// Returns the entries whose key starts with `prefix`, ordered by key.
    pub fn config_with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Arc<ConfigRecord>> {
        self.config.with_prefix(prefix)
    }

    /// Returns the number of configuration entries and their size, in O(1).
    pub fn config_usage(&self) -> (u64, u64) {
        (self.config.len(), self.config.bytes())
    }

    /// Changes with each change of the configuration. For caches.
    pub fn config_version(&self) -> ConfigVersion {
        self.config.version()
    }

    /// Returns the configuration entry with this key.
    pub fn config_entry(&self, key: &str) -> Option<&Arc<ConfigRecord>> {
        self.config.get(key)
    }

    /// Returns the configuration entry with this id.
    pub fn config_entry_by_id(&self, id: ConfigId) -> Option<&Arc<ConfigRecord>> {
        self.config.by_id(id)
    }

    /// Returns a resource and parses its spec. One that does not fit `K` counts as missing, so a field of a later
    /// release must not be written until all members know it.
    pub fn resource<K: Kind>(&self, name: &str) -> Option<Typed<K>> {
        Typed::decode(self.resources.get(&ResourceKey::of::<K>(name).ok()?)?)
    }

    /// As [`State::resource`], for all resources of a kind, ordered by name.
    pub fn resources<K: Kind>(&self) -> impl Iterator<Item = Typed<K>> {
        self.resources.of_kind(K::NAME).filter_map(Typed::decode)
    }

    /// Increases with each change of a resource of this kind. For caches.
    pub fn resource_version<K: Kind>(&self) -> u64 {
        self.resources.version(K::NAME)
    }

    /// Returns a resource without parsing it.
    pub fn resource_record(&self, key: &ResourceKey) -> Option<&Arc<ResourceRecord>> {
        self.resources.get(key)
    }

    /// Returns the resources of a kind without parsing them, ordered by name.
    pub fn resource_records(&self, kind: &str) -> impl Iterator<Item = &Arc<ResourceRecord>> + use<'_> {
        self.resources.of_kind(kind)
    }

    /// Returns whether there are records of departed nodes or deleted namespaces, which are kept for a limited
    /// time. If so, the leader must propose an [`Expire`](crate::Command::Expire) from time to time even if no
    /// node expires, because only that command advances the state's age.
    pub fn has_temporary_records(&self) -> bool {
        !self.departed.is_empty() || !self.deleted_namespaces.is_empty()
    }

    /// Returns whether the next [`Expire`](crate::Command::Expire) drops the record of a departed node.
    pub fn has_overdue_records(&self) -> bool {
        self.departed
            .oldest()
            .is_some_and(|oldest| oldest.left_at_ms.saturating_add(DEPARTED_KEPT_MS) <= self.age.ms)
    }

    /// Returns the number of nodes of a namespace and how many of them are online, in O(1).
    pub fn counts(&self, id: NamespaceId) -> (u64, u64) {
        self.namespaces.get(&id).map_or((0, 0), |entry| (entry.counts.nodes, entry.counts.online))
    }

    /// Returns whether a registered or departed node of a namespace has an operator's weight above 0, in O(1).
    pub fn has_operator_weights(&self, id: NamespaceId) -> bool {
        self.namespaces.get(&id).is_some_and(|entry| entry.counts.operator_weights > 0)
            || self.departed.operator_weights(id) > 0
    }

    /// Returns the namespaces that have an unhealthy node; in O(1) if there are none.
    pub fn namespaces_with_unhealthy_nodes(&self) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        let entries = (self.total.unhealthy > 0).then(|| self.namespaces.values()).into_iter().flatten();
        entries.filter(|entry| entry.counts.unhealthy > 0).map(|entry| &entry.record)
    }

    /// Returns the number of all nodes and how many of them are online, in O(1).
    pub fn total_counts(&self) -> (u64, u64) {
        (self.total.nodes, self.total.online)
    }

    /// Returns the digest of these namespaces and of their nodes.
    pub fn feed_digest<'a>(&self, namespaces: impl Iterator<Item = &'a Arc<NamespaceRecord>>) -> FeedDigest {
        let entries = namespaces.filter_map(|namespace| self.namespaces.get(&namespace.id));
        entries.fold(FeedDigest::default(), |sum, NamespaceEntry { record, counts }| {
            sum.plus(FeedDigest::of_namespace(record.id, record.mod_revision)).plus(counts.digest)
        })
    }

    /// Returns the size of the metadata of a namespace's nodes, in O(1).
    pub fn metadata_bytes(&self, id: NamespaceId) -> u64 {
        self.namespaces.get(&id).map_or(0, |entry| entry.counts.metadata_bytes)
    }

    /// Returns the size of the metadata of all nodes, in O(1).
    pub fn total_metadata_bytes(&self) -> u64 {
        self.total.metadata_bytes
    }

    pub fn namespace_count(&self) -> u64 {
        self.namespaces.len() as u64
    }

    /// Adds a namespace, or replaces the record with its id. The caller renames the nodes.
    pub(crate) fn put_namespace(&mut self, record: Arc<NamespaceRecord>) {
        let (id, name) = (record.id, record.name.clone());
        match self.namespaces.get_mut(&id) {
            Some(entry) => {
                let before = std::mem::replace(&mut entry.record, record);
                if before.name != name {
                    self.namespace_ids.remove(&before.name);
                }
            }
            None => {
                self.namespaces.insert(id, NamespaceEntry { record, counts: Counts::default() });
            }
        }
        self.deleted_namespaces.remove(&name);
        self.namespace_ids.insert(name, id);
    }

    /// Removes a namespace, its nodes and the records of its departed nodes. Returns the nodes.
    pub(crate) fn remove_namespace(&mut self, id: NamespaceId) -> Vec<Arc<NodeRecord>> {
        let nodes: Vec<_> = self.nodes_of(id).cloned().collect();
        for node in &nodes {
            self.remove_node(node);
        }
        let departed: Vec<_> = self.departed.of(id).map(|departed| NodeKey::of(&departed.node)).collect();
        for key in &departed {
            self.departed.remove(key);
        }
        if let Some(entry) = self.namespaces.remove(&id) {
            self.namespace_ids.remove(&entry.record.name);
        }
        nodes
    }

    /// Adds a node, or replaces the record at its address, which must have the same id. The namespace must
    /// exist. Returns the stored record.
    pub(crate) fn put_node(&mut self, mut node: NodeRecord) -> Arc<NodeRecord> {
        let key = NodeKey::of(&node);
        // Most nodes of a version have the same metadata, which would be a quarter of their memory.
        let mut siblings = self.nodes.range::<_, NodeKey>(..=&key).rev().take(SIBLINGS_COMPARED);
        if let Some((_, sibling)) = siblings.find(|(_, sibling)| sibling.metadata == node.metadata) {
            node.metadata = sibling.metadata.clone();
        }

        let node = Arc::new(node);
        self.nodes_by_id.insert(node.id, Arc::clone(&node));
        let before = match self.nodes.insert(key, Arc::clone(&node)) {
            Some(before) => Counts::of(&before),
            None => {
                self.addresses.insert((AddressHash::of(&node), node.id));
                Counts::default()
            }
        };
        self.count(node.ns_id, before, Counts::of(&node));
        node
    }

    pub(crate) fn remove_node(&mut self, node: &NodeRecord) {
        if let Some(removed) = self.nodes_by_id.remove(&node.id) {
            self.nodes.remove(&NodeKey::of(&removed));
            self.addresses.remove(&(AddressHash::of(&removed), removed.id));
            self.count(removed.ns_id, Counts::of(&removed), Counts::default());
        }
    }

    /// Records that the `before` counts of a node have become `after`.
    fn count(&mut self, ns_id: NamespaceId, before: Counts, after: Counts) {
        if before == after {
            return;
        }
        self.total.replace(before, after);
        if let Some(entry) = self.namespaces.get_mut(&ns_id) {
            entry.counts.replace(before, after);
        }
    }

    pub(crate) fn add_replaced_cluster(&mut self, cluster_id: ClusterId) {
        self.replaces.retain(|known| *known != cluster_id);
        self.replaces.push(cluster_id);
        if self.replaces.len() > REPLACED_CLUSTERS_MAX {
            self.replaces.remove(0);
        }
    }
}
