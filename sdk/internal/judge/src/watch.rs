//! Combines the two tests with time, health and capacity into a finding about one service. Uses no clock: the leader looks once
//! a second, and the gateways report the age of the step.

use kenger_mutant::{self as mutant, Mutant};
use kenger_types::api::RolloutNow;
use kenger_types::reason::{self, Reason, code};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::step_report::{StepReport, VersionHealth};
use kenger_types::{ProcessId, Revision, Share, rollout_plan};

use crate::analysis::Analysis;
use crate::cohort::INDEPENDENT;
use crate::decision::Finding;
use crate::observation::Observation;
use crate::progress;
use crate::promotion::{self, Lack};
use crate::restarts::Restarts;
use crate::signal::{settled, successes};
use crate::verdict::reported;

/// A problem blocks the rollout when it has lasted this long. Shorter ones, such as a gateway that reconnects, only delay it.
const GRACE_SECONDS: u32 = 10;
/// A step that lacks evidence is blocked after three times its duration, and at most this long after its end.
const OVERTIME_MAX_SECONDS: u32 = 180;
/// A version without a healthy node is given up after this time, which is enough for a restart.
pub const DEAD_SECONDS: u32 = 20;
/// A canary that restarts this often is rolled back. An automatic rollout can be short, and no operator restarts its nodes.
const RESTARTS_LIMIT: usize = 3;
const AUTO_RESTARTS_LIMIT: usize = 2;
/// Before the first step, the nodes have this time and the warm-up to become healthy.
const STARTUP_SECONDS: u32 = 120;
/// After this time without a first node, the verdict says where to look.
const REGISTRATION_HINT_SECONDS: u32 = 30;
/// The canary gets no requests if this many are missing by its share.
const UNSERVED_MIN: f64 = 20.0;
/// The first step waits for this many responses to sticky clients, for at most this time or that of a step.
const BASELINE_RESPONSES: f64 = 2_000.0;
const BASELINE_MAX_SECONDS: u32 = 60;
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
    /// The paths that hold the rollout until they work or are accepted.
    pub changed_paths: Vec<String>,
}

/// Follows the rollouts of one service while a member leads.
#[derive(Debug, Default)]
pub struct Watch {
    rollout: Option<Revision>,
    analysis: Analysis,
    /// Consecutive looks without a report.
    unreported: u32,
    /// Looks at which only the stable version could serve, less later ones at which both could, so that a crash loop adds up.
    down: u32,
    /// Looks at which the canary was healthy.
    up: u32,
    /// Looks at which neither the registry nor a gateway had a node of the stable version, since one of them last had.
    stable_gone: u32,
    has_had_nodes: bool,
    /// Looks before the canary had its first node.
    unregistered: u32,
    restarts: Restarts,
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
        self.analysis.observe(seen.rollout, seen.options, steps);

        let (finding, verdict) = self.find(&seen);
        let now = RolloutNow {
            step: seen.rollout.step,
            evidence: self.analysis.evidence(),
            step_seconds: self.analysis.ledger.seconds,
            reporting: seen.reports.reporting,
            silent: seen.reports.silent + seen.reports.unable,
        };
        Assessment { now, verdict, finding, changed_paths: Vec::new() }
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
        self.has_had_nodes |= seen.rollout.step > 0 || !seen.canary.online.is_empty();
        self.unregistered += u32::from(!self.has_had_nodes);
        if !steps.is_empty() {
            self.remember_canary_problem(seen);
        }

        // An operator may pause a rollout in order to replace its nodes.
        let is_down = self.downtime(seen).is_some();
        let counts = self.has_had_nodes
            && !seen.stable.online.is_empty()
            && seen.rollout.state != RolloutState::Paused;
        self.down = match is_down && counts {
            true => self.down + 1,
            false if seen.rollout.step == 0 => 0,
            false => self.down.saturating_sub(1),
        };
        self.up += u32::from(!is_down);
        self.restarts.observe(&seen.canary.online, is_down, counts && seen.rollout.step > 0);

        if !seen.stable.online.is_empty() {
            self.stable_gone = 0;
        } else if !steps.is_empty() {
            self.stable_gone = if self.stable_problem.is_some() { self.stable_gone + 1 } else { 0 };
        }
    }

    fn remember_canary_problem(&mut self, seen: &Observation<'_>) {
        let Some(problem) = &self.canary_problem else {
            self.last_canary_problem = None;
            return;
        };

        let is_vague = VAGUE_PROBLEMS.iter().any(|vague| problem.has(vague));
        if !is_vague && !seen.canary.online.is_empty() && self.stable_problem.is_none() {
            self.last_canary_problem = Some(problem.clone());
        }
    }

    /// Returns why the canary cannot serve. Checks that both versions fail say nothing about it.
    fn downtime(&self, seen: &Observation<'_>) -> Option<Reason> {
        let to = seen.rollout.to.label();
        if seen.canary.online.is_empty() {
            return Some(reason::no_node_online(to));
        }
        let problem = self.canary_problem.as_ref().filter(|_| self.stable_problem.is_none())?;
        Some(reason::no_node_healthy(to, problem.clone()))
    }

    /// Returns the finding and the verdict.
    fn find(&self, seen: &Observation<'_>) -> (Finding, Reason) {
        let to = seen.rollout.to.label();
        let from = seen.rollout.from.label();
        if let Some(failure) = self.failure(seen) {
            // Gateways keep routing to healthy nodes whose heartbeats are missing.
            let is_healthy = self.unreported == 0 && self.stable_problem.is_none();
            let has_way_back = is_healthy || !seen.stable.online.is_empty();
            let finding = match has_way_back || mutant::is(Mutant::NoWayBack) {
                true => Finding::Fails(failure.clone()),
                false => Finding::Obstacle(reason::no_way_back(to, from)),
            };
            return (finding, failure);
        }
        if let Some(downtime) = self.downtime(seen) {
            let has_died = seen.rollout.step > 0 && seen.canary.online.is_empty();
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

        let (finding, verdict) = self.weigh_evidence(seen);
        let is_manual = seen.rollout.settings.manual;
        let finding = match finding {
            _ if is_manual && seen.rollout.step > 0 => Finding::Incomplete,
            Finding::Complete { .. } | Finding::NeedsAllClients if !is_manual => {
                match capacity_shortage(seen) {
                    Some(shortage) => Finding::Obstacle(shortage),
                    None if seen.reports.silent > 0 || self.unreported > 0 || self.down > 0 => {
                        Finding::Incomplete
                    }
                    None => finding,
                }
            }
            finding => finding,
        };
        (finding, verdict)
    }

    fn failure(&self, seen: &Observation<'_>) -> Option<Reason> {
        if let Some(StepReport { stopped: Some(text), coded_stopped, .. }) =
            self.analysis.ledger.stopping_report()
        {
            return Some(reason::stopped_by_gateway(reported(text, coded_stopped.as_ref())));
        }

        let restarts = self.restarts.count();
        if restarts >= if seen.is_auto { AUTO_RESTARTS_LIMIT } else { RESTARTS_LIMIT } {
            return Some(reason::restarts(seen.rollout.to.label(), restarts as u64));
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

        let reason = reason::down_too_long(downtime, limit);
        match self.last_canary_problem.as_ref().filter(|_| seen.canary.online.is_empty()) {
            Some(problem) => Some(reason::last_health_problem(reason, problem.clone())),
            None => Some(reason),
        }
    }

    /// Returns whether a healthy canary completes without a comparison, because the stable version is gone. It serves all requests
    /// already, and with automatic rollouts, no operator watches who could promote it.
    fn is_unopposed(&self, seen: &Observation<'_>) -> bool {
        let is_unattended = seen.is_auto && !seen.rollout.settings.manual;
        let is_known = self.unreported == 0 && seen.reports.silent == 0;
        let works = self.canary_problem.is_none() && !promotion::fails_checks(&self.analysis.ledger);
        is_unattended && is_known && works && self.stable_gone >= DEAD_SECONDS
    }

    /// Returns why the versions cannot be compared.
    fn obstacle(&self, seen: &Observation<'_>) -> Option<Reason> {
        let Observation { name, rollout, .. } = seen;
        let to = rollout.to.label();
        let from = rollout.from.label();
        if seen.stable.online.is_empty() {
            return Some(reason::nothing_to_compare(to, from));
        }
        if rollout.settings.manual {
            return None;
        }
        if self.unreported > GRACE_SECONDS {
            return Some(reason::no_metrics(name));
        }
        if self.analysis.is_outage {
            return Some(reason::both_fail(to, from));
        }

        let independent = &self.analysis.ledger.cohorts.get(&INDEPENDENT)?.reported;
        let expected = independent.requests() * f64::from(rollout.share.get()) / f64::from(Share::ALL.get());
        let is_unserved = expected >= UNSERVED_MIN && independent.canary.is_zero();
        is_unserved.then(|| reason::no_requests(to, rollout.share))
    }

    fn weigh_evidence(&self, seen: &Observation<'_>) -> (Finding, Reason) {
        let rollout = seen.rollout;
        let ledger = &self.analysis.ledger;
        let duration = self.duration(seen);
        let age = ledger.window_seconds();
        let is_due = age >= duration;

        if let Some(doubt) = self.analysis.doubt(0) {
            let reason = reason::looks_worse(rollout.to.label(), rollout.from.label());
            let lasts =
                rollout.state == RolloutState::Blocked || self.analysis.doubt(GRACE_SECONDS).is_some();
            return (hold(is_due && lasts, &reason), reason::explained(reason, doubt));
        }

        let window = ledger.total(|account| &account.window);
        let rest = rollout_plan::reference_share(window.requests() / f64::from(age.max(1)));
        let overtime = duration.saturating_mul(2).clamp(GRACE_SECONDS, OVERTIME_MAX_SECONDS);
        let is_overdue = age >= duration.saturating_add(overtime) && (rollout.step > 0 || self.up > overtime);

        let Some(lack) = promotion::lack(ledger, seen) else {
            // Without a successful response, only a health check speaks for the canary.
            let is_untested =
                rollout.step > 0 && successes(&window.canary) == 0.0 && seen.options.checks.is_empty();
            if let Some(problem) = self.canary_problem.as_ref().filter(|_| is_untested) {
                let reason = reason::no_node_healthy(rollout.to.label(), problem.clone());
                return (hold(is_due, &reason), reason);
            }
            return (
                if is_due { Finding::Complete { rest } } else { Finding::Incomplete },
                progress::summary(&self.analysis, rollout),
            );
        };

        let (reason, detail) = progress::explain(&self.analysis, &lack, seen);
        let finding = match lack {
            Lack::Clients if is_due && !rollout.is_last_step() => Finding::Complete { rest },
            Lack::Clients
                if rollout.is_last_step()
                    && rollout.share < Share::ALL
                    && age >= rollout.settings.step_seconds.min(duration) =>
            {
                Finding::NeedsAllClients
            }
            Lack::Successes { counted, needed } => {
                let expected_seconds = (needed * u64::from(age)).checked_div(counted).unwrap_or(u64::MAX);
                let is_on_course =
                    expected_seconds <= u64::from(duration.saturating_add(OVERTIME_MAX_SECONDS));
                hold(is_overdue && !is_on_course, &reason)
            }
            Lack::Service => hold(is_due, &reason),
            _ => hold(is_overdue, &reason),
        };
        (finding, detail)
    }

    /// Returns the minimum duration of the step. Before the first one, sticky clients are measured on the stable version.
    fn duration(&self, seen: &Observation<'_>) -> u32 {
        let Rollout { step, settings, with, .. } = seen.rollout;
        if *step > 0 {
            return if seen.rollout.is_last_step() { settings.bake_seconds } else { settings.step_seconds };
        }

        let sticky = self.analysis.ledger.cohorts.range(INDEPENDENT + 1..);
        let responses: f64 = sticky.map(|(_, account)| settled(&account.reported.stable)).sum();
        let has_sticky_clients = seen.is_sticky || (responses > 0.0 && with.is_empty());
        let waits = has_sticky_clients && responses < BASELINE_RESPONSES && !settings.manual;
        if waits { settings.step_seconds.min(BASELINE_MAX_SECONDS) } else { 0 }
    }
}

fn hold(blocks: bool, reason: &Reason) -> Finding {
    if blocks { Finding::Obstacle(reason.clone()) } else { Finding::Incomplete }
}

/// Returns why the canary's nodes cannot take the next share.
fn capacity_shortage(seen: &Observation<'_>) -> Option<Reason> {
    let Observation { rollout, canary, stable, .. } = seen;
    let next = rollout.steps.share(rollout.step + 1)?;

    let is_short = next > rollout_plan::capacity(canary.weight, stable.weight);
    is_short.then(|| {
        let nodes = canary.online.len() as u64;
        let stable_nodes = stable.online.len() as u64;
        reason::needs_more_nodes(rollout.to.label(), next, nodes, rollout.from.label(), stable_nodes)
    })
}
