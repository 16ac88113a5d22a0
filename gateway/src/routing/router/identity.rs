//! Applies what the name server, the registry and the cache say about who is at an address.

use std::net::IpAddr;

use kenger_types::{Host, NodeId};
use tokio::time::Instant;

use super::{Router, State};
use crate::routing::tables::namespace::{EndedNodes, ServedNamespace};
use crate::routing::tables::target::Confirmation;

impl Router {
    /// Replaces the addresses of a host name. The new tables are in effect when this returns.
    pub(crate) fn set_addresses(&self, host: &Host, ips: &[IpAddr]) {
        let mut state = self.lock();
        let State { namespaces, view, .. } = &mut *state;
        namespaces.set_addresses(host, ips, view);
        self.rebuild_tables(state);

        // Wakes the task that checks the new addresses.
        self.signals.reachability_changed.notify_one();
    }

    /// Returns the online nodes whose address may have another owner, each with the start of that doubt.
    pub(crate) fn nodes_in_doubt(&self) -> Vec<(NodeId, Instant)> {
        self.lock().namespaces.values().flat_map(ServedNamespace::nodes_in_doubt).collect()
    }

    pub(crate) fn confirm(&self, confirmations: &dyn Fn(NodeId) -> Option<Confirmation>) {
        let mut state = self.lock();
        state.namespaces.for_each(|_, namespace, _| namespace.confirm(confirmations));
        self.rebuild_tables(state);
    }

    pub(crate) fn ended_nodes(&self) -> EndedNodes {
        let mut ended = EndedNodes::default();
        self.lock().namespaces.values().for_each(|namespace| namespace.add_ended_nodes(&mut ended));
        ended
    }

    /// Adopts the nodes that had ended when the cache was written, at this time.
    pub(crate) fn restore_ended(&self, ended: &EndedNodes, at: Instant) {
        let mut state = self.lock();
        state.namespaces.for_each(|_, namespace, _| namespace.restore_ended(ended, at));
        self.rebuild_tables(state);
    }
}
