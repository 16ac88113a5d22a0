//! Checks that the exit code of `kengerctl cluster status` agrees with the writes around the call.
//!
//! Needs the workload `probes`. Calls near the beginning or the end of an outage may say either. Never answers *unknown*. Catches
//! the mutant `status-without-commit`.

use std::ops::Range;

use super::finding::{Checker, Finding, FindingBuilder, Problem, ms};
use crate::history::{Micros, Outcome, ParsedHistory, commit_gaps, gaps, healthy_periods};

/// The status may succeed for this long after the last commit: a stall takes time to tell from a slow disk.
const NOTICE_TIME: Micros = 5_000_000;
/// The status may succeed this long before the next commit, because the probes may still wait for earlier requests.
const PROBE_DELAY: Micros = 3_000_000;
/// A single call may meet a quorum between two faults, which is too brief for any probe.
const FALSE_SUCCESSES_MIN: usize = 2;
/// The status must succeed if writes are steady from this long before the call until this long after it.
const STEADY_MARGIN: Micros = 2_000_000;
/// Writes are not steady if a member acknowledges none for this long.
const STEADY_GAP_MAX: Micros = 1_000_000;

pub(super) struct Status;

impl Checker for Status {
    fn name(&self) -> &'static str {
        "status"
    }

    fn rules(&self) -> &'static [&'static str] {
        &["false_success", "false_outage"]
    }

    fn check(&self, history: &ParsedHistory<'_>) -> Finding {
        let mut finding = FindingBuilder::new(self);
        if !history.statuses.is_empty() {
            finding.applies();
            finding.figure("calls", history.statuses.len() as u64);
            check_during_outages(history, &mut finding);
            check_during_steady_writes(history, &mut finding);
        }
        finding.finish()
    }
}

fn check_during_outages(history: &ParsedHistory<'_>, finding: &mut FindingBuilder) {
    let mut judged = 0;
    for gap in commit_gaps(history) {
        let calls = history.statuses.iter().filter(|(_, call)| {
            history.working_time(&(gap.start..call.called)) >= NOTICE_TIME
                && history.working_time(&(call.returned..gap.end)) >= PROBE_DELAY
        });
        judged += calls.clone().count();

        let successes: Vec<_> = calls.filter(|(_, call)| call.exit_code == Some(0)).collect();
        if successes.len() >= FALSE_SUCCESSES_MIN {
            let what = format!(
                "{} calls exited with 0 while nothing was committed for {}",
                successes.len(),
                ms(gap.end - gap.start)
            );
            let problem = Problem::new("false_success", what).at(successes[0].1.called);
            finding.invalid(problem.shown_by(successes.iter().map(|(index, _)| *index)));
        }
    }
    finding.figure("during outages", judged as u64);
}

fn check_during_steady_writes(history: &ParsedHistory<'_>, finding: &mut FindingBuilder) {
    let periods = healthy_periods(history);
    let mut judged = 0;
    for (index, call) in &history.statuses {
        let around = call.called.saturating_sub(STEADY_MARGIN)..call.returned + STEADY_MARGIN;
        if history.overloaded_time(&around) > 0 {
            continue;
        }

        // An impaired member may serve the probes' connections, and accept no new one.
        let covering =
            periods.iter().filter(|period| period.from <= around.start && around.end <= period.until);
        let mut healthy = covering.flat_map(|period| &period.members);
        let Some(member) = healthy.find(|member| writes_steadily(history, **member, &around)) else {
            continue;
        };

        judged += 1;
        if call.exit_code != Some(0) {
            let reason = call.output.lines().last().unwrap_or_default();
            let what = format!("the status failed while member {member} acknowledged every write: {reason}");
            finding.invalid(Problem::new("false_outage", what).at(call.called).shown_by([*index]));
        }
    }
    finding.figure("during steady writes", judged);
}

fn writes_steadily(history: &ParsedHistory<'_>, member: u64, period: &Range<Micros>) -> bool {
    // A write waits for a quick election, during which the status rightly fails.
    if history.leaders.iter().any(|(_, report)| report.member == member && period.contains(&report.at)) {
        return false;
    }

    let operations = history.operations.iter().map(|(_, operation)| operation);
    let writes = operations.filter(|operation| {
        operation.member == member && operation.action.is_write() && period.contains(&operation.returned)
    });
    writes.clone().all(|write| matches!(write.outcome, Outcome::Done(_) | Outcome::Rejected(_)))
        && gaps(period, writes.map(|write| write.returned))
            .iter()
            .all(|gap| gap.end - gap.start <= STEADY_GAP_MAX)
}
