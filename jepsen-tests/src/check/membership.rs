//! Checks that a membership change that was reported as done is committed, and that no change costs the quorum through a member
//! that was already down.
//!
//! Uses the operator's commands, and the writes of the workload `probes`. Never answers *unknown*. Catches the mutants
//! `done-before-commit` and `change-without-guard`.

use super::finding::{Checker, Finding, FindingBuilder, Problem};
use super::recovery::outage_limit;
use crate::history::{MembershipRecord, ParsedHistory, commit_gaps};

pub(super) struct Membership;

impl Checker for Membership {
    fn name(&self) -> &'static str {
        "membership"
    }

    fn rules(&self) -> &'static [&'static str] {
        &["not_committed", "undone", "lost_quorum"]
    }

    fn check(&self, history: &ParsedHistory<'_>) -> Finding {
        let mut finding = FindingBuilder::new(self);
        for (index, change) in &history.membership_changes {
            finding.applies();
            let mut report = |rule, what: &str| {
                let problem = Problem::new(rule, format!("`{}` {what}", change.command));
                finding.invalid(problem.at(change.returned).shown_by([*index]));
            };

            let voters = &change.voters_after;
            let without = [&change.down[..], &change.lacking].concat();
            if change.is_done && !has_quorum(voters, &without) {
                report(
                    "not_committed",
                    &format!("was done before {without:?} of the voters {voters:?} had stored it"),
                );
            }
            if change.is_done && !change.is_in_effect {
                report("undone", "was done, but is not in effect after the fault");
            }
            if has_cost_the_quorum(history, change) {
                report("lost_quorum", &format!("left no quorum, because {:?} were down before", change.down));
            }
        }

        let changes = &history.membership_changes;
        finding.figure("changes", changes.len() as u64);
        finding.figure(
            "done during the fault",
            changes.iter().filter(|(_, change)| change.is_done).count() as u64,
        );
        finding.finish()
    }
}

fn has_quorum(voters: &[u64], without: &[u64]) -> bool {
    2 * voters.iter().filter(|voter| !without.contains(voter)).count() > voters.len()
}

/// Such a change usually cannot commit. It shows in the writes, which stop once it is in the leader's log.
fn has_cost_the_quorum(history: &ParsedHistory<'_>, change: &MembershipRecord) -> bool {
    let must_be_rejected =
        has_quorum(&change.voters_before, &change.down) && !has_quorum(&change.voters_after, &change.down);
    let writes_stopped = commit_gaps(history).iter().any(|gap| {
        history.working_time(&(gap.start.max(change.called)..gap.end.min(change.returned)))
            > outage_limit(history)
    });
    must_be_rejected && (change.is_done || writes_stopped)
}
