//! Finds nodes by the ids of their services and checks, and lists the tags of a namespace, without parsing all nodes each time.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use kenger_api::adapter::{Principal, Registry, View};
use kenger_cluster::state::{KnownNodes, NodeRecord};
use kenger_types::api::NodeAddress;
use kenger_types::{Host, NamespaceName, NodeId};
use parking_lot::{Mutex, MutexGuard};

use crate::node_data::{ConsulOrigin, NodeData};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Service(String),
    Check(String),
}

/// Whose nodes a request may mean, if its own machine has registered none with the id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Nobody,
    /// Nodes that have the address of the caller's machine.
    OwnHost,
    /// Also the only node with this id: a client's address may change, and an operator has another. A default id is the same on
    /// each machine, so it never identifies a node on another one.
    Unique,
}

pub(super) struct Index {
    registry: Registry,
    entries: Mutex<Entries>,
}

/// The nodes that have registered through this adapter, expired ones included.
#[derive(Default)]
struct Entries {
    source: KnownNodes,
    nodes: HashMap<NodeId, Indexed>,
    by_key: BTreeSet<(Key, NodeId)>,
    by_agent: BTreeSet<(Host, NodeId)>,
}

struct Indexed {
    address: NodeAddress,
    origin: ConsulOrigin,
    keys: Vec<Key>,
    /// The text that the rest was parsed from.
    opaque: Arc<str>,
}

/// A node that a client has named.
pub(super) struct Found {
    pub(super) node: Arc<NodeRecord>,
    pub(super) has_expired: bool,
}

impl Index {
    pub(super) fn new(registry: Registry) -> Self {
        Self { registry, entries: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock()
    }

    /// Returns the entries of the member's current state.
    fn current(&self) -> MutexGuard<'_, Entries> {
        let mut entries = self.lock();
        if let Some(nodes) = self.registry.known_nodes() {
            entries.update(nodes);
        }
        entries
    }

    /// Finds the node that a request from the machine `agent` means. A heartbeat updates nothing while its node is unchanged.
    pub(super) fn find(
        &self,
        view: &View,
        principal: &Principal,
        agent: &Host,
        key: &Key,
        reach: Reach,
    ) -> Option<Found> {
        let matching = |entries: &Entries, is_meant: &dyn Fn(&Indexed) -> bool| -> Vec<Found> {
            let all = entries.with(key);
            let meant = all.filter(|indexed| is_meant(indexed) && principal.may_write(&indexed.address.ns));
            meant.filter_map(|indexed| indexed.resolve(view)).collect()
        };
        let own = |entries: &Entries| {
            matching(entries, &|indexed| indexed.origin.agent == *agent)
                .into_iter()
                .min_by_key(|found| found.has_expired)
        };
        if let Some(found) = own(&self.lock()).filter(|found| !found.has_expired) {
            return Some(found);
        }

        let entries = self.current();
        own(&entries).or_else(|| {
            let mut others = matching(&entries, &|indexed| match reach {
                Reach::Nobody => false,
                Reach::OwnHost => indexed.address.host == *agent,
                Reach::Unique => indexed.address.host == *agent || !indexed.has_default_id(),
            });
            others.pop().filter(|_| others.is_empty())
        })
    }

    /// Returns the name that a namespace has in Consul, and the tags of all its nodes.
    pub(super) fn services(&self) -> HashMap<NamespaceName, (String, BTreeSet<String>)> {
        let mut services = HashMap::<_, (String, BTreeSet<_>)>::new();
        for indexed in self.current().nodes.values() {
            let (name, tags) = services.entry(indexed.address.ns.clone()).or_default();
            name.clone_from(&indexed.origin.name);
            tags.extend(indexed.origin.tags.iter().cloned());
        }
        services
    }

    /// Returns the namespaces in which any machine has registered this id.
    pub(super) fn namespaces_with(&self, key: &Key) -> BTreeSet<NamespaceName> {
        self.current().with(key).map(|indexed| indexed.address.ns.clone()).collect()
    }

    /// Returns the namespaces in which a machine has registered nodes.
    pub(super) fn namespaces_of(&self, agent: &Host) -> BTreeSet<NamespaceName> {
        let entries = self.current();
        let own = entries.by_agent.range((agent.clone(), NodeId(0))..=(agent.clone(), NodeId(u64::MAX)));
        own.filter_map(|(_, id)| Some(entries.nodes.get(id)?.address.ns.clone())).collect()
    }
}

impl Entries {
    fn with(&self, key: &Key) -> impl Iterator<Item = &Indexed> {
        let ids = self.by_key.range((key.clone(), NodeId(0))..=(key.clone(), NodeId(u64::MAX)));
        ids.filter_map(|(_, id)| self.nodes.get(id))
    }

    /// Visits only the nodes that have changed.
    fn update(&mut self, source: KnownNodes) {
        for id in source.changed_since(&self.source) {
            self.remove(id);
            if let Some(indexed) = source.get(id).and_then(|node| Indexed::of(node)) {
                self.by_key.extend(indexed.keys.iter().map(|key| (key.clone(), id)));
                self.by_agent.insert((indexed.origin.agent.clone(), id));
                self.nodes.insert(id, indexed);
            }
        }
        self.source = source;
    }

    fn remove(&mut self, id: NodeId) {
        let Some(Indexed { keys, origin, .. }) = self.nodes.remove(&id) else { return };
        for key in keys {
            self.by_key.remove(&(key, id));
        }
        self.by_agent.remove(&(origin.agent, id));
    }
}

impl Indexed {
    fn of(node: &NodeRecord) -> Option<Self> {
        // Avoids parsing the nodes of other protocols.
        let opaque = node.declared.opaque.clone().filter(|json| json.contains(r#""consul":"#))?;
        let NodeData { consul, checks, .. } = NodeData::of(node);
        let origin = consul?;
        let keys = checks
            .into_iter()
            .map(|check| Key::Check(check.id))
            .chain([Key::Service(origin.id.clone())])
            .collect();
        Some(Self { address: node.address(), origin, keys, opaque })
    }

    fn describes(&self, node: &NodeRecord) -> bool {
        node.ns == self.address.ns && node.declared.opaque.as_ref() == Some(&self.opaque)
    }

    fn resolve(&self, view: &View) -> Option<Found> {
        let registered = view.node(&self.address);
        let node = registered.or_else(|| view.expired_node(&self.address))?;
        // The view may be older or newer than the index, and differ in the status of a check.
        let is_same = self.describes(node)
            || Self::of(node).is_some_and(|it| it.origin == self.origin && it.keys == self.keys);
        is_same.then(|| Found { node: Arc::clone(node), has_expired: registered.is_none() })
    }

    /// Consul's default is the name. Spring's is `NAME-PORT`.
    fn has_default_id(&self) -> bool {
        let ConsulOrigin { name, id, .. } = &self.origin;
        let port = self.address.port.to_string();
        id.strip_prefix(name.as_str())
            .is_some_and(|rest| rest.is_empty() || rest.get(1..) == Some(port.as_str()))
    }
}
