//! Checks that a healthy majority is enough: writes, heartbeats and the feed work through each of its members, whatever state the
//! others are in.
//!
//! Needs the workload `probes`. The allowed time starts again whenever one more member fails, because it may be the new leader.
//! Its result is never *unknown*. Catches the mutant `stalled-leader-stays`.

use std::collections::BTreeSet;

use super::finding::{Checker, Finding, FindingBuilder, Problem, ms};
use super::recovery::outage_limit;
use crate::history::{
    Action, Cause, Event, HealthyPeriod, Micros, Outcome, PROBE_NAMESPACE, ParsedHistory, gaps,
    healthy_periods, node_changes, probed_period,
};

pub(super) struct Majority;

impl Checker for Majority {
    fn name(&self) -> &'static str {
        "majority"
    }

    fn rules(&self) -> &'static [&'static str] {
        &["no_write", "no_heartbeat", "no_feed", "live_node_expired"]
    }

    fn check(&self, history: &ParsedHistory<'_>) -> Finding {
        let mut finding = FindingBuilder::new(self);
        let Some(probed) = probed_period(history) else { return finding.finish() };
        finding.applies();

        let mut periods = healthy_periods(history);
        periods.retain(|period| 2 * period.members.len() as u64 > history.run.members);
        for period in &mut periods {
            period.from = period.from.max(probed.start);
            period.until = period.until.min(probed.end);
        }

        let writes = |member| responses(history, member, Action::is_write);
        let heartbeats = |member| responses(history, member, |action| *action == Action::Heartbeat);
        check_gaps(history, &periods, ("no_write", "writes"), writes, &mut finding);
        check_gaps(history, &periods, ("no_heartbeat", "heartbeats"), heartbeats, &mut finding);
        check_gaps(
            history,
            &periods,
            ("no_feed", "changes"),
            |member| changes(history, member),
            &mut finding,
        );
        check_expiries(history, &periods, &mut finding);
        finding.figure("machine overloaded (ms)", history.overloaded_time(&probed) / 1_000);
        finding.finish()
    }
}

/// Returns the times at which a member served requests of one kind.
fn responses(history: &ParsedHistory<'_>, member: u64, is_of_kind: fn(&Action) -> bool) -> Vec<Micros> {
    let served = history.operations.iter().filter(|(_, operation)| {
        operation.member == member
            && is_of_kind(&operation.action)
            && matches!(operation.outcome, Outcome::Done(_) | Outcome::Rejected(_))
    });
    served.map(|(_, operation)| operation.returned).collect()
}

/// Returns the times at which watchers received a change from a member.
fn changes(history: &ParsedHistory<'_>, member: u64) -> Vec<Micros> {
    let events =
        history.streams.iter().filter(|stream| stream.member == member).flat_map(|stream| &stream.events);
    events.filter(|event| matches!(event.event, Event::Change(_))).map(|event| event.at).collect()
}

fn check_gaps(
    history: &ParsedHistory<'_>,
    periods: &[HealthyPeriod],
    (rule, kind): (&str, &str),
    successes_of: impl Fn(u64) -> Vec<Micros>,
    finding: &mut FindingBuilder,
) {
    let mut longest = 0;
    for member in 1..=history.run.members {
        let successes = successes_of(member);
        let mut reported_ends = BTreeSet::new();
        for period in periods.iter().filter(|period| period.members.contains(&member)) {
            for gap in gaps(&(period.from..period.until), successes.iter().copied()) {
                let length = history.working_time(&gap);
                longest = longest.max(length);
                if length > outage_limit(history) && reported_ends.insert(gap.end) {
                    let what = format!(
                        "member {member} served no {kind} for {}, while {:?} were healthy",
                        ms(length),
                        period.members
                    );
                    finding.invalid(Problem::new(rule, what).at(gap.start));
                }
            }
        }
    }
    finding.figure(&format!("longest gap of {kind} (ms)"), longest / 1_000);
}

/// A probe's node must not go offline if its member was part of a healthy majority for its whole TTL.
fn check_expiries(history: &ParsedHistory<'_>, periods: &[HealthyPeriod], finding: &mut FindingBuilder) {
    for (key, changes) in node_changes(history).into_iter().filter(|(key, _)| key.ns == PROBE_NAMESPACE) {
        let mut operations = history.operations.iter().map(|(_, operation)| operation);
        let Some(heartbeat) =
            operations.find(|operation| operation.key == key && operation.action == Action::Heartbeat)
        else {
            continue;
        };

        for change in changes.iter().filter(|change| change.cause == Cause::Lease) {
            let Some(node) = change.node.filter(|node| !node.is_online) else { continue };
            let ttl = node.ttl.unwrap_or(history.run.timers.node_ttl);
            let was_healthy = |period: &HealthyPeriod| {
                period.members.contains(&heartbeat.member)
                    && (period.from + ttl..period.until).contains(&change.seen)
            };
            let lease = change.seen.saturating_sub(ttl)..change.seen;
            if periods.iter().any(was_healthy) && history.overloaded_time(&lease) == 0 {
                let what = format!(
                    "went offline while it sent heartbeats to the healthy member {}",
                    heartbeat.member
                );
                finding.invalid(
                    Problem::new("live_node_expired", what).of(&key).at(change.seen).shown_by([change.index]),
                );
            }
        }
    }
}
