//! Writes that a [review](crate::review) can stop.

use futures_util::future::BoxFuture;
use kenger_state::{Actor, Command, Schema};
use kenger_types::review::Confirmed;
use tokio::task::JoinError;

use super::Member;
use crate::leader::ReviewedOutcome;
use crate::review::Preview;

impl Member {
    /// Runs long work, such as a [`Preview`] of thousands of routes, where it delays no heartbeat of Raft.
    ///
    /// # Errors
    /// `work` panicked, or the runtime is shutting down.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        self.parts().leader.env.workers().run(work).await
    }

    /// As [`Member::propose`], unless the command is invalid or has hazards that are not `confirmed`. The leader checks that atomically with
    /// the write, from [`Schema::V10`] on. Before, only the caller's own [`Preview`] does.
    ///
    /// # Errors
    /// See [`ProposeError`](crate::ProposeError).
    pub fn propose_reviewed<'a>(
        &'a self,
        command: Command,
        actor: Actor,
        confirmed: &'a Confirmed,
    ) -> BoxFuture<'a, ReviewedOutcome> {
        Box::pin(async move {
            // During an upgrade, the leader may not know reviews.
            if !Preview::can_object(&command) || self.state().schema() < Schema::V10 {
                return self.propose(command, actor).await.map(Ok);
            }

            self.admit(&command).await?;
            match self.parts().proposer.propose_reviewed(command, actor, confirmed).await? {
                Ok(committed) => self.acknowledge(committed).map(Ok),
                objection => Ok(objection),
            }
        })
    }
}
