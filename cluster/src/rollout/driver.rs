//! Watches all active rollouts, and proposes the decisions about them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kenger_judge::{Assessment, Decision, Finding, Observation, OnlineNode, Watch, decide};
use kenger_mutant::{self as mutant, Mutant};
use kenger_state::{
    Command, NamespaceKey, NamespaceRecord, RolloutAction, RolloutReason, SeenRollout, State,
};
use kenger_types::api::{RolloutDetails, RolloutNow};
use kenger_types::policy::Policy;
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::Evidence;
use kenger_types::{Extended, NamespaceId, NamespaceName, NodeStatus, Share};
use tokio::sync::watch::Receiver;
use tokio_util::sync::CancellationToken;

use super::advice::Advice;
use super::crashes::RecentCrashes;
use super::query_runner::QueryRunner;
use super::start_timeout;
use super::veto::QueryVeto;
use crate::callers::CallerKeeper;
use crate::gateways::GatewayKeeper;
use crate::leader::{LeadTerm, Proposer};
use crate::raft::StateHandle;
use crate::trust::Authorities;

/// Interval between two looks at the figures.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct RolloutDriver {
    pub(crate) authorities: Arc<Authorities>,
    pub(crate) callers: Arc<CallerKeeper>,
    pub(crate) gateways: Arc<GatewayKeeper>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) queries: Arc<QueryRunner>,
    pub(crate) state: StateHandle,
}

/// The assessments of the services that change together.
#[derive(Default)]
struct Release<'a> {
    findings: Vec<(&'a NamespaceName, Finding)>,
    evidence: Vec<(NamespaceId, Evidence)>,
    verdicts: Vec<Reason>,
}

impl RolloutDriver {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, lead: Receiver<Option<LeadTerm>>, stop: CancellationToken) {
        let mut known_term = None;
        let mut watches = BTreeMap::new();
        while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            let term = *lead.borrow();
            // Another leader may have seen other reports meanwhile.
            if std::mem::replace(&mut known_term, term) != term {
                watches.clear();
            }
            self.callers.forget_ended_rollouts();
            let Some(term) = term else { continue };
            self.look(term, &mut watches).await;
        }
    }

    /// Looks at all active rollouts once.
    async fn look(&self, term: LeadTerm, watches: &mut BTreeMap<NamespaceId, (Watch, QueryVeto)>) {
        let state = self.state.load();
        let active: Vec<_> = state.namespaces().filter(|it| it.active_rollout().is_some()).cloned().collect();
        watches.retain(|id, _| active.iter().any(|namespace| namespace.id == *id));
        let mut figures = BTreeMap::new();
        if !active.is_empty() {
            let mut releases = BTreeMap::new();
            let mut reports =
                self.gateways.step_reports(active.iter().map(|namespace| &namespace.name)).await;
            for namespace in &active {
                let Some(rollout) = namespace.active_rollout() else { continue };
                let (watch, veto) = watches.entry(namespace.id).or_default();
                let canary = nodes(&state, namespace, rollout.to.as_str());
                let stable = nodes(&state, namespace, rollout.from.as_str());
                let has_way_back = !stable.is_empty();
                let mut reports = reports.remove(&namespace.name).unwrap_or_default();
                self.callers.look(namespace, rollout, &canary, &mut reports);
                let has_unreported_calls = reports.has_unreported_calls;
                let policy = state
                    .resource::<Policy>(namespace.name.as_str())
                    .map(|policy| policy.value)
                    .unwrap_or_default();
                let advice = Advice::new(
                    &namespace.name,
                    rollout,
                    &namespace.rollout_options.checks,
                    &policy,
                    &reports,
                );
                let settings =
                    self.authorities.vault(&state).app_settings(&namespace.name).unwrap_or_default();
                let crashes = RecentCrashes::of(&state, &namespace.name);
                let start_seconds =
                    |version| start_timeout::seconds(&settings, &crashes, version, rollout.started_at);
                let mut assessment = watch.look(Observation {
                    name: &namespace.name,
                    rollout,
                    options: &namespace.rollout_options,
                    is_sticky: namespace.split.as_ref().is_some_and(|split| split.sticky.is_some()),
                    is_auto: policy.rollout.is_auto(),
                    reports,
                    canary,
                    stable,
                    health_paths: state
                        .nodes_of(namespace.id)
                        .map(|node| node.health_path.as_ref().unwrap_or(&namespace.health_path))
                        .collect(),
                    canary_start_seconds: start_seconds(&rollout.to),
                    stable_start_seconds: start_seconds(&rollout.from),
                });
                veto.look(&self.queries, namespace, has_way_back, has_unreported_calls, &mut assessment);

                let Assessment { now, finding, verdict, changed_paths, diverted, seconds_left } = assessment;
                self.divert(term, namespace, diverted).await;
                let (_, release) =
                    releases.entry(rollout.id).or_insert_with(|| (namespace, Release::default()));
                let finding = match finding {
                    Finding::Fails(failure) => Finding::Fails(with_direct_calls(failure, &now)),
                    other => other,
                };
                release.findings.push((&namespace.name, finding));
                release.evidence.push((namespace.id, now.evidence));
                let result = advice.conclude(with_direct_calls(verdict.clone(), &now), &now.evidence);
                release.verdicts.push(match rollout.with.is_empty() {
                    true => result,
                    false => reason::in_namespace(&namespace.name, result),
                });

                let mut extension = RolloutDetails::new(namespace.rollout_options.clone(), None);
                extension.set_verdict(verdict);
                extension.changed_paths = changed_paths;
                extension.seconds_left = seconds_left;
                extension.suggestion = advice.suggestion;
                figures.insert(namespace.name.clone(), Extended { inner: now, extension });
            }
            self.callers.share(active.iter().map(|namespace| namespace.name.clone()).collect());
            for (namespace, release) in releases.into_values() {
                self.decide(term, namespace, release).await;
            }
        }
        self.gateways.set_rollouts(figures);
    }

    async fn divert(&self, term: LeadTerm, namespace: &NamespaceRecord, paths: BTreeSet<String>) {
        if paths != namespace.rollout_options.diverted
            && let Some(rollout) = namespace.active_rollout()
            && let command = (Command::DivertPaths { ns_id: namespace.id, rollout: rollout.id, paths })
            && let Err(error) = self.proposer.propose_here(command, Some(term)).await
        {
            tracing::warn!(namespace = %namespace.name, %error, "cannot record the paths that hold the rollout");
        }
    }

    /// Proposes what follows from the findings about a release, to which the namespace belongs.
    async fn decide(&self, term: LeadTerm, namespace: &NamespaceRecord, release: Release<'_>) {
        let Release { findings, evidence, verdicts } = release;
        let Some(rollout) = namespace.active_rollout() else { return };
        let (action, reason) = match decide(rollout, &findings) {
            None => return,
            Some(Decision::Advance { rest }) => {
                let last_verdicts =
                    verdicts.into_iter().reduce(reason::also).filter(|_| rollout.is_last_step());
                (RolloutAction::Advance { rest }, last_verdicts)
            }
            Some(Decision::Widen) => {
                (RolloutAction::AdvanceToLast { rest: Share::NONE }, Some(reason::full_load()))
            }
            Some(Decision::Block(reason)) => (RolloutAction::Block, Some(reason)),
            Some(Decision::Unblock) => (RolloutAction::Run, None),
            Some(Decision::RollBack(reason)) => (RolloutAction::RollBack, Some(reason)),
        };
        let reason = reason.map(RolloutReason::from).unwrap_or_default();

        let command = Command::SteerRollout {
            key: NamespaceKey::Id(namespace.id),
            seen: Some(SeenRollout { id: rollout.id, step: rollout.step, state: rollout.state }),
            action,
            reason: reason.clone(),
            evidence,
        };
        if mutant::is(Mutant::RepeatDecisions) {
            let _ = self.proposer.propose_here(command.clone(), Some(term)).await;
        }
        let (name, to) = (&namespace.name, &rollout.to);
        match self.proposer.propose_here(command, Some(term)).await {
            Ok(_) => {
                tracing::info!(namespace = %name, version = %to, ?action, reason = reason.text(), "the rollout has changed");
            }
            Err(error) => {
                tracing::warn!(namespace = %name, version = %to, ?action, %error, "the rollout could not be changed yet");
            }
        }
    }
}

/// The stored evidence of a rollout does not say who has reported it, so its last reason does.
fn with_direct_calls(verdict: Reason, now: &RolloutNow) -> Reason {
    if now.direct_calls > 0 { reason::with_direct_calls(verdict, now.direct_calls) } else { verdict }
}

/// Returns the online nodes of a version.
fn nodes(state: &State, namespace: &NamespaceRecord, version: &str) -> Vec<OnlineNode> {
    let mut found = Vec::new();
    for node in state.nodes_of(namespace.id) {
        if node.status == NodeStatus::Online && node.metadata.version().unwrap_or_default() == version {
            let address = format!("{}:{}", node.host, node.port);
            found.push(OnlineNode { id: node.id, address, weight: node.weight().get().into() });
        }
    }
    found
}
