//! Finds out who leads, from Raft's metrics and the last contact with a leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kenger_types::MemberId;
use kenger_types::cluster::MemberAddress;
use openraft::ServerState;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use openraft::vote::RaftLeaderId;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::contact::LeaderContact;
use super::leadership::{LeadTerm, Leader, Leadership, LeadershipChanges};
use super::standing::{Standing, TermStanding};
use crate::config::Timing;
use crate::env::Env;
use crate::peer::PeerAddress;
use crate::raft::Raft;
use crate::raft_types::{METRICS_PAUSE, Metrics, TypeConfig};

/// A member counts as caught up if at most this many committed entries are not applied yet.
const CAUGHT_UP_ENTRIES: u64 = 1_000;

/// Observes who leads. Clones observe for the same member.
#[derive(Clone)]
pub(crate) struct Observer {
    me: MemberId,
    env: Env,
    timing: Timing,
    metrics: WatchReceiverOf<TypeConfig, Metrics>,
    contact: Arc<LeaderContact>,
    /// This member transfers leadership, and no longer counts as the leader whatever Raft reports.
    steps_down: Arc<AtomicBool>,
    /// The last term in which this member has asked another one to take over, or 0.
    resigned_term: Arc<AtomicU64>,
    /// This member has applied everything again that it had applied before its restart. Until then it may be
    /// behind its own earlier answers, and names no leader, so that clients read from other members.
    has_recovered: Arc<AtomicBool>,
    standing: Arc<TermStanding>,
}

impl Observer {
    pub(crate) fn new(
        me: MemberId,
        env: Env,
        timing: Timing,
        raft: &Raft,
        contact: Arc<LeaderContact>,
    ) -> Self {
        let metrics = raft.metrics();
        Self {
            me,
            env,
            timing,
            metrics,
            contact,
            steps_down: Arc::default(),
            resigned_term: Arc::default(),
            has_recovered: Arc::default(),
            standing: Arc::default(),
        }
    }

    /// Returns this member's id.
    pub(crate) fn id(&self) -> MemberId {
        self.me
    }

    /// Returns the addresses of the other members.
    pub(crate) fn others(&self) -> Vec<PeerAddress> {
        let metrics = self.metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        let others = nodes.filter(|(id, _)| **id != self.me.0);
        others.map(|(id, node)| PeerAddress::of(*id, node)).collect()
    }

    /// Returns the API addresses of all members, sorted by id.
    pub(crate) fn members(&self) -> Vec<MemberAddress> {
        let metrics = self.metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.map(|(id, node)| MemberAddress { id: MemberId(*id), api: node.api.clone() }).collect()
    }

    /// Returns Raft's current metrics.
    pub(crate) fn metrics(&self) -> Metrics {
        self.metrics.borrow_watched().clone()
    }

    /// Makes this member not count as the leader any more, because it transfers leadership.
    pub(crate) fn step_down(&self) {
        self.steps_down.store(true, Ordering::SeqCst);
    }

    /// Ends this member's leadership of `term` for good. A transfer cancels the followers' leases, and may succeed after
    /// this member has stopped waiting for it.
    pub(super) fn resign(&self, term: LeadTerm) {
        self.resigned_term.store(term.0, Ordering::SeqCst);
    }

    /// Lets this member count as the leader again: now if no transfer was started, or when it is elected later.
    pub(crate) fn may_lead_again(&self) {
        self.steps_down.store(false, Ordering::SeqCst);
    }

    pub(crate) fn set_standing(&self, term: u64, standing: Standing) {
        self.standing.set(term, standing);
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing.get(self.metrics.borrow_watched().current_term.0)
    }

    /// Returns true if this member leads and a majority responds to it, even if it has committed nothing yet.
    pub(crate) fn holds_quorum(&self) -> bool {
        let age = self.quorum_age(&self.metrics.borrow_watched());
        age.is_some_and(|age| age <= self.timing.election_timeout_max)
    }

    fn has_recovered(&self) -> bool {
        self.has_recovered.load(Ordering::SeqCst)
    }

    /// Waits until every entry is applied that this member can have applied before its restart. All of them
    /// are in its log, but only a leader knows how much of the log is committed.
    pub(crate) async fn recover(self, stop: CancellationToken) {
        let mut metrics = self.metrics.clone();
        let at_start = metrics.borrow_and_update().last_log_index;
        loop {
            {
                let metrics = metrics.borrow_and_update();
                // Entries that no quorum had are removed; then the log is shorter than at the start.
                let target = at_start.min(metrics.last_log_index);
                let committed = metrics.cluster_committed.as_ref().map(|log_id| log_id.index());
                let applied = metrics.last_applied.as_ref().map(|log_id| log_id.index());
                if target <= committed && target <= applied {
                    self.has_recovered.store(true, Ordering::SeqCst);
                    return;
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = metrics.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Returns true if this member has applied nearly all entries that it knows to be committed.
    pub(crate) fn is_caught_up(&self) -> bool {
        let metrics = self.metrics.borrow_watched();
        let committed = metrics.cluster_committed.as_ref().map_or(0, |log_id| log_id.index());
        let applied = metrics.last_applied.as_ref().map_or(0, |log_id| log_id.index());
        self.has_recovered() && committed.saturating_sub(applied) <= CAUGHT_UP_ENTRIES
    }

    /// Returns who leads now.
    pub(crate) fn leadership(&self) -> Leadership {
        self.leadership_of(&self.metrics.borrow_watched())
    }

    /// Returns who led according to these metrics.
    pub(crate) fn leadership_of(&self, metrics: &Metrics) -> Leadership {
        let (leader, age) = match self.leader_of(metrics) {
            Ok(Leader::This) => (Some(self.me), self.quorum_age(metrics)),
            Ok(Leader::Other(peer)) => {
                (Some(peer.member), self.contact.last_of(peer.member.0).map(|at| self.age(at)))
            }
            Err(_) => (None, None),
        };
        let is_heard = age.is_some_and(|age| age <= self.timing.election_timeout_max);
        let lag = age.or_else(|| self.contact.last().map(|at| self.age(at))).unwrap_or(Duration::MAX);
        let is_here = leader == Some(self.me);
        Leadership {
            leader: leader
                .filter(|_| is_heard && self.has_recovered())
                .filter(|_| self.standing.get(metrics.current_term.0).has_leader())
                .and_then(|id| address_of(metrics, id)),
            is_leader: is_here && is_heard && self.lead_of(metrics).is_some(),
            lag: if is_here && is_heard { Duration::ZERO } else { lag },
        }
    }

    /// Returns the term in which this member leads, once it has applied all entries of earlier terms.
    pub(crate) fn lead(&self) -> Option<LeadTerm> {
        self.lead_of(&self.metrics.borrow_watched())
    }

    fn lead_of(&self, metrics: &Metrics) -> Option<LeadTerm> {
        let leads = metrics.state == ServerState::Leader
            && has_applied_earlier_terms(metrics)
            && metrics.current_term.0 != self.resigned_term.load(Ordering::SeqCst)
            && !self.steps_down.load(Ordering::SeqCst);
        leads.then_some(LeadTerm(metrics.current_term.0))
    }

    /// Returns the member to which requests for the leader go, or why there is none.
    pub(crate) fn leader(&self) -> Result<Leader, &'static str> {
        let metrics = self.metrics.borrow_watched();
        if self.standing.get(metrics.current_term.0) == Standing::LeftOut {
            return Err("this member's disk or links keep it from following the leader");
        }

        // Raft names a leader until it has stored a vote for the next one, which it never does if its disk hangs.
        let is_long_ago = |age| age > self.timing.stall_limit();
        match self.leader_of(&metrics)? {
            Leader::This if self.quorum_age(&metrics).is_some_and(is_long_ago) => {
                Err("this member gets no response from a majority")
            }
            Leader::Other(peer)
                if self.contact.last_of(peer.member.0).is_some_and(|at| is_long_ago(self.age(at))) =>
            {
                Err("the last one has fallen silent")
            }
            leader => Ok(leader),
        }
    }

    fn leader_of(&self, metrics: &Metrics) -> Result<Leader, &'static str> {
        let leader = metrics.current_leader.ok_or("this member knows none")?;
        if leader == self.me.0 {
            return match metrics.state {
                ServerState::Leader => Ok(Leader::This),
                _ => Err("this member does not lead any more"),
            };
        }
        match metrics.membership_config.membership().get_node(&leader) {
            Some(node) => Ok(Leader::Other(PeerAddress::of(leader, node))),
            None => Err("the leader is not in the membership that this member knows"),
        }
    }

    /// Returns true if this member leads in `term`, and a quorum has answered a request that was sent within
    /// the last [`Timing::quorum_trust`], so that no other member can have been elected yet.
    pub(crate) fn quorum_is_fresh(&self, term: LeadTerm) -> bool {
        let metrics = self.metrics.borrow_watched();
        self.lead_of(&metrics) == Some(term)
            && self.quorum_age(&metrics).is_some_and(|age| age < self.timing.quorum_trust())
    }

    /// Waits for [`Observer::quorum_is_fresh`] while a response that renews the lease may be in flight. If a round trip
    /// takes more than half of the lease, the lease expires briefly before each response.
    pub(crate) async fn wait_for_fresh_quorum(&self, term: LeadTerm) {
        let mut metrics = self.metrics.clone();
        let Some(age) = self.quorum_age(&metrics.borrow_and_update()) else { return };
        let renewed = async {
            while self.lead() == Some(term) && !self.quorum_is_fresh(term) && metrics.changed().await.is_ok()
            {
            }
        };
        let _ = timeout((2 * self.timing.quorum_trust()).saturating_sub(age), renewed).await;
    }

    /// Returns the time since the last request was *sent* that a quorum has answered. `None` if this member
    /// does not lead, or no quorum has answered it yet.
    fn quorum_age(&self, metrics: &Metrics) -> Option<Duration> {
        if metrics.state != ServerState::Leader {
            return None;
        }
        let mut voters = metrics.membership_config.membership().voter_ids();
        if voters.next() == Some(self.me.0) && voters.next().is_none() {
            return Some(Duration::ZERO);
        }
        metrics.last_quorum_acked.as_ref().map(|acked| acked.elapsed())
    }

    fn age(&self, at: Instant) -> Duration {
        self.env.now().saturating_duration_since(at)
    }

    /// Keeps `changes` up to date until `stop`. Looks again after each heartbeat interval, because Raft's
    /// metrics do not change when a leader falls silent.
    pub(crate) async fn watch(self, changes: Arc<LeadershipChanges>, stop: CancellationToken) {
        let mut metrics = self.metrics.clone();
        loop {
            // Marked as seen before it is read, so that no change is missed.
            let age = self.quorum_age(&metrics.borrow_and_update());
            // Kept here because Raft forgets it when this member ceases to lead.
            self.contact.led(age.and_then(|age| self.env.now().checked_sub(age)));
            let leadership = self.leadership();
            let follows = leadership.leader.as_ref().is_some_and(|leader| leader.id != self.me);
            let is_in_contact = leadership.lag <= self.timing.heartbeat_interval;
            let is_settled = leadership.is_leader || (follows && is_in_contact);
            changes.update(leadership, self.lead());

            // The end of an election is reported without a pause.
            if is_settled {
                tokio::time::sleep(METRICS_PAUSE).await;
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = metrics.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(self.timing.heartbeat_interval) => {}
            }
        }
    }
}

/// The first entry of a new leader is of its own term. Once it is applied, so are all entries before it.
fn has_applied_earlier_terms(metrics: &Metrics) -> bool {
    let applied = metrics.last_applied.as_ref();
    applied.is_some_and(|applied| *applied.committed_leader_id() == metrics.vote.leader_id().to_committed())
}

fn address_of(metrics: &Metrics, id: MemberId) -> Option<MemberAddress> {
    let node = metrics.membership_config.membership().get_node(&id.0)?;
    Some(MemberAddress { id, api: node.api.clone() })
}

#[cfg(test)]
mod tests;
