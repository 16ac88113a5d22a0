//! Adds changes that are not commands, such as those of the membership, to the audit log.

use std::time::Duration;

use kenger_state::audit::{AuditEvent, Retention};
use kenger_state::{Actor, Command};
use kenger_types::MemberId;
use kenger_types::cluster::{MemberProgress, MemberStep};
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use super::parts::Parts;
use crate::error::MembershipError;
use crate::peer::MemberChange;

/// Maximum delay of an operation by its audit record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

impl Parts {
    /// See [`Member::record_event`](super::Member::record_event).
    pub(super) async fn record_event(&self, event: AuditEvent, retention: Retention, actor: Actor) {
        let command = Command::RecordEvent { event: event.clone(), retention };
        let error = match timeout(RECORD_TIMEOUT, self.proposer.propose(command, actor.clone())).await {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("not committed within {RECORD_TIMEOUT:?}"),
        };
        tracing::warn!(?event, ?actor, "the audit log may lack this event: {error}");
    }

    /// Runs a `step` of a membership change, and records it if it had an effect. The leader does this, because the
    /// member that the client has asked may be the one that is removed.
    pub(super) async fn audit_step(
        &self,
        change: &MemberChange,
        actor: Actor,
        step: impl Future<Output = Result<MemberProgress, MembershipError>>,
    ) -> Result<MemberProgress, MembershipError> {
        let id = match change {
            MemberChange::Add { id, .. }
            | MemberChange::Promote(id)
            | MemberChange::Remove(id)
            | MemberChange::Replace { id, .. } => *id,
            MemberChange::TransferLeadership(_) => self.config.id,
        };

        let before = self.describe_member(id);
        let result = step.await;

        let event = match (change, &result) {
            (_, Err(MembershipError::NotLeader(_) | MembershipError::Refused(_))) => return result,
            (
                MemberChange::TransferLeadership(_),
                Ok(MemberProgress { id: next, step: MemberStep::Done, .. }),
            ) => AuditEvent {
                kind: "leader".to_owned(),
                name: String::new(),
                before: Some(format!("member {id}")),
                after: Some(format!("member {next}")),
            },
            _ => AuditEvent {
                kind: "member".to_owned(),
                name: id.to_string(),
                before,
                after: self.describe_member(id),
            },
        };
        if event.before != event.after {
            self.record_event(event, Retention::Security, actor).await;
        }
        result
    }

    fn describe_member(&self, id: MemberId) -> Option<String> {
        let stored = self.replica.raft.metrics().borrow_watched().membership_config.clone();
        let membership = stored.membership();
        let role = if membership.voter_ids().any(|voter| voter == id.0) { "voter" } else { "learner" };
        Some(format!("{role} at {}", membership.get_node(&id.0)?.peer))
    }
}
