//! Decides by evidence and time whether a step of a canary that is up, and not known to be broken, ends, continues or holds.

use std::collections::BTreeSet;

use kenger_types::Share;
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::rollout_plan::{self, Checks, StepEstimate};

use super::coverage::Coverage;
use super::decision::Finding;
use super::progress;
use super::promotion::{self, Lack};
use crate::compare::analysis::Analysis;
use crate::compare::breadth::FEW_PATHS;
use crate::compare::gap::GapKind;
use crate::compare::relevance::EQUAL_SHARE;
use crate::compare::verdict;
use crate::measure::cohort::INDEPENDENT;
use crate::measure::observation::Observation;
use crate::measure::signal::{settled, successes};

/// A problem blocks the rollout when it has lasted this long. Shorter ones, such as a gateway that reconnects, only delay it.
pub(crate) const GRACE_SECONDS: u32 = 10;
/// The same for a gap that further requests may close, or turn into a rollback.
pub(crate) const GAP_SECONDS: u32 = 45;
/// A step that lacks evidence is blocked after three times its duration, and at most this long after its end.
const OVERTIME_MAX_SECONDS: u32 = 180;
/// The first step waits for this many responses to sticky clients, for at most this time or that of a step.
const BASELINE_RESPONSES: f64 = 2_000.0;
const BASELINE_MAX_SECONDS: u32 = 60;
/// The stage at 100% is extended on a site whose few clients have had fewer successful responses than this.
const CLIENT_SUCCESSES_MIN: f64 = 100.0;

pub(crate) struct Pace<'a> {
    pub(crate) analysis: &'a Analysis,
    pub(crate) seen: &'a Observation<'a>,
    /// How long the canary has been healthy, and how long with all requests.
    pub(crate) up_seconds: u32,
    pub(crate) full_load_seconds: u32,
    /// Why no node of the canary is healthy.
    pub(crate) canary_problem: Option<&'a Reason>,
}

impl Pace<'_> {
    /// Returns the finding and the verdict, and adds the paths that wait for an operator.
    pub(crate) fn weigh(&self, changed_paths: &mut BTreeSet<String>) -> (Finding, Reason) {
        let ledger = &self.analysis.ledger;
        match self.gap(changed_paths).or_else(|| self.doubt()) {
            // Only the members' memory has the sums of direct calls. The stored reason tells a leader that lacks them.
            Some((Finding::Obstacle(reason), verdict)) if ledger.direct_calls().next().is_some() => {
                (Finding::Obstacle(reason::by_direct_calls(reason)), verdict)
            }
            Some(held) => held,
            None => match promotion::lack(ledger, self.seen) {
                Some(lack) => self.wait_for(&lack),
                None => self.proceed(),
            },
        }
    }

    /// Holds for the paths with the most serious kind of gap. Only those are named, so that nobody accepts a failure along with a move.
    fn gap(&self, paths: &mut BTreeSet<String>) -> Option<(Finding, Reason)> {
        let Observation { name, rollout, .. } = self.seen;
        let to = rollout.to.label();
        let mut gaps: Vec<_> = self.analysis.gaps.iter().collect();
        let kind = gaps.iter().map(|gap| gap.kind).min()?;
        gaps.retain(|gap| gap.kind == kind);

        paths.extend(gaps.iter().filter_map(|gap| gap.subject.name()).cloned());
        let reason = match kind {
            GapKind::Failing | GapKind::Degraded => reason::paths_failing(verdict::list(&*paths), to, name),
            GapKind::Changed => {
                reason::or_abort(reason::paths_changed(verdict::list(&*paths), to, name), name)
            }
        };

        let gap = gaps.iter().max_by_key(|gap| (gap.is_certain, gap.seconds))?;
        let statuses = verdict::statuses(&self.analysis.ledger, &gap.subject, to, rollout.from.label());
        let with_statuses = statuses.into_iter().fold(reason.clone(), reason::with_evidence);
        let with_counts = reason::with_evidence(reason, self.analysis.describe(&gap.subject, gap.signal));

        // A hold ends the evidence, so the tests first have their chance to roll back.
        let is_narrow = paths.len() <= FEW_PATHS || !gap.subject.is_path();
        let patience =
            if gap.is_certain && kind == GapKind::Changed && is_narrow { GRACE_SECONDS } else { GAP_SECONDS };
        let blocks = rollout.state == RolloutState::Blocked
            || (gap.seconds >= patience && (gap.is_certain || !is_narrow || self.is_overdue()));
        Some((hold(blocks, &with_statuses), with_counts))
    }

    fn doubt(&self) -> Option<(Finding, Reason)> {
        let rollout = self.seen.rollout;
        let doubt = self.analysis.doubt(0)?;
        let may_be_warming_up = self.analysis.may_be_warming_up();
        let is_warming_up = may_be_warming_up && self.analysis.is_improving();
        // More requests fill its caches sooner.
        if is_warming_up && rollout.steps.share(rollout.step + 1).is_some_and(|next| next <= EQUAL_SHARE) {
            return None;
        }

        let reason = reason::looks_worse(rollout.to.label(), rollout.from.label());

        let lasts = rollout.state == RolloutState::Blocked || self.analysis.doubt(GRACE_SECONDS).is_some();
        let is_late = if may_be_warming_up { self.is_overdue() && !is_warming_up } else { self.is_due() };
        Some((hold(is_late && lasts, &reason), reason::explained(reason, doubt)))
    }

    fn wait_for(&self, lack: &Lack) -> (Finding, Reason) {
        let rollout = self.seen.rollout;
        let age = self.analysis.ledger.window_seconds();
        let (reason, detail) = progress::explain(self.analysis, lack, self.seen);

        let finding = match *lack {
            Lack::Clients if rollout.is_last_step() && age >= rollout.settings.step_seconds => {
                Finding::NeedsAllClients
            }
            Lack::Clients if self.is_due() => self.advance(),
            Lack::Successes { counted, needed } => {
                let expected_seconds = (needed * u64::from(age)).checked_div(counted).unwrap_or(u64::MAX);
                let is_on_course =
                    expected_seconds <= u64::from(self.duration().saturating_add(OVERTIME_MAX_SECONDS));
                hold(self.is_overdue() && !is_on_course, &reason)
            }
            Lack::Pages(_) => hold(self.is_overdue() && self.up_seconds > OVERTIME_MAX_SECONDS, &reason),
            Lack::Service | Lack::Outcomes | Lack::Statuses => hold(self.is_due(), &reason),
            _ => hold(self.is_overdue(), &reason),
        };
        (finding, detail)
    }

    /// Ends a step that has its evidence once its time is over.
    fn proceed(&self) -> (Finding, Reason) {
        let Observation { rollout, options, .. } = self.seen;
        let ledger = &self.analysis.ledger;
        let window = ledger.total(|account| &account.window);

        // Without a successful response, only a health check speaks for the canary.
        let is_untested = rollout.step > 0 && successes(&window.canary) == 0.0 && options.checks.is_empty();
        if let Some(problem) = self.canary_problem.filter(|_| is_untested) {
            let reason = reason::no_node_healthy(rollout.to.label(), problem.clone());
            return (hold(self.is_due(), &reason), reason);
        }

        let coverage = Coverage::new(ledger);
        let summary = progress::summary(self.analysis, rollout);
        if rollout.step > 0 && coverage.is_untested && !rollout.settings.quiet_ok {
            let reason = reason::no_success(rollout.to.label(), rollout.from.label(), self.seen.name);
            return (hold(self.is_overdue(), &reason), reason::with_evidence(reason, summary));
        }
        if rollout.share < Share::ALL {
            return (if self.is_due() { self.advance() } else { Finding::Incomplete }, summary);
        }

        let is_over = self.is_due() && self.full_load_seconds >= self.full_load_duration(&coverage);
        (
            if is_over { self.advance() } else { Finding::Incomplete },
            coverage.describe(summary, !options.checks.is_empty()),
        )
    }

    fn full_load_duration(&self, coverage: &Coverage<'_>) -> u32 {
        let window = self.analysis.ledger.total(|account| &account.window);
        let is_thin =
            (1.0..CLIENT_SUCCESSES_MIN).contains(&(successes(&window.canary) + successes(&window.stable)));
        let factor = if is_thin || coverage.misses_writes { rollout_plan::FULL_LOAD_EXTENSION } else { 1 };
        factor * rollout_plan::full_load_seconds(&self.seen.rollout.settings)
    }

    /// Estimates the time until the rollout is done. `None` if a step needs requests, and there are none.
    pub(crate) fn seconds_left(&self) -> Option<u32> {
        let Rollout { step, share, .. } = *self.seen.rollout;
        let ledger = &self.analysis.ledger;
        let age = ledger.window_seconds();
        let full_load = self.full_load_duration(&Coverage::new(ledger));
        if share == Share::ALL {
            let bake = self.duration().saturating_sub(age);
            return Some(bake.max(full_load.saturating_sub(self.full_load_seconds)));
        }

        let plan = self.plan();
        let (begun, later) = plan.split_at_checked(step.into())?;
        let for_evidence = match promotion::lack(ledger, self.seen) {
            Some(Lack::Successes { counted, needed }) if age >= GRACE_SECONDS => {
                (needed * u64::from(age)).checked_div(counted)?.try_into().ok()?
            }
            Some(Lack::Outcomes | Lack::Statuses) => return None,
            Some(_) => begun.last().map_or(Some(0), |step| step.seconds)?,
            None => 0,
        };
        let current = self.duration().max(for_evidence).saturating_sub(age);
        later.iter().try_fold(current.saturating_add(full_load), |sum, step| sum.checked_add(step.seconds?))
    }

    /// Estimates each step at the current request rate, without the stage at 100%.
    fn plan(&self) -> Vec<StepEstimate> {
        let Observation { rollout, options, is_auto, .. } = *self.seen;
        let checks = match (options.checks.is_empty(), is_auto) {
            (true, _) => Checks::None,
            (false, true) => Checks::Auto,
            (false, false) => Checks::Standard,
        };
        let mut settings = rollout.settings.clone();
        settings.bake_seconds =
            settings.bake_seconds.saturating_sub(rollout_plan::full_load_seconds(&settings));
        rollout_plan::estimate(&rollout.steps, &settings, checks, self.requests_per_second())
    }

    fn requests_per_second(&self) -> f64 {
        let ledger = &self.analysis.ledger;
        ledger.total(|account| &account.window).requests() / f64::from(ledger.window_seconds().max(1))
    }

    fn advance(&self) -> Finding {
        let rollout = self.seen.rollout;
        if rollout.is_last_step() && rollout.share < Share::ALL {
            return Finding::NeedsAllClients;
        }
        Finding::Complete { rest: rollout_plan::reference_share(self.requests_per_second()) }
    }

    fn is_due(&self) -> bool {
        self.analysis.ledger.window_seconds() >= self.duration()
    }

    fn is_overdue(&self) -> bool {
        let duration = self.duration();
        let overtime = duration.saturating_mul(2).clamp(GRACE_SECONDS, OVERTIME_MAX_SECONDS);
        self.analysis.ledger.window_seconds() >= duration.saturating_add(overtime)
            && (self.seen.rollout.step > 0 || self.up_seconds > overtime)
    }

    /// Returns the minimum age of the step for the next share. Before the first step, sticky clients are measured on the stable version.
    fn duration(&self) -> u32 {
        let Rollout { step, share, settings, with, .. } = self.seen.rollout;
        if self.seen.rollout.is_last_step() {
            let later = if *share < Share::ALL { rollout_plan::full_load_seconds(settings) } else { 0 };
            return settings.bake_seconds.saturating_sub(later);
        }
        if *step > 0 {
            return settings.step_seconds;
        }

        let sticky = self.analysis.ledger.cohorts.range(INDEPENDENT + 1..);
        let responses: f64 = sticky.map(|(_, account)| settled(&account.reported.stable)).sum();
        let has_sticky_clients = self.seen.is_sticky || (responses > 0.0 && with.is_empty());
        let waits = has_sticky_clients && responses < BASELINE_RESPONSES && !settings.manual;
        if waits { settings.step_seconds.min(BASELINE_MAX_SECONDS) } else { 0 }
    }
}

pub(crate) fn hold(blocks: bool, reason: &Reason) -> Finding {
    if blocks { Finding::Obstacle(reason.clone()) } else { Finding::Incomplete }
}
