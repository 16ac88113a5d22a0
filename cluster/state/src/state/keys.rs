//! Keys that determine the order of nodes in the state's maps.

use std::cmp::Ordering;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::{Range, RangeInclusive};

use equivalent::{Comparable, Equivalent};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use kenger_types::{Host, NamespaceId, Port};

use crate::record::NodeRecord;

/// Returns the values that only one of two maps has under their key. It skips what the maps share, so it takes little time if one
/// is a changed clone of the other.
pub(super) fn differences<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a V> {
    let versions = before.diff(after).flat_map(|item| match item {
        DiffItem::Add(_, value) | DiffItem::Remove(_, value) => [Some(value), None],
        DiffItem::Update { old: (_, old), new: (_, new) } => [Some(old), Some(new)],
    });
    versions.flatten()
}

/// Orders nodes by namespace, so that the nodes of a namespace are a range.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeKey {
    pub(crate) ns_id: NamespaceId,
    pub(crate) host: Host,
    pub(crate) port: Port,
}

impl NodeKey {
    pub(crate) fn of(node: &NodeRecord) -> Self {
        Self { ns_id: node.ns_id, host: node.host.clone(), port: node.port }
    }
}

/// A position just before the first or just after the last possible [`NodeKey`] of a namespace.
pub(super) struct NamespaceEdge {
    ns_id: NamespaceId,
    is_end: bool,
}

impl NamespaceEdge {
    /// Returns the range of all nodes of a namespace.
    pub(super) fn around(ns_id: NamespaceId) -> Range<Self> {
        Self { ns_id, is_end: false }..Self { ns_id, is_end: true }
    }
}

impl Equivalent<NodeKey> for NamespaceEdge {
    fn equivalent(&self, _: &NodeKey) -> bool {
        false
    }
}

impl Comparable<NodeKey> for NamespaceEdge {
    fn compare(&self, key: &NodeKey) -> Ordering {
        let within = if self.is_end { Ordering::Greater } else { Ordering::Less };
        self.ns_id.cmp(&key.ns_id).then(within)
    }
}

/// A compact key for a host and port. Addresses may collide, and no result may depend on the order of hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AddressHash(u64);

impl AddressHash {
    pub(super) fn of(node: &NodeRecord) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one((&node.host, node.port)))
    }
}

/// Orders nodes by address, so that the nodes of all namespaces at one address are a range.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AddressKey {
    host: Host,
    port: Port,
    pub(super) ns_id: NamespaceId,
}

impl AddressKey {
    pub(super) fn of(key: &NodeKey) -> Self {
        Self { host: key.host.clone(), port: key.port, ns_id: key.ns_id }
    }

    /// Returns the range of all nodes at the address of `key`.
    pub(super) fn around(key: &NodeKey) -> RangeInclusive<Self> {
        let at = |ns_id| Self { host: key.host.clone(), port: key.port, ns_id: NamespaceId(ns_id) };
        at(0)..=at(u64::MAX)
    }

    pub(super) fn node_key(&self) -> NodeKey {
        NodeKey { ns_id: self.ns_id, host: self.host.clone(), port: self.port }
    }
}
