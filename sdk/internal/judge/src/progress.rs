//! Describes in words the evidence that a step has, and what it still lacks.

use kenger_types::rollout::Rollout;

use crate::analysis::Analysis;
use crate::ledger::Arms;
use crate::observation::Observation;
use crate::population::Population;
use crate::promotion::Lack;
use crate::signal::{Outcomes, Signal, requests, settled, successes};
use crate::verdict::{self, Subject};

/// Returns the reason for a hold, and a verdict with numbers.
pub(crate) fn explain(analysis: &Analysis, lack: &Lack, seen: &Observation<'_>) -> (String, String) {
    let to = seen.rollout.to.label();
    let from = seen.rollout.from.label();
    let errors = Signal::Ended(Outcomes::ERRORS);
    let summary = summary(analysis, seen.rollout);

    let (reason, detail) = match lack {
        Lack::Successes { counted, needed } => {
            let remedy = match seen.options.checks.is_empty() {
                true => "; with little traffic, start the rollout with `--check PATH`",
                false => "",
            };
            let reason =
                format!("{to} has fewer than the {needed} successful responses that this step needs{remedy}");
            return (
                reason,
                format!("{summary}; this step needs {} more successful responses", needed - counted),
            );
        }
        Lack::Clients => (format!("hardly any client uses {to}"), summary),
        Lack::Confidence => {
            (format!("more requests are needed to show that {to} is not worse than {from}"), summary)
        }
        Lack::Responses => (format!("too many requests to {to} are still in flight"), summary),
        Lack::Service => {
            let subject = Subject::Clients(Population::Independent);
            (format!("too many requests fail to show that {to} works"), analysis.describe(&subject, errors))
        }
        Lack::Check(name) => {
            let reason = format!("the check {name} has not passed on {to}");
            let account = analysis.ledger.checks.get(name);
            return match account.is_some_and(|account| settled(&account.window.canary) > 0.0) {
                true => (reason, analysis.describe(&Subject::Check(name.clone()), errors)),
                false => (reason, format!("waiting for the check {name}")),
            };
        }
    };
    let verdict = format!("{reason}: {detail}");
    (reason, verdict)
}

/// Returns, for example, `v2: 846 of 850 requests succeeded; v1: 15382 of 15398`.
pub(crate) fn summary(analysis: &Analysis, rollout: &Rollout) -> String {
    let to = rollout.to.label();
    let from = rollout.from.label();
    let ledger = &analysis.ledger;
    let tally = |counts| format!("{} of {}", successes(counts) as u64, settled(counts) as u64);

    let traffic = verdict::all_paths(ledger);
    let mut checks = Arms::default();
    ledger.checks.values().for_each(|account| checks.add(&account.window.canary, &account.window.stable));

    let parts: Vec<_> = [("requests", &traffic), ("checks", &checks)]
        .into_iter()
        .filter(|(_, arms)| requests(&arms.canary) > 0.0)
        .map(|(kind, arms)| {
            format!("{to}: {} {kind} succeeded; {from}: {}", tally(&arms.canary), tally(&arms.stable))
        })
        .collect();
    match rollout.step {
        _ if !parts.is_empty() => parts.join("; "),
        0 => format!("measuring {from} before the first step"),
        _ => format!("{to} has had no request in this step"),
    }
}
