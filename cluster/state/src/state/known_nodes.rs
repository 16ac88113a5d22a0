//! Lets an index outside of the state follow the nodes, at the cost of what has changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use kenger_types::NodeId;

use super::State;
use super::departed::DepartedNodes;
use super::keys::differences;
use crate::record::NodeRecord;

/// The registered and the expired nodes of a state, with which it shares its memory.
#[derive(Debug, Clone, Default)]
pub struct KnownNodes {
    registered: OrdMap<NodeId, Arc<NodeRecord>>,
    departed: DepartedNodes,
}

impl KnownNodes {
    pub fn of(state: &State) -> Self {
        Self { registered: state.nodes_by_id.clone(), departed: state.departed.clone() }
    }

    pub fn get(&self, id: NodeId) -> Option<&Arc<NodeRecord>> {
        let expired = || self.departed.by_id(id).filter(|departed| departed.has_expired);
        self.registered.get(&id).or_else(|| Some(&expired()?.node))
    }

    /// Includes each node that was added, changed or removed.
    pub fn changed_since(&self, before: &Self) -> BTreeSet<NodeId> {
        let departed = self.departed.differences(&before.departed).map(|departed| &departed.node);
        differences(&before.registered, &self.registered).chain(departed).map(|node| node.id).collect()
    }
}
