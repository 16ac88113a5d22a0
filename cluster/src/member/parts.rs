//! The parts of a running member, shared by its public handle and the service for other members.

use std::sync::Arc;
use std::time::Duration;

use kenger_state::Actor;
use kenger_types::MemberId;
use kenger_types::cluster::{MemberProgress, MemberStep};
use kenger_types::problem::Problem;
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::incoming_snapshot::IncomingSnapshot;
use super::replica::Replica;
use super::stats::MemberStats;
use super::successors;
use super::tls_report::TlsReporter;
use crate::callers::CallerKeeper;
use crate::config::MemberConfig;
use crate::error::MembershipError;
use crate::fatal::FirstFatalError;
use crate::feed::Hub;
use crate::gateways::GatewayKeeper;
use crate::health::Monitor;
use crate::leader::{
    FirstWrite, Leader, LeaderCall, LeaderContact, LeadershipChanges, Proposer, Reader, Standing,
    responsive_voters, transfer_leadership,
};
use crate::lease::LeaseKeeper;
use crate::membership::{AuthorityKeeper, Membership, Obstacles, StatusReporter};
use crate::peer::{MemberChange, PeerIdentity, Purpose, Request, Response};
use crate::problems::ProblemBoard;
use crate::read_pool::ReadPool;
use crate::rollout::QueryRunner;

/// A stopping leader waits this long for writes that are under way, before it transfers leadership. They
/// continue after that as well.
const DRAIN_BEFORE_TRANSFER: Duration = Duration::from_millis(500);
/// In the metrics, a voter is reachable if it has acknowledged a heartbeat within this time.
const REACHABLE_WITHIN: Duration = Duration::from_secs(5);

/// Raft and the store may take this long to end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough to finish a small file. A large snapshot or backup does not delay the shutdown further.
const DISK_WORK_TIMEOUT: Duration = Duration::from_secs(2);

/// The leader may take this long for one step of a change of the membership.
const MEMBERSHIP_STEP_MAX: Duration = Duration::from_secs(10);

pub(super) struct Parts {
    /// With the static member list sorted by id.
    pub(super) config: MemberConfig,
    pub(super) replica: Replica,
    pub(super) contact: Arc<LeaderContact>,
    pub(super) changes: Arc<LeadershipChanges>,
    pub(super) first_write: FirstWrite,
    pub(super) leader: LeaderCall,
    pub(super) health: Arc<Monitor>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) reader: Reader,
    pub(super) read_pool: ReadPool,
    pub(super) keeper: LeaseKeeper,
    pub(super) gateways: Arc<GatewayKeeper>,
    pub(super) callers: Arc<CallerKeeper>,
    pub(super) queries: Arc<QueryRunner>,
    pub(super) hub: Arc<Hub>,
    pub(super) obstacles: Arc<Obstacles>,
    pub(super) reporter: Arc<StatusReporter>,
    pub(super) membership: Arc<Membership>,
    pub(super) tls_reporter: TlsReporter,
    pub(super) problems: ProblemBoard,
    pub(super) incoming_snapshot: IncomingSnapshot,
    pub(super) authority_keeper: Arc<AuthorityKeeper>,
    /// Cancelled when this member may take part in Raft. See
    /// [`PositionReports`](crate::membership::PositionReports).
    pub(super) introduced: CancellationToken,
    /// Cancelled when the peer port is closed, and can be bound again.
    pub(super) port_closed: CancellationToken,
    pub(super) fatal: Arc<FirstFatalError>,
    /// Ends the connections and the background tasks.
    pub(super) stop: CancellationToken,
}

impl Parts {
    /// Is cancelled as soon as this member begins to stop. It accepts no new work then.
    pub(super) fn stopping(&self) -> &CancellationToken {
        &self.leader.stopping
    }

    /// Transfers leadership to one of the first `candidates`. Returns false if none took over. This member does not count as a
    /// leader after that.
    async fn transfer_leadership(&self, candidates: &[MemberId]) -> bool {
        // The next leader does not know heartbeats that are acknowledged from here on.
        self.leader.observer.step_down();
        let _paused = self.keeper.pause();
        let _ = timeout(DRAIN_BEFORE_TRANSFER, self.proposer.drained()).await;
        transfer_leadership(&self.replica.raft, &self.leader, &self.replica.elections, candidates).await
    }

    /// As [`Self::transfer_leadership`], for a member that keeps running.
    pub(super) async fn hand_over(&self, candidates: &[MemberId]) -> bool {
        let is_transferred = self.transfer_leadership(candidates).await;
        if !self.stopping().is_cancelled() {
            self.leader.observer.may_lead_again();
        }
        is_transferred
    }

    /// Returns the problems that only this member can see.
    pub(super) fn own_problems(&self) -> Vec<Problem> {
        let applied = self.leader.observer.metrics().last_applied.map(|last| last.index());
        let mut problems = self.problems.current(self.leader.env.now());
        problems.extend(self.incoming_snapshot.problem(self.config.id, applied));
        problems
    }

    /// Returns true if this member leads, and the cluster has removed this data directory or never added it.
    pub(super) fn has_removed(&self, peer: &PeerIdentity) -> bool {
        let observer = &self.leader.observer;
        let metrics = observer.metrics();
        let known = metrics.membership_config.membership().get_node(&peer.member.0);
        let is_committed = *metrics.membership_config.log_id() <= metrics.cluster_committed;
        // Another cluster may have a member with the same id.
        peer.cluster == self.replica.local.identity.cluster()
            && known.is_none_or(|known| known.incarnation != peer.incarnation)
            && is_committed
            && observer.lead().is_some_and(|term| observer.quorum_is_fresh(term))
    }

    /// Returns the address where the other members reach a member.
    pub(super) fn peer_address(&self, member: MemberId) -> Option<String> {
        let metrics = self.replica.raft.metrics();
        let metrics = metrics.borrow_watched();
        let known = metrics.membership_config.membership().get_node(&member.0).map(|node| node.peer.clone());
        // Before the first start there is no membership, but the static list.
        known.or_else(|| {
            self.config.members.iter().find(|listed| listed.id == member).map(|listed| listed.peer.clone())
        })
    }

    /// Has the leader take the next step of a change of the membership.
    pub(super) async fn change_members_on_leader(
        self: &Arc<Self>,
        change: MemberChange,
        actor: Actor,
    ) -> Result<MemberProgress, MembershipError> {
        let request = Request::ChangeMembers(change.clone(), actor.clone());
        let answer = |response| match response {
            Response::MembersChanged(progress) => Ok(progress),
            other => Err(other),
        };
        let call = &self.leader;
        let attempt = |leader| async {
            let Leader::Other(address) = leader else {
                return self.change_members(change.clone(), actor.clone()).await;
            };
            call.ask(&address, Purpose::Client, &request, MEMBERSHIP_STEP_MAX, answer).await
        };
        call.until_answered(attempt).await.map_err(|error| {
            let metrics = call.observer.metrics();
            let is_pending = metrics.committed_membership_config.log_id().is_some()
                && metrics.membership_config != metrics.committed_membership_config;
            match error {
                MembershipError::NotLeader(_) if is_pending => MembershipError::Pending,
                error => error,
            }
        })
    }

    /// Takes the next step of a change of the membership, as the leader.
    pub(super) async fn change_members(
        self: &Arc<Self>,
        change: MemberChange,
        actor: Actor,
    ) -> Result<MemberProgress, MembershipError> {
        let parts = Arc::clone(self);
        // In a task of its own, because the caller may give up. A transfer that ends half-way would keep this member from
        // leading ever again.
        let step = tokio::spawn(async move {
            parts.audit_step(&change, actor, Box::pin(parts.take_step(&change))).await
        });
        step.await.unwrap_or_else(|error| Err(MembershipError::Unknown(error.to_string())))
    }

    async fn take_step(&self, change: &MemberChange) -> Result<MemberProgress, MembershipError> {
        let me = self.config.id;
        let to = match change {
            MemberChange::TransferLeadership(to) if *to != Some(me) => *to,
            // A leader cannot remove itself, so the next one does.
            MemberChange::Remove(id) if *id == me => None,
            _ => return self.membership.change(change).await,
        };
        let up_to_date = self.membership.check_transfer(to).await?;
        if matches!(change, MemberChange::Remove(_)) {
            self.membership.check_removal(me).await?;
        }
        let candidates = match to {
            Some(to) => vec![to],
            None => successors::rehearsed(self, &up_to_date).await?,
        };

        let mut leaders = self.changes.subscribe();
        let is_transferred = self.hand_over(&candidates).await;
        let next = leaders.wait_for(|now| now.leader.as_ref().is_some_and(|leader| leader.id != me));
        let next = timeout(self.config.timing.leader_wait, next).await.ok().and_then(Result::ok);
        let next =
            next.and_then(|now| now.leader.as_ref().map(|leader| leader.id)).filter(|_| is_transferred);
        let next = next.ok_or_else(|| {
            MembershipError::Unknown("no other member has taken over leadership".to_owned())
        })?;
        let (id, step) = match change {
            MemberChange::Remove(_) => (me, MemberStep::LeadershipTransferred),
            _ => (next, MemberStep::Done),
        };
        Ok(MemberProgress { id, step, behind: None })
    }

    /// Returns which file of the data directory is lost, if any.
    pub(super) async fn lost_file(&self) -> Option<String> {
        let required = Arc::clone(&self.replica.store.required);
        let checked = self.leader.env.workers().run(move || required.check()).await;
        checked.ok()?.err().map(|error| error.to_string())
    }

    pub(super) async fn shutdown(&self) {
        let Replica { raft, store, .. } = &self.replica;
        let timing = &self.config.timing;
        let successors = successors::ranked(self, &self.health.view());
        self.stopping().cancel();
        if !self.transfer_leadership(&successors).await {
            tracing::warn!("no member took over leadership; the others will elect a leader");
        }
        let _ = timeout(timing.commit_timeout, self.proposer.drained()).await;
        self.hub.close();
        if !matches!(timeout(CLOSE_TIMEOUT, raft.try_shutdown()).await, Ok(Ok(()))) {
            tracing::warn!("Raft did not end cleanly");
        }
        self.stop.cancel();
        self.port_closed.cancelled().await;
        // Closing the store unlocks the data directory.
        let _ = timeout(DISK_WORK_TIMEOUT, self.leader.env.disk_io().close()).await;
        if timeout(CLOSE_TIMEOUT, store.log_store.close()).await.is_err() {
            tracing::warn!("the store did not close in time; no acknowledged write is lost");
        }
    }

    pub(super) fn stats(&self) -> MemberStats {
        let observer = &self.leader.observer;
        let metrics = observer.metrics();
        let state = self.replica.state.load();
        let (nodes, nodes_online) = state.total_counts();
        let (storage, machine) = (&self.replica.store.stats, &self.replica.machine_stats);
        MemberStats {
            term: metrics.current_term.0,
            is_leader: observer.lead().is_some(),
            is_caught_up: observer.is_caught_up(),
            voters: metrics.membership_config.membership().voter_ids().count(),
            voters_reachable: observer.lead().map(|_| {
                let responding =
                    responsive_voters(&metrics, REACHABLE_WITHIN).into_iter().chain([metrics.id]);
                self.health.view().sound(&responding.map(MemberId).collect()).len()
            }),
            commits: observer.leadership().leader.is_some() && observer.standing() != Standing::Stalled,
            last_log_index: metrics.last_log_index.unwrap_or_default(),
            committed_index: metrics.cluster_committed.map_or(0, |log_id| log_id.index()),
            applied_index: machine.applied_index(),
            snapshot_index: metrics.snapshot.map_or(0, |log_id| log_id.index()),
            purged_index: metrics.purged.map_or(0, |log_id| log_id.index()),
            revision: state.revision(),
            nodes,
            nodes_online,
            log_entries: storage.log_entries(),
            log_bytes: storage.log_bytes(),
            syncs_total: storage.syncs(),
            sync_time: storage.sync_time(),
            sync_buckets: storage.sync_buckets(),
            disk: *self.reporter.disk.borrow(),
            appended_entries_total: storage.appended_entries(),
            appended_bytes_total: storage.appended_bytes(),
            snapshots_total: machine.snapshots(),
            snapshot_age: self.leader.env.now().saturating_duration_since(machine.last_snapshot_at()),
            proposals_in_flight: self.proposer.in_flight(),
            proposals_unknown_total: self.proposer.unknown_total(),
            last_backup_ms: 0,
            backup_interval: None,
            feed: self.hub.stats(),
            leases: self.keeper.stats(),
        }
    }
}
