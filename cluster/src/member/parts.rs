//! The parts of a running member, shared by its public handle and the service for other members.

use std::sync::Arc;
use std::time::Duration;

use kenger_types::MemberId;
use kenger_types::problem::Problem;
use openraft::async_runtime::WatchReceiver;
use tokio_util::sync::CancellationToken;

use super::incoming_snapshot::IncomingSnapshot;
use super::replica::Replica;
use super::stats::MemberStats;
use super::tls_report::TlsReporter;
use crate::callers::CallerKeeper;
use crate::config::MemberConfig;
use crate::fatal::FirstFatalError;
use crate::feed::Hub;
use crate::gateways::GatewayKeeper;
use crate::health::Monitor;
use crate::leader::{
    FirstWrite, LeaderCall, LeaderContact, LeadershipChanges, Proposer, Reader, Standing, responsive_voters,
};
use crate::lease::LeaseKeeper;
use crate::membership::{AuthorityKeeper, Membership, Obstacles, StatusReporter};
use crate::peer::PeerIdentity;
use crate::problems::ProblemBoard;
use crate::read_pool::ReadPool;
use crate::rollout::QueryRunner;

/// In the metrics, a voter is reachable if it has acknowledged a heartbeat within this time.
const REACHABLE_WITHIN: Duration = Duration::from_secs(5);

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
    pub(super) incoming_snapshot: Arc<IncomingSnapshot>,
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

    /// Returns which file of the data directory is lost, if any.
    pub(super) async fn lost_file(&self) -> Option<String> {
        let required = Arc::clone(&self.replica.store.required);
        let checked = self.leader.env.workers().run(move || required.check()).await;
        checked.ok()?.err().map(|error| error.to_string())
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
