//! Records of departed nodes: nodes that were deregistered or expired. The state keeps a record for about a day:
//! the next registration at the same address gets back the operator's weight, and gateways may still use a node
//! whose heartbeats stopped (an *expired* node) if too few others are online.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kenger_types::{NamespaceId, NodeId};

use super::keys::{AddressKey, NamespaceEdge, NodeKey, differences};
use crate::record::NodeRecord;

/// The time for which the record of a departed node is kept, measured by the state's age.
pub const DEPARTED_KEPT_MS: u64 = 24 * 60 * 60 * 1_000;
/// Limit on the number of these records. Beyond it, the oldest record of the namespace that uses
/// most of the two limits is dropped, so that one namespace cannot displace the records of the others.
pub const DEPARTED_MAX_NODES: usize = 100_000;
/// Limit on the bytes of metadata in these records, enforced in the same way.
pub const DEPARTED_MAX_METADATA_BYTES: u64 = 32 << 20;
/// Limit on the growth of [`StateAge`] by one command.
const AGE_STEP_MAX_MS: u64 = 2 * 60 * 60 * 1_000;

/// The clock by which records are dropped. Each [`Expire`](crate::Command::Expire) advances it by the leader's
/// wall clock. The leader proposes one at least every hour while the state has temporary records.
///
/// The age never decreases, and a jump of the leader's clock by years advances it by two hours only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StateAge {
    pub(crate) ms: u64,
    /// The leader's wall clock at the last advance.
    pub(crate) moved_at_ms: u64,
}

impl StateAge {
    pub(crate) fn advance(&mut self, at_ms: u64) {
        let step_ms = at_ms.saturating_sub(self.moved_at_ms).min(AGE_STEP_MAX_MS);
        self.ms = self.ms.saturating_add(step_ms);
        self.moved_at_ms = at_ms;
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Departed {
    /// The last version of the node, with the status offline.
    pub(crate) node: Arc<NodeRecord>,
    /// True if the node expired and no other namespace has taken over its address since. Other records exist for
    /// the operator's weight only.
    pub(crate) has_expired: bool,
    /// The state's age when the node was removed.
    pub(crate) left_at_ms: u64,
}

impl Departed {
    fn expired_weight(&self) -> u64 {
        if self.has_expired { self.node.weight().get().into() } else { 0 }
    }
}

/// The records of departed nodes. No record has the namespace, host and port of a registered node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DepartedNodes {
    nodes: OrdMap<NodeKey, Departed>,
    keys: OrdMap<NodeId, NodeKey>,
    addresses: OrdSet<AddressKey>,
    /// Ordered by `left_at_ms`, the oldest first.
    by_age: OrdSet<(u64, NodeId)>,
    by_namespace_and_age: OrdSet<(NamespaceId, u64, NodeId)>,
    /// Only of namespaces that have records.
    totals: OrdMap<NamespaceId, Totals>,
    metadata_bytes: u64,
}

/// Sums over the records of one namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Totals {
    nodes: u64,
    metadata_bytes: u64,
    expired_weight: u64,
    operator_weights: u64,
}

impl Totals {
    /// Returns how much of the two limits the namespace uses, as one number. Besides its metadata, each
    /// record counts as many bytes as the limits allow for a record on average.
    fn size(&self) -> u64 {
        self.metadata_bytes + self.nodes * (DEPARTED_MAX_METADATA_BYTES / DEPARTED_MAX_NODES as u64)
    }
}

impl DepartedNodes {
    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the record that must be dropped because a limit is exceeded.
    pub(crate) fn excess(&self) -> Option<&Departed> {
        if self.nodes.len() <= DEPARTED_MAX_NODES && self.metadata_bytes <= DEPARTED_MAX_METADATA_BYTES {
            return None;
        }
        let (ns_id, _) = self.totals.iter().max_by_key(|(_, totals)| totals.size())?;
        let (.., id) = self.by_namespace_and_age.range((*ns_id, 0, NodeId(0))..).next()?;
        self.by_id(*id)
    }

    /// Returns all records, ordered by namespace, host and port.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Departed> {
        self.nodes.values()
    }

    pub(crate) fn get(&self, key: &NodeKey) -> Option<&Departed> {
        self.nodes.get(key)
    }

    pub(crate) fn by_id(&self, id: NodeId) -> Option<&Departed> {
        self.nodes.get(self.keys.get(&id)?)
    }

    /// Returns the records of a namespace, ordered by host and port.
    pub(crate) fn of(&self, ns_id: NamespaceId) -> impl Iterator<Item = &Departed> {
        self.nodes.range(NamespaceEdge::around(ns_id)).map(|(_, departed)| departed)
    }

    /// Returns the expired nodes that other namespaces have at the address of `key`.
    pub(crate) fn expired_elsewhere(&self, key: &NodeKey) -> Vec<Departed> {
        self.addresses
            .range(AddressKey::around(key))
            .filter(|address| address.ns_id != key.ns_id)
            .filter_map(|address| self.nodes.get(&address.node_key()))
            .filter(|departed| departed.has_expired)
            .cloned()
            .collect()
    }

    /// Returns the total weight of the expired nodes of a namespace.
    pub(crate) fn expired_weight(&self, ns_id: NamespaceId) -> u64 {
        self.totals.get(&ns_id).map_or(0, |totals| totals.expired_weight)
    }

    /// Returns how many records of a namespace have an operator's weight above 0.
    pub(crate) fn operator_weights(&self, ns_id: NamespaceId) -> u64 {
        self.totals.get(&ns_id).map_or(0, |totals| totals.operator_weights)
    }

    /// Returns the records that differ from those `before`, in both versions.
    pub(crate) fn differences<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a Departed> {
        differences(&before.nodes, &self.nodes)
    }

    /// Returns the oldest record.
    pub(crate) fn oldest(&self) -> Option<&Departed> {
        self.by_id(self.by_age.get_min()?.1)
    }

    /// Adds a record, or replaces the one at its address.
    pub(crate) fn put(&mut self, departed: Departed) {
        let key = NodeKey::of(&departed.node);
        self.remove(&key);
        self.keys.insert(departed.node.id, key.clone());
        self.addresses.insert(AddressKey::of(&key));
        self.by_age.insert((departed.left_at_ms, departed.node.id));
        self.by_namespace_and_age.insert((key.ns_id, departed.left_at_ms, departed.node.id));
        self.metadata_bytes += departed.node.metadata_bytes();
        let totals = self.totals.entry(key.ns_id).or_default();
        totals.nodes += 1;
        totals.metadata_bytes += departed.node.metadata_bytes();
        totals.expired_weight += departed.expired_weight();
        totals.operator_weights += u64::from(departed.node.has_operator_weight());
        self.nodes.insert(key, departed);
    }

    pub(crate) fn remove(&mut self, key: &NodeKey) -> Option<Departed> {
        let departed = self.nodes.remove(key)?;
        self.keys.remove(&departed.node.id);
        self.addresses.remove(&AddressKey::of(key));
        self.by_age.remove(&(departed.left_at_ms, departed.node.id));
        self.by_namespace_and_age.remove(&(key.ns_id, departed.left_at_ms, departed.node.id));
        self.metadata_bytes -= departed.node.metadata_bytes();
        if let Some(totals) = self.totals.get_mut(&key.ns_id) {
            totals.nodes -= 1;
            totals.metadata_bytes -= departed.node.metadata_bytes();
            totals.expired_weight -= departed.expired_weight();
            totals.operator_weights -= u64::from(departed.node.has_operator_weight());
            if totals.nodes == 0 {
                self.totals.remove(&key.ns_id);
            }
        }
        Some(departed)
    }
}
