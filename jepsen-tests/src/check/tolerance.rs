//! Checks that the cluster keeps working *during* the faults `high-rtt`, `slow-fsync` and `read-storm`, which are normal
//! conditions on some machines. So are `slow-disks`, `narrow-links` and `lagging-follower`, under which the leader must stay.
//!
//! Uses faults, operations, the feed and the leaders that members report. Judges only faults that no other nemesis disturbed,
//! and never answers *unknown*. Release 0.3 fails it under the first two faults, and release 0.5 under the third.

use std::collections::{BTreeMap, BTreeSet};

use super::finding::{Checker, Finding, FindingBuilder, Problem, ms};
use crate::history::{
    Action, BULK, Cause, FaultSpan, HIGH_RTT, LAGGING_FOLLOWER, Micros, NARROW_LINKS, Outcome, ParsedHistory,
    READ_STORM, SLOW_DISKS, SLOW_FSYNC, node_changes,
};

/// Maximum time from the loss of the leader to the next one.
const ELECTION_MAX: Micros = 10_000_000;
/// Another fault may have effects for this long after its end.
const AFTERMATH: Micros = 10_000_000;
/// An overloaded test machine can stall a leader and so cause an election. The simulation's tests allow none.
const SPURIOUS_ELECTIONS_MAX: usize = 1;
/// During a shorter fault, one such election may fail most requests.
const SPAN_MIN: Micros = 8_000_000;
/// Minimum number of seconds with requests of one kind, to judge them.
const SECONDS_MIN: usize = 6;
/// A node with this many failed heartbeats within its TTL has not stopped sending them.
const FAILED_HEARTBEATS_MIN: usize = 3;
/// The follower's other traffic may take up to half of its link.
const CATCH_UP_SLOWDOWN_MAX: u64 = 2;
/// For the follower's start.
const CATCH_UP_MARGIN: Micros = 5_000_000;
const SECOND: Micros = 1_000_000;

pub(super) struct Tolerance;

impl Checker for Tolerance {
    fn name(&self) -> &'static str {
        "tolerance"
    }

    fn rules(&self) -> &'static [&'static str] {
        &["no_leader", "unstable_leader", "requests_failed", "false_expiry", "slow_catch_up"]
    }

    fn check(&self, history: &ParsedHistory<'_>) -> Finding {
        let mut finding = FindingBuilder::new(self);
        let mut election_times = Vec::new();
        for span in history.fault_spans.iter().filter(|span| can_be_judged(history, span)) {
            match span.fault.name.as_str() {
                HIGH_RTT => {
                    check_stability(history, span, SPURIOUS_ELECTIONS_MAX, &mut finding);
                    check_requests(history, span, &mut finding);
                }
                SLOW_FSYNC => {
                    check_stability(history, span, 1 + SPURIOUS_ELECTIONS_MAX, &mut finding);
                    election_times.extend(check_election(history, span, &mut finding));
                }
                READ_STORM => {
                    // Its election timeout allows for stalls of the machine.
                    check_stability(history, span, 0, &mut finding);
                    check_expiries(history, span, &mut finding);
                    check_requests(history, span, &mut finding);
                }
                SLOW_DISKS | NARROW_LINKS | LAGGING_FOLLOWER
                    if history.overloaded_time(&(span.fault.at..span.until)) == 0 =>
                {
                    check_stability(history, span, SPURIOUS_ELECTIONS_MAX, &mut finding);
                }
                _ => continue,
            }
            finding.applies();
        }
        check_catch_ups(history, &mut finding);
        finding.times("election with slow disks", &mut election_times);
        finding.finish()
    }
}

fn check_catch_ups(history: &ParsedHistory<'_>, finding: &mut FindingBuilder) {
    // That workload alone fills the link.
    if history.run.workloads.iter().any(|name| name == BULK) {
        return;
    }
    for (index, catch_up) in &history.catch_ups {
        finding.applies();
        let took = history.working_time(&(catch_up.from..catch_up.until));
        finding.figure("catching up (ms)", took / 1_000);
        if took > CATCH_UP_SLOWDOWN_MAX * catch_up.link_time + CATCH_UP_MARGIN {
            let what = format!(
                "member {} was behind for {}, and its link needs {}",
                catch_up.member,
                ms(took),
                ms(catch_up.link_time)
            );
            finding.invalid(Problem::new("slow_catch_up", what).at(catch_up.from).shown_by([*index]));
        }
    }
}

fn can_be_judged(history: &ParsedHistory<'_>, span: &FaultSpan<'_>) -> bool {
    let disturbs = |other: &FaultSpan<'_>| {
        other.fault.name != span.fault.name
            && other.fault.at <= span.until
            && span.fault.at <= other.until.saturating_add(AFTERMATH)
    };
    length(history, span) >= SPAN_MIN && !history.fault_spans.iter().any(disturbs)
}

fn length(history: &ParsedHistory<'_>, span: &FaultSpan<'_>) -> Micros {
    span.until.min(history.end).saturating_sub(span.fault.at)
}

/// Returns the index, time and term of each report of a leader that was elected during the fault.
fn new_leaders(history: &ParsedHistory<'_>, span: &FaultSpan<'_>) -> Vec<(usize, Micros, u64)> {
    let reports = || history.leaders.iter().filter(|(_, report)| report.leader.is_some());
    let earlier = reports().filter(|(_, report)| report.at <= span.fault.at);
    let earlier_term = earlier.map(|(_, report)| report.term).max();

    reports()
        .filter(|(_, report)| report.at <= span.until && Some(report.term) > earlier_term)
        .map(|(index, report)| (*index, report.at, report.term))
        .collect()
}

fn check_stability(
    history: &ParsedHistory<'_>,
    span: &FaultSpan<'_>,
    elections_max: usize,
    finding: &mut FindingBuilder,
) {
    let leaders = new_leaders(history, span);
    let terms: BTreeSet<_> = leaders.iter().map(|(.., term)| term).collect();
    if terms.len() > elections_max {
        let what = format!("{} leaders were elected during {}", terms.len(), span.fault.name);
        let records = leaders.iter().map(|(index, ..)| *index);
        finding.invalid(Problem::new("unstable_leader", what).at(span.fault.at).shown_by(records));
    }
}

/// Returns the time until a new leader was elected, if one was.
fn check_election(
    history: &ParsedHistory<'_>,
    span: &FaultSpan<'_>,
    finding: &mut FindingBuilder,
) -> Option<Micros> {
    let took = new_leaders(history, span).iter().map(|(_, at, _)| at - span.fault.at).min();
    let waited = took.unwrap_or(length(history, span));
    if waited > ELECTION_MAX {
        let what = format!("there was no leader for {} during {}", ms(waited), span.fault.name);
        let records = history.faults.iter().filter(|(_, fault)| fault.number == span.fault.number);
        finding.invalid(
            Problem::new("no_leader", what).at(span.fault.at).shown_by(records.map(|(index, _)| *index)),
        );
    }
    took
}

/// The checker `heartbeats` protects only nodes whose heartbeats were acknowledged.
fn check_expiries(history: &ParsedHistory<'_>, span: &FaultSpan<'_>, finding: &mut FindingBuilder) {
    for (key, changes) in node_changes(history) {
        let expiries = changes
            .iter()
            .filter(|change| change.cause == Cause::Lease && change.node.is_some_and(|node| !node.is_online));
        for expiry in expiries {
            let since = expiry.seen.saturating_sub(history.run.timers.node_ttl).max(span.fault.at);
            let failed = history.operations.iter().filter(|(_, operation)| {
                operation.key == key
                    && operation.action == Action::Heartbeat
                    && (since..expiry.seen.min(span.until)).contains(&operation.called)
                    && !matches!(operation.outcome, Outcome::Done(_) | Outcome::Rejected(_))
            });
            if failed.count() >= FAILED_HEARTBEATS_MIN {
                let what =
                    format!("{key} went offline while its heartbeats failed during {}", span.fault.name);
                finding.invalid(Problem::new("false_expiry", what).at(expiry.seen).shown_by([expiry.index]));
            }
        }
    }
}

/// Counts seconds instead of requests, because clients retry quickly while requests fail.
fn check_requests(history: &ParsedHistory<'_>, span: &FaultSpan<'_>, finding: &mut FindingBuilder) {
    // For each kind of request and each second: a request that failed on any member, if there is one.
    let mut kinds: BTreeMap<&str, BTreeMap<Micros, Option<usize>>> = BTreeMap::new();
    for (index, operation) in &history.operations {
        if operation.called < span.fault.at || operation.returned > span.until {
            continue;
        }
        let kind = match operation.action {
            Action::Read => "reads",
            Action::Heartbeat => "heartbeats",
            _ => "writes",
        };
        let failure = kinds.entry(kind).or_default().entry(operation.called / SECOND).or_default();
        if !matches!(operation.outcome, Outcome::Done(_) | Outcome::Rejected(_)) {
            *failure = Some(*index);
        }
    }

    for (kind, seconds) in kinds {
        let failures: Vec<_> = seconds.values().flatten().copied().collect();
        if seconds.len() >= SECONDS_MIN && 2 * failures.len() > seconds.len() {
            let what = format!(
                "{kind} failed in {} of {} seconds of {}",
                failures.len(),
                seconds.len(),
                span.fault.name
            );
            finding.invalid(Problem::new("requests_failed", what).at(span.fault.at).shown_by(failures));
        }
    }
}
