//! Brings requests to the leader: finds it, tries, and waits for another leader, until the deadline.
//!
//! A request is repeated only if *nothing happened*: no leader was known, it could not be reached, or it
//! refused. Once a request was sent and not answered, its outcome is *unknown*. A write must not be repeated
//! then; a read or a heartbeat may be, because doing it twice changes nothing.

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::leadership::{Leader, Leadership};
use super::observer::Observer;
use super::standing::Standing;
use crate::config::Timing;
use crate::env::Env;
use crate::error::{MembershipError, ProposeError, ReadError};
use crate::peer::{LinkFault, PeerAddress, Peers, Purpose, Request, Response};

/// Pause before the next attempt if no change of leader comes first.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How often a request checks that its response can still be expected.
pub(super) const WAIT_CHECK: Duration = Duration::from_millis(100);

/// A request has no answer from a leader.
#[derive(Debug)]
pub(crate) enum NoAnswer {
    /// This member knows no leader. Nothing happened.
    NoLeader(&'static str),
    /// The leader did not get the request, or refused it. Nothing happened.
    NotDone(String),
    /// The leader may have acted on the request, or may yet do so.
    Unknown(String),
    /// This member stops before there is a leader. Nothing happened.
    Stopping,
}

/// An error of a request that is repeated until a leader answers it.
pub(crate) trait LeaderError: From<NoAnswer> {
    /// Returns true if nothing happened because the asked member does not lead, or stops. The next leader may
    /// be asked.
    fn needs_another_leader(&self) -> bool;
}

/// Sends requests to the leader. Clones share their connections.
#[derive(Clone)]
pub(crate) struct LeaderCall {
    pub(crate) env: Env,
    pub(crate) timing: Timing,
    pub(crate) observer: Observer,
    pub(crate) peers: Peers,
    pub(crate) changes: watch::Receiver<Leadership>,
    /// No attempt is repeated once it is cancelled.
    pub(crate) stopping: CancellationToken,
}

impl LeaderCall {
    /// Returns the leader that this member knows.
    pub(crate) fn leader(&self) -> Result<Leader, NoAnswer> {
        self.observer.leader().map_err(NoAnswer::NoLeader)
    }

    /// Calls `attempt` with the leader, and again with the next leader if the first one did nothing, for at
    /// most [`Timing::leader_wait`].
    pub(crate) async fn until_answered<T, E, F>(&self, attempt: impl Fn(Leader) -> F) -> Result<T, E>
    where
        E: LeaderError,
        F: Future<Output = Result<T, E>>,
    {
        let deadline = self.env.now() + self.timing.leader_wait;
        let mut changes = self.changes.clone();
        loop {
            // Marked as seen before the leader is looked up, so that no change during the attempt is missed.
            changes.borrow_and_update();
            let error = match self.leader() {
                Ok(leader) => match attempt(leader).await {
                    Err(error) if error.needs_another_leader() => error,
                    outcome => return outcome,
                },
                Err(none) => none.into(),
            };
            let until = deadline.min(self.env.now() + RETRY_PAUSE);
            tokio::select! {
                () = self.stopping.cancelled() => return Err(NoAnswer::Stopping.into()),
                _ = timeout_at(until, changes.changed()) => {}
            }
            // Only after the pause, on which callers rely that retry in a loop.
            if self.env.now() >= deadline || self.is_waiting_futile() {
                return Err(error);
            }
        }
    }

    /// Returns true if the client is served sooner by another member.
    fn is_waiting_futile(&self) -> bool {
        match self.observer.standing() {
            Standing::LeftOut => true,
            Standing::CutOff => self.observer.leadership().lag > self.timing.leader_wait,
            _ => false,
        }
    }

    /// Sends a request to another member that leads, once. `answer` extracts the answer from the response. If
    /// the response belongs to another kind of request, it returns the response as the error.
    pub(crate) async fn ask<T, E: From<NoAnswer>>(
        &self,
        leader: &PeerAddress,
        purpose: Purpose,
        request: &Request,
        limit: Duration,
        answer: impl FnOnce(Response) -> Result<Result<T, E>, Response>,
    ) -> Result<T, E> {
        // The outcome of a request that is queued behind stalled ones would be unknown.
        if self.peers.fault_of(leader, purpose, self.timing.stall_limit()) == Some(LinkFault::Stalled) {
            self.peers.connect_in_background(leader, purpose);
            return Err(NoAnswer::NotDone(format!("member {} has stopped responding", leader.member)).into());
        }

        let give_up = self.wait_for_response(leader, purpose, limit);
        let no_answer = match self.peers.call_until(leader, purpose, request, give_up).await {
            Ok(response) => match answer(response) {
                Ok(answer) => return answer,
                Err(other) => NoAnswer::Unknown(format!("the leader responded with {}", other.name())),
            },
            Err(error) if error.nothing_happened() => NoAnswer::NotDone(error.to_string()),
            Err(error) => NoAnswer::Unknown(format!("member {}: {error}", leader.member)),
        };
        Err(no_answer.into())
    }

    /// Waits for `limit`, or until `asked` neither leads nor responds. Returns how long it has waited. A member that has
    /// only transferred leadership still finishes its requests.
    async fn wait_for_response(&self, asked: &PeerAddress, purpose: Purpose, limit: Duration) -> Duration {
        let started = self.env.now();
        while let Some(left) = limit.checked_sub(started.elapsed()).filter(|left| !left.is_zero()) {
            sleep(left.min(WAIT_CHECK)).await;
            let leads = matches!(self.leader(), Ok(Leader::Other(leader)) if leader.member == asked.member);
            if !leads && self.peers.fault_of(asked, purpose, self.timing.stall_limit() / 2).is_some() {
                return started.elapsed();
            }
        }
        limit
    }
}

impl From<NoAnswer> for ProposeError {
    fn from(no_answer: NoAnswer) -> Self {
        match no_answer {
            NoAnswer::NoLeader(reason) => ProposeError::NoLeader(reason.to_owned()),
            NoAnswer::NotDone(reason) => ProposeError::NoLeader(reason),
            NoAnswer::Unknown(reason) => ProposeError::Unknown(reason),
            NoAnswer::Stopping => ProposeError::Stopping,
        }
    }
}

impl LeaderError for ProposeError {
    fn needs_another_leader(&self) -> bool {
        matches!(self, ProposeError::NoLeader(_) | ProposeError::Stopping)
    }
}

/// Reads and heartbeats may be repeated, so an unknown outcome is treated as *nothing happened*.
impl From<NoAnswer> for ReadError {
    fn from(no_answer: NoAnswer) -> Self {
        match no_answer {
            NoAnswer::NoLeader(reason) => ReadError::NoLeader(reason.to_owned()),
            NoAnswer::NotDone(reason) | NoAnswer::Unknown(reason) => ReadError::NoLeader(reason),
            NoAnswer::Stopping => ReadError::Stopping,
        }
    }
}

impl LeaderError for ReadError {
    fn needs_another_leader(&self) -> bool {
        matches!(self, ReadError::NoLeader(_) | ReadError::Stopping)
    }
}

impl From<NoAnswer> for MembershipError {
    fn from(no_answer: NoAnswer) -> Self {
        match no_answer {
            // Nothing happened, so the client may ask another member, or the next leader.
            NoAnswer::NoLeader(_) | NoAnswer::NotDone(_) | NoAnswer::Stopping => Self::NotLeader(None),
            NoAnswer::Unknown(reason) => Self::Unknown(reason),
        }
    }
}

impl LeaderError for MembershipError {
    fn needs_another_leader(&self) -> bool {
        matches!(self, MembershipError::NotLeader(_))
    }
}
