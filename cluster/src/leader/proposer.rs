//! Proposes writes: appends on the leader, forwards once from a follower.
//!
//! A command is sent again only while it certainly has not been appended anywhere. Once it may have been
//! appended, every failure makes its outcome *unknown*.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use kenger_state::{Actor, Applied, Command, Proposal, State};
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::impls::ProgressResponder;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::ClientWriteResult;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

use super::call::{LeaderCall, WAIT_CHECK};
use super::first_write::FirstWrite;
use super::group_commit::GroupCommit;
use super::leadership::{LeadTerm, Leader};
use super::standing::Standing;
use crate::error::ProposeError;
use crate::outcome::Committed;
use crate::peer::{PeerAddress, Purpose, Request, Response};
use crate::raft::Raft;
use crate::raft_types::{Reply, Term, TypeConfig};

/// Most proposals that a member works on at once. Includes proposals of followers, and proposals that Raft
/// still has after their callers have given up.
const PROPOSALS_IN_FLIGHT_MAX: usize = 8_192;

/// The lease keeper has places of its own, so that expired nodes are proposed even when all others are taken.
const LEASE_PROPOSALS_IN_FLIGHT_MAX: usize = 64;

/// A follower waits this much longer than the leader, so that it gets the leader's answer instead of timing
/// out first.
const HOP_ALLOWANCE: Duration = Duration::from_millis(500);

/// Proposes commands, and counts them.
pub(crate) struct Proposer {
    groups: GroupCommit<Write>,
    pub(super) leader: LeaderCall,
    pub(super) first_write: FirstWrite,
    /// Has one permit, see [`super::reviewed`].
    pub(super) review_turns: Arc<Semaphore>,
    places: Arc<Semaphore>,
    lease_places: Arc<Semaphore>,
    unknown_total: AtomicU64,
}

impl Proposer {
    pub(crate) fn new(raft: Raft, leader: LeaderCall, first_write: FirstWrite) -> Self {
        Self {
            groups: GroupCommit::start(move |group| submit(raft.clone(), group)),
            leader,
            first_write,
            review_turns: Arc::new(Semaphore::new(1)),
            places: Arc::new(Semaphore::new(PROPOSALS_IN_FLIGHT_MAX)),
            lease_places: Arc::new(Semaphore::new(LEASE_PROPOSALS_IN_FLIGHT_MAX)),
            unknown_total: AtomicU64::new(0),
        }
    }

    /// Carries out a command, on this member or on the leader.
    pub(crate) async fn propose(&self, command: Command, actor: Actor) -> Result<Committed, ProposeError> {
        let attempt = |leader| {
            let command = command.clone();
            let actor = actor.clone();
            async move {
                match leader {
                    Leader::This => self.propose_as(actor, command, None).await,
                    Leader::Other(address) => {
                        let answer = |response| match response {
                            Response::Proposed(outcome) => Ok(outcome),
                            other => Err(other),
                        };
                        self.forward(&address, &Request::Propose(command, actor), answer).await
                    }
                }
            }
        };
        self.leader.until_answered(attempt).await
    }

    /// Commits a command that changes nothing. With a `term`, this member must lead in it.
    pub(crate) async fn test_commit(&self, term: Option<LeadTerm>) -> Result<(), ProposeError> {
        let nothing = Command::Return { nodes: Vec::new() };
        match term {
            Some(_) => self.propose_here(nothing, term).await.map(drop),
            None => self.propose(nothing, Actor::Leader).await.map(drop),
        }
    }

    /// Carries out a decision of this member as the leader. See [`Proposer::propose_as`].
    pub(crate) async fn propose_here(
        &self,
        command: Command,
        term: Option<LeadTerm>,
    ) -> Result<Committed, ProposeError> {
        self.propose_as(Actor::Leader, command, term).await
    }

    /// Carries out a follower's command. It waits for a lease that has just lapsed, because on a slow link the follower's
    /// retries would arrive in step with the lapses.
    pub(crate) async fn propose_forwarded(
        &self,
        actor: Actor,
        command: Command,
    ) -> Result<Committed, ProposeError> {
        let observer = &self.leader.observer;
        if let Some(term) = observer.lead() {
            observer.wait_for_fresh_quorum(term).await;
        }
        self.propose_as(actor, command, None).await
    }

    /// Carries out a command on this member, which must lead, in `term` if one is given. Never forwards.
    pub(crate) async fn propose_as(
        &self,
        actor: Actor,
        command: Command,
        term: Option<LeadTerm>,
    ) -> Result<Committed, ProposeError> {
        let place = self.admit(&command, term).await?;
        let proposal = Proposal::new(self.leader.env.unix_ms(), command).by(actor);
        self.append(proposal, term, (place, None)).await
    }

    /// Takes a permit for a command, and waits until the cluster accepts writes.
    pub(super) async fn admit(
        &self,
        command: &Command,
        term: Option<LeadTerm>,
    ) -> Result<OwnedSemaphorePermit, ProposeError> {
        // Checked first, because `drained` takes all places of a member that stops.
        if term.is_none() && self.leader.stopping.is_cancelled() {
            return Err(ProposeError::Stopping);
        }
        let (places, max) = match term {
            Some(_) => (&self.lease_places, LEASE_PROPOSALS_IN_FLIGHT_MAX),
            None => (&self.places, PROPOSALS_IN_FLIGHT_MAX),
        };
        let place = Arc::clone(places).try_acquire_owned().map_err(|_| ProposeError::TooMany(max))?;
        if !matches!(command, Command::Upgrade { .. }) {
            self.first_write.wait_for_floor().await?;
        }
        if term.is_none() {
            self.first_write.wait().await;
        }
        Ok(place)
    }

    pub(super) async fn append(
        &self,
        proposal: Proposal,
        term: Option<LeadTerm>,
        permits: Permits,
    ) -> Result<Committed, ProposeError> {
        self.commit(proposal, term, permits).await.inspect_err(|error| self.count(error))
    }

    async fn commit(
        &self,
        proposal: Proposal,
        term: Option<LeadTerm>,
        permits: Permits,
    ) -> Result<Committed, ProposeError> {
        let guess = mutant::is(Mutant::AcknowledgeBeforeCommit)
            .then(|| State::clone(&self.first_write.state()).apply(&proposal));
        let (responder, answer) = ProgressResponder::complete_only();
        let _in_flight = self.groups.push(Write { proposal, term, responder });
        let mut pending = PendingWrite { answer: Some(answer), permits: Some(permits) };
        if let Some(Applied { revision, result, .. }) = guess {
            return Ok(Committed { revision, output: result? });
        }

        let started = self.leader.env.now();
        let limit = self.leader.timing.commit_timeout;
        loop {
            let reason = match timeout(WAIT_CHECK, pending.wait()).await {
                Ok(Ok(result)) => return outcome(result),
                Ok(Err(_)) => "Raft has stopped".to_owned(),
                Err(_) if started.elapsed() >= limit => {
                    format!("a quorum did not confirm it within {} ms", limit.as_millis())
                }
                Err(_) if matches!(self.leader.observer.standing(), Standing::LeftOut | Standing::CutOff) => {
                    "the leader was replaced or cut off before a quorum confirmed it".to_owned()
                }
                Err(_) => continue,
            };
            return Err(ProposeError::Unknown(reason));
        }
    }

    /// `answer` is that of [`LeaderCall::ask`].
    pub(super) async fn forward<T>(
        &self,
        leader: &PeerAddress,
        request: &Request,
        answer: impl FnOnce(Response) -> Result<Result<T, ProposeError>, Response>,
    ) -> Result<T, ProposeError> {
        let Ok(_place) = Arc::clone(&self.places).try_acquire_owned() else {
            let is_stopping = self.leader.stopping.is_cancelled();
            let too_many = ProposeError::TooMany(PROPOSALS_IN_FLIGHT_MAX);
            return Err(if is_stopping { ProposeError::Stopping } else { too_many });
        };
        let limit = self.leader.timing.commit_timeout + HOP_ALLOWANCE;
        let answered = self.leader.ask(leader, Purpose::Client, request, limit, answer).await;
        answered.inspect_err(|error| self.count(error))
    }

    fn count(&self, error: &ProposeError) {
        if matches!(error, ProposeError::Unknown(_)) {
            self.unknown_total.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns how many proposals this member works on.
    pub(crate) fn in_flight(&self) -> usize {
        PROPOSALS_IN_FLIGHT_MAX - self.places.available_permits()
    }

    /// Returns how many proposals have ended with an unknown outcome since the start.
    pub(crate) fn unknown_total(&self) -> u64 {
        self.unknown_total.load(Ordering::Relaxed)
    }

    /// Waits until this member works on no proposal.
    pub(crate) async fn drained(&self) {
        let all = u32::try_from(PROPOSALS_IN_FLIGHT_MAX).unwrap_or(u32::MAX);
        let _ = self.places.acquire_many(all).await;
    }
}

/// A proposal on its way to Raft.
struct Write {
    proposal: Proposal,
    /// Raft rejects the write in any other term.
    term: Option<LeadTerm>,
    responder: ProgressResponder<TypeConfig, ClientWriteResult<TypeConfig>>,
}

/// Queues writes for Raft, which appends consecutive ones together.
async fn submit(raft: Raft, mut group: Vec<Write>) {
    if mutant::is(Mutant::SwapResults)
        && let [first, .., last] = &mut group[..]
    {
        std::mem::swap(&mut first.responder, &mut last.responder);
    }

    for Write { proposal, term, responder } in group {
        let mut write = raft.write(Arc::new(proposal)).responder(responder);
        if let Some(LeadTerm(term)) = term {
            write = write.with_leader(LeaderId { term: Term(term), node_id: *raft.node_id() });
        }
        // A Raft that has stopped drops the responder, which tells the caller.
        let _ = write.await;
    }
}

/// Translates Raft's result. Only refusals before the append become [`ProposeError::NoLeader`].
fn outcome(result: ClientWriteResult<TypeConfig>) -> Result<Committed, ProposeError> {
    let error = match result {
        Ok(response) => match response.data {
            Reply::Command { revision, result } => return Ok(Committed { revision, output: result? }),
            Reply::None => return Err(ProposeError::Unknown("the entry was not a command".to_owned())),
        },
        Err(error) => error,
    };
    Err(match error {
        ClientWriteError::ForwardToLeader(forward) => ProposeError::NoLeader(match forward.reason {
            ForwardReason::NotLeader => "this member does not lead".to_owned(),
            ForwardReason::LeadershipTransfer => "this member is transferring leadership".to_owned(),
            ForwardReason::LeaseExpired => "this member gets no response from a majority".to_owned(),
        }),
        ClientWriteError::PreconditionFailed(reason) => ProposeError::NoLeader(reason.to_string()),
        ClientWriteError::LogEntryDiscarded(_) => {
            ProposeError::Unknown("the leader was replaced before a quorum confirmed it".to_owned())
        }
        ClientWriteError::ChangeMembershipError(error) => ProposeError::Unknown(error.to_string()),
    })
}

/// The permit of a write, and the turn of a reviewed one.
type Permits = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

/// A write that Raft has. It keeps its permits until Raft responds, even if the caller has given up. Otherwise a
/// leader without a quorum would collect writes without a bound.
struct PendingWrite {
    answer: Option<oneshot::Receiver<ClientWriteResult<TypeConfig>>>,
    permits: Option<Permits>,
}

impl PendingWrite {
    async fn wait(&mut self) -> Result<ClientWriteResult<TypeConfig>, oneshot::error::RecvError> {
        let Some(answer) = self.answer.as_mut() else { return std::future::pending().await };
        let result = answer.await;
        self.answer = None;
        result
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        if let (Some(answer), Some(permits), Ok(runtime)) =
            (self.answer.take(), self.permits.take(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(async move {
                let _ = answer.await;
                drop(permits);
            });
        }
    }
}
