//! Changes of the outbox. Clients do not see it, so they do not increase the revision.

use std::sync::Arc;

use kenger_types::Timestamp;
use kenger_types::rollout::{Rollout, RolloutState};

use super::transition::Transition;
use crate::outbox::Outbox;
use crate::outcome::Output;
use crate::record::NamespaceRecord;
use crate::schema::Schema;

impl Transition<'_> {
    /// Records the events of a namespace that is about to be written.
    pub(super) fn record_events(&mut self, after: &NamespaceRecord) {
        let Some(before) = self.state.namespace_by_id(after.id).cloned() else { return };
        let revision = self.revision;
        let schema = self.state.schema;
        for rollout in after.rollouts.iter().filter(|rollout| !before.rollouts.contains(rollout)) {
            let reason = after.coded_reasons.get(&rollout.id).map(Arc::as_ref);
            self.update_outbox(|outbox| outbox.record(revision, &after.name, rollout, reason, schema));
        }
    }

    /// Records the end of a rollout whose namespace is deleted.
    pub(super) fn record_deletion(&mut self, namespace: &NamespaceRecord) {
        let Some(rollout) = namespace.active_rollout() else { return };
        let aborted = Rollout {
            state: RolloutState::Aborted,
            reason: "the namespace was deleted".to_owned(),
            changed_at: Timestamp::from_unix_ms(self.at_ms),
            ..Rollout::clone(rollout)
        };
        let revision = self.revision;
        let schema = self.state.schema;
        self.update_outbox(|outbox| outbox.record(revision, &namespace.name, &aborted, None, schema));
    }

    /// Does nothing in earlier schemas, which have no outbox.
    pub(super) fn update_outbox(&mut self, update: impl FnOnce(&mut Outbox)) -> Output {
        if self.state.schema >= Schema::V4 {
            update(Arc::make_mut(&mut self.state.outbox));
        }
        Output::Upgraded(self.state.schema)
    }
}
