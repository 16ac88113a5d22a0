//! Lists the nodes of a namespace that are in [doubt](crate::routing::tables::doubt), and applies what is learned about them.

use std::collections::BTreeSet;

use kenger_types::NodeId;
use tokio::time::Instant;

use super::ServedNamespace;
use crate::routing::nodes::endpoint::Interruption;
use crate::routing::tables::doubt::Confirmation;

impl ServedNamespace {
    /// Returns each node with the start of the doubt.
    pub(in crate::routing) fn nodes_in_doubt(&self) -> impl Iterator<Item = (NodeId, Instant)> {
        let targets = self.in_doubt.iter().filter_map(|location| self.targets.get(location));
        targets.filter_map(|target| Some((target.node.id, target.in_doubt_since()?)))
    }

    pub(in crate::routing) fn confirm(&mut self, confirmations: &dyn Fn(NodeId) -> Option<Confirmation>) {
        for location in &self.in_doubt {
            if let Some(target) = self.targets.get_mut(location)
                && let Some(confirmation) = confirmations(target.node.id)
            {
                let before = target.table_input(&self.strict_versions);
                target.confirm(confirmation);
                self.needs_rebuild |= before != target.table_input(&self.strict_versions);
            }
        }
    }

    /// Returns the nodes that get nothing until the registry hears from them.
    pub(in crate::routing) fn ended_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes().filter(|(_, target)| target.has_ended()).map(|(_, target)| target.node.id)
    }

    /// Adopts what an earlier process of this gateway has seen.
    pub(in crate::routing) fn restore_ended(&mut self, ids: &BTreeSet<NodeId>, at: Instant) {
        for target in self.targets.values_mut().filter(|target| ids.contains(&target.node.id)) {
            target.interrupt(Interruption::Ended, at);
            self.needs_rebuild = true;
        }
    }

    /// Must be called before a table is built. Returns whether other nodes are in doubt or have ended than for the last one.
    pub(super) fn review_doubts(&mut self) -> bool {
        let before = (std::mem::take(&mut self.in_doubt), std::mem::take(&mut self.ended));
        for (location, target) in &mut self.targets {
            let was_lost = target.is_lost();
            target.update_lost();
            if target.is_lost() && !was_lost {
                self.lost.push(location.node.clone());
            }

            self.in_doubt.extend(target.in_doubt_since().map(|_| location.clone()));
            self.ended += usize::from(target.has_ended());
        }
        before.0 != self.in_doubt || before.1 != self.ended
    }
}
