//! Gives the newest waiting version its turn in each namespace with automatic rollouts: a rollout if the stable version has nodes,
//! and else the stable version's place.
//!
//! Each command that changes the split names the revision of the namespace, so a concurrent command of an operator wins.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kenger_judge::DEAD_SECONDS;
use kenger_state::{
    Command, NamespaceKey, NamespaceRecord, Proposal, Rejection, ResourceWrite, RolloutAction, SeenRollout,
    State,
};
use kenger_types::api::RolloutRequest;
use kenger_types::gateway::{Gateway, GatewayStatus, WithDiagnostics};
use kenger_types::policy::Policy;
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::AUTO_ROLLOUT_AUTHOR;
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{
    Invalid, NamespaceId, NamespaceName, NodeStatus, Revision, ServiceVersion, Share, Shares,
};
use thiserror::Error;
use tokio::sync::watch::Receiver;
use tokio_util::sync::CancellationToken;

use super::hold::hold_command;
use super::plan::{RolloutPlan, is_traffic_known};
use super::queue::VersionQueue;
use crate::callers::CallerKeeper;
use crate::error::{ProposeError, ReadError};
use crate::gateways::GatewayKeeper;
use crate::leader::{LeadTerm, Proposer};
use crate::raft::StateHandle;

const INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged obstacle is logged again after this many intervals.
const LOG_INTERVALS: u32 = 300;

/// Why a new version is still held.
#[derive(Debug, Error)]
enum Obstacle {
    #[error("the split has several shares; give one version all requests with `kengerctl split set`")]
    ManualSplit,
    #[error("the stable version has no online node; waiting {DEAD_SECONDS}s for it to restart")]
    Restart,
    #[error("the stable version sends no heartbeats, but gateway {0} still uses it")]
    StillUsed(String),
    #[error("waiting for a report of gateway {0}")]
    Unreported(String),
    #[error("waiting for the gateways to report to this leader")]
    UnknownTraffic,
    #[error("no new version passes its health checks")]
    Unhealthy,
    #[error("{0}")]
    NoEvidence(Reason),
    #[error("{0}")]
    Unplanned(Reason),
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// What the leader has observed in a namespace. A new leader starts afresh, and so gives every version time to return.
#[derive(Debug, Default)]
struct Observed {
    /// Consecutive intervals in which no version with a share had an online node.
    vacant: u32,
    /// The versions with a share during those intervals.
    serving: Vec<ServiceVersion>,
    /// The last obstacle, and the intervals since it first appeared.
    obstacle: Option<(String, u32)>,
}

/// The namespaces with automatic rollouts, as of one version of the policies.
#[derive(Debug, Default)]
struct Namespaces {
    policies: Option<u64>,
    observed: BTreeMap<NamespaceId, Observed>,
}

impl Namespaces {
    fn follow(&mut self, state: &State) {
        let version = Some(state.resource_version::<Policy>());
        if std::mem::replace(&mut self.policies, version) == version {
            return;
        }

        let policies = state.resources::<Policy>().filter(|policy| policy.value.rollout.is_auto());
        let ids = policies.filter_map(|policy| Some(state.namespace(policy.record.owner()?)?.id));
        self.observed = ids.map(|id| (id, self.observed.remove(&id).unwrap_or_default())).collect();
    }
}

pub(crate) struct RolloutStarter {
    pub(crate) callers: Arc<CallerKeeper>,
    pub(crate) gateways: Arc<GatewayKeeper>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) state: StateHandle,
}

impl RolloutStarter {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, lead: Receiver<Option<LeadTerm>>, stop: CancellationToken) {
        let mut known_term = None;
        let mut namespaces = Namespaces::default();
        while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            let term = *lead.borrow();
            if std::mem::replace(&mut known_term, term) != term {
                namespaces = Namespaces::default();
            }
            let Some(term) = term else { continue };

            namespaces.follow(&self.state.load());
            for (id, observed) in &mut namespaces.observed {
                let state = self.state.load();
                let Some(namespace) = state.namespace_by_id(*id) else { continue };
                let turn = Turn { starter: &self, term, state: &state, namespace };
                let result = turn.take(observed).await;
                observed.log(&namespace.name, result);
            }
        }
    }
}

impl Observed {
    fn count_vacancy(&mut self, state: &State, namespace: &NamespaceRecord) {
        let serving: Vec<_> = match namespace.active_rollout() {
            Some(rollout) => vec![rollout.from.clone(), rollout.to.clone()],
            None => {
                let shares = namespace.split.iter().flat_map(|split| split.shares.iter());
                shares.filter(|(_, share)| *share > Share::NONE).map(|(version, _)| version.clone()).collect()
            }
        };
        let online = state.version_weights(namespace.id);

        if serving.iter().any(|version| !self.serving.contains(version)) {
            self.vacant = 0;
        }
        let is_vacant = serving.iter().all(|version| !online.contains_key(version));
        self.vacant = if is_vacant { self.vacant.saturating_add(1) } else { 0 };
        self.serving = serving;
    }

    fn log(&mut self, ns: &NamespaceName, result: Result<(), Obstacle>) {
        let before = self.obstacle.take();
        let Err(obstacle) = result else { return };

        let reason = obstacle.to_string();
        let age = before.filter(|(last, _)| *last == reason).map_or(0, |(_, age)| age.wrapping_add(1));
        if age.is_multiple_of(LOG_INTERVALS) {
            tracing::warn!(namespace = %ns, reason, "a new version is on standby, and its rollout cannot start yet");
        }
        self.obstacle = Some((reason, age));
    }
}

/// One look at a namespace.
struct Turn<'a> {
    starter: &'a RolloutStarter,
    term: LeadTerm,
    state: &'a State,
    namespace: &'a NamespaceRecord,
}

impl Turn<'_> {
    async fn take(&self, observed: &mut Observed) -> Result<(), Obstacle> {
        if let Some(hold) = hold_command(self.state, self.namespace, None) {
            return self.propose(hold).await;
        }
        // No version is stable yet, and those that have nodes are held by name.
        if self.namespace.admits_new_versions() {
            return Ok(());
        }

        observed.count_vacancy(self.state, self.namespace);
        let candidates = self.update_queue().await?.candidates(self.state, self.namespace);
        let Some(newest) = candidates.first() else { return Ok(()) };

        let is_gone = observed.vacant >= DEAD_SECONDS;
        match (self.namespace.active_rollout(), observed.serving.as_slice()) {
            (Some(rollout), serving) if is_gone && is_unattended(rollout) => {
                self.successor(serving, &candidates).await?;
                self.abort(rollout, reason::superseded()).await
            }
            (Some(rollout), _) if self.may_overtake(rollout) => {
                self.successor(&[], &candidates[..1]).await?;
                self.abort(rollout, reason::overtaken(newest.label())).await
            }
            (Some(_), _) => Ok(()),
            (None, [stable]) if observed.vacant == 0 => self.start(stable, newest).await,
            (None, serving @ [stable]) if is_gone => {
                self.replace(stable, self.successor(serving, &candidates).await?).await
            }
            (None, [_]) => Err(Obstacle::Restart),
            (None, _) => Err(Obstacle::ManualSplit),
        }
    }

    async fn update_queue(&self) -> Result<VersionQueue, Obstacle> {
        let name = self.namespace.name.as_str();
        let stored = self.state.resource::<VersionQueue>(name).map(|queue| queue.value).unwrap_or_default();
        let mut queue = stored.clone();
        queue.update(self.state, self.namespace);

        if queue != stored {
            self.propose(Command::write_resources([ResourceWrite::put(name, &queue)?])).await?;
        }
        Ok(queue)
    }

    async fn start(&self, from: &ServiceVersion, to: &ServiceVersion) -> Result<(), Obstacle> {
        let ns = &self.namespace.name;
        let mut request = RolloutRequest::new(ns.clone(), to.clone());
        request.from = Some(from.clone());
        request.if_revision = Some(self.namespace.mod_revision);

        let plan = RolloutPlan::new(self.state, request).map_err(Obstacle::Unplanned)?;
        let gateways = if plan.needs_gateways() { self.gateways().await? } else { Vec::new() };
        if !is_traffic_known(&gateways, ns) {
            return Err(Obstacle::UnknownTraffic);
        }

        let callers = self.starter.callers.of(&plan.namespaces()).await;
        self.propose(
            plan.into_command(&gateways, &callers, AUTO_ROLLOUT_AUTHOR).map_err(Obstacle::NoEvidence)?,
        )
        .await?;
        tracing::info!(namespace = %ns, from = from.label(), to = to.label(), "a rollout has started automatically");
        Ok(())
    }

    /// Returns whether a newer version need not wait for a rollout: the judge holds it, and the stable version can take its share back.
    fn may_overtake(&self, rollout: &Rollout) -> bool {
        rollout.state == RolloutState::Blocked
            && is_unattended(rollout)
            && self
                .state
                .version_weights(self.namespace.id)
                .get(&rollout.from)
                .is_some_and(|weight| *weight > 0)
    }

    /// Ends a rollout, so that a third version can have its turn.
    async fn abort(&self, rollout: &Rollout, reason: Reason) -> Result<(), Obstacle> {
        self.propose(Command::SteerRollout {
            key: NamespaceKey::Id(self.namespace.id),
            seen: Some(SeenRollout { id: rollout.id, step: rollout.step, state: rollout.state }),
            action: RolloutAction::Abort,
            reason: reason.into(),
            evidence: Vec::new(),
        })
        .await
    }

    async fn replace(&self, stable: &ServiceVersion, successor: &ServiceVersion) -> Result<(), Obstacle> {
        self.propose(Command::SetSplit {
            key: NamespaceKey::Id(self.namespace.id),
            shares: Shares::between(successor.clone(), Share::ALL, stable.clone()),
            sticky: None,
            rules: None,
            if_revision: Some(self.namespace.mod_revision),
        })
        .await?;
        tracing::info!(
            namespace = %self.namespace.name, from = stable.label(), to = successor.label(),
            "the stable version has no node left, and a new one has taken its place"
        );
        Ok(())
    }

    /// Returns the newest candidate that no gateway finds unhealthy, if all of them confirm that these versions are gone.
    async fn successor<'v>(
        &self,
        gone: &[ServiceVersion],
        candidates: &'v [ServiceVersion],
    ) -> Result<&'v ServiceVersion, Obstacle> {
        let Self { state, namespace, .. } = self;
        let mut gateways = self.gateways().await?;
        gateways
            .retain(|it| it.status != GatewayStatus::Unable && it.namespaces.contains_key(&namespace.name));

        let nodes = || state.nodes_of(namespace.id).chain(state.expired_nodes_of(namespace.id));
        let changed_at = nodes().map(|node| node.mod_revision).max().unwrap_or(Revision(0));
        for gateway in &gateways {
            let is_current = gateway.version.is_some() && gateway.revision >= changed_at;
            if gateway.status != GatewayStatus::Reporting || !is_current {
                return Err(Obstacle::Unreported(gateway.name.to_string()));
            }

            let mut silent = nodes().filter(|node| gone.contains(&node.version()));
            if silent.any(|node| gateway.nodes.iter().any(|used| used.id == node.id)) {
                return Err(Obstacle::StillUsed(gateway.name.to_string()));
            }
        }

        let uses = || gateways.iter().flat_map(|gateway| &gateway.nodes);
        let healthy: Vec<_> = nodes()
            .filter(|node| node.status == NodeStatus::Online)
            .filter(|node| !uses().any(|used| used.id == node.id && used.problem.is_some()))
            .map(|node| node.version())
            .collect();
        candidates.iter().find(|version| healthy.contains(version)).ok_or(Obstacle::Unhealthy)
    }

    async fn gateways(&self) -> Result<Vec<WithDiagnostics<Gateway>>, ReadError> {
        self.starter.gateways.refresh().await?;
        self.starter.gateways.list().await
    }

    /// Tries the command on a copy first, so that one which is rejected every second does not fill the log.
    async fn propose(&self, command: Command) -> Result<(), Obstacle> {
        self.state.clone().apply(&Proposal::new(0, command.clone())).result?;
        self.starter.proposer.propose_here(command, Some(self.term)).await?;
        Ok(())
    }
}

/// Returns false if an operator has taken control of the rollout, or if it concerns other services too.
fn is_unattended(rollout: &Rollout) -> bool {
    rollout.state != RolloutState::Paused && !rollout.settings.manual && rollout.with.is_empty()
}
