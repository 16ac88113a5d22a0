//! Combines the two tests with time, health and capacity into a finding about one service. Uses no clock: the leader looks once
//! a second, and the reports have the age of the step.

use std::collections::BTreeSet;

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::api::RolloutNow;
use kenger_types::outcome::Counter;
use kenger_types::reason::{self, Reason, code};
use kenger_types::rollout::RolloutState;
use kenger_types::step_report::{StepReport, VersionHealth};
use kenger_types::{ProcessId, Revision, Share, rollout_plan};

use super::decision::Finding;
use super::pace::{GAP_SECONDS, GRACE_SECONDS, Pace, hold};
use super::promotion;
use super::restarts::Restarts;
use super::withdrawal::Withdrawal;
use crate::compare::analysis::Analysis;
use crate::compare::verdict::reported;
use crate::measure::account::Account;
use crate::measure::calls::CALLERS;
use crate::measure::cohort::INDEPENDENT;
use crate::measure::observation::{Observation, OnlineNode};
use crate::measure::signal::{OVERDUE_BOUND, Signal};
use crate::{Arm, DEAD_SECONDS};

/// A canary that restarts this often is rolled back. An automatic rollout can be short, and no operator restarts its nodes.
const RESTARTS_LIMIT: usize = 3;
const AUTO_RESTARTS_LIMIT: usize = 2;
/// Before the first step, the nodes have this time and the warm-up to become healthy.
const STARTUP_SECONDS: u32 = 120;
/// After this time without a first node, the verdict says where to look.
const REGISTRATION_HINT_SECONDS: u32 = 30;
/// The canary gets no requests if this many are missing by its share.
const UNSERVED_MIN: f64 = 20.0;
/// The codes of gateways' problems that do not say what is wrong with a node.
const VAGUE_PROBLEMS: [&str; 4] =
    [code::not_checked_yet, code::no_heartbeats, code::zero_weight, code::failed_while_silent];

/// The result of one look at a service.
#[derive(Debug)]
pub struct Assessment {
    pub now: RolloutNow,
    /// The state of the evidence in words.
    pub verdict: Reason,
    pub finding: Finding,
    /// The paths that `rollout accept` would accept.
    pub changed_paths: Vec<String>,
    /// The paths because of which the canary's clients should get the stable version.
    pub diverted: BTreeSet<String>,
    pub seconds_left: Option<u32>,
}

/// Follows the rollouts of one service while a member leads.
#[derive(Debug, Default)]
pub struct Watch {
    rollout: Option<Revision>,
    analysis: Analysis,
    /// Consecutive looks without a report of a gateway.
    unreported: u32,
    /// Consecutive looks without the reports that a step needs: those of gateways, or if none has ever reported, those of callers.
    unmeasured: u32,
    /// Looks at which only the stable version could serve, less later ones at which both could, so that a crash loop adds up.
    down: u32,
    /// Looks that are not in `down` because the canary may have been starting, since it could last serve.
    starting: u32,
    /// Looks at which the canary was healthy.
    up: u32,
    /// Those of them at which it had all requests, and these were measured.
    full_load: u32,
    /// Looks at which neither the registry nor a gateway had a node of the stable version, since one of them last had.
    stable_gone: u32,
    has_had_nodes: bool,
    /// Looks before the canary had its first node.
    unregistered: u32,
    /// Looks for which the stable version's last trouble still excuses the canary's.
    shared_trouble: u32,
    restarts: Restarts,
    withdrawal: Withdrawal,
    /// Why no reporting gateway has a healthy node of a version.
    canary_problem: Option<Reason>,
    stable_problem: Option<Reason>,
    /// The last specific problem of the canary's online nodes since one was healthy. It outlasts the nodes.
    last_canary_problem: Option<Reason>,
}

impl Watch {
    /// Must be called once a second.
    pub fn look(&mut self, mut seen: Observation<'_>) -> Assessment {
        if self.rollout != Some(seen.rollout.id) {
            *self = Self { rollout: Some(seen.rollout.id), ..Self::default() };
        }

        let steps = seen.take_steps();
        self.track_health(&seen, &steps);

        let calls = seen.reports.calls.take();
        let cohorts = calls.iter().flat_map(|calls| &calls.cohorts);
        let direct_calls =
            cohorts.map(|it| it.canary.get(Counter::Requests) + it.stable.get(Counter::Requests)).sum();
        let reports = steps.into_iter().chain(calls.map(|calls| (CALLERS, calls)));
        self.analysis.observe(seen.rollout, seen.options, reports);

        let mut changed_paths = BTreeSet::new();
        let (finding, verdict) = self.find(&seen, &mut changed_paths);
        // A manual rollout is never blocked for a gap.
        let gaps = &self.analysis.gaps;
        let is_manual_hold = seen.rollout.settings.manual
            && gaps.iter().any(|gap| gap.is_certain && gap.seconds >= GAP_SECONDS);
        let withdraws = seen.rollout.step > 0
            && !seen.stable.is_empty()
            && (matches!(finding, Finding::Obstacle(_)) || is_manual_hold);
        let holding = if withdraws { &gaps[..] } else { &[] };
        let diverted =
            self.withdrawal.update(holding, &self.analysis.ledger, !seen.options.diverted.is_empty());

        let is_on_course = matches!(seen.rollout.state, RolloutState::Waiting | RolloutState::Running)
            && !seen.rollout.settings.manual
            && changed_paths.is_empty()
            && self.downtime(&seen).is_none();
        let now = RolloutNow {
            step: seen.rollout.step,
            evidence: self.analysis.evidence(),
            step_seconds: self.analysis.ledger.seconds,
            reporting: seen.reports.reporting,
            silent: seen.reports.silent + seen.reports.unable,
            direct_calls,
        };
        Assessment {
            now,
            verdict,
            finding,
            diverted,
            seconds_left: self.pace(&seen).seconds_left().filter(|seconds| is_on_course && *seconds > 0),
            changed_paths: changed_paths.into_iter().take(StepReport::PATHS_MAX).collect(),
        }
    }

    fn track_health(&mut self, seen: &Observation<'_>, steps: &[(ProcessId, StepReport)]) {
        let problem = |of: fn(&StepReport) -> &VersionHealth| {
            let mut healths = steps.iter().map(|(_, report)| of(report));
            let is_down = !steps.is_empty() && healths.clone().all(|health| health.healthy == 0);
            let problem =
                |it: &VersionHealth| Some(reported(it.problem.as_ref()?, it.coded_problem.as_ref()));
            is_down.then(|| healths.find_map(problem).unwrap_or_else(reason::not_checked_yet))
        };
        self.canary_problem = problem(|report| &report.canary_health);
        self.stable_problem = problem(|report| &report.stable_health);
        self.unreported = if steps.is_empty() { self.unreported + 1 } else { 0 };
        let relies_on_callers = seen.reports.calls.is_some() && !self.analysis.ledger.has_gateways();
        self.unmeasured = if steps.is_empty() && !relies_on_callers { self.unmeasured + 1 } else { 0 };
        self.has_had_nodes |= seen.rollout.step > 0 || !seen.canary.is_empty();
        self.unregistered += u32::from(!self.has_had_nodes);
        if !steps.is_empty() {
            self.remember_canary_problem(seen);
        }

        // An operator may pause a rollout in order to replace its nodes.
        let is_down = self.downtime(seen).is_some();
        let counts =
            self.has_had_nodes && !seen.stable.is_empty() && seen.rollout.state != RolloutState::Paused;
        let is_starting = counts && self.is_canary_absent(seen) && self.starting < seen.canary_start_seconds;
        self.starting = if is_down { self.starting + u32::from(is_starting) } else { 0 };
        self.down = match is_down && counts {
            true if is_starting => self.down,
            true => self.down + 1,
            false if seen.rollout.step == 0 => 0,
            false => self.down.saturating_sub(1),
        };
        self.up += u32::from(!is_down);
        self.full_load = match seen.rollout.share == Share::ALL && !self.analysis.is_outage {
            true => self.full_load + u32::from(!is_down && self.unmeasured == 0),
            false => 0,
        };

        // The health checks of the two versions do not notice a common stall at the same moment, or both at all.
        self.shared_trouble = match self.is_stable_in_trouble(seen) {
            true => GRACE_SECONDS,
            false => self.shared_trouble.saturating_sub(1),
        };
        // Without a gateway's report, an unhealthy node would seem to have returned.
        if seen.reports.silent == 0 {
            self.restarts.observe(seen, counts && seen.rollout.step > 0 && self.shared_trouble == 0);
        }

        if !seen.stable.is_empty() {
            self.stable_gone = 0;
        } else if !steps.is_empty() {
            self.stable_gone = if self.stable_problem.is_some() { self.stable_gone + 1 } else { 0 };
        }
    }

    /// After a power cut, a node stays online until its lease expires, but nothing listens on its port.
    fn is_canary_absent(&self, seen: &Observation<'_>) -> bool {
        seen.canary.is_empty()
            || self.canary_problem.as_ref().is_some_and(|problem| problem.has(code::connection_refused))
    }

    fn is_stable_in_trouble(&self, seen: &Observation<'_>) -> bool {
        let signals = Signal::slower_than(OVERDUE_BOUND).into_iter().chain([Signal::SERVER_FAILURES]);
        let has_unusual = |check: &Account, signal: Signal| {
            signal.rate(&check.latest.stable, Arm::Stable).bad > 0.0
                && signal.rate(&check.reported.stable, Arm::Stable).fraction() < 0.5
        };
        let mut checks = self.analysis.ledger.checks.values();
        seen.is_ailing(&seen.stable)
            || checks.any(|check| signals.clone().any(|signal| has_unusual(check, signal)))
    }

    fn remember_canary_problem(&mut self, seen: &Observation<'_>) {
        let Some(problem) = &self.canary_problem else {
            self.last_canary_problem = None;
            return;
        };

        let is_vague = VAGUE_PROBLEMS.iter().any(|vague| problem.has(vague));
        if !is_vague && !seen.canary.is_empty() && self.stable_problem.is_none() {
            self.last_canary_problem = Some(problem.clone());
        }
    }

    /// Returns why the canary cannot serve. Checks that both versions fail say nothing about it.
    fn downtime(&self, seen: &Observation<'_>) -> Option<Reason> {
        let to = seen.rollout.to.label();
        if seen.canary.is_empty() {
            return Some(reason::no_node_online(to));
        }
        let problem = self.canary_problem.as_ref().filter(|_| self.stable_problem.is_none())?;
        Some(reason::no_node_healthy(to, problem.clone()))
    }

    /// Returns the finding and the verdict, and adds the paths that wait for an operator.
    fn find(&self, seen: &Observation<'_>, changed_paths: &mut BTreeSet<String>) -> (Finding, Reason) {
        let to = seen.rollout.to.label();
        let from = seen.rollout.from.label();
        if let Some(failure) = self.failure(seen) {
            // Gateways keep routing to healthy nodes whose heartbeats are missing.
            let is_healthy = self.unreported == 0 && self.stable_problem.is_none();
            let has_way_back = is_healthy || !seen.stable.is_empty();
            let finding = match has_way_back || mutant::is(Mutant::NoWayBack) {
                true => Finding::Fails(failure.clone()),
                false => Finding::Obstacle(reason::no_way_back(to, from)),
            };
            return (finding, failure);
        }
        if seen.reports.has_lost_calls {
            let reason = reason::direct_calls_lost(to, seen.name);
            return (Finding::Obstacle(reason.clone()), reason);
        }
        if let Some(downtime) = self.downtime(seen) {
            let has_died = seen.rollout.step > 0 && seen.canary.is_empty();
            let finding = hold(has_died || self.down > GRACE_SECONDS, &downtime);
            if self.has_had_nodes || self.unregistered < REGISTRATION_HINT_SECONDS {
                return (finding, downtime);
            }
            return (finding, reason::never_registered(downtime));
        }
        if self.is_unopposed(seen) {
            return (Finding::Complete { rest: Share::NONE }, reason::unopposed(to, from));
        }
        if let Some(obstacle) = self.obstacle(seen) {
            return (Finding::Obstacle(obstacle.clone()), obstacle);
        }

        let (finding, verdict) = self.pace(seen).weigh(changed_paths);
        let is_manual = seen.rollout.settings.manual;
        let finding = match finding {
            _ if is_manual && seen.rollout.step > 0 => Finding::Incomplete,
            Finding::Complete { .. } | Finding::NeedsAllClients if !is_manual => {
                match capacity_shortage(seen) {
                    Some(shortage) => return (Finding::Obstacle(shortage.clone()), shortage),
                    None if seen.reports.silent > 0 || self.unmeasured > 0 || self.down > 0 => {
                        Finding::Incomplete
                    }
                    None if seen.reports.is_canary_starting => Finding::Incomplete,
                    None if seen.reports.canary_unreachable_seconds.is_some() => Finding::Incomplete,
                    None => finding,
                }
            }
            finding => finding,
        };
        (finding, verdict)
    }

    fn pace<'a>(&'a self, seen: &'a Observation<'a>) -> Pace<'a> {
        Pace {
            analysis: &self.analysis,
            seen,
            up_seconds: self.up,
            full_load_seconds: self.full_load,
            canary_problem: self.canary_problem.as_ref(),
        }
    }

    fn failure(&self, seen: &Observation<'_>) -> Option<Reason> {
        if let Some(StepReport { stopped: Some(text), coded_stopped, .. }) =
            self.analysis.ledger.stopping_report()
        {
            return Some(reason::stopped_by_gateway(reported(text, coded_stopped.as_ref())));
        }

        let limit = if seen.is_auto { AUTO_RESTARTS_LIMIT } else { RESTARTS_LIMIT };
        if let Some((restarts, address)) = self.restarts.worst().filter(|(restarts, _)| *restarts >= limit) {
            let to = seen.rollout.to.label();
            return Some(reason::on_nodes(reason::restarts(to, restarts as u64), to, address));
        }

        self.analysis.failure().or_else(|| self.excessive_downtime(seen))
    }

    /// Returns why the canary has been unable to serve for too long.
    fn excessive_downtime(&self, seen: &Observation<'_>) -> Option<Reason> {
        let limit = match seen.rollout.step {
            0 => STARTUP_SECONDS.saturating_add(seen.rollout.settings.warm_up_seconds),
            _ => DEAD_SECONDS,
        };
        let downtime = self.downtime(seen).filter(|_| self.down >= limit)?;

        let reason = reason::down_too_long(downtime, limit.saturating_add(self.starting));
        match self.last_canary_problem.as_ref().filter(|_| seen.canary.is_empty()) {
            Some(problem) => Some(reason::last_health_problem(reason, problem.clone())),
            None => Some(reason),
        }
    }

    /// Returns whether a healthy canary completes without a comparison, because the stable version is gone. It serves all requests
    /// already, and with automatic rollouts, no operator watches who could promote it.
    fn is_unopposed(&self, seen: &Observation<'_>) -> bool {
        let is_unattended = seen.is_auto && !seen.rollout.settings.manual;
        let is_known = self.unreported == 0 && seen.reports.silent == 0;
        let works =
            self.canary_problem.is_none() && !promotion::fails_checks(&self.analysis.ledger, seen.options);
        is_unattended && is_known && works && self.stable_gone >= DEAD_SECONDS + seen.stable_start_seconds
    }

    /// Returns why the versions cannot be compared.
    fn obstacle(&self, seen: &Observation<'_>) -> Option<Reason> {
        let Observation { name, rollout, .. } = seen;
        let to = rollout.to.label();
        let from = rollout.from.label();
        if seen.stable.is_empty() {
            return Some(reason::nothing_to_compare(to, from));
        }
        if rollout.settings.manual {
            return None;
        }
        if self.unmeasured > GRACE_SECONDS {
            return Some(reason::no_metrics(name));
        }
        if self.analysis.is_outage {
            return Some(reason::both_fail(to, from));
        }
        if seen.reports.canary_unreachable_seconds >= Some(GAP_SECONDS) {
            return Some(reason::refuses_direct_calls(to));
        }

        let independent = &self.analysis.ledger.cohorts.get(&INDEPENDENT)?.reported;
        let expected = independent.requests() * f64::from(rollout.share.get()) / f64::from(Share::ALL.get());
        let is_explained = !self.analysis.gaps.is_empty() || seen.reports.is_canary_starting;
        let is_unserved = expected >= UNSERVED_MIN && independent.canary.is_zero() && !is_explained;
        is_unserved.then(|| reason::no_requests(to, rollout.share))
    }
}

/// Returns why the canary's healthy nodes cannot take the next share.
fn capacity_shortage(seen: &Observation<'_>) -> Option<Reason> {
    let Observation { rollout, canary, stable, .. } = seen;
    let to = rollout.to.label();
    // Checks that both versions fail say nothing about capacity.
    let usable = |nodes: &[OnlineNode]| -> Vec<u64> {
        match seen.is_ailing(stable) {
            true => nodes.iter().map(|node| node.weight).collect(),
            false => seen.healthy(nodes).map(|node| node.weight).collect(),
        }
    };
    let weights = usable(canary);
    let stable_weights = usable(stable);
    if rollout.step > 0 && 2 * weights.len() <= canary.len() {
        return Some(reason::many_unhealthy(to));
    }

    let next = rollout.steps.share(rollout.step + 1)?;
    let is_short = next > rollout_plan::capacity(weights.iter().sum(), stable_weights.iter().sum());
    is_short.then(|| {
        reason::needs_more_nodes(
            to,
            next,
            weights.len() as u64,
            rollout.from.label(),
            stable_weights.len() as u64,
        )
    })
}
