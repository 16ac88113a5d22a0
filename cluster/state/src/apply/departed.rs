//! Removes nodes, and keeps records of the removed (*departed*) nodes. A departed node has *expired* if it was removed because
//! its heartbeats had stopped. `state/departed.rs` has the reasons for these records. At [`Schema::V1`] there are none.

use std::sync::Arc;

use kenger_types::feed::NodeCause;
use kenger_types::{NamespaceName, NodeId, NodeStatus, Revision, Weight};

use super::transition::{Transition, check_revision};
use crate::audit::{Delta, Subject, Target};
use crate::outcome::{LeaseEffect, Output, Rejection};
use crate::record::{AddressClaim, NamespaceRecord, NodeRecord};
use crate::schema::Schema;
use crate::state::{Departed, NodeKey};

/// Limit on the records that one command drops because of their age.
const DROP_MAX_RECORDS: usize = 1_000;

impl Transition<'_> {
    pub(super) fn remove_node(&mut self, node: &Arc<NodeRecord>, cause: NodeCause) {
        self.state.remove_node(node);
        self.leases.push(LeaseEffect::Removed { id: node.id });
        self.depart(node, cause);
    }

    /// Reports the removal of a node and keeps a record if the next registration or a gateway needs one. Also
    /// called for a departed node that is removed for a second reason, for instance when an operator deletes a
    /// expired node.
    fn depart(&mut self, node: &Arc<NodeRecord>, cause: NodeCause) {
        self.report_deleted(node, cause);
        let keeps_weight = node.weight_override.is_some_and(|weight| match cause {
            NodeCause::Expired | NodeCause::Registered => true,
            // Operators deploy a new version by setting the weight to 0, waiting, stopping the old version and
            // starting the new one, which must not inherit the 0.
            NodeCause::Deregistered => weight.get() > 0,
            _ => false,
        });
        let has_expired = cause == NodeCause::Expired;
        self.keep_record(node, has_expired, keeps_weight);
    }

    fn keep_record(&mut self, node: &Arc<NodeRecord>, has_expired: bool, keeps_weight: bool) {
        if self.state.schema < Schema::V2 {
            return;
        }
        if !has_expired && !keeps_weight {
            self.state.departed.remove(&NodeKey::of(node));
            return;
        }
        let node = match node.status {
            NodeStatus::Offline => Arc::clone(node),
            NodeStatus::Online => {
                Arc::new(NodeRecord { status: NodeStatus::Offline, ..NodeRecord::clone(node) })
            }
        };
        self.state.departed.put(Departed { node, has_expired, left_at_ms: self.state.age.ms });
        while let Some(excess) = self.state.departed.excess().cloned() {
            self.drop_record(&excess);
        }
    }

    /// Ends the expired nodes that other namespaces have at the address of `node`, which is online: another
    /// service responds there now. A token for some namespaces could stop the others this way, so the leader verifies its claim.
    pub(super) fn end_expired_nodes_at_address_of(&mut self, node: &NodeRecord) {
        if node.claim != AddressClaim::Trusted {
            return;
        }
        for other in self.state.departed.expired_elsewhere(&NodeKey::of(node)) {
            self.end_expired_node(&other.node);
        }
    }

    /// Ends a node that has just expired if another namespace has a trusted claim to its address.
    pub(super) fn end_expired_node_if_address_is_reused(&mut self, node: &Arc<NodeRecord>) {
        let has_record = self.state.departed.get(&NodeKey::of(node)).is_some();
        if has_record && self.state.is_address_reused(node) {
            self.end_expired_node(node);
        }
    }

    pub(super) fn displace(&mut self, id: NodeId, if_revision: Revision) -> Result<Output, Rejection> {
        let offline = self.state.node_by_id(id).filter(|node| node.status == NodeStatus::Offline).cloned();
        let expired = self.state.departed.by_id(id).filter(|departed| departed.has_expired);
        let node = offline.clone().or_else(|| Some(Arc::clone(&expired?.node)));
        let node = node.ok_or_else(|| Rejection::NodeNotFound(format!("with id {id}")))?;
        check_revision(Some(if_revision), node.mod_revision)?;

        // Subscribers know this cause only for expired nodes.
        if offline.is_some() {
            self.remove_node(&node, NodeCause::Expired);
        }
        self.end_expired_node(&node);
        Ok(Output::NodeDeleted(node))
    }

    /// Ends an expired node whose address belongs to another namespace now.
    fn end_expired_node(&mut self, node: &Arc<NodeRecord>) {
        if self.state.schema >= Schema::V5 {
            let target =
                Target { ns_id: Some(node.ns_id), subject: Subject::Node(node.host.clone(), node.port) };
            let before = self.state.value_of(&target);
            self.displaced.push(Delta { target, ns: Some(node.ns.clone()), before, after: None });
        }
        self.depart(node, NodeCause::Registered);
    }

    /// Removes a departed node for another reason than before.
    pub(super) fn remove_departed(
        &mut self,
        departed: &Departed,
        cause: NodeCause,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        check_revision(if_revision, departed.node.mod_revision)?;
        self.depart(&departed.node, cause);
        Ok(Output::NodeDeleted(Arc::clone(&departed.node)))
    }

    /// Sets the operator's weight of a departed node. The next registration gets it; if the node has expired,
    /// gateways use it immediately.
    pub(super) fn set_departed_weight(
        &mut self,
        departed: &Departed,
        weight: Option<Weight>,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let Departed { node: before, has_expired, .. } = departed;
        check_revision(if_revision, before.mod_revision)?;
        // The answer shows the node offline. The feed has reported that version of an expired node, but not of a
        // deregistered one, so for the latter an equal weight is a change, too.
        if *has_expired && before.weight_override == weight {
            return Ok(Output::Node(Arc::clone(before)));
        }
        let after = NodeRecord { weight_override: weight, ..NodeRecord::clone(before) };
        let after = self.report_departed(after, NodeCause::Weight, *has_expired);
        self.keep_record(&after, *has_expired, weight.is_some());
        Ok(Output::Node(after))
    }

    /// Writes the new name of a namespace into the records of its departed nodes.
    pub(super) fn rename_departed(&mut self, namespace: &NamespaceRecord) {
        let all: Vec<_> = self.state.departed.of(namespace.id).cloned().collect();
        for departed in all {
            let after = NodeRecord { ns: namespace.name.clone(), ..NodeRecord::clone(&departed.node) };
            let node = match departed.has_expired {
                true => self.report_departed(after, NodeCause::NamespaceRenamed, true),
                false => Arc::new(after),
            };
            self.state.departed.put(Departed { node, ..departed });
        }
    }

    /// Keeps the name of a deleted or renamed namespace.
    pub(super) fn keep_deleted_name(&mut self, name: &NamespaceName) {
        if self.state.schema >= Schema::V2 {
            let age_ms = self.state.age.ms;
            self.state.deleted_namespaces.put(name.clone(), age_ms);
        }
    }

    /// Advances the state's age and drops the records that are too old.
    pub(super) fn drop_old_records(&mut self) {
        if self.state.schema < Schema::V2 {
            return;
        }
        self.state.age.advance(self.at_ms);
        self.state.deleted_namespaces.drop_old(self.state.age.ms);
        for _ in 0..DROP_MAX_RECORDS {
            if !self.state.has_overdue_records() {
                break;
            }
            if let Some(oldest) = self.state.departed.oldest().cloned() {
                self.drop_record(&oldest);
            }
        }
    }

    fn drop_record(&mut self, departed: &Departed) {
        self.state.departed.remove(&NodeKey::of(&departed.node));
        if departed.has_expired {
            self.report_deleted(&departed.node, NodeCause::Expired);
        }
    }

    /// Reports a change of a departed node, which the feed expresses as a put and a deletion in one revision.
    fn report_departed(
        &mut self,
        mut node: NodeRecord,
        cause: NodeCause,
        has_expired: bool,
    ) -> Arc<NodeRecord> {
        self.report_put(&mut node, cause);
        let left = if has_expired { NodeCause::Expired } else { NodeCause::Deregistered };
        self.report_deleted(&node, left);
        Arc::new(node)
    }
}
