//! The steps that commands have in common.

use std::sync::Arc;

use kenger_types::Revision;
use kenger_types::feed::{Change, NodeCause};

use crate::audit::Delta;
use crate::outcome::{ConfigEffect, LeaseEffect, Rejection};
use crate::record::NodeRecord;
use crate::resource::ResourceEffect;
use crate::state::State;

/// A command that is being applied. All checks must come before the first write, because nothing can be undone.
pub(super) struct Transition<'a> {
    pub(super) state: &'a mut State,
    /// The leader's wall clock in milliseconds since 1970.
    pub(super) at_ms: u64,
    /// The revision after the command, if the command changes anything observable.
    pub(super) revision: Revision,
    pub(super) changes: Vec<Change>,
    pub(super) config: Vec<ConfigEffect>,
    pub(super) resources: Vec<ResourceEffect>,
    pub(super) leases: Vec<LeaseEffect>,
    /// The removals of nodes whose address another namespace has taken over.
    pub(super) displaced: Vec<Delta>,
}

impl<'a> Transition<'a> {
    pub(super) fn new(state: &'a mut State, at_ms: u64) -> Self {
        Self {
            at_ms,
            revision: state.revision.next(),
            state,
            // The feed keeps thousands of these, most with one change.
            changes: Vec::with_capacity(1),
            config: Vec::new(),
            resources: Vec::new(),
            leases: Vec::new(),
            displaced: Vec::new(),
        }
    }
}

impl Transition<'_> {
    /// Writes a new version of the node `before`. If clients see a difference, the node gets the command's time
    /// and revision, and the feed gets a change with this cause.
    pub(super) fn put_node(
        &mut self,
        before: Option<&NodeRecord>,
        mut node: NodeRecord,
        cause: NodeCause,
    ) -> Arc<NodeRecord> {
        if before.is_none_or(|before| node.differs_for_clients(before)) {
            self.report_put(&mut node, cause);
        }
        self.state.put_node(node)
    }

    /// Adds the new version of a node to the feed, with the command's time and revision.
    pub(super) fn report_put(&mut self, node: &mut NodeRecord, cause: NodeCause) {
        node.updated_at_ms = self.at_ms;
        node.mod_revision = self.revision;
        self.changes.push(Change::NodePut { cause, node: node.view() });
    }

    /// Adds the removal of a node to the feed.
    pub(super) fn report_deleted(&mut self, node: &NodeRecord, cause: NodeCause) {
        self.changes.push(Change::NodeDeleted {
            cause,
            id: node.id,
            ns: node.ns.clone(),
            host: node.host.clone(),
            port: node.port,
        });
    }

    /// Returns an epoch that no node has ever had.
    pub(super) fn new_epoch(&mut self) -> u64 {
        let epoch = self.state.next_epoch;
        self.state.next_epoch += 1;
        epoch
    }
}

/// Compares `if_revision` with the object's `mod_revision`, which is 0 if the object does not exist.
pub(super) fn check_revision(expected: Option<Revision>, current: Revision) -> Result<(), Rejection> {
    match expected {
        Some(expected) if expected != current => Err(Rejection::RevisionMismatch { current, expected }),
        _ => Ok(()),
    }
}
