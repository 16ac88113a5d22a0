//! Checks how long writes are unavailable: from the end of the last fault, and from each kill of a single
//! member, to the next acknowledged write.
//!
//! Uses faults and writes. Answers *unknown* if the run ended before recovery had to be complete. No mutant
//! is made for it; `corpus/recovery.txt` has the histories that it catches.

use super::finding::{Checker, Finding, FindingBuilder, Problem, ms};
use crate::history::{Fault, Micros, Operation, Outcome, ParsedHistory, Phase};

/// Elections that recovery may take: the first may end in a split vote, and each member that returns with a
/// higher term may force another one.
const RECOVERY_MAX_ELECTIONS: u64 = 5;
/// Extra time for processes to start and connections to open on an overloaded machine.
const RECOVERY_MARGIN: Micros = 5_000_000;

/// Returns the longest time for which a cluster with a healthy majority may be unavailable.
pub(super) fn outage_limit(history: &ParsedHistory<'_>) -> Micros {
    RECOVERY_MAX_ELECTIONS * history.run.timers.election_timeout_max + RECOVERY_MARGIN
}

pub(super) struct Recovery;

impl Checker for Recovery {
    fn name(&self) -> &'static str {
        "recovery"
    }

    fn rules(&self) -> &'static [&'static str] {
        &["slow", "slow_after_kill", "no_write", "run_too_short"]
    }

    fn check(&self, history: &ParsedHistory<'_>) -> Finding {
        let mut finding = FindingBuilder::new(self);
        let writes: Vec<_> =
            history.operations.iter().filter(|(_, operation)| operation.action.is_write()).collect();
        if writes.is_empty() {
            return finding.finish();
        }
        let limit = outage_limit(history);
        if let Some(last) = history.faults.iter().max_by_key(|(_, fault)| fault.at) {
            finding.applies();
            after_last_fault(&mut finding, history, *last, limit, &writes);
        }
        let mut times = Vec::new();
        for (index, kill) in single_kills(history) {
            finding.applies();
            after_kill(&mut finding, history, (index, kill), limit, &writes, &mut times);
        }
        finding.times("after a kill", &mut times);
        finding.finish()
    }
}

fn after_last_fault(
    finding: &mut FindingBuilder,
    history: &ParsedHistory<'_>,
    (index, fault): (usize, &Fault),
    limit: Micros,
    writes: &[&(usize, &Operation)],
) {
    let end = fault.at;
    match next_acknowledged(writes, end) {
        Some((next, write)) => {
            finding.times("after the last fault", &mut [next - end]);
            if next > end + limit {
                let what =
                    format!("the first write was acknowledged {} after the last fault", ms(next - end));
                finding.invalid(Problem::new("slow", what).at(next).shown_by([index, write]));
            }
        }
        None if history.end < end + limit => {
            let what = format!("the run ended {} after the last fault", ms(history.end - end));
            finding.unknown(Problem::new("run_too_short", what).at(end).shown_by([index]));
        }
        None => {
            let what = format!("no write was acknowledged in {} after the last fault", ms(history.end - end));
            finding.invalid(Problem::new("no_write", what).at(end).shown_by([index]));
        }
    }
}

/// Adds the time until the next acknowledged write to `times`. The next fault ends the measurement.
fn after_kill(
    finding: &mut FindingBuilder,
    history: &ParsedHistory<'_>,
    (index, kill): (usize, &Fault),
    limit: Micros,
    writes: &[&(usize, &Operation)],
    times: &mut Vec<Micros>,
) {
    let later_faults = history.fault_spans.iter().map(|span| span.fault.at).filter(|at| *at > kill.at);
    let until = later_faults.min().unwrap_or(history.end);
    match next_acknowledged(writes, kill.at) {
        Some((next, _)) if next > until && until < kill.at + limit => {}
        Some((next, write)) => {
            times.push(next - kill.at);
            if next > kill.at + limit {
                let what = format!(
                    "the next write was acknowledged {} after {} {}",
                    ms(next - kill.at),
                    kill.name,
                    kill.number
                );
                finding.invalid(Problem::new("slow_after_kill", what).at(next).shown_by([index, write]));
            }
        }
        None if until >= kill.at + limit => {
            let what = format!("no write was acknowledged after {} {}", kill.name, kill.number);
            finding.invalid(Problem::new("no_write", what).at(kill.at).shown_by([index]));
        }
        None => {}
    }
}

/// Returns the first acknowledgement of a write that was sent after `from`, and the index of that write.
fn next_acknowledged(writes: &[&(usize, &Operation)], from: Micros) -> Option<(Micros, usize)> {
    let is_next =
        |operation: &Operation| operation.called >= from && matches!(operation.outcome, Outcome::Done(_));
    writes.iter().filter(|(_, write)| is_next(write)).map(|(index, write)| (write.returned, *index)).min()
}

/// Kills of one member while no other fault was in force.
fn single_kills<'a>(history: &'a ParsedHistory<'_>) -> impl Iterator<Item = (usize, &'a Fault)> {
    history.faults.iter().filter_map(|(index, fault)| {
        let is_kill = fault.phase == Phase::Begin
            && fault.members.len() == 1
            && fault.evidence.is_some()
            && fault.name.starts_with("kill");
        let mut others = history.fault_spans.iter().filter(|span| !std::ptr::eq(span.fault, *fault));
        let is_disturbed = others.any(|span| span.fault.at <= fault.at && fault.at <= span.until);
        (is_kill && !is_disturbed).then_some((*index, *fault))
    })
}
