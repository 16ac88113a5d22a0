//! Calls about the cluster and its members.

use std::time::Duration;

use kenger_types::api::path;
use kenger_types::cluster::{
    ClusterReplaces, ClusterStatus, Health, MemberAdd, MemberAddress, MemberProgress, MemberReplace,
    MemberSelect, TransferLeader,
};
use kenger_types::problem::ProblemList;
use kenger_types::{ClusterId, MemberId};
use serde::Serialize;

use super::call::{Call, Repeat, decode};
use super::{Answer, Client};
use crate::{Endpoint, Error};

/// The time that a member takes for one step or a test write, because it waits until a majority has stored the change.
const STEP_MAX: Duration = Duration::from_secs(5);

impl Client {
    /// Returns the state of all members, as seen by the member that answers.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_status(&self) -> Result<Answer<ClusterStatus>, Error> {
        self.call(&Call::get(path::CLUSTER_STATUS)).await
    }

    /// Returns the state of all members, as seen by the member at `endpoint`.
    ///
    /// # Errors
    /// See [`Error`]. Only this member is asked.
    pub async fn cluster_status_of(&self, endpoint: &Endpoint) -> Result<Answer<ClusterStatus>, Error> {
        let raw = self.send_to(endpoint, &Call::get(path::CLUSTER_STATUS)).await?;
        decode(endpoint.clone(), &raw)
    }

    /// Returns the current problems that the token may see. Works without a leader, but then lacks those of gateways.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_problems(&self) -> Result<ProblemList, Error> {
        Ok(self.call(&Call::get(path::CLUSTER_PROBLEMS).wait(STEP_MAX)).await?.data)
    }

    /// As [`Client::cluster_problems`], as seen by the member at `endpoint`.
    ///
    /// # Errors
    /// See [`Error`]. Only this member is asked.
    pub async fn cluster_problems_of(&self, endpoint: &Endpoint) -> Result<ProblemList, Error> {
        let raw = self.send_to(endpoint, &Call::get(path::CLUSTER_PROBLEMS).wait(STEP_MAX)).await?;
        Ok(decode(endpoint.clone(), &raw)?.data)
    }

    /// Returns the API addresses of all members. Unlike [`Client::cluster_status`], it is cheap enough for polling.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn member_list(&self) -> Result<Answer<Vec<MemberAddress>>, Error> {
        self.call(&Call::get(path::MEMBER_LIST)).await
    }

    /// Records that this cluster replaces an earlier one, whose gateways then follow this one. Returns all
    /// clusters that it has replaced. Idempotent.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_replaces(&self, cluster_id: ClusterId) -> Result<Vec<ClusterId>, Error> {
        let body = ClusterReplaces { cluster_id };
        Ok(self.call(&Call::post(path::CLUSTER_REPLACES, &body, Repeat::Idempotent)?).await?.data)
    }

    /// Makes `to` the leader; by default the member that has the most log entries. The answer names it.
    ///
    /// # Errors
    /// See [`Error`]. Without `to`, the request is never sent twice, because that could move leadership back.
    pub async fn transfer_leader(&self, to: Option<MemberId>) -> Result<Answer<MemberProgress>, Error> {
        let repeat = if to.is_some() { Repeat::Idempotent } else { Repeat::Never };
        self.call(&Call::post(path::TRANSFER_LEADER, &TransferLeader { to }, repeat)?.wait(STEP_MAX)).await
    }

    /// Takes the next step of adding a member, which runs already with an empty data directory. Call it until the step is
    /// [`Done`](kenger_types::cluster::MemberStep::Done).
    ///
    /// # Errors
    /// See [`Error`]. After [`Error::OutcomeUnknown`] and [`Error::Unavailable`], call it again to continue. This is true for
    /// each change of the members.
    pub async fn member_add(&self, member: &MemberAdd) -> Result<Answer<MemberProgress>, Error> {
        self.change_members(path::MEMBER_ADD, member).await
    }

    /// Takes the next step of letting a learner vote. Call it until the step is
    /// [`Done`](kenger_types::cluster::MemberStep::Done).
    ///
    /// # Errors
    /// See [`Error`] and [`Client::member_add`].
    pub async fn member_promote(&self, id: MemberId) -> Result<Answer<MemberProgress>, Error> {
        self.change_members(path::MEMBER_PROMOTE, &MemberSelect { id }).await
    }

    /// Takes the next step of removing a member. Call it until the step is
    /// [`Done`](kenger_types::cluster::MemberStep::Done).
    ///
    /// # Errors
    /// See [`Error`] and [`Client::member_add`].
    pub async fn member_remove(&self, id: MemberId) -> Result<Answer<MemberProgress>, Error> {
        self.change_members(path::MEMBER_REMOVE, &MemberSelect { id }).await
    }

    /// Takes the next step of replacing a member's lost data directory. Call it until the step is
    /// [`Done`](kenger_types::cluster::MemberStep::Done).
    ///
    /// # Errors
    /// See [`Error`] and [`Client::member_add`].
    pub async fn member_replace(&self, member: &MemberReplace) -> Result<Answer<MemberProgress>, Error> {
        self.change_members(path::MEMBER_REPLACE, member).await
    }

    async fn change_members(
        &self,
        path: &'static str,
        change: &impl Serialize,
    ) -> Result<Answer<MemberProgress>, Error> {
        let call = Call::post(path, change, Repeat::Idempotent)?;
        self.call(&call.wait(STEP_MAX)).await
    }

    /// Checks that a member's process is up.
    ///
    /// # Errors
    /// See [`Error`]. The member did not confirm it.
    pub async fn healthz(&self, endpoint: &Endpoint) -> Result<Health, Error> {
        let raw = self.send_to(endpoint, &Call::get(path::HEALTHZ)).await?;
        decode(endpoint.clone(), &raw).map(|answer| answer.data)
    }

    /// Checks that a member has a leader and has caught up with it.
    ///
    /// # Errors
    /// See [`Error`]. The member did not confirm it.
    pub async fn readyz(&self, endpoint: &Endpoint) -> Result<(), Error> {
        self.text(endpoint, path::READYZ).await.map(drop)
    }

    /// Returns a member's metrics in the text format of Prometheus.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn metrics(&self, endpoint: &Endpoint) -> Result<String, Error> {
        self.text(endpoint, path::METRICS).await
    }

    async fn text(&self, endpoint: &Endpoint, path: &'static str) -> Result<String, Error> {
        let raw = self.send_to(endpoint, &Call::get(path)).await?;
        String::from_utf8(raw.body).map_err(|_| Error::Unexpected {
            endpoint: endpoint.clone(),
            reason: "the response is not UTF-8 text".to_owned(),
        })
    }
}
