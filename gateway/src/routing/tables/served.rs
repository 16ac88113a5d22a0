//! The namespaces that a gateway serves: those of its listeners, those that routes name, and *retiring* ones.
//!
//! A namespace retires when it loses its last route. It remains until its last request has ended, so that drains wait for it.
//! Only changed namespaces are visited, so the cost of a change does not grow with their number.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::net::IpAddr;
use std::sync::Arc;

use kenger_types::gateway::DrainingNode;
use kenger_types::{ClusterId, Host, NamespaceId, NamespaceName, Revision};
use tokio::time::Instant;

use super::claims::Claims;
use super::namespace::{ServedNamespace, SharedState, TableUpdate};
use super::selection::NoNodeReason;
use super::table::{CurrentTable, SharedTable, Table};
use crate::config::HealthConfig;
use crate::routing::nodes::check_history::CheckResult;
use crate::routing::nodes::check_schedule::{CheckId, CheckSchedule, DueCheck};
use crate::routing::nodes::endpoint::Endpoints;
use crate::routing::registry_view::{RegistryView, Touched, TouchedNodes};

#[derive(Debug)]
pub(in crate::routing) struct ServedNamespaces {
    pub(in crate::routing) shared: SharedState,
    workers: usize,
    by_name: BTreeMap<NamespaceName, ServedNamespace>,
    /// Those that listeners name.
    fixed: BTreeSet<NamespaceName>,
    retiring: BTreeSet<NamespaceName>,
    /// What each routed name stood for when it last existed.
    ids: BTreeMap<NamespaceName, (Option<ClusterId>, NamespaceId)>,
    /// A routed name has got a new table, so the routes must be published again.
    pub(in crate::routing) has_new_tables: bool,
    /// Their tables may be stale.
    changed: BTreeSet<NamespaceName>,
    /// See [`ServedNamespace::rebuild_at`].
    rebuild_at: BTreeMap<NamespaceName, Instant>,
}

impl ServedNamespaces {
    pub(in crate::routing) fn new(
        fixed: BTreeSet<NamespaceName>,
        workers: usize,
        config: HealthConfig,
    ) -> Self {
        let served = |name: &NamespaceName| {
            (name.clone(), ServedNamespace::new(name.clone(), unknown_table(workers), config.clone()))
        };
        Self {
            by_name: fixed.iter().map(served).collect(),
            shared: SharedState {
                config,
                endpoints: Endpoints::new(workers),
                schedule: CheckSchedule::default(),
                names: HashMap::new(),
                claims: Claims::default(),
                cluster_id: None,
                tcp_namespaces: BTreeSet::new(),
            },
            workers,
            fixed,
            retiring: BTreeSet::new(),
            ids: BTreeMap::new(),
            has_new_tables: false,
            changed: BTreeSet::new(),
            rebuild_at: BTreeMap::new(),
        }
    }

    pub(in crate::routing) fn fixed(&self) -> &BTreeSet<NamespaceName> {
        &self.fixed
    }

    pub(in crate::routing) fn get(&self, name: &NamespaceName) -> Option<&ServedNamespace> {
        self.by_name.get(name)
    }

    pub(in crate::routing) fn iter(&self) -> impl Iterator<Item = (&NamespaceName, &ServedNamespace)> {
        self.by_name.iter()
    }

    pub(in crate::routing) fn values(&self) -> impl Iterator<Item = &ServedNamespace> {
        self.by_name.values()
    }

    /// Lets `change` modify each namespace.
    pub(in crate::routing) fn for_each(
        &mut self,
        mut change: impl FnMut(&NamespaceName, &mut ServedNamespace, &mut SharedState),
    ) {
        for (name, namespace) in &mut self.by_name {
            change(name, namespace, &mut self.shared);
            if namespace.needs_rebuild() {
                self.changed.insert(name.clone());
            }
        }
    }

    /// Serves a namespace that has got its first route. Returns whether its nodes are new to this gateway.
    pub(in crate::routing) fn add(&mut self, name: &NamespaceName, view: &RegistryView) -> bool {
        self.retiring.remove(name);
        let is_new = !self.by_name.contains_key(name);
        if is_new {
            self.insert(name);
        }

        self.update_one(name, &TouchedNodes::All, view);
        is_new
    }

    /// Must be called when a namespace has lost its last route.
    pub(in crate::routing) fn retire(&mut self, name: NamespaceName) {
        self.retiring.insert(name);
    }

    pub(in crate::routing) fn is_any_retiring(&self) -> bool {
        !self.retiring.is_empty()
    }

    /// Removes the retiring namespaces that have no requests in flight. No worker may have their routes any more.
    pub(in crate::routing) fn remove_retired(&mut self, view: &RegistryView) -> Vec<TableUpdate> {
        let mut updates = Vec::new();
        for name in mem::take(&mut self.retiring) {
            if self.fixed.contains(&name) {
                self.update_one(&name, &TouchedNodes::All, view);
            } else if view.namespace(&name).is_some() && self.has_requests(&name) {
                // Nothing waits for a name that is gone. After a rename, the new name counts the same requests.
                self.retiring.insert(name);
            } else if let Some(mut namespace) = self.remove(&name) {
                updates.extend(namespace.rebuild_table(view.revision(), &self.shared.claims));
            }
        }
        updates
    }

    fn has_requests(&self, name: &NamespaceName) -> bool {
        self.get(name).is_some_and(|namespace| namespace.node_uses().any(|(node, _)| node.in_flight > 0))
    }

    fn insert(&mut self, name: &NamespaceName) {
        let namespace =
            ServedNamespace::new(name.clone(), unknown_table(self.workers), self.shared.config.clone());
        self.by_name.insert(name.clone(), namespace);
    }

    /// Ends the health checks of a namespace. Its table remains as it is.
    fn remove(&mut self, name: &NamespaceName) -> Option<ServedNamespace> {
        let mut namespace = self.by_name.remove(name)?;
        namespace.update(None, &TouchedNodes::All, &mut self.shared);
        self.shared.schedule.remove_namespace(name);
        self.rebuild_at.remove(name);
        self.ids.remove(name);
        Some(namespace)
    }

    /// Applies changes of the registry.
    pub(in crate::routing) fn update(&mut self, touched: Touched, view: &mut RegistryView) {
        let touched = match touched {
            Touched::All => self.by_name.keys().map(|name| (name.clone(), TouchedNodes::All)).collect(),
            Touched::Some(touched) => touched,
        };

        for (name, nodes) in &touched {
            if self.by_name.contains_key(name) {
                self.update_one(name, nodes, view);
            } else if let TouchedNodes::Some(addresses) = nodes {
                // No health check will ever find these nodes lost.
                for address in addresses {
                    view.remove_if_forgotten(name, address);
                }
            }
        }
    }

    fn update_one(&mut self, name: &NamespaceName, nodes: &TouchedNodes, view: &RegistryView) {
        let nodes = if self.follow_name(name, view) { &TouchedNodes::All } else { nodes };
        let Some(namespace) = self.by_name.get_mut(name) else { return };
        // After a rename, the last table of the old name serves until all workers have the new routes.
        if view.namespace(name).is_none() && self.retiring.contains(name) {
            return;
        }

        self.shared.cluster_id = view.cluster_id();
        namespace.update(view.namespace(name), nodes, &mut self.shared);
        self.changed.insert(name.clone());
    }

    /// Gives a routed name a new table if renames have passed it to another namespace. The routes that workers still have keep
    /// the previous table, and with it their own service. Returns whether the table is new.
    fn follow_name(&mut self, name: &NamespaceName, view: &RegistryView) -> bool {
        let Some(listed) = view.namespace(name).filter(|_| !self.fixed.contains(name)) else { return false };
        let (cluster_id, id) = (view.cluster_id(), listed.namespace.id);
        let is_other = self.ids.get(name).is_some_and(|known| known.0 == cluster_id && known.1 != id);
        if is_other {
            self.remove(name);
            self.insert(name);
        }
        self.ids.insert(name.clone(), (cluster_id, id));
        self.has_new_tables |= is_other;
        is_other
    }

    /// Gives each node with this host name one target for each of these addresses.
    pub(in crate::routing) fn set_addresses(&mut self, host: &Host, ips: &[IpAddr], view: &RegistryView) {
        match ips {
            [] => self.shared.names.remove(host),
            _ => self.shared.names.insert(host.clone(), ips.to_vec()),
        };

        self.for_each(|name, namespace, shared| {
            if let Some(view) = view.namespace(name) {
                namespace.update_host(view, host, shared);
            }
        });
    }

    pub(in crate::routing) fn take_due_checks(&mut self, mut places: usize) -> Vec<DueCheck> {
        let mut checks = Vec::new();
        while let Some((id, place, name, location)) = self.shared.schedule.take_due(places) {
            if let Some(check) = self.by_name.get(name).and_then(|it| it.due_check(id, place, location)) {
                checks.push(check);
                places -= 1;
            }
        }
        checks
    }

    pub(in crate::routing) fn record_check(&mut self, id: CheckId, result: CheckResult) {
        let Some((name, location)) = self.shared.schedule.node(id) else { return };
        let Some(namespace) = self.by_name.get_mut(name) else { return };

        self.changed.insert(name.clone());
        namespace.record_check(&location.clone(), result, &mut self.shared);
    }

    /// Returns the draining nodes that are still in use. `are_routes_settled`: retiring namespaces get no more requests.
    pub(in crate::routing) fn draining(
        &self,
        are_routes_settled: bool,
    ) -> impl Iterator<Item = impl Iterator<Item = (NamespaceName, DrainingNode)>> {
        self.iter().map(move |(name, namespace)| {
            let is_unused = are_routes_settled && self.retiring.contains(name) && !self.fixed.contains(name);
            let nodes = namespace
                .draining()
                .map(move |node| DrainingNode { needed: node.needed && !is_unused, ..node });
            nodes.filter(|node| node.needed || node.in_flight > 0).map(move |node| (name.clone(), node))
        })
    }

    pub(in crate::routing) fn has_settled(&mut self) -> bool {
        self.retiring.is_disjoint(&self.fixed) && self.by_name.values_mut().all(ServedNamespace::has_settled)
    }

    pub(in crate::routing) fn next_rebuild(&self) -> Option<Instant> {
        self.rebuild_at.values().min().copied()
    }

    /// Replaces all stale tables.
    pub(in crate::routing) fn rebuild_tables(&mut self, view: &mut RegistryView) -> Vec<TableUpdate> {
        if self.shared.claims.take_new() {
            self.for_each(|_, namespace, shared| namespace.apply_claims(&shared.claims));
        }

        let now = Instant::now();
        self.changed.extend(self.rebuild_at.extract_if(.., |_, at| *at <= now).map(|(name, _)| name));

        let mut updates = Vec::new();
        for name in mem::take(&mut self.changed) {
            let Some(namespace) = self.by_name.get_mut(&name) else { continue };
            for address in namespace.take_lost() {
                if view.remove_if_forgotten(&name, &address) {
                    namespace.update_node(view.namespace(&name), &address, &mut self.shared);
                }
            }

            updates.extend(namespace.rebuild_table(view.revision(), &self.shared.claims));
            match namespace.rebuild_at() {
                Some(at) => self.rebuild_at.insert(name, at),
                None => self.rebuild_at.remove(&name),
            };
        }
        updates
    }
}

/// Returns a table without nodes.
pub(in crate::routing) fn unknown_table(workers: usize) -> SharedTable {
    Arc::new(CurrentTable::new(Table::unavailable(Revision(0), NoNodeReason::NothingKnown), workers))
}
