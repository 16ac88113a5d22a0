//! Adds, promotes, removes and replaces members. The leader makes one change at a time.
//!
//! Before a member is added, the leader asks it for the id of its data directory. The membership contains
//! that id, so that no other directory can return under this member id.
//!
//! # Replacing a member whose data directory was lost
//!
//! The new directory has the same member id, but not the votes and entries of the old one. Raft is safe if
//! the two never count as one member. So a replacement takes these steps in this order:
//!
//! 1. The new directory answers at the member's address. Nothing is changed before that.
//! 2. The old one is **removed**. Once this is committed, votes and acknowledgements of the old directory no
//!    longer count. A process with the old directory cannot win an election, because a majority has this
//!    entry and its log does not.
//! 3. The new one is **added without a vote**, and gets the log or a snapshot. Both sides of a connection
//!    name both directories. So the new directory refuses members that do not know the change yet, and they
//!    cannot count its vote for the old one. openraft keeps the progress of replication by member id, and
//!    forgets it in step 2.
//! 4. When it has caught up, it is **promoted**. It can only lead in later terms than the old one, because it
//!    follows the leader that committed step 2.
//!
//! The cluster is never less available than with the dead member, because the majority of `n - 1` members is
//! not larger than that of `n`.
//!
//! Each call takes one step and reports it. The next step follows from the membership. So an interrupted
//! replacement continues with the next call, also on another leader.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::cluster::{MemberProgress, MemberStep};
use kenger_types::{Incarnation, MemberId};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Instant as _};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout;

use super::probe::{ask_bound_api, probe};
use super::roll_call::RollCall;
use crate::config::{StaticMember, Timing};
use crate::error::MembershipError;
use crate::leader::{Observer, Proposer, responsive_voters};
use crate::peer::{LocalMember, MemberChange, PeerAddress, Peers};
use crate::raft::Raft;
use crate::raft_types::{MemberNode, Metrics, TypeConfig};

/// A member that is further behind is not promoted, because it would delay commits as a voter.
const PROMOTE_LAG_MAX_ENTRIES: u64 = 1_000;

/// A member still runs if it answered a heartbeat within this time.
const RUNS_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct Membership {
    /// The static list, by id.
    pub(crate) members: Vec<StaticMember>,
    pub(crate) timing: Timing,
    pub(crate) observer: Observer,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) local: Arc<LocalMember>,
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    /// Held during a step, so that each one sees the membership that the previous one left.
    pub(crate) turn: Mutex<()>,
}

type Change<T> = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

impl Membership {
    /// Takes the next step of a change. Another member transfers leadership and removes the leader, see
    /// [`Membership::check_transfer`].
    pub(crate) async fn change(&self, change: &MemberChange) -> Result<MemberProgress, MembershipError> {
        let _turn = self.wait_for_turn().await?;
        let metrics = self.metrics_as_leader()?;
        match change {
            MemberChange::Add { id, peer, learner } => {
                let node = self.probe(*id, peer, "or correct the address, then run this again").await?;
                self.add(&self.metrics_as_leader()?, *id, node, *learner).await
            }
            MemberChange::Promote(id) => {
                let known = metrics.membership_config.membership().get_node(&id.0);
                known.ok_or_else(|| refused(format!("there is no member {id}")))?;
                self.let_vote(&metrics, *id).await
            }
            MemberChange::Remove(id) => self.remove(&metrics, *id).await,
            MemberChange::Replace { id, peer } => self.replace(&metrics, *id, peer.as_deref()).await,
            MemberChange::TransferLeadership(_) => {
                Ok(progress(self.local.identity.member(), MemberStep::Done))
            }
        }
    }

    async fn wait_for_turn(&self) -> Result<MutexGuard<'_, ()>, MembershipError> {
        let turn = timeout(self.timing.commit_timeout, self.turn.lock()).await;
        turn.map_err(|_| MembershipError::Unknown("another change is in progress".to_owned()))
    }

    async fn roll_call(
        &self,
        suffices: impl Fn(&RollCall) -> bool + Sync,
    ) -> Result<RollCall, MembershipError> {
        RollCall::take(&self.raft, &self.observer, &self.proposer, self.timing.stall_limit(), suffices).await
    }

    /// Returns the other voters that do not respond to heartbeats, if this member leads.
    pub(super) fn silent_voters(&self) -> Vec<PeerAddress> {
        let Ok(metrics) = self.metrics_as_leader() else { return Vec::new() };
        let membership = metrics.membership_config.membership();
        membership
            .voter_ids()
            .filter(|id| !answers(&metrics, MemberId(*id)))
            .filter_map(|id| Some(PeerAddress::of(id, membership.get_node(&id)?)))
            .collect()
    }

    /// Returns true if the settings of a member name no other one.
    pub(super) async fn is_configured_alone(&self, member: &PeerAddress) -> bool {
        let Ok(_turn) = self.wait_for_turn().await else { return false };
        let response = probe(&self.peers, member.member, &member.address, &self.members).await;
        response.is_ok_and(|response| response.members.len() == 1)
    }

    /// Returns true if a member responds at `address` with this data directory.
    async fn is_at(&self, id: MemberId, incarnation: Incarnation, address: &str) -> bool {
        self.local.identity_at(id, address).await.is_some_and(|found| found.incarnation == incarnation)
    }

    async fn add(
        &self,
        metrics: &Metrics,
        id: MemberId,
        node: MemberNode,
        learner: bool,
    ) -> Result<MemberProgress, MembershipError> {
        match metrics.membership_config.membership().get_node(&id.0) {
            Some(known) if *known == node && learner => Ok(progress(id, MemberStep::Done)),
            Some(known) if *known == node => self.let_vote(metrics, id).await,
            Some(_) => Err(refused(format!(
                "there is a member {id} already, with another address or data directory; choose another id, or run \
                 `kengerctl member replace {id}` if its data directory is lost"
            ))),
            None => {
                tracing::info!(member = %id, peer = node.peer, "adding a member");
                self.carry_out(self.raft.add_learner(id.0, node, false)).await?;
                Ok(progress(id, if learner { MemberStep::Done } else { MemberStep::Added }))
            }
        }
    }

    async fn remove(&self, metrics: &Metrics, id: MemberId) -> Result<MemberProgress, MembershipError> {
        let membership = metrics.membership_config.membership();
        if membership.get_node(&id.0).is_some() {
            let ids = BTreeSet::from([id.0]);
            let change = if membership.voter_ids().any(|voter| voter == id.0) {
                self.check_removal(id).await?;
                ChangeMembers::RemoveVoters(ids)
            } else {
                ChangeMembers::RemoveNodes(ids)
            };
            self.carry_out(self.raft.change_membership(change, false)).await?;
            tracing::info!(member = %id, "removed a member");
        }
        Ok(progress(id, MemberStep::Done))
    }

    /// Takes the next step of giving a member a new data directory.
    async fn replace(
        &self,
        metrics: &Metrics,
        id: MemberId,
        peer: Option<&str>,
    ) -> Result<MemberProgress, MembershipError> {
        if id == self.local.identity.member() {
            return Err(refused(format!(
                "member {id} leads the cluster with its data directory; there is nothing to replace"
            )));
        }
        let known = metrics.membership_config.membership().get_node(&id.0);
        let listed = || self.members.iter().find(|listed| listed.id == id).map(|listed| &*listed.peer);
        let peer = peer.or(known.map(|known| &*known.peer)).or_else(listed).ok_or_else(|| {
            refused(format!(
                "there is no member {id}; name its address with `--peer` if its replacement was interrupted"
            ))
        })?;
        let advice = "then run this again; if it has another address now, with `--peer`";
        let node = self.probe(id, peer, advice).await?;

        // A probe can take seconds. The earlier metrics may be outdated.
        let metrics = &self.metrics_as_leader()?;
        match metrics.membership_config.membership().get_node(&id.0) {
            Some(known) if *known == node => self.let_vote(metrics, id).await,
            Some(known) if known.incarnation == node.incarnation => {
                self.set_node(id, node).await?;
                self.let_vote(metrics, id).await
            }
            Some(known) if known.peer != node.peer && self.still_runs(id).await? => {
                Err(refused(format!("member {id} still runs at {}; stop it first", known.peer)))
            }
            Some(_) => {
                self.remove(metrics, id).await?;
                Ok(progress(id, MemberStep::Removed))
            }
            None => self.add(metrics, id, node, false).await,
        }
    }

    async fn still_runs(&self, id: MemberId) -> Result<bool, MembershipError> {
        let roll_call = self.roll_call(|call| call.has(id.0)).await?;
        Ok(roll_call.has(id.0) || answers(&self.metrics_as_leader()?, id))
    }

    /// Lets a member vote, if it has caught up.
    async fn let_vote(&self, metrics: &Metrics, id: MemberId) -> Result<MemberProgress, MembershipError> {
        if is_settled_voter(metrics, id) {
            return Ok(progress(id, MemberStep::Done));
        }
        let behind = entries_behind(metrics, id);
        if behind.is_none_or(|behind| behind > PROMOTE_LAG_MAX_ENTRIES) {
            return Ok(MemberProgress { id, step: MemberStep::CatchingUp, behind });
        }

        let mut voters = next_voters(metrics);
        voters.insert(id.0);
        let roll_call = self.roll_call(|call| call.has(id.0) && call.check_majority(&voters).is_ok()).await?;
        // A few large entries can take long on a slow link.
        if !roll_call.has(id.0) && answers(&self.metrics_as_leader()?, id) {
            return Ok(MemberProgress { id, step: MemberStep::CatchingUp, behind: behind.max(Some(1)) });
        }
        roll_call.check_majority(&voters)?;

        let change = ChangeMembers::AddVoterIds(BTreeSet::from([id.0]));
        self.carry_out(self.raft.change_membership(change, true)).await?;
        tracing::info!(member = %id, "a member votes from now on");
        Ok(progress(id, MemberStep::Done))
    }

    /// Enters the addresses of members that have moved into the membership, if they answer there.
    pub(crate) async fn follow_moves(&self) -> Result<(), MembershipError> {
        let metrics = self.metrics_as_leader()?;
        for (id, known) in metrics.membership_config.membership().nodes() {
            let id = MemberId(*id);
            let now = match id == self.local.identity.member() {
                true => self.members.iter().find(|listed| listed.id == id).cloned(),
                false => self.peers.addresses().announced_by(id, known.incarnation),
            };
            let has_moved = |now: &StaticMember| now.peer != known.peer || now.api != known.api;
            let Some(StaticMember { peer: address, .. }) = now.filter(has_moved) else { continue };
            // An outdated address may be silent, and must not hold up other changes.
            if !self.is_at(id, known.incarnation, &address).await {
                continue;
            }

            let _turn = self.wait_for_turn().await?;
            if self.metrics_as_leader()?.membership_config.membership().get_node(&id.0) != Some(known) {
                continue;
            }
            match self.probe(id, &address, "or correct its settings").await {
                Ok(node) if node.incarnation == known.incarnation => self.set_node(id, node).await?,
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(member = %id, address, "not at its configured address: {error}");
                }
            }
        }
        Ok(())
    }

    /// Changes the addresses of a member.
    async fn set_node(&self, id: MemberId, node: MemberNode) -> Result<(), MembershipError> {
        tracing::info!(member = %id, peer = node.peer, api = node.api, "a member has new addresses");
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id.0, node)]));
        self.carry_out(self.raft.change_membership(change, true)).await
    }

    /// Checks that enough members work without this one.
    pub(crate) async fn check_removal(&self, id: MemberId) -> Result<(), MembershipError> {
        if mutant::is(Mutant::ChangeWithoutGuard) {
            return Ok(());
        }
        let mut voters = next_voters(&self.metrics_as_leader()?);
        voters.remove(&id.0);
        self.roll_call(|call| call.check_majority(&voters).is_ok()).await?.check_majority(&voters)
    }

    /// Returns the members that have the whole log, and so can take over leadership: `to`, or any. Fails if there is none.
    pub(crate) async fn check_transfer(
        &self,
        to: Option<MemberId>,
    ) -> Result<Vec<MemberId>, MembershipError> {
        let metrics = self.metrics_as_leader()?;
        let mut targets = next_voters(&metrics);
        targets.retain(|id| *id != metrics.id && to.is_none_or(|to| to.0 == *id));

        // The first to store an entry may not be the best leader, but a dead one is not worth waiting for.
        let responsive = responsive_voters(&metrics, self.timing.election_timeout_max);
        let suffices = |call: &RollCall| {
            (targets.is_empty() || targets.iter().any(|id| call.has(*id)))
                && targets.iter().all(|id| call.has(*id) || !responsive.contains(id))
        };
        let roll_call = self.roll_call(suffices).await?;

        let storing = Vec::from_iter(targets.iter().copied().filter(|id| roll_call.has(*id)).map(MemberId));
        Err(refused(match to {
            _ if !storing.is_empty() => return Ok(storing),
            Some(to) if targets.is_empty() => format!("member {to} does not vote, so it cannot lead"),
            Some(to) => format!("member {to} does not respond to the leader, or does not store its writes"),
            None => "no other voter responds, so none can take over leadership".to_owned(),
        }))
    }

    /// Returns Raft's metrics if this member leads and its membership is committed, so that it cannot be undone.
    fn metrics_as_leader(&self) -> Result<Metrics, MembershipError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let is_committed = metrics.membership_config == metrics.committed_membership_config
            || mutant::is(Mutant::DoneBeforeCommit);
        match metrics.current_leader {
            Some(leader) if leader == metrics.id && is_committed => Ok(metrics),
            leader => Err(MembershipError::NotLeader(leader.map(MemberId))),
        }
    }

    /// Asks a new member for the id of its data directory and the address of its API. `advice` ends the error if it does
    /// not respond.
    async fn probe(&self, id: MemberId, peer: &str, advice: &str) -> Result<MemberNode, MembershipError> {
        let answer = probe(&self.peers, id, peer, &self.members).await.map_err(|reason| {
            refused(format!("{reason}. Start member {id} there with an empty data directory, {advice}"))
        })?;
        if answer.cluster.is_some() && answer.cluster != self.local.identity.cluster() {
            return Err(refused(format!("the data directory of member {id} belongs to another cluster")));
        }
        let own = answer.members.into_iter().find(|listed| listed.id == id);
        let own = own.ok_or_else(|| refused(format!("member {id} is not in its own member list")))?;

        // On a new machine, a member may still have the list with the addresses of the old one.
        let api = if own.peer == peer || self.is_at(id, answer.incarnation, &own.peer).await {
            own.api
        } else {
            ask_bound_api(&self.peers, id, peer).await.map_err(refused)?
        };
        Ok(MemberNode { peer: peer.to_owned(), api, incarnation: answer.incarnation })
    }

    async fn carry_out<T>(&self, change: impl Future<Output = Change<T>>) -> Result<(), MembershipError> {
        let limit = self.timing.commit_timeout;
        match timeout(limit, change).await {
            Ok(Ok(_)) => Ok(()),
            Err(_) if mutant::is(Mutant::DoneBeforeCommit) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(MembershipError::NotLeader(forward.leader_id.map(MemberId)))
            }
            // An earlier entry is not committed yet. Nothing was changed, and the caller retries.
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            )))) => Err(MembershipError::NotLeader(None)),
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => {
                Err(refused(error.to_string()))
            }
            Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) => {
                Err(MembershipError::Unknown("the leader was replaced".to_owned()))
            }
            Ok(Err(error)) => Err(MembershipError::Unknown(error.to_string())),
            Err(_) => Err(MembershipError::Unknown(format!("not done within {limit:?}"))),
        }
    }
}

/// Returns the voters that the next change starts from. If a change is half done, they are its result.
fn next_voters(metrics: &Metrics) -> BTreeSet<u64> {
    metrics.membership_config.membership().get_joint_config().last().cloned().unwrap_or_default()
}

/// Returns true if the member votes, and no change of the membership is under way.
fn is_settled_voter(metrics: &Metrics, id: MemberId) -> bool {
    let membership = metrics.membership_config.membership();
    membership.get_joint_config().len() == 1 && membership.voter_ids().any(|voter| voter == id.0)
}

/// Returns how many entries a follower lacks; `None` if it has not acknowledged any.
fn entries_behind(metrics: &Metrics, id: MemberId) -> Option<u64> {
    let matched = metrics.replication.as_ref()?.get(&id.0)?.as_ref()?;
    Some(metrics.last_log_index.unwrap_or_default().saturating_sub(matched.index()))
}

/// Returns true for the leader, and for a follower that has responded to a heartbeat within [`RUNS_WITHIN`].
fn answers(metrics: &Metrics, id: MemberId) -> bool {
    let last = metrics.heartbeat.as_ref().and_then(|all| all.get(&id.0)?.as_ref());
    id.0 == metrics.id || last.is_some_and(|last| last.elapsed() < RUNS_WITHIN)
}

fn progress(id: MemberId, step: MemberStep) -> MemberProgress {
    MemberProgress { id, step, behind: None }
}

fn refused(reason: String) -> MembershipError {
    MembershipError::Refused(reason)
}
