//! Starts a cluster for the first time, and holds back members with an empty data directory in a running
//! cluster.
//!
//! The member with the lowest id probes the others until all of them have answered that they belong to no
//! cluster and have the same member list. Then it chooses the cluster id, stores it, and initializes Raft,
//! once. It may stop at any point: the cluster id is stored before Raft is initialized, and the next start
//! uses it.
//!
//! After `kenger restore` and `kenger recover`, the new cluster begins with the state that they have put into the data
//! directory ([`Seed`]).
//!
//! If another member already belongs to a cluster, a member with an empty directory starts no second cluster.
//! It waits until the operator replaces the lost directory by the new one
//! ([`Membership::replace`](super::changes::Membership::replace)).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kenger_types::log::THROTTLED;
use kenger_types::{ClusterId, MemberId};
use openraft::async_runtime::WatchReceiver;
use tokio_util::sync::CancellationToken;

use super::founding::FoundingGuard;
use super::obstacle::{Obstacle, Obstacles};
use super::probe::probe;
use crate::backup::Seed;
use crate::config::{Founding, StaticMember, format_members};
use crate::env::Env;
use crate::error::StartError;
use crate::fatal::FirstFatalError;
use crate::peer::{LocalIdentity, PeerAddress, Peers, ProbeAnswer, Purpose};
use crate::raft::{self, Raft};
use crate::raft_types::{MemberNode, TypeConfig};
use crate::storage::Snapshots;
use crate::trust::Authorities;

/// Pause between two rounds of probes.
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// The same while this member waits to join a running cluster.
const WAITING_PROBE_PAUSE: Duration = Duration::from_secs(2);

/// A member that finds a running cluster reports a lost data directory only after this many rounds. At the
/// first start of a cluster, the others may be initialized a moment before this member joins.
const JOIN_ROUNDS: u32 = 2;

/// Rounds of probes between two log lines that name the missing members.
const ROUNDS_PER_REPORT: u32 = 25;

pub(crate) struct Bootstrap {
    pub(crate) env: Env,
    pub(crate) identity: Arc<LocalIdentity>,
    /// The static list, by id.
    pub(crate) members: Vec<StaticMember>,
    /// This member waits to be added to a running cluster.
    pub(crate) joins: bool,
    pub(crate) founding: Founding,
    pub(crate) guard: Arc<FoundingGuard>,
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    pub(crate) seed: Option<Seed>,
    pub(crate) snapshots: Snapshots,
    pub(crate) authorities: Arc<Authorities>,
    pub(crate) obstacles: Arc<Obstacles>,
    pub(crate) stop: CancellationToken,
}

/// The result of one round of probes.
enum Round {
    /// All others have answered, and none belongs to a cluster.
    Complete(BTreeMap<MemberId, ProbeAnswer>),
    /// Some have not answered, for these reasons.
    Missing(Vec<String>),
    /// The cluster runs already. A member that it does not list has had no part in its first start.
    Running { lists_this_member: bool },
    /// This member waits for others: to be added, or for the start of the cluster.
    Waiting,
}

impl Bootstrap {
    /// Runs, and ends the member if the first start fails.
    pub(crate) async fn report_to(self, fatal: Arc<FirstFatalError>) {
        if let Err(error) = self.run().await {
            fatal.report(&error.to_string());
        }
    }

    /// Starts the cluster if there is none yet and this member has the lowest id. Returns when this member
    /// belongs to a cluster, and waits for the others without a limit.
    ///
    /// # Errors
    /// The members belong to different clusters, or do not hold the same list.
    async fn run(self) -> Result<(), StartError> {
        let (mut round, mut running) = (0, 0);
        while !self.has_begun().await? {
            let mut pause = PROBE_PAUSE;
            let round_of_probes = if self.joins { Round::Waiting } else { self.probe_all().await? };
            match round_of_probes {
                Round::Complete(answers) if self.is_first() => {
                    match self.stop.run_until_cancelled(self.decide_to_found()).await {
                        Some(Ok(())) => {
                            self.initialize(&answers).await?;
                            break;
                        }
                        Some(Err(_)) if self.has_begun().await? => break,
                        Some(Err(obstacle)) => self.obstacles.report(obstacle),
                        None => return Ok(()),
                    }
                }
                Round::Running { lists_this_member } => {
                    running += 1;
                    let is_left_out = running > JOIN_ROUNDS || !lists_this_member;
                    // A member that has adopted the cluster id was recognized, and only waits for the first election.
                    if is_left_out && self.identity.cluster().is_none() {
                        self.obstacles.report(Obstacle::LostDirectory);
                    }
                    pause = WAITING_PROBE_PAUSE;
                }
                Round::Missing(missing) if self.is_first() && round % ROUNDS_PER_REPORT == 0 => {
                    tracing::info!(
                        "the cluster starts when all members are there; missing: {}",
                        missing.join(", ")
                    );
                }
                Round::Complete(_) | Round::Missing(_) | Round::Waiting => {}
            }
            round += 1;
            tokio::select! {
                () = self.stop.cancelled() => return Ok(()),
                () = tokio::time::sleep(pause) => {}
            }
        }
        self.obstacles.clear();
        self.remove_seed().await;
        self.compare_addresses();
        Ok(())
    }

    /// Decides whether this member founds a cluster. After a restore or a recovery the operator has decided.
    async fn decide_to_found(&self) -> Result<(), Obstacle> {
        if self.seed.is_some() {
            return Ok(());
        }
        match &self.founding {
            Founding::Immediately => {}
            Founding::After(delay) => tokio::time::sleep(*delay).await,
            Founding::Never(reason) => return Err(Obstacle::MustNotFound(reason.clone())),
        }
        if self.guard.try_found().await { Ok(()) } else { Err(Obstacle::Claimed) }
    }

    /// Returns whether the cluster of this member has begun.
    async fn has_begun(&self) -> Result<bool, StartError> {
        let begun = match self.seed {
            None => self.raft.is_initialized().await,
            // Raft stores a vote first, and counts as initialized then. The power may fail before it has stored the state.
            Some(_) => {
                let members = |state: &openraft::RaftState<TypeConfig>| {
                    state.membership_state.effective().membership().nodes().count()
                };
                self.raft.with_raft_state(move |state| members(state) > 0).await
            }
        };
        begun.map_err(|error| StartError::Raft(error.to_string()))
    }

    /// Removes the state with which this member has founded the cluster.
    async fn remove_seed(&self) {
        let Some(seed) = self.seed else { return };
        let directory = self.identity.directory().to_owned();
        if let Err(error) = self.env.disk_io().run(move |disk| seed.remove(disk, &directory)).await {
            tracing::warn!("the backup in the data directory could not be removed: {error}");
        }
    }

    /// Warns if the configured addresses differ from those of the cluster.
    fn compare_addresses(&self) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        for StaticMember { id, peer, api } in &self.members {
            let known = metrics.membership_config.membership().get_node(&id.0);
            if let Some(known) = known.filter(|known| known.peer != *peer || known.api != *api) {
                tracing::warn!(
                    "the configuration says that member {id} is at {peer}/{api}, but the cluster uses {}/{}. The cluster \
                     follows a member that responds at its new address; otherwise correct `members` in the configuration",
                    known.peer,
                    known.api
                );
            }
        }
    }

    /// Returns whether this member has the lowest id, and so starts the cluster.
    fn is_first(&self) -> bool {
        self.members.first().map(|member| member.id) == Some(self.identity.member())
    }

    async fn probe_all(&self) -> Result<Round, StartError> {
        let others = || self.members.iter().filter(|member| member.id != self.identity.member());
        let results =
            join_all(others().map(|member| probe(&self.peers, member.id, &member.peer, &self.members))).await;
        let (mut answers, mut missing, mut older) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (member, result) in others().zip(results) {
            match result {
                Ok(answer) if self.seed.is_some() && answer.cluster.is_some() => older.push(member.id),
                Ok(answer) if answer.initialized => {
                    let lists_this_member =
                        answer.members.iter().any(|listed| listed.id == self.identity.member());
                    return Ok(Round::Running { lists_this_member });
                }
                Ok(answer) if self.must_wait_to_join(&answer)? => return Ok(Round::Waiting),
                Ok(answer) => {
                    answers.insert(member.id, answer);
                }
                Err(reason) => missing.push(reason),
            }
        }
        // Only now, because the lists may differ once the cluster runs.
        self.compare_lists(&answers)?;
        if !older.is_empty() {
            self.obstacles.report(Obstacle::OlderData(older));
            return Ok(Round::Waiting);
        }
        Ok(if missing.is_empty() { Round::Complete(answers) } else { Round::Missing(missing) })
    }

    /// Returns whether the answering member belongs to a cluster, and this one to none.
    ///
    /// # Errors
    /// The two members belong to different clusters.
    fn must_wait_to_join(&self, answer: &ProbeAnswer) -> Result<bool, StartError> {
        match (self.identity.cluster(), answer.cluster) {
            (Some(own), Some(other)) if own != other => Err(StartError::Identity(format!(
                "member {} has a data directory of cluster {own}, but the other members belong to cluster {other}; \
                 start it with the right directory",
                self.identity.member()
            ))),
            (own, other) => Ok(own.is_none() && other.is_some()),
        }
    }

    /// Warns if a member has another list.
    ///
    /// # Errors
    /// Instead of the warning, if this member would start the cluster.
    fn compare_lists(&self, answers: &BTreeMap<MemberId, ProbeAnswer>) -> Result<(), StartError> {
        let Some((member, answer)) = answers.iter().find(|(_, answer)| answer.members != self.members) else {
            return Ok(());
        };
        let difference = format!(
            "member {member} was started with another member list; give all members the same one. Member {} has {}; \
             member {member} has {}",
            self.identity.member(),
            format_members(&self.members),
            format_members(&answer.members)
        );
        if self.is_first() {
            return Err(StartError::Identity(difference));
        }
        tracing::warn!(target: THROTTLED, "{difference}");
        Ok(())
    }

    async fn initialize(&self, answers: &BTreeMap<MemberId, ProbeAnswer>) -> Result<(), StartError> {
        let cluster = self.identity.cluster().unwrap_or_else(|| ClusterId(self.env.random_u128()));
        self.identity.adopt(cluster).await?;
        let nodes: BTreeMap<u64, MemberNode> = self
            .members
            .iter()
            .map(|member| {
                // Only this member has no answer, because it does not probe itself.
                let answer = answers.get(&member.id);
                let incarnation = answer.map_or(self.identity.incarnation(), |answer| answer.incarnation);
                (member.id.0, MemberNode { peer: member.peer.clone(), api: member.api.clone(), incarnation })
            })
            .collect();
        let members = nodes.len();
        match self.seed {
            None => {
                // The others then sync the cluster id while this member syncs its first entry and its vote.
                for (id, node) in nodes.iter().filter(|(id, _)| **id != self.identity.member().0) {
                    self.peers.connect_in_background(&PeerAddress::of(*id, node), Purpose::Control);
                }

                self.raft.initialize(nodes).await.map_err(|error| StartError::Raft(error.to_string()))?;
            }
            Some(seed) => self.begin_with(seed, nodes).await?,
        }
        tracing::info!(%cluster, members, "the cluster is started");
        Ok(())
    }

    /// Begins the cluster with the state of another one.
    async fn begin_with(&self, seed: Seed, nodes: BTreeMap<u64, MemberNode>) -> Result<(), StartError> {
        let (directory, disk_io) = (self.identity.directory().to_owned(), self.env.disk_io());
        let disk = Arc::clone(&disk_io.disk);
        let read = disk_io.workers.run(move || seed.read(&*disk, &directory)).await;
        let backup = read.map_err(|error| StartError::Store(error.to_string()))??;
        let replaced = backup.cluster();
        let mut state = backup.into_state();
        state.begin_cluster(replaced, self.env.unix_ms());
        self.authorities.drop_if_locked(&mut state, self.env.unix_ms());
        tracing::info!(%replaced, revision = %state.revision(), "the new cluster replaces another one");
        raft::begin_with(&self.raft, &self.snapshots, state.into(), nodes).await
    }
}
