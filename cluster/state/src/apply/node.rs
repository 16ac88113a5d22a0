//! Commands about one node.

use std::sync::Arc;

use kenger_types::api::NodeAddress;
use kenger_types::feed::NodeCause;
use kenger_types::{Description, HealthPath, NodeId, Revision, Weight};

use super::transition::{Transition, check_revision};
use crate::command::{Command, Declared, NamespaceKey, NodePatch, NodeSpec};
use crate::outcome::{LeaseEffect, Output, Rejection};
use crate::record::{NamespaceRecord, NodeRecord};
use crate::state::{Departed, NodeKey, State};

impl State {
    /// Returns the node of a command that services may send, if that node is static.
    pub(super) fn static_node_changed_by<'a>(&self, command: &'a Command) -> Option<&'a NodeAddress> {
        let (Command::Register { key, .. }
        | Command::Deregister { key, .. }
        | Command::Drain { key, .. }
        | Command::Declare { key, .. }) = command
        else {
            return None;
        };
        self.node(&key.ns, &key.host, key.port)?.is_static.then_some(key)
    }
}

impl Transition<'_> {
    pub(super) fn register(
        &mut self,
        key: &NodeAddress,
        spec: &NodeSpec,
        create_namespace: bool,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let namespace = self.state.namespace(&key.ns).cloned();
        if namespace.is_none() && !create_namespace {
            return Err(Rejection::NamespaceNotFound(NamespaceKey::Name(key.ns.clone())));
        }
        let before = self.state.node(&key.ns, &key.host, key.port).cloned();
        check_revision(if_revision, before.as_ref().map_or(Revision(0), |node| node.mod_revision))?;

        let mut node = match &before {
            Some(before) => NodeRecord::clone(before),
            None => {
                let namespace = namespace.unwrap_or_else(|| {
                    self.create_namespace(&key.ns, &Description::default(), &HealthPath::default())
                });
                self.new_node(&namespace, key)
            }
        };
        spec.apply_to(&mut node);
        node.is_draining = false;
        node.is_unhealthy = false;
        let node = self.put_online(before.as_deref(), node, NodeCause::Registered);
        Ok(Output::Node(node))
    }

    /// Creates a node with default properties. If an earlier node at this address has left a record, the new
    /// node inherits the operator's weight from it.
    fn new_node(&mut self, namespace: &NamespaceRecord, key: &NodeAddress) -> NodeRecord {
        let id = self.state.next_node_id;
        self.state.next_node_id = NodeId(id.0 + 1);
        let mut node = NodeRecord::new(id, namespace, key.host.clone(), key.port, self.at_ms);
        let departed = self.state.departed.remove(&NodeKey::of(&node));
        node.weight_override = departed.and_then(|departed| departed.node.weight_override);
        node
    }

    pub(super) fn deregister(
        &mut self,
        key: &NodeAddress,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let node = match self.find_node(key) {
            Ok(node) => node,
            Err(not_found) => {
                // An expired node is deleted, but gateways may still send requests to it until it deregisters.
                let expired = self.find_departed(key).filter(|departed| departed.has_expired);
                return self.remove_departed(
                    &expired.ok_or(not_found)?,
                    NodeCause::Deregistered,
                    if_revision,
                );
            }
        };
        check_revision(if_revision, node.mod_revision)?;
        self.remove_node(&node, NodeCause::Deregistered);
        Ok(Output::NodeDeleted(node))
    }

    pub(super) fn set_weight(
        &mut self,
        key: &NodeAddress,
        weight: Option<Weight>,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let before = match self.find_node(key) {
            Ok(before) => before,
            Err(not_found) => {
                let departed = self.find_departed(key).ok_or(not_found)?;
                return self.set_departed_weight(&departed, weight, if_revision);
            }
        };
        check_revision(if_revision, before.mod_revision)?;
        let after = NodeRecord { weight_override: weight, ..NodeRecord::clone(&before) };
        Ok(Output::Node(self.put_node(Some(&before), after, NodeCause::Weight)))
    }

    pub(super) fn drain(
        &mut self,
        key: &NodeAddress,
        is_draining: bool,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let before = self.find_node(key)?;
        check_revision(if_revision, before.mod_revision)?;
        let after = NodeRecord { is_draining, ..NodeRecord::clone(&before) };
        Ok(Output::Node(self.put_node(Some(&before), after, NodeCause::Updated)))
    }

    pub(super) fn declare(
        &mut self,
        key: &NodeAddress,
        declared: &Declared,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let before = self.find_node(key)?;
        check_revision(if_revision, before.mod_revision)?;
        let after = NodeRecord { declared: declared.clone(), ..NodeRecord::clone(&before) };
        Ok(Output::Node(self.put_node(Some(&before), after, NodeCause::Updated)))
    }

    pub(super) fn update_node(
        &mut self,
        id: NodeId,
        patch: &NodePatch,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        let before = self.find_node_by_id(id)?;
        check_revision(if_revision, before.mod_revision)?;
        let mut after = NodeRecord::clone(&before);
        patch.apply_to(&mut after);
        let after = self.put_node(Some(&before), after, NodeCause::Updated);
        if after.ttl_seconds != before.ttl_seconds {
            self.leases.push(LeaseEffect::TtlChanged { id, ttl: after.ttl_seconds });
        }
        Ok(Output::Node(after))
    }

    pub(super) fn delete_node(
        &mut self,
        id: NodeId,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        if let Some(departed) = self.state.departed.by_id(id).cloned() {
            return self.remove_departed(&departed, NodeCause::Deleted, if_revision);
        }
        let node = self.find_node_by_id(id)?;
        check_revision(if_revision, node.mod_revision)?;
        self.remove_node(&node, NodeCause::Deleted);
        Ok(Output::NodeDeleted(node))
    }

    fn find_node(&self, key: &NodeAddress) -> Result<Arc<NodeRecord>, Rejection> {
        self.state
            .node(&key.ns, &key.host, key.port)
            .cloned()
            .ok_or_else(|| Rejection::NodeNotFound(key.to_string()))
    }

    fn find_node_by_id(&self, id: NodeId) -> Result<Arc<NodeRecord>, Rejection> {
        self.state.node_by_id(id).cloned().ok_or_else(|| Rejection::NodeNotFound(format!("with id {id}")))
    }

    fn find_departed(&self, key: &NodeAddress) -> Option<Departed> {
        self.state.departed.get(&self.state.node_key(&key.ns, &key.host, key.port)?).cloned()
    }
}
