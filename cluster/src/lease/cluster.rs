//! Connects the lease keeper to the rest of the member. The tests of `lease` replace the cluster by a model.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kenger_state::{Command, Output};
use kenger_types::api::NodeAddress;
use tokio::sync::watch;

use crate::error::{ProposeError, ReadError};
use crate::leader::{LeadTerm, Leader, LeaderCall, LeadershipChanges, Proposer, Standing};
use crate::outcome::HeartbeatOutcome;
use crate::peer::{Purpose, Request, Response};

/// Gives the lease keeper access to leadership, proposals and the leader.
pub(crate) trait Cluster: Send + Sync + 'static {
    /// Returns the term in which this member leads. `None` until it has applied all entries of earlier terms,
    /// and the [`LeaseSessions`](super::LeaseSessions) have observed them.
    fn lead(&self) -> Option<LeadTerm>;

    /// Notifies whenever [`Cluster::lead`] may have changed.
    fn watch_lead(&self) -> watch::Receiver<Option<LeadTerm>>;

    /// Returns true if this member leads in `term`, and a quorum has answered a request that was *sent* so
    /// recently that no other member can have been elected since. False if in doubt.
    fn quorum_is_fresh(&self, term: LeadTerm) -> bool;

    /// Returns false while this leader does not work for most members, so that the heartbeats of a silent node may be failing.
    fn is_reachable(&self) -> bool {
        true
    }

    /// Waits briefly if [`Cluster::quorum_is_fresh`] may be about to become true. Guarantees nothing.
    fn wait_for_fresh_quorum(&self, _term: LeadTerm) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Proposes on this member in `term`. The command is never forwarded, and is not appended if the term is
    /// over by then. After a success it is applied, and the sessions have observed it. Bounded in time.
    fn propose_in_term(
        &self,
        term: LeadTerm,
        command: Command,
    ) -> BoxFuture<'_, Result<Output, ProposeError>>;

    /// Sends heartbeats to the leader, where
    /// [`LeaseKeeper::heartbeat_as_leader`](super::LeaseKeeper::heartbeat_as_leader) answers them. Bounded in
    /// time.
    fn relay(&self, nodes: Vec<NodeAddress>) -> BoxFuture<'_, Result<Vec<HeartbeatOutcome>, ReadError>>;
}

/// The real cluster.
pub(crate) struct RaftCluster {
    pub(crate) leader: LeaderCall,
    pub(crate) changes: Arc<LeadershipChanges>,
    pub(crate) proposer: Arc<Proposer>,
}

impl Cluster for RaftCluster {
    fn lead(&self) -> Option<LeadTerm> {
        self.leader.observer.lead()
    }

    fn watch_lead(&self) -> watch::Receiver<Option<LeadTerm>> {
        self.changes.subscribe_lead()
    }

    fn quorum_is_fresh(&self, term: LeadTerm) -> bool {
        self.leader.observer.quorum_is_fresh(term)
    }

    fn is_reachable(&self) -> bool {
        self.leader.observer.standing() == Standing::Served
    }

    fn wait_for_fresh_quorum(&self, term: LeadTerm) -> BoxFuture<'_, ()> {
        Box::pin(self.leader.observer.wait_for_fresh_quorum(term))
    }

    fn propose_in_term(
        &self,
        term: LeadTerm,
        command: Command,
    ) -> BoxFuture<'_, Result<Output, ProposeError>> {
        Box::pin(async move { Ok(self.proposer.propose_here(command, Some(term)).await?.output) })
    }

    fn relay(&self, nodes: Vec<NodeAddress>) -> BoxFuture<'_, Result<Vec<HeartbeatOutcome>, ReadError>> {
        let request = Request::Heartbeats(nodes);
        let limit = self.leader.timing.election_timeout_max * 2;
        let answer = |response| match response {
            Response::Heartbeats(outcomes) => Ok(outcomes),
            other => Err(other),
        };
        Box::pin(async move {
            let request = &request;
            let attempt = |leader| async move {
                match leader {
                    Leader::Other(address) => {
                        self.leader.ask(&address, Purpose::Lease, request, limit, answer).await
                    }
                    // The caller (`relay::answer`) records the heartbeats itself as soon as this member has
                    // applied all entries of earlier terms.
                    Leader::This => Err(ReadError::NoLeader(
                        "this member was just elected, and is not ready to lead yet".to_owned(),
                    )),
                }
            };
            self.leader.until_answered(attempt).await
        })
    }
}
