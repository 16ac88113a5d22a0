//! Commands about the cluster as a whole.

use std::sync::Arc;

use kenger_types::{ClusterId, Revision};

use super::transition::Transition;
use crate::actor::Actor;
use crate::audit::{AuditEvent, AuditRecord, Retention};
use crate::outcome::Output;
use crate::schema::Schema;
use crate::state::State;

/// Limit on the revision that an upgrade sets. Clients in JavaScript and Lua keep revisions as doubles, which are
/// exact below 2^53.
const REVISION_AT_UPGRADE_MAX: u64 = 1 << 52;

/// The first revision of a new cluster is this much larger than that of the cluster which it replaces, or than the clock in
/// milliseconds. The old cluster may have made changes after the backup.
const REVISION_JUMP: u64 = 1 << 30;

impl State {
    /// Adds clusters whose gateways shall follow this one. States of schema v1 have none.
    pub fn add_replaced_clusters(&mut self, clusters: impl IntoIterator<Item = ClusterId>) {
        if self.schema >= Schema::V2 {
            clusters.into_iter().for_each(|cluster| self.add_replaced_cluster(cluster));
        }
    }

    /// Raises the schema, and records that a new cluster will begin with this state. The replaced cluster may have written
    /// further audit records, up to `used_id` as far as that is known, so the ids jump ahead as the revision does.
    pub fn record_restore(&mut self, event: AuditEvent, actor: Actor, used_id: u64, now_ms: u64) {
        Transition::new(self, now_ms).upgrade(Schema::NEWEST);

        let used_id = used_id.max(self.audit.next_id()).max(now_ms.min(REVISION_AT_UPGRADE_MAX));
        let record = AuditRecord {
            id: used_id.saturating_add(REVISION_JUMP),
            revision: None,
            at_ms: now_ms,
            action: actor.client().and_then(|client| client.operation.clone()).unwrap_or_default(),
            actor,
            undoes: None,
            retention: Retention::Security,
            deltas: vec![event.into()],
            is_superseded: false,
        };
        self.audit.push(record, self.schema);
    }

    /// Makes this state of the cluster `replaced` the first state of a new cluster. `now_ms` is the wall clock in
    /// milliseconds since 1970.
    pub fn begin_cluster(&mut self, replaced: ClusterId, now_ms: u64) {
        let mut transition = Transition::new(self, now_ms);
        transition.upgrade(Schema::NEWEST);
        transition.replace_cluster(replaced);
        // The replaced cluster may have delivered these events after the backup.
        self.outbox = Arc::default();
        self.revision = Revision(self.revision.0.max(now_ms.min(REVISION_AT_UPGRADE_MAX)) + REVISION_JUMP);
    }
}

impl Transition<'_> {
    /// Raises the schema. From below [`Schema::V8`], where each new cluster begins, it also raises the revision to the leader's
    /// clock in milliseconds. So a client that knew an earlier cluster at the same address never sees the revision decrease.
    pub(super) fn upgrade(&mut self, schema: Schema) -> Output {
        let state = &mut *self.state;
        if state.schema < schema.min(Schema::V8) {
            state.revision = state.revision.max(Revision(self.at_ms.min(REVISION_AT_UPGRADE_MAX)));
            state.age.moved_at_ms = self.at_ms;
        }
        state.schema = state.schema.max(schema);
        Output::Upgraded(state.schema)
    }

    pub(super) fn replace_cluster(&mut self, cluster_id: ClusterId) -> Output {
        if self.state.schema < Schema::V2 {
            return Output::Replaces(Vec::new());
        }
        self.state.add_replaced_cluster(cluster_id);
        Output::Replaces(self.state.replaces.clone())
    }
}
