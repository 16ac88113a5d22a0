//! Applies the policy's transport to the nodes of a namespace.

use std::sync::Arc;

use kenger_types::policy::Protocol;

use super::{ServedNamespace, SharedState};
use crate::dial::Transport;

impl ServedNamespace {
    /// Gives all nodes new endpoints if the transport has changed, and returns whether it has. The old endpoints leave with the
    /// current table, which retires their pooled connections.
    pub(super) fn configure_transport(&mut self, shared: &mut SharedState) -> bool {
        let default = if shared.tcp_namespaces.contains(&self.name) { Protocol::Tcp } else { Protocol::Http };
        let transport = Transport::new(&self.policy.upstream, default);
        if transport == *self.transport {
            return false;
        }

        self.transport = Arc::new(transport);
        for (location, target) in &mut self.targets {
            // In this order, the address keeps its counters.
            let endpoint = shared.endpoints.acquire(target.endpoint.namespace, location, &self.transport);
            shared.endpoints.release(&target.endpoint);
            target.set_endpoint(endpoint, &self.health);
        }
        self.needs_rebuild = true;
        true
    }
}
