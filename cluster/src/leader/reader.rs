//! Makes reads linearizable (Raft's ReadIndex): asks the leader which log index a read must include, and
//! waits until that index is applied here. Also asks for the times of heartbeats, which are not replicated.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::{NamespaceName, NodeId};
use openraft::LinearizerOption;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::time::timeout;

use super::call::LeaderCall;
use super::leadership::Leader;
use super::rounds::Rounds;
use crate::config::millis;
use crate::error::ReadError;
use crate::peer::{PeerAddress, Purpose, Request, Response};
use crate::raft::Raft;

/// If the readers of a round name more namespaces, it asks about all.
const ROUND_MAX_NAMESPACES: usize = 4_096;

/// The last heartbeat of each node, in milliseconds since 1970.
type LastHeard = Arc<HashMap<NodeId, u64>>;

/// Makes reads linearizable.
pub(crate) struct Reader {
    raft: Raft,
    commit_timeout: Duration,
    /// Rounds with this member's Raft, for itself and for the other members. They fail if it does not lead.
    here: Rounds<(), u64>,
    /// Rounds for this member's own readers, with the leader.
    anywhere: Rounds<(), u64>,
    heard: Rounds<Vec<NamespaceName>, LastHeard>,
    heard_timeout: Duration,
}

impl Reader {
    /// Spawns the tasks that make the rounds.
    pub(crate) fn start(raft: Raft, leader: LeaderCall) -> Self {
        let commit_timeout = leader.timing.commit_timeout;
        let here = {
            let (raft, limit) = (raft.clone(), leader.timing.election_timeout_max);
            Rounds::start(move |_| index_here(raft.clone(), limit))
        };
        let anywhere = {
            let here = here.clone();
            let leader = leader.clone();
            Rounds::start(move |_| index_anywhere(leader.clone(), here.clone()))
        };
        let heard_timeout = leader.timing.election_timeout_max;
        let heard = Rounds::start(move |queries| last_heard(leader.clone(), union(queries)));
        Self { raft, commit_timeout, here, anywhere, heard, heard_timeout }
    }

    /// Waits until this member has applied every write that any member acknowledged before the call.
    pub(crate) async fn barrier(&self) -> Result<(), ReadError> {
        if mutant::is(Mutant::ReadWithoutIndex) {
            return Ok(());
        }
        let index = self.anywhere.next(()).await?;
        if mutant::is(Mutant::ReadBeforeApplied) {
            return Ok(());
        }
        self.wait_until_applied(index).await
    }

    /// Returns the index that a read must include, if this member leads. Never asks another member.
    pub(crate) async fn index_as_leader(&self) -> Result<u64, ReadError> {
        self.here.next(()).await
    }

    /// Asks the leader, which is another member, about the nodes of these namespaces, or of all.
    pub(crate) async fn last_heard(&self, namespaces: Vec<NamespaceName>) -> Result<LastHeard, ReadError> {
        // The wait for the previous round counts, too.
        let heard = timeout(self.heard_timeout, self.heard.next(namespaces)).await;
        heard.map_err(|_| ReadError::NoLeader("the leader does not respond".to_owned()))?
    }

    async fn wait_until_applied(&self, index: u64) -> Result<(), ReadError> {
        let mut progress = self.raft.watch_apply_progress();
        let applied =
            progress.wait_until(|applied| applied.as_ref().is_some_and(|applied| applied.index() >= index));
        match timeout(self.commit_timeout, applied).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ReadError::Stopping),
            Err(_) => Err(ReadError::Behind(millis(self.commit_timeout))),
        }
    }
}

async fn index_here(raft: Raft, limit: Duration) -> Result<u64, ReadError> {
    // Without a quorum, openraft answers only because of the limit.
    let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(limit);
    match raft.get_read_linearizer(option).await {
        Ok(linearizer) => Ok(linearizer.read_log_id().index()),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
            Err(ReadError::NoLeader("this member does not lead".to_owned()))
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
            Err(ReadError::NoLeader("this member gets no response from a majority".to_owned()))
        }
        Err(RaftError::Fatal(_)) => Err(ReadError::Stopping),
    }
}

async fn index_anywhere(call: LeaderCall, here: Rounds<(), u64>) -> Result<u64, ReadError> {
    let attempt = |leader| {
        let (call, here) = (&call, &here);
        async move {
            match leader {
                Leader::This => here.next(()).await,
                Leader::Other(address) => index_of(call, &address).await,
            }
        }
    };
    call.until_answered(attempt).await
}

async fn index_of(call: &LeaderCall, leader: &PeerAddress) -> Result<u64, ReadError> {
    let answer = |response| match response {
        Response::ReadIndex(index) => Ok(index),
        other => Err(other),
    };
    let limit = call.timing.election_timeout_max * 2;
    call.ask(leader, Purpose::Client, &Request::ReadIndex, limit, answer).await
}

/// An empty list means all namespaces.
fn union(queries: Vec<Vec<NamespaceName>>) -> Vec<NamespaceName> {
    if queries.iter().any(Vec::is_empty) || queries.iter().map(Vec::len).sum::<usize>() > ROUND_MAX_NAMESPACES
    {
        return Vec::new();
    }
    queries.into_iter().flatten().collect::<BTreeSet<_>>().into_iter().collect()
}

async fn last_heard(call: LeaderCall, namespaces: Vec<NamespaceName>) -> Result<LastHeard, ReadError> {
    // A member that was elected a moment ago has heard no node yet.
    let Leader::Other(leader) = call.leader()? else { return Ok(LastHeard::default()) };
    let extract = |response| match response {
        Response::LastHeard(heard) => Ok(heard),
        other => Err(other),
    };

    let limit = call.timing.election_timeout_max;
    let heard = call.ask(&leader, Purpose::Lease, &Request::LastHeard(namespaces), limit, extract).await?;
    Ok(Arc::new(heard.into_iter().collect()))
}
