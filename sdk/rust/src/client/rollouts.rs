//! Calls about rollouts. Of those that change something, only a conditional promotion is sent twice.

use kenger_types::api::{
    AcceptedPaths, NamespaceRollouts, RolloutAccept, RolloutDetails, RolloutPromote, RolloutRequest,
    RolloutSelect, path,
};
use kenger_types::calls::{CallReceipt, CallReport};
use kenger_types::rollout::Rollout;
use kenger_types::{ErrorCode, Extended, NamespaceName};

use super::call::{Call, CallError, Repeat, decode};
use super::{Answer, Client, Consistency};
use crate::{EndpointError, Error};

impl Client {
    /// Lists the rollouts of a namespace, or of all namespaces that have had any, with the details of each one's last rollout.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn rollouts(
        &self,
        ns: Option<&NamespaceName>,
        consistency: Consistency,
    ) -> Result<Answer<Vec<Extended<NamespaceRollouts, RolloutDetails>>>, Error> {
        self.call(&Call::get(path::ROLLOUT_LIST).query("ns", ns).consistency(consistency)).await
    }

    /// Starts a rollout, by default with steps that follow the traffic.
    ///
    /// # Errors
    /// See [`Error`]. Its code is [`Conflict`](ErrorCode::Conflict) if the namespace does not allow it now.
    pub async fn start_rollout(
        &self,
        body: &RolloutRequest,
    ) -> Result<Extended<Rollout, RolloutDetails>, Error> {
        Ok(self.call(&Call::post(path::ROLLOUT_START, body, Repeat::Never)?).await?.data)
    }

    /// Keeps the active rollout at its present share.
    ///
    /// # Errors
    /// See [`Client::start_rollout`].
    pub async fn pause_rollout(&self, body: &RolloutSelect) -> Result<Rollout, Error> {
        self.steer(path::ROLLOUT_PAUSE, body).await
    }

    /// Continues a paused rollout.
    ///
    /// # Errors
    /// See [`Client::start_rollout`].
    pub async fn resume_rollout(&self, body: &RolloutSelect) -> Result<Rollout, Error> {
        self.steer(path::ROLLOUT_RESUME, body).await
    }

    /// Ends the step [`RolloutPromote::from_step`]. The same call can be retried after an unknown outcome.
    ///
    /// # Errors
    /// See [`Client::start_rollout`].
    pub async fn promote_rollout(&self, body: &RolloutPromote) -> Result<Rollout, Error> {
        let repeat = if body.from_step.is_some() { Repeat::Idempotent } else { Repeat::Never };
        match self.send(&Call::post(path::ROLLOUT_PROMOTE, body, repeat)?).await {
            Ok((endpoint, raw)) => Ok(decode(endpoint, &raw)?.data),
            // Only a conflict is about the rollout. Other rejections say nothing about the earlier attempt.
            Err(CallError { error: Error::Refused { endpoint, error }, after_unknown: true })
                if error.error != ErrorCode::Conflict =>
            {
                let failure = EndpointError { endpoint, code: Some(error.error), reason: error.message };
                Err(Error::OutcomeUnknown { failure, repeatable: true })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Ends the active rollout; the new version gets no requests any more.
    ///
    /// # Errors
    /// See [`Client::start_rollout`].
    pub async fn abort_rollout(&self, body: &RolloutSelect) -> Result<Rollout, Error> {
        self.steer(path::ROLLOUT_ABORT, body).await
    }

    /// Declares that the changes of some paths are intended, so that they no longer hold the active rollout.
    ///
    /// # Errors
    /// See [`Error`]. Its code is [`Conflict`](ErrorCode::Conflict) if there is nothing to accept.
    pub async fn accept_rollout_paths(&self, body: &RolloutAccept) -> Result<AcceptedPaths, Error> {
        Ok(self.call(&Call::post(path::ROLLOUT_ACCEPT, body, Repeat::Never)?).await?.data)
    }

    /// Idempotent, because a report has a number.
    pub(crate) async fn report_calls(&self, report: &CallReport) -> Result<CallReceipt, Error> {
        Ok(self.call(&Call::post(path::ROLLOUT_CALLS, report, Repeat::Idempotent)?).await?.data)
    }

    async fn steer(&self, path: &'static str, body: &RolloutSelect) -> Result<Rollout, Error> {
        Ok(self.call(&Call::post(path, body, Repeat::Never)?).await?.data)
    }
}
