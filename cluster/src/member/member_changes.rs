//! Brings a change of the membership to the leader, and takes its steps there.

use std::sync::Arc;
use std::time::Duration;

use kenger_state::Actor;
use kenger_types::cluster::{MemberProgress, MemberStep};
use tokio::time::timeout;

use super::parts::Parts;
use super::successors;
use crate::error::MembershipError;
use crate::leader::Leader;
use crate::peer::{MemberChange, Purpose, Request, Response};

/// The leader may take this long for one step of a change of the membership.
const MEMBERSHIP_STEP_MAX: Duration = Duration::from_secs(10);

impl Parts {
    /// Has the leader take the next step of a change of the membership.
    pub(super) async fn change_members_on_leader(
        self: &Arc<Self>,
        change: MemberChange,
        actor: Actor,
    ) -> Result<MemberProgress, MembershipError> {
        let request = Request::ChangeMembers(change.clone(), actor.clone());
        let answer = |response| match response {
            Response::MembersChanged(progress) => Ok(progress),
            other => Err(other),
        };
        let call = &self.leader;
        let attempt = |leader| async {
            let Leader::Other(address) = leader else {
                return self.change_members(change.clone(), actor.clone()).await;
            };
            call.ask(&address, Purpose::Client, &request, MEMBERSHIP_STEP_MAX, answer).await
        };
        call.until_answered(attempt).await.map_err(|error| {
            let metrics = call.observer.metrics();
            let is_pending = metrics.committed_membership_config.log_id().is_some()
                && metrics.membership_config != metrics.committed_membership_config;
            match error {
                MembershipError::NotLeader(_) if is_pending => MembershipError::Pending,
                error => error,
            }
        })
    }

    /// Takes the next step of a change of the membership, as the leader.
    pub(super) async fn change_members(
        self: &Arc<Self>,
        change: MemberChange,
        actor: Actor,
    ) -> Result<MemberProgress, MembershipError> {
        let parts = Arc::clone(self);
        // In a dedicated task, because the caller may give up. A transfer that ends half-way would keep this member from
        // leading ever again.
        let step = tokio::spawn(async move {
            parts.audit_step(&change, actor, Box::pin(parts.take_step(&change))).await
        });
        step.await.unwrap_or_else(|error| Err(MembershipError::Unknown(error.to_string())))
    }

    async fn take_step(&self, change: &MemberChange) -> Result<MemberProgress, MembershipError> {
        let me = self.config.id;
        let to = match change {
            MemberChange::TransferLeadership(to) if *to != Some(me) => *to,
            // A leader cannot remove itself, so the next one does.
            MemberChange::Remove(id) if *id == me => None,
            _ => return self.membership.change(change).await,
        };
        let up_to_date = self.membership.check_transfer(to).await?;
        if matches!(change, MemberChange::Remove(_)) {
            self.membership.check_removal(me).await?;
        }
        let candidates = match to {
            Some(to) => vec![to],
            None => successors::rehearsed(self, &up_to_date).await?,
        };

        let mut leaders = self.changes.subscribe();
        let is_transferred = self.hand_over(&candidates).await;
        let next = leaders.wait_for(|now| now.leader.as_ref().is_some_and(|leader| leader.id != me));
        let next = timeout(self.config.timing.leader_wait, next).await.ok().and_then(Result::ok);
        let next =
            next.and_then(|now| now.leader.as_ref().map(|leader| leader.id)).filter(|_| is_transferred);
        let next = next.ok_or_else(|| {
            MembershipError::Unknown("no other member has taken over leadership".to_owned())
        })?;
        let (id, step) = match change {
            MemberChange::Remove(_) => (me, MemberStep::LeadershipTransferred),
            _ => (next, MemberStep::Done),
        };
        Ok(MemberProgress { id, step, behind: None })
    }
}
