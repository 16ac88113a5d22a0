//! Overrides the judge's finding by the results of a rollout's Prometheus queries. Like the judge, it counts looks as seconds.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::FutureExt;
use kenger_judge::{Assessment, Finding};
use kenger_state::NamespaceRecord;
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::Rollout;
use kenger_types::rollout_options::MetricQuery;
use kenger_types::rollout_plan::QUERY_DELAY_SECONDS;
use kenger_types::{Revision, Share};

use super::query_runner::{QueryResult, QueryRunner, Round};

/// The time between two rounds, and from a new share to its first round.
const INTERVAL_SECONDS: u32 = 10;
/// The results that are kept of each query.
const RESULTS_MAX: usize = 5;
/// This many violations among them roll back. They span more than a usual scrape interval of 15 seconds.
const VIOLATIONS_LIMIT: usize = 3;
/// A step ends only after this many consecutive results have met the threshold.
const PASSES_MIN: usize = 3;

/// Follows the queries of one service while a member leads. A new leader begins without results.
#[derive(Default)]
pub(super) struct QueryVeto {
    /// The rollout, and whether its first step has begun. Earlier results say nothing about the canary.
    phase: Option<(Revision, bool)>,
    stage: (u8, Share),
    has_had_traffic: bool,
    /// Seconds since the first step began, or since the canary's first request if that came later.
    age: u32,
    round: Option<Round>,
    /// Seconds until the next round.
    countdown: u32,
    /// The latest round began in this stage, and the next one is not overdue.
    is_current: bool,
    /// The latest first, each with a result for each query.
    rounds: VecDeque<Vec<QueryResult>>,
}

/// Why a query does not let the step end.
struct Objection {
    severity: Severity,
    /// Does not change with each result, because each new reason of a hold is a write.
    reason: Reason,
    verdict: Reason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Wait,
    Block,
    RollBack,
}

impl QueryVeto {
    /// Must be called once a second. Never waits for Prometheus.
    pub(super) fn look(
        &mut self,
        runner: &Arc<QueryRunner>,
        namespace: &NamespaceRecord,
        has_way_back: bool,
        has_unreported_calls: bool,
        assessment: &mut Assessment,
    ) {
        let options = &namespace.rollout_options;
        let Some(rollout) = namespace.active_rollout().filter(|_| !options.queries.is_empty()) else {
            return;
        };

        self.follow(rollout);
        // Without gateways, nothing counts the requests of a manual rollout.
        let is_unmeasured =
            has_unreported_calls || (rollout.settings.manual && assessment.now.reporting == 0);
        self.note_traffic(rollout.step > 0 && (assessment.now.evidence.canary.requests > 0 || is_unmeasured));

        self.poll(|| {
            Arc::clone(runner).start(namespace.name.clone(), Arc::clone(rollout), options.queries.clone())
        });
        self.overrule(rollout, &options.queries, has_way_back, assessment);
        self.extend_estimate(rollout, assessment);
    }

    fn follow(&mut self, rollout: &Rollout) {
        let phase = Some((rollout.id, rollout.step > 0));
        if self.phase != phase {
            *self = Self { phase, ..Self::default() };
        }
        if self.stage != (rollout.step, rollout.share) {
            self.stage = (rollout.step, rollout.share);
            self.round = None;
            self.countdown = INTERVAL_SECONDS;
            self.is_current = false;
        }
    }

    /// An idle canary can miss a threshold such as `orders > 0`, so the results from before its first request are dropped.
    fn note_traffic(&mut self, has_traffic: bool) {
        if has_traffic && !self.has_had_traffic {
            self.has_had_traffic = true;
            self.round = None;
            self.age = 0;
            self.rounds.clear();
        }
    }

    /// Takes the results of a finished round, and starts the next one when it is due.
    fn poll(&mut self, start: impl FnOnce() -> Round) {
        if let Some(finished) = self.round.as_mut().and_then(FutureExt::now_or_never) {
            self.round = None;
            self.is_current = finished.is_ok();
            self.rounds.push_front(finished.unwrap_or_default());
            self.rounds.truncate(RESULTS_MAX);
        }

        if self.countdown == 0 {
            self.is_current &= self.round.is_none();
            self.round.get_or_insert_with(start);
            self.countdown = INTERVAL_SECONDS;
        }
        self.countdown -= 1;
        self.age = self.age.saturating_add(1);
    }

    /// Returns for how much longer the server may know nothing of the canary. A query with `or vector(0)` passes meanwhile.
    fn blind_seconds(&self) -> u32 {
        QUERY_DELAY_SECONDS.saturating_sub(self.age)
    }

    fn overrule(
        &self,
        rollout: &Rollout,
        queries: &[MetricQuery],
        has_way_back: bool,
        assessment: &mut Assessment,
    ) {
        let is_due = !matches!(assessment.finding, Finding::Incomplete);
        let objections = queries
            .iter()
            .enumerate()
            .filter_map(|(index, query)| self.objection(rollout, index, query, is_due));
        let Some(Objection { severity, reason, verdict }) =
            objections.max_by_key(|objection| objection.severity)
        else {
            return;
        };

        assessment.finding = match (severity, &assessment.finding) {
            (_, Finding::Fails(_))
            | (Severity::Wait | Severity::Block, Finding::Obstacle(_))
            | (Severity::Wait, Finding::Incomplete) => return,
            (Severity::Wait, _) => Finding::Incomplete,
            (Severity::Block, _) => Finding::Obstacle(reason),
            (Severity::RollBack, _) if has_way_back => Finding::Fails(verdict.clone()),
            (Severity::RollBack, _) => {
                Finding::Obstacle(reason::no_way_back(rollout.to.label(), rollout.from.label()))
            }
        };
        assessment.verdict = verdict;
    }

    /// Adds the time that the current step must last beyond its own.
    fn extend_estimate(&self, rollout: &Rollout, assessment: &mut Assessment) {
        let (delay, elapsed) = match rollout.step {
            0 => (QUERY_DELAY_SECONDS, 0),
            _ => (self.blind_seconds(), assessment.now.step_seconds),
        };
        let extra = delay.saturating_sub(rollout.settings.step_seconds.saturating_sub(elapsed));
        assessment.seconds_left = assessment.seconds_left.map(|left| left.saturating_add(extra));
    }

    /// `is_due`: the step does not need more time for other reasons.
    fn objection(
        &self,
        rollout: &Rollout,
        index: usize,
        query: &MetricQuery,
        is_due: bool,
    ) -> Option<Objection> {
        let results: Vec<_> = self.rounds.iter().filter_map(|round| round.get(index)).collect();
        let object = |severity, result| Some(Objection::new(severity, result, rollout, query));

        // At 100%, the stable version is idle, so a ratio to it becomes NaN or infinite.
        let names_stable = || query.expression("", "", "a") != query.expression("", "", "b");
        if rollout.share == Share::ALL && names_stable() {
            return None;
        }

        // The canary has no traffic yet, so this only shows that the query can be evaluated.
        if rollout.step == 0 {
            return match results.first().copied() {
                None => object(Severity::Wait, None),
                error @ Some(QueryResult::Error(_) | QueryResult::NoServer) => object(Severity::Block, error),
                Some(_) => None,
            };
        }

        let mut violations =
            results.iter().copied().filter(|result| matches!(result, QueryResult::Violated(_)));
        if violations.clone().count() >= VIOLATIONS_LIMIT {
            let may_be_idle = !self.has_had_traffic && !query.is_met_by(0.0);
            return object(if may_be_idle { Severity::Block } else { Severity::RollBack }, violations.next());
        }

        let problem = results.iter().copied().take(PASSES_MIN).find(|result| **result != QueryResult::Met);
        let blind_seconds = self.blind_seconds();
        // Missing data is no reason to notify anyone yet.
        if blind_seconds > 0 && matches!(problem, None | Some(QueryResult::NoData)) {
            let verdict = reason::query_too_early(query, blind_seconds);
            return Some(Objection {
                severity: Severity::Wait,
                reason: reason::query_pending(query),
                verdict,
            });
        }
        if problem.is_none() && results.len() >= PASSES_MIN && self.is_current {
            return None;
        }

        let is_lasting = results.len() == RESULTS_MAX && (is_due || !results.contains(&&QueryResult::Met));
        object(if problem.is_some() && is_lasting { Severity::Block } else { Severity::Wait }, problem)
    }
}

impl Objection {
    fn new(severity: Severity, result: Option<&QueryResult>, rollout: &Rollout, query: &MetricQuery) -> Self {
        let (reason, detail) = match result {
            None | Some(QueryResult::Met) => (reason::query_pending(query), None),
            Some(QueryResult::Violated(value)) => (
                reason::query_not_met(rollout.to.label(), query),
                Some(reason::query_value(rounded(*value, query))),
            ),
            Some(QueryResult::NoData) => (reason::query_without_data(query), None),
            Some(QueryResult::Error(error)) => (reason::query_error(query), Some(reason::verbatim(error))),
            Some(QueryResult::NoServer) => (reason::no_prometheus(), None),
        };
        let verdict =
            detail.map_or_else(|| reason.clone(), |detail| reason::explained(reason.clone(), detail));
        Self { severity, reason, verdict }
    }
}

/// Rounds a value to six significant digits, unless it would then seem to meet the threshold.
fn rounded(value: f64, query: &MetricQuery) -> f64 {
    format!("{value:.5e}").parse().ok().filter(|short| !query.is_met_by(*short)).unwrap_or(value)
}

#[cfg(test)]
mod tests;
