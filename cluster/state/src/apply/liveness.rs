//! Commands by which the leader reports that heartbeats of nodes have stopped or returned, and that nodes fail their checks.

use std::sync::Arc;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::feed::NodeCause;
use kenger_types::{NodeId, NodeStatus};

use super::transition::Transition;
use crate::command::NodeEpoch;
use crate::outcome::{LeaseEffect, Output};
use crate::record::NodeRecord;

impl Transition<'_> {
    /// Marks nodes offline, deletes others, and drops old records of departed nodes.
    pub(super) fn expire(&mut self, offline: &[NodeEpoch], delete: &[NodeEpoch]) -> Output {
        let (mut marked, mut deleted) = (0, 0);
        for seen in offline {
            if let Some(before) = self.find_unchanged(seen, NodeStatus::Online) {
                let after = NodeRecord {
                    status: NodeStatus::Offline,
                    is_unhealthy: false,
                    ..NodeRecord::clone(&before)
                };
                self.put_node(Some(&before), after, NodeCause::Expired);
                self.leases.push(LeaseEffect::Offline { id: seen.id, epoch: seen.epoch });
                marked += 1;
            }
        }
        for seen in delete {
            if let Some(node) = self.find_unchanged(seen, NodeStatus::Offline) {
                self.remove_node(&node, NodeCause::Expired);
                self.end_expired_node_if_address_is_reused(&node);
                deleted += 1;
            }
        }
        self.drop_old_records();
        Output::Expired { offline: marked, deleted }
    }

    pub(super) fn bring_back(&mut self, ids: &[NodeId]) -> Output {
        let mut returned = Vec::with_capacity(ids.len());
        for id in ids {
            if let Some(before) = self.state.node_by_id(*id).cloned() {
                self.put_online(Some(&before), NodeRecord::clone(&before), NodeCause::Returned);
                returned.push(*id);
            }
        }
        Output::Returned(returned)
    }

    pub(super) fn mark_health(&mut self, unhealthy: &[NodeEpoch], healthy: &[NodeId]) -> Output {
        for seen in unhealthy {
            let node = self.state.node_by_id(seen.id);
            if node.is_some_and(|node| node.epoch == seen.epoch && node.status == NodeStatus::Online) {
                self.set_unhealthy(seen.id, true);
            }
        }
        for id in healthy {
            self.set_unhealthy(*id, false);
        }
        Output::Upgraded(self.state.schema)
    }

    fn set_unhealthy(&mut self, id: NodeId, is_unhealthy: bool) {
        if let Some(before) = self.state.node_by_id(id).cloned() {
            let after = NodeRecord { is_unhealthy, ..NodeRecord::clone(&before) };
            self.put_node(Some(&before), after, NodeCause::Updated);
        }
    }

    /// Writes a node that has registered or returned: it is online, in a new epoch, with a full time to live.
    pub(super) fn put_online(
        &mut self,
        before: Option<&NodeRecord>,
        mut node: NodeRecord,
        cause: NodeCause,
    ) -> Arc<NodeRecord> {
        node.status = NodeStatus::Online;
        node.epoch = self.new_epoch();
        node.heard_at_ms = self.at_ms;
        self.leases.push(LeaseEffect::Renewed {
            id: node.id,
            epoch: node.epoch,
            ttl: node.ttl_seconds,
            is_static: node.is_static,
        });
        self.end_expired_nodes_at_address_of(&node);
        self.put_node(before, node, cause)
    }

    /// Returns the node if it has this status and has neither registered nor returned since the leader decided
    /// the expiry. A static node never expires.
    fn find_unchanged(&self, seen: &NodeEpoch, status: NodeStatus) -> Option<Arc<NodeRecord>> {
        self.state
            .node_by_id(seen.id)
            .filter(|node| node.epoch == seen.epoch || mutant::is(Mutant::ExpireUnchecked))
            .filter(|node| node.status == status && !node.is_static)
            .cloned()
    }
}
