//! Records heartbeats on the leader.

use std::collections::HashMap;
use std::sync::Arc;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::api::NodeAddress;
use kenger_types::{NodeId, NodeStatus};

use super::cluster::Cluster;
use super::returns::ReturnQueue;
use super::sessions::{LeaseSessions, Session};
use super::table::Liveness;
use crate::error::{ProposeError, ReadError};
use crate::feed::FeedFilter;
use crate::outcome::{HeartbeatOutcome, NodeAges};

/// Records heartbeats while this member leads, and refuses them while it does not.
pub(super) struct Recorder {
    pub(super) sessions: Arc<LeaseSessions>,
    pub(super) cluster: Arc<dyn Cluster>,
    pub(super) returns: ReturnQueue,
}

impl Recorder {
    pub(super) fn leads(&self) -> bool {
        self.cluster.lead().is_some()
    }

    /// Records heartbeats, brings silent nodes back, and answers if the leader may still acknowledge them.
    pub(super) async fn heartbeat(&self, nodes: &[NodeAddress]) -> Result<Vec<HeartbeatOutcome>, ReadError> {
        let (session, state) = self.session()?;
        // Looked up without the lock. A node that registers meanwhile has no answer yet, so it sends no
        // heartbeat.
        let ids: Vec<Option<NodeId>> = nodes
            .iter()
            .map(|node| state.node(&node.ns, &node.host, node.port).map(|node| node.id))
            .collect();
        drop(state);
        let mut liveness = self.sessions.renew(session, &ids).ok_or_else(not_leading)?;
        if liveness.contains(&Liveness::MustReturn) {
            self.bring_back(session, &ids, &mut liveness).await?;
        }
        let outcomes = liveness.into_iter().map(outcome).collect::<Result<_, _>>()?;
        // Checked last: a recorded heartbeat counts only if no other member can have begun to lead before.
        if self.confirm(session).is_err() {
            self.cluster.wait_for_fresh_quorum(session.term).await;
            self.confirm(session)?;
        }
        Ok(outcomes)
    }

    async fn bring_back(
        &self,
        session: Session,
        ids: &[Option<NodeId>],
        liveness: &mut [Liveness],
    ) -> Result<(), ReadError> {
        let away: Vec<usize> =
            (0..ids.len()).filter(|place| liveness[*place] == Liveness::MustReturn).collect();
        let away_ids: Vec<NodeId> = away.iter().filter_map(|place| ids[*place]).collect();
        let tried = self.returns.bring_back(session, away_ids.clone()).await?;
        let after = self.sessions.liveness(session, &away_ids).ok_or_else(not_leading)?;
        if after.contains(&Liveness::MustReturn) {
            return Err(not_back(tried));
        }
        for (place, now) in away.into_iter().zip(after) {
            liveness[place] = now;
        }
        Ok(())
    }

    /// Checks that the heartbeats recorded in this session may be acknowledged. No other member can have been
    /// elected before the quorum is checked, and leadership cannot have been transferred before the session
    /// is found open.
    fn confirm(&self, session: Session) -> Result<(), ReadError> {
        if !self.cluster.quorum_is_fresh(session.term) && !mutant::is(Mutant::HeartbeatWithoutQuorum) {
            return Err(ReadError::NoLeader("this member is not sure that it still leads".to_owned()));
        }
        if !self.sessions.is_current(session) {
            return Err(not_leading());
        }
        Ok(())
    }

    /// Returns the last heartbeat of each node, in milliseconds since 1970.
    pub(super) fn last_heard(&self, filter: &FeedFilter) -> Result<HashMap<NodeId, u64>, ReadError> {
        let (session, _) = self.session()?;
        self.sessions.last_heard(session, filter).ok_or_else(not_leading)
    }

    pub(super) fn ages(&self, ids: &[NodeId]) -> Result<Vec<NodeAges>, ReadError> {
        let (session, _) = self.session()?;
        self.sessions.ages(session, ids).ok_or_else(not_leading)
    }

    fn session(&self) -> Result<(Session, Arc<kenger_state::State>), ReadError> {
        let term = self.cluster.lead().ok_or_else(not_leading)?;
        self.sessions.open(term).ok_or_else(not_leading)
    }

    /// Opens or closes the session if leadership has changed, and counts lease time. Returns true if an
    /// expiry is due.
    pub(super) fn tick(&self) -> bool {
        let Some(term) = self.cluster.lead() else {
            self.sessions.close();
            return false;
        };
        self.sessions.open(term).is_some_and(|(session, _)| {
            let may_acknowledge = self.cluster.quorum_is_fresh(term) && self.cluster.is_reachable();
            self.sessions.tick(session, may_acknowledge)
        })
    }
}

fn outcome(liveness: Liveness) -> Result<HeartbeatOutcome, ReadError> {
    match liveness {
        Liveness::Alive { ttl } => Ok(HeartbeatOutcome::Alive {
            status: NodeStatus::Online,
            ttl_seconds: u32::try_from(ttl.as_secs().max(1)).unwrap_or(u32::MAX),
        }),
        Liveness::MustReturn => Err(not_back(Ok(()))),
        Liveness::Unknown => Ok(HeartbeatOutcome::NotFound),
    }
}

fn not_leading() -> ReadError {
    ReadError::NoLeader("this member does not lead".to_owned())
}

fn not_back(tried: Result<(), ProposeError>) -> ReadError {
    match tried {
        Err(ProposeError::TooMany(max)) => ReadError::TooMany(max),
        Err(ProposeError::Stopping) => ReadError::Stopping,
        Err(error) => ReadError::NoLeader(format!("a silent node could not be brought back: {error}")),
        Ok(()) => ReadError::NoLeader("a silent node came back and expired again".to_owned()),
    }
}
