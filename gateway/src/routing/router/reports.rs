//! Describes the served namespaces for the registry and the admin API.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kenger_types::gateway::{DrainingNode, HealthVotes, IneffectiveCheck, NamespaceTraffic, NodeUse};
use kenger_types::step_report::StepReport;
use kenger_types::{NamespaceName, NodeId, Reason};

use super::Router;
use crate::routing::tables::namespace::ServedNamespace;
use crate::routing::tables::target::NodeHealth;

impl Router {
    /// Returns the draining nodes that are still in use, with their namespaces.
    pub(crate) fn draining(&self) -> Vec<(NamespaceName, DrainingNode)> {
        let mut state = self.lock();
        let are_routes_settled = state.are_routes_settled();
        interleave(state.namespaces.draining(are_routes_settled))
    }

    /// Returns at most `limit` draining nodes that only streams keep in use.
    pub(crate) fn streaming_nodes(&self, limit: usize) -> Vec<NodeId> {
        let mut nodes = interleave(self.lock().namespaces.values().map(ServedNamespace::streaming_nodes));
        nodes.truncate(limit);
        nodes
    }

    /// Returns at most `limit` silent nodes whose process seems to have ended.
    pub(crate) fn lost_nodes(&self, limit: usize) -> Vec<NodeId> {
        let mut lost = interleave(self.lock().namespaces.values().map(ServedNamespace::lost_nodes));
        lost.truncate(limit);
        lost
    }

    /// Returns the votes of the namespaces in which not all nodes pass, or `None` if the gateway checks no nodes.
    pub(crate) fn votes(&self) -> Option<BTreeMap<NamespaceName, HealthVotes>> {
        let state = self.lock();
        let votes = state
            .namespaces
            .iter()
            .filter_map(|(name, namespace)| Some((name.clone(), namespace.votes()?.clone())));
        state.namespaces.shared.config.is_on.then(|| votes.collect())
    }

    /// Returns at most `limit` health checks that cannot detect a broken node.
    pub(crate) fn ineffective_checks(&self, limit: usize) -> Vec<IneffectiveCheck> {
        self.lock()
            .namespaces
            .values()
            .flat_map(ServedNamespace::ineffective_checks)
            .take(limit)
            .cloned()
            .collect()
    }

    /// Returns the nodes that are not fit to serve, and those with requests in flight: at most `limit`, the most important first.
    pub(crate) fn node_uses(&self, limit: usize) -> Vec<(NodeUse, Option<Reason>)> {
        let mut uses: Vec<_> = self.lock().namespaces.values().flat_map(ServedNamespace::node_uses).collect();
        uses.sort_by_key(|(node, _)| (node.problem.is_none(), Reverse(node.in_flight)));
        uses.truncate(limit);
        uses
    }

    /// Returns the requests since the start, by namespace and version.
    pub(crate) fn traffic(&self) -> BTreeMap<NamespaceName, NamespaceTraffic> {
        let state = self.lock();
        state.namespaces.iter().map(|(name, namespace)| (name.clone(), namespace.traffic())).collect()
    }

    /// Returns the outcomes of the requests in all active rollouts.
    pub(crate) fn step_reports(&self) -> BTreeMap<NamespaceName, StepReport> {
        self.lock()
            .namespaces
            .iter()
            .filter_map(|(name, namespace)| Some((name.clone(), namespace.step_report()?)))
            .collect()
    }

    /// Describes at most `limit` namespaces that fail since their last rollout.
    pub(crate) fn regressions(&self, limit: usize) -> BTreeMap<NamespaceName, Reason> {
        self.findings(ServedNamespace::regression, limit)
    }

    /// Describes at most `limit` namespaces in which one address of a host name fails.
    pub(crate) fn failing_addresses(&self, limit: usize) -> BTreeMap<NamespaceName, Reason> {
        self.findings(ServedNamespace::failing_address, limit)
    }

    fn findings(
        &self,
        find: fn(&ServedNamespace) -> Option<Reason>,
        limit: usize,
    ) -> BTreeMap<NamespaceName, Reason> {
        let state = self.lock();
        let found =
            state.namespaces.iter().filter_map(|(name, namespace)| Some((name.clone(), find(namespace)?)));
        found.take(limit).collect()
    }

    /// Returns the health of all nodes of a served namespace, except for silent nodes that are lost. `None`:
    /// the registry does not have the namespace.
    pub(crate) fn node_healths(&self, namespace: &NamespaceName) -> Option<Vec<NodeHealth>> {
        let state = self.lock();
        state
            .view
            .namespace(namespace)
            .and(state.namespaces.get(namespace))
            .map(ServedNamespace::node_healths)
    }

    /// Returns whether it is known which nodes can serve.
    pub(crate) fn is_assessed(&self) -> bool {
        self.lock().namespaces.values().all(ServedNamespace::is_assessed)
    }

    /// As [`Router::node_healths`], for all served namespaces that the registry has.
    pub(crate) fn all_node_healths(&self) -> BTreeMap<NamespaceName, Vec<NodeHealth>> {
        let state = self.lock();
        let existing = state.namespaces.iter().filter(|(name, _)| state.view.namespace(name).is_some());
        existing.map(|(name, namespace)| (name.clone(), namespace.node_healths())).collect()
    }

    /// Returns the addresses and counters of the `limit` endpoints with the most requests, and the number of
    /// other endpoints.
    pub(crate) fn endpoint_totals(&self, limit: usize) -> (Vec<(String, [u64; 3])>, usize) {
        let mut by_address: BTreeMap<_, [u64; 3]> = BTreeMap::new();
        for endpoint in self.lock().namespaces.shared.endpoints.live() {
            let sums = by_address.entry(endpoint.host.authority(endpoint.port)).or_default();
            sums.iter_mut().zip(endpoint.totals()).for_each(|(sum, total)| *sum += total);
        }

        let mut totals: Vec<_> = by_address.into_iter().collect();
        totals.sort_by(|a, b| b.1[0].cmp(&a.1[0]).then_with(|| a.0.cmp(&b.0)));
        let others = totals.len().saturating_sub(limit);
        totals.truncate(limit);
        (totals, others)
    }
}

/// Takes items from the namespaces in turn, so that one namespace cannot push the others out of a truncated list.
fn interleave<T>(namespaces: impl Iterator<Item = impl Iterator<Item = T>>) -> Vec<T> {
    let mut ranked: Vec<_> = namespaces.flat_map(Iterator::enumerate).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, item)| item).collect()
}
