//! Makes the review of a command atomic with its write.
//!
//! The leader gives each change of routes a turn, in the order of their arrival. A turn lasts until the command is applied, and
//! the command is appended only in the term in which it was reviewed. So each review sees all earlier ones, whichever member
//! had their requests.

use std::sync::Arc;

use kenger_state::{Actor, Command, Proposal};
use kenger_types::review::Confirmed;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::leadership::Leader;
use super::proposer::Proposer;
use crate::error::ProposeError;
use crate::outcome::Committed;
use crate::peer::{Request, Response};
use crate::review::{Objection, Preview};

/// After an [`Objection`], nothing was done.
pub type ReviewedOutcome = Result<Result<Committed, Objection>, ProposeError>;

impl Proposer {
    /// Carries out a command unless the leader's review objects.
    pub(crate) async fn propose_reviewed(
        &self,
        command: Command,
        actor: Actor,
        confirmed: &Confirmed,
    ) -> ReviewedOutcome {
        let attempt = |leader| {
            let command = command.clone();
            let actor = actor.clone();
            async move {
                let Leader::Other(address) = leader else {
                    return self.review_here(command, actor, confirmed).await;
                };
                let answer = |response| match response {
                    Response::Reviewed(outcome) => Ok(outcome),
                    other => Err(other),
                };
                self.forward(&address, &Request::Review(command, actor, confirmed.clone()), answer).await
            }
        };
        self.leader.until_answered(attempt).await
    }

    /// The same on this member, which must lead. Never forwards.
    pub(crate) async fn review_here(
        &self,
        command: Command,
        actor: Actor,
        confirmed: &Confirmed,
    ) -> ReviewedOutcome {
        let permit = self.admit(&command, None).await?;
        let turn = match Preview::may_write_routes(&command) {
            true => Some(self.review_turn().await?),
            false => None,
        };

        // Otherwise the state may lack the writes of another leader.
        let observer = &self.leader.observer;
        let not_leading = |what: &str| ProposeError::NoLeader(format!("this member {what}"));
        let term = observer.lead().ok_or_else(|| not_leading("does not lead"))?;
        observer.wait_for_fresh_quorum(term).await;
        if !observer.quorum_is_fresh(term) {
            return Err(not_leading("gets no response from a majority"));
        }

        let proposal = Proposal::new(self.leader.env.unix_ms(), command).by(actor);
        let review = {
            let state = self.first_write.state();
            let proposal = proposal.clone();
            let confirmed = confirmed.clone();
            move || Preview::new(&state, proposal).map(|preview| preview.check(&confirmed))
        };
        // A review of thousands of routes would delay the heartbeats of Raft.
        let reviewed = self.leader.env.workers().run(review).await;
        if let Err(objection) = reviewed.map_err(|_| not_leading("could not review the change"))?? {
            return Ok(Err(objection));
        }
        self.append(proposal, Some(term), (permit, turn)).await.map(Ok)
    }

    /// Each member sends one such command at a time, so the queue is short unless commits stall.
    async fn review_turn(&self) -> Result<OwnedSemaphorePermit, ProposeError> {
        let turn =
            timeout(self.leader.timing.commit_timeout / 2, Arc::clone(&self.review_turns).acquire_owned());
        turn.await.ok().and_then(Result::ok).ok_or_else(|| ProposeError::TooMany(self.in_flight()))
    }
}
