//! Keeps one target for each node, or for each address of its host name.

use std::sync::Arc;
use std::time::Duration;

use kenger_types::policy::ReplayPattern;
use kenger_types::{Host, Port};

use super::{ServedNamespace, SharedState};
use crate::clock::wall_clock_now;
use crate::routing::nodes::endpoint::{Address, Endpoint, EndpointId, Location};
use crate::routing::registry_view::{NamespaceView, NodeRecord};
use crate::routing::tables::target::{TableInput, Target};

/// When a gateway starts, it distributes the first checks of all nodes over this part of the check interval.
const FIRST_CHECKS_PART: u32 = 4;

impl ServedNamespace {
    /// Must be called when the addresses of a name have changed.
    pub(in crate::routing::tables) fn update_host(
        &mut self,
        view: &NamespaceView,
        host: &Host,
        shared: &mut SharedState,
    ) {
        let Ok(lowest) = Port::try_from(1) else { return };
        let from_host = view.nodes.range((host.clone(), lowest)..).map(|(address, _)| address);
        for address in from_host.take_while(|(other, _)| other == host) {
            self.update_node(Some(view), address, shared);
        }
    }

    pub(in crate::routing::tables) fn update_node(
        &mut self,
        view: Option<&NamespaceView>,
        address: &Address,
        shared: &mut SharedState,
    ) {
        let before = self.table_inputs(address);
        let mut surplus: Vec<_> = self.entries_of(address).map(|(location, _)| location.clone()).collect();
        if let Some((view, known)) = view.and_then(|view| Some((view, view.nodes.get(address)?))) {
            for location in &surplus {
                self.update_target(view, known, location, shared);
            }

            let ips = shared
                .names
                .get(&address.0)
                .map_or_else(|| vec![None], |ips| ips.iter().copied().map(Some).collect());
            surplus.retain(|location| !ips.contains(&location.ip));
            let earlier = self.best_of(address).map(|(location, _)| location.clone());
            for location in ips.into_iter().map(|ip| Location { node: address.clone(), ip }) {
                if !self.targets.contains_key(&location) {
                    self.add_target(view, known, location, earlier.as_ref(), shared);
                }
            }
        }
        for location in &surplus {
            self.remove_target(location, shared);
        }

        if self.targets_of(address).any(Target::is_draining) {
            self.draining.insert(address.clone());
        } else {
            self.draining.remove(address);
        }
        if self.targets_of(address).any(Target::is_lost) {
            self.lost.push(address.clone());
        }

        // A table without endpoints has the reason why no node can serve. The reason also depends on nodes
        // with a weight of 0.
        let after = self.table_inputs(address);
        let affects_table =
            before.iter().chain(&after).any(|(_, input)| input.weight > 0) || self.is_unavailable();
        self.needs_rebuild |= before != after && (affects_table || !self.ineffective_checks.is_empty());
    }

    fn update_target(
        &mut self,
        view: &NamespaceView,
        known: &NodeRecord,
        location: &Location,
        shared: &mut SharedState,
    ) {
        let Some(target) = self.targets.get_mut(location) else { return };
        let config = &self.health;
        let before = target.node.metadata.clone();
        let is_changed = target.update(known, config.path(view.health_path(&known.node)), config);

        self.needs_rebuild |=
            before.get(ReplayPattern::METADATA_KEY) != target.node.metadata.get(ReplayPattern::METADATA_KEY);
        if before.version() != target.node.metadata.version() {
            self.versions.release(target.version_slot);
            target.version_slot = self.versions.acquire(target.version_name(), &self.table.traffic);
        }
        if is_changed && target.next_check_after(config, &self.strict_versions).is_some() {
            shared.schedule.plan_earlier(target.check, Duration::ZERO);
        }
    }

    fn add_target(
        &mut self,
        view: &NamespaceView,
        known: &NodeRecord,
        location: Location,
        earlier: Option<&Location>,
        shared: &mut SharedState,
    ) {
        let SharedState { endpoints, schedule, claims, .. } = shared;
        let config = &self.health;
        let endpoint = endpoints.acquire(view.namespace.id, &location, &self.transport);
        let check = schedule.add(&self.name, &location);
        let version = known.node.metadata.version().unwrap_or_default();
        let version_slot = self.versions.acquire(version, &self.table.traffic);

        let path = config.path(view.health_path(&known.node));
        let mut target = Target::new(known, path, (endpoint, version_slot), check, config);
        let earlier = earlier.and_then(|location| self.targets.get(location));
        if let Some(earlier) = earlier {
            target.succeed(earlier);
        }

        if earlier.is_some_and(|earlier| !earlier.awaits_first_lookup()) {
            // Its name has just moved here.
            claims.add(&target.endpoint, Duration::ZERO);
        } else if known.is_online() {
            let age_ms = wall_clock_now().unix_ms().saturating_sub(known.node.created_at.unix_ms());
            claims.add(&target.endpoint, Duration::from_millis(age_ms));
        }

        if self.is_unavailable() && config.is_on && self.policy.timeouts.hold.is_none() {
            // The first nodes of a namespace serve before their first check, so that it is not urgent.
            schedule.spread(check, config.interval / FIRST_CHECKS_PART);
        } else if target.next_check_after(config, &self.strict_versions).is_some() {
            schedule.plan_first(check);
        }
        self.targets.insert(location, target);
    }

    fn remove_target(&mut self, location: &Location, shared: &mut SharedState) {
        let Some(removed) = self.targets.remove(location) else { return };
        self.versions.release(removed.version_slot);
        shared.schedule.remove(removed.check);
        shared.endpoints.release(&removed.endpoint);

        if self.targets_of(&location.node).next().is_some() {
            self.former_endpoints.retain(|endpoint| Arc::strong_count(endpoint) > 1);
            self.former_endpoints.push(removed.endpoint);
        }
    }

    /// Returns the nodes that were lost at all their addresses since the last call. A node may appear more than once.
    pub(in crate::routing::tables) fn take_lost(&mut self) -> Vec<Address> {
        let mut lost = std::mem::take(&mut self.lost);
        lost.retain(|address| self.targets_of(address).all(Target::is_lost));
        lost
    }

    /// Returns one target of each node: the best, which stands for the node in reports.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (&Address, &Target)> {
        let mut entries = self.targets.iter().peekable();
        std::iter::from_fn(move || {
            let (Location { node, ip }, mut best) = entries.next()?;
            while let Some((_, other)) = entries.next_if(|(next, _)| ip.is_some() && next.node == *node) {
                best = std::cmp::min_by_key(best, other, |target| target.rank(&self.strict_versions));
            }
            Some((node, best))
        })
    }

    pub(super) fn targets_of(&self, address: &Address) -> impl Iterator<Item = &Target> {
        self.entries_of(address).map(|(_, target)| target)
    }

    /// Returns the number of requests in flight to all addresses of a target's node.
    pub(super) fn in_flight(&self, address: &Address, target: &Target) -> u64 {
        self.sum_over_endpoints(address, target, Endpoint::in_flight)
    }

    pub(super) fn sum_over_endpoints(
        &self,
        address: &Address,
        target: &Target,
        count: fn(&Endpoint) -> u64,
    ) -> u64 {
        if !target.endpoint.is_named {
            return count(&target.endpoint);
        }

        let former = self.former_endpoints.iter().filter(|former| former.shares_name_with(&target.endpoint));
        let endpoints = self.targets_of(address).map(|target| &target.endpoint).chain(former);
        endpoints.map(|endpoint| count(endpoint)).sum()
    }

    fn best_of(&self, address: &Address) -> Option<(&Location, &Target)> {
        self.entries_of(address).min_by_key(|(_, target)| target.rank(&self.strict_versions))
    }

    fn entries_of(&self, address: &Address) -> impl Iterator<Item = (&Location, &Target)> {
        let from_node = self.targets.range(Location::from(address.clone())..);
        from_node.take_while(move |(location, _)| location.node == *address)
    }

    fn table_inputs(&self, address: &Address) -> Vec<(EndpointId, TableInput)> {
        let input = |target: &Target| (target.endpoint.id, target.table_input(&self.strict_versions));
        self.targets_of(address).map(input).collect()
    }
}
