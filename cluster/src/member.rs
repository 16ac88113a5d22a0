//! One member of the cluster, as the rest of the program uses it.
//!
//! The folder `member/` puts the parts of the other modules together: [`start`] builds them, [`admission`]
//! and [`service`] answer the other members.
//!
//! Modules import each other in one direction: `publisher` ← `replica` ← `incoming_snapshot` ← `parts` ← `successors`, `audit` ←
//! `shutdown`, `member_changes` ← `disk_watch`, `handover`, `schema_gate` ← `service` ← `admission` ← `start`.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_state::audit::{AuditEvent, Retention};
use kenger_state::{Actor, Command, NodeRecord, Schema, State};
use kenger_types::api::NodeAddress;
use kenger_types::cluster::{ClusterStatus, MemberAddress, MemberProgress, MemberStep};
use kenger_types::problem::Problem;
use kenger_types::reason::code;
use kenger_types::{ClusterId, MemberId, NamespaceName, NodeId, Revision, ServiceVersion, Timestamp};
use tokio::sync::{OnceCell, watch};

use crate::backup::Seed;
use crate::config::MemberConfig;
use crate::env::{Env, Listener};
use crate::error::{FatalError, MembershipError, ProposeError, ReadError, StartError};
use crate::feed::{FeedFilter, Subscription};
use crate::health::Members;
use crate::leader::{Leader, Leadership};
use crate::membership::Diagnosis;
use crate::outcome::{Committed, HeartbeatOutcome, NodeAges};
use crate::peer::{self, MemberChange, Purpose, Request, Response};
use crate::read_pool::ReadPool;
use crate::rollout::hold_command;
use parts::Parts;

mod admission;
mod app_settings;
mod audit;
mod backups;
mod callers;
mod certificates;
mod disk_watch;
mod gateways;
mod handover;
mod incoming_snapshot;
mod member_changes;
mod parts;
mod publisher;
mod replica;
mod reviewed;
mod schema_gate;
mod service;
mod shutdown;
mod start;
mod stats;
mod successors;
mod tls_report;
mod trust;
mod webhook;

pub use backups::DirectoryLoss;
pub use stats::MemberStats;
pub use tls_report::OwnReport;

/// A running member. Clones are handles to the same member.
#[derive(Clone)]
pub struct Member(Arc<Handle>);

struct Handle {
    parts: Arc<Parts>,
    stopped: OnceCell<()>,
    /// Set before [`Member::directory_loss`] takes the state.
    has_lost_directory: AtomicBool,
    /// See [`MemberStats::last_backup_ms`].
    last_backup_ms: AtomicU64,
    backup_interval: OnceLock<Duration>,
}

impl Member {
    /// Opens the data directory, starts Raft and serves the other members on `listener`. Returns when the
    /// state is recovered from the last snapshot; there may be no leader yet. On its first start, the cluster
    /// forms in the background, and [`Member::failed`] reports if that goes wrong.
    ///
    /// # Errors
    /// The configuration, the data directory, the store or the member's identity cannot be used.
    pub fn start(
        config: MemberConfig,
        env: Env,
        listener: Box<dyn Listener>,
    ) -> BoxFuture<'static, Result<Member, StartError>> {
        // The compiler generates the code of an async method in every crate that awaits it. Behind `dyn` the
        // code of Raft is generated here only, and not once more for each program and each test.
        Box::pin(async {
            let parts = start::start(config, env, listener).await?;
            Ok(Member(Arc::new(Handle {
                parts,
                stopped: OnceCell::new(),
                has_lost_directory: AtomicBool::new(false),
                last_backup_ms: AtomicU64::new(0),
                backup_interval: OnceLock::new(),
            })))
        })
    }

    /// Returns the member and the cluster to which a data directory belongs, if it has joined one.
    ///
    /// # Errors
    /// The directory cannot be read, or is damaged.
    pub fn joined_as(env: &Env, data_dir: &Path) -> Result<Option<(MemberId, ClusterId)>, StartError> {
        let identity = peer::stored_identity(env, data_dir)?;
        Ok(identity.and_then(|identity| Some((identity.member, identity.cluster?))))
    }

    /// Returns the member that founds a new cluster with this data directory, after `kenger recover`.
    ///
    /// # Errors
    /// The directory cannot be read, or `kenger recover` was interrupted.
    pub fn recovered_as(env: &Env, data_dir: &Path) -> Result<Option<MemberId>, StartError> {
        let disk = &*env.disk_io().disk;
        match Seed::find(disk, data_dir)? {
            Some(seed @ Seed::Recovered) => Ok(Some(seed.read(disk, data_dir)?.member())),
            Some(Seed::Restored) | None => Ok(None),
        }
    }

    fn parts(&self) -> &Parts {
        &self.0.parts
    }

    pub fn read_pool(&self) -> &ReadPool {
        &self.parts().read_pool
    }

    /// Returns this member's wall clock.
    pub fn wall_clock(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.parts().leader.env.unix_ms())
    }

    /// Returns the median of the members' wall clocks, by which credentials expire. A member that has just started
    /// knows only its own clock: see [`Member::learn_cluster_time`].
    pub fn cluster_time(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.parts().reporter.clock.unix_ms())
    }

    /// Returns the time at which a token's lifetime begins. It precedes [`Member::cluster_time`] while the known clocks
    /// disagree, and the one that would decide is missing.
    pub fn earliest_cluster_time(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.parts().reporter.clock.earliest_unix_ms())
    }

    /// After a start, waits up to two seconds for the other members' clocks. Returns false if all of them are still unknown.
    pub fn learn_cluster_time(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.parts().reporter.clock.learn())
    }

    /// Returns by how many milliseconds each member's clock is ahead of [`Member::cluster_time`].
    pub fn clock_skews_ms(&self) -> BTreeMap<MemberId, i64> {
        self.parts().reporter.clock.skews_ms()
    }

    /// Returns random bits for secrets. Outside simulations, they come from a cryptographic generator.
    pub fn random_u128(&self) -> u128 {
        self.parts().leader.env.random_u128()
    }

    /// Returns this member's id.
    pub fn id(&self) -> MemberId {
        self.parts().config.id
    }

    /// Returns the cluster's id, or `None` before the cluster was started for the first time.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.parts().replica.local.identity.cluster()
    }

    /// Returns the state that this member has applied. It is linearizable only after a
    /// [`Member::read_barrier`].
    pub fn state(&self) -> Arc<State> {
        self.parts().replica.state.load()
    }

    /// Returns who leads. A restarted member names no leader until it has applied everything again that it
    /// had applied before.
    pub fn leadership(&self) -> Leadership {
        self.parts().leader.observer.leadership()
    }

    /// Notifies when another member leads, or none, and when this member begins or ceases to lead. `lag` is
    /// up to one heartbeat interval old; [`Member::leadership`] has the exact value.
    pub fn leadership_changes(&self) -> watch::Receiver<Leadership> {
        self.parts().changes.subscribe()
    }

    /// Returns true if a leader is known, and this member could replace it: it has applied nearly all committed entries, and
    /// knows the gateways and the CA.
    pub fn is_ready(&self) -> bool {
        let Parts { leader, gateways, authority_keeper, .. } = self.parts();
        self.leadership().leader.is_some()
            && leader.observer.is_caught_up()
            && gateways.can_succeed()
            && authority_keeper.is_ready()
    }

    /// Waits until [`Member::state`] includes every write that any member acknowledged before this call
    /// (Raft's ReadIndex).
    ///
    /// # Errors
    /// There is no leader or no quorum, or this member did not catch up in time.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        if self.parts().stopping().is_cancelled() {
            return Err(ReadError::Stopping);
        }
        self.parts().reader.barrier().await
    }

    /// Carries out a command, on this member or on the leader. Never repeats a command that may have been
    /// applied. Rejects a command that a member of an earlier release could not read.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub fn propose(&self, command: Command, actor: Actor) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        Box::pin(async move {
            self.admit(&command).await?;
            let committed = self.parts().proposer.propose(command, actor).await?;
            self.acknowledge(committed)
        })
    }

    async fn admit(&self, command: &Command) -> Result<(), ProposeError> {
        if self.parts().stopping().is_cancelled() {
            return Err(ProposeError::Stopping);
        }
        self.parts().check_schema(command).await
    }

    /// A write that was synced just before the loss of the directory may have been applied too late for the backup.
    fn acknowledge(&self, committed: Committed) -> Result<Committed, ProposeError> {
        if self.0.has_lost_directory.load(Ordering::SeqCst) {
            return Err(ProposeError::Unknown("the member has lost its data directory".to_owned()));
        }
        Ok(committed)
    }

    /// Makes sure that a namespace with automatic rollouts gives new versions no requests. `first` is a version that is about to
    /// register. Writes nothing if that is so already.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn hold_new_versions(
        &self,
        ns: &NamespaceName,
        first: Option<ServiceVersion>,
    ) -> Result<(), ProposeError> {
        let state = self.state();
        let Some(hold) = state.namespace(ns).and_then(|namespace| hold_command(&state, namespace, first))
        else {
            return Ok(());
        };
        match self.propose(hold, Actor::Leader).await {
            // The namespace was deleted meanwhile.
            Ok(_) | Err(ProposeError::Rejected(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Adds something that has already happened outside of the replicated state to the audit log. It never fails and
    /// waits at most a second, so the operation needs no quorum: without one, the event goes to this member's log.
    pub fn record_event(&self, event: AuditEvent, retention: Retention, actor: Actor) -> BoxFuture<'_, ()> {
        Box::pin(self.parts().record_event(event, retention, actor))
    }

    /// Records heartbeats of nodes. Answers in the order of `nodes`, after the leader has recorded them.
    ///
    /// # Errors
    /// There is no leader with a quorum, or too many heartbeats wait. None of them was recorded.
    pub async fn heartbeat(&self, nodes: Vec<NodeAddress>) -> Result<Vec<HeartbeatOutcome>, ReadError> {
        if self.parts().stopping().is_cancelled() {
            return Err(ReadError::Stopping);
        }
        self.parts().keeper.heartbeat(nodes).await
    }

    /// Returns when the leader last received a heartbeat of each node, in milliseconds since 1970. Nodes
    /// without a heartbeat since this leader was elected are absent. Nodes outside the filter may be present.
    ///
    /// # Errors
    /// No leader answered.
    pub async fn last_heard(&self, filter: &FeedFilter) -> Result<Arc<HashMap<NodeId, u64>>, ReadError> {
        let Parts { leader, keeper, reader, .. } = self.parts();
        match leader.leader()? {
            Leader::This => keeper.last_heard(filter).map(Arc::new),
            Leader::Other(_) => reader.last_heard(filter.selected().cloned().collect()).await,
        }
    }

    /// Returns how long ago the leader heard from these nodes, and omits unknown ones.
    ///
    /// # Errors
    /// No leader responded.
    pub fn node_ages(&self, ids: Vec<NodeId>) -> BoxFuture<'_, Result<Vec<NodeAges>, ReadError>> {
        Box::pin(async move {
            let Parts { leader: call, keeper, .. } = self.parts();
            let Leader::Other(leader) = call.leader()? else { return keeper.ages(&ids) };
            let extract = |response| match response {
                Response::NodeAges(ages) => Ok(ages),
                other => Err(other),
            };

            let limit = call.timing.election_timeout_max;
            call.ask(&leader, Purpose::Lease, &Request::NodeAges(ids), limit, extract).await
        })
    }

    /// Returns the time to live of a node that has not registered one.
    pub fn default_ttl(&self) -> Duration {
        self.parts().config.lease.ttl
    }

    /// Returns true if `node` can be online although its last heartbeat was at `heard_at_ms`, in milliseconds
    /// since 1970.
    pub fn is_recent(&self, node: &NodeRecord, heard_at_ms: u64) -> bool {
        let own = node.ttl_seconds.map(|ttl| Duration::from_secs(ttl.get().into()));
        let age = Duration::from_millis(self.parts().leader.env.unix_ms().saturating_sub(heard_at_ms));
        age <= own.unwrap_or(self.parts().config.lease.ttl)
    }

    /// Waits in a new cluster until its first revision is decided, for at most two seconds. A subscription
    /// that begins earlier ends with the first write.
    pub async fn wait_for_first_revision(&self) {
        self.parts().first_write.wait().await;
    }

    /// Returns true if every member runs a release that understands `schema`. In a new cluster, first waits for
    /// [`Schema::FLOOR`], for at most two seconds.
    pub async fn supports(&self, schema: Schema) -> bool {
        self.parts().first_write.wait().await;
        self.state().schema() >= schema
    }

    /// Subscribes to the change feed of this member. `after` is the last revision that the subscriber has;
    /// without it, the subscription begins with a snapshot. See [`Subscription`].
    ///
    /// It also begins with a snapshot if `after` is beyond the revision of [`Member::state`], because such a
    /// revision may be of another history. As it may also be this member that is behind, make a
    /// [`Member::read_barrier`] before a subscriber resumes, except for a stale read.
    pub fn subscribe(&self, after: Option<Revision>, filter: FeedFilter) -> Subscription {
        self.parts().hub.subscribe(after, filter)
    }

    /// Notifies after each change of `api_tokens`, or of a resource that is not public, such as a token.
    pub fn access_changes(&self) -> watch::Receiver<()> {
        self.parts().hub.access_changes()
    }

    /// Takes the next step of a change of the membership, on this member or on the leader. Call it until the step is
    /// [`Done`](kenger_types::cluster::MemberStep::Done). An interrupted change continues with the next call.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn change_members(&self, change: MemberChange) -> Result<MemberProgress, MembershipError> {
        self.change_members_as(Actor::Leader, change).await
    }

    /// As [`Member::change_members`], with the actor that the audit log names instead of the cluster itself.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub fn change_members_as(
        &self,
        actor: Actor,
        change: MemberChange,
    ) -> BoxFuture<'_, Result<MemberProgress, MembershipError>> {
        Box::pin(self.0.parts.change_members_on_leader(change, actor))
    }

    /// Asks for this member's promotion if it is being readmitted after the loss of its data directory. The leader
    /// that began the readmission may fail before it has finished. Returns when there is nothing left to do.
    pub async fn complete_readmission(&self) {
        const RETRY_INTERVAL: Duration = Duration::from_secs(1);

        while self.cluster_id().is_none() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        if !self.parts().replica.founding.is_claimed().await {
            return;
        }

        let promote = || self.change_members(MemberChange::Promote(self.id()));
        while !promote().await.is_ok_and(|progress| progress.step == MemberStep::Done) {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns what the operator has to do, if this member cannot take part in the cluster before that.
    pub fn waits_for_operator(&self) -> Option<String> {
        self.parts().obstacles.instructions()
    }

    /// Returns the status of the cluster. Asks the other members for theirs.
    pub async fn cluster_status(&self) -> ClusterStatus {
        let mut status = self.diagnose().await.status;
        self.parts().reporter.add_clock_warnings(&mut status.members);
        status
    }

    /// Returns the status and the problems that it shows, except for [`Member::clock_problems`]. Writes nothing.
    pub fn diagnose(&self) -> BoxFuture<'_, Diagnosis> {
        Box::pin(self.parts().reporter.diagnose(self.awaiting_snapshot()))
    }

    /// As [`Member::diagnose`], but reports an outage unless a write that changes nothing is committed.
    pub fn diagnose_by_commit(&self) -> BoxFuture<'_, Diagnosis> {
        Box::pin(self.parts().reporter.diagnose_by_commit(self.awaiting_snapshot()))
    }

    async fn awaiting_snapshot(&self) -> Members {
        let mut reports = self.own_reports(self.parts().reporter.report_timeout()).await;
        let is_about_snapshot = |problem: &Problem| {
            [code::receiving_snapshot, code::snapshot_not_stored].contains(&problem.reason.code())
        };
        reports.retain(|report| report.extension.problems.iter().any(is_about_snapshot));
        reports.iter().map(|report| report.id).collect()
    }

    /// Returns a problem for each member whose clock differs too much from [`Member::cluster_time`].
    pub fn clock_problems(&self) -> Vec<Problem> {
        self.parts().reporter.clock.problems()
    }

    /// Lists a problem that only this member can see, for this time.
    pub fn raise_problem(&self, problem: Problem, lasts: Duration) {
        let now = self.parts().leader.env.now();
        self.parts().problems.raise(problem, now, now + lasts);
    }

    /// Asks all members for what only they know. Those that take longer than `timeout` report nothing.
    pub fn own_reports(&self, timeout: Duration) -> BoxFuture<'_, Vec<OwnReport>> {
        Box::pin(async move {
            let parts = self.parts();
            let problems = parts.own_problems();
            parts.tls_reporter.collect(&parts.leader, self.id(), &problems, timeout).await
        })
    }

    /// Returns the API addresses of all members, as far as this one knows them.
    pub fn members(&self) -> Vec<MemberAddress> {
        self.parts().leader.observer.members()
    }

    /// Returns true if the cluster has other members, as far as this one knows.
    pub fn has_peers(&self) -> bool {
        !self.parts().leader.observer.others().is_empty()
    }

    /// Returns counts for metrics. Cheap.
    pub fn stats(&self) -> MemberStats {
        MemberStats {
            last_backup_ms: self.0.last_backup_ms.load(Ordering::Relaxed),
            backup_interval: self.0.backup_interval.get().copied(),
            ..self.parts().stats()
        }
    }

    /// Transfers leadership if this member leads, finishes the requests under way, and closes the store.
    /// Every caller waits until that is done.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.stopped.get_or_init(|| self.parts().shutdown()).await;
        })
    }

    /// Waits until the member cannot continue, for instance after a failed sync. The process has to end then.
    pub async fn failed(&self) -> FatalError {
        self.parts().fatal.wait().await
    }
}

impl Drop for Handle {
    /// Ends the background tasks of a member that was not shut down.
    fn drop(&mut self) {
        self.parts.stop.cancel();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let raft = self.parts.replica.raft.clone();
            runtime.spawn(async move { raft.shutdown().await });
        }
    }
}
