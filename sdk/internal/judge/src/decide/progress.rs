//! Describes in words the evidence that a step has, and what it still lacks.

use kenger_types::Share;
use kenger_types::outcome::{Counter, Counts};
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::Rollout;
use kenger_types::step_report::PageState;

use super::promotion::Lack;
use crate::compare::analysis::Analysis;
use crate::compare::population::Population;
use crate::compare::verdict::{self, Subject};
use crate::measure::account::{Account, Arms};
use crate::measure::observation::Observation;
use crate::measure::signal::{Outcomes, Signal, requests, settled, successes};

/// Returns the reason for a hold, and a verdict with numbers.
pub(crate) fn explain(analysis: &Analysis, lack: &Lack, seen: &Observation<'_>) -> (Reason, Reason) {
    let to = seen.rollout.to.label();
    let from = seen.rollout.from.label();
    let errors = Signal::Ended(Outcomes::ERRORS);
    let summary = summary(analysis, seen.rollout);

    let (reason, detail) = match lack {
        Lack::Successes { counted, needed } => {
            let reason = with_remedy(reason::few_successes(to, *needed), analysis, seen);
            return (reason, reason::needs_more_successes(summary, needed - counted));
        }
        Lack::Outcomes => (reason::unreported_calls(seen.name), summary),
        Lack::Statuses => (reason::calls_without_status(seen.name), summary),
        Lack::Clients => (reason::few_clients(to), summary),
        Lack::Confidence => (reason::low_confidence(to, from), summary),
        Lack::Responses => (reason::many_in_flight(to), summary),
        Lack::Service => {
            let subject = Subject::Clients(Population::Independent);
            (reason::many_failures(to), analysis.describe(&subject, errors))
        }
        Lack::Pages(count) => return (reason::pages_unvisited(), reason::pages_left(summary, *count)),
        Lack::Check(name) => {
            let reason = reason::check_not_passed(name, to);
            let account = analysis.ledger.checks.get(name);
            return match account.is_some_and(|account| settled(&account.window.canary) > 0.0) {
                true => (reason, analysis.describe(&Subject::Check(name.clone()), errors)),
                false => (reason, reason::waiting_for_check(name)),
            };
        }
    };
    let verdict = reason::explained(reason.clone(), detail);
    (reason, verdict)
}

fn with_remedy(few_successes: Reason, analysis: &Analysis, seen: &Observation<'_>) -> Reason {
    match analysis.ledger.has_gateways() {
        true if seen.options.checks.is_empty() => reason::add_check(few_successes),
        false if seen.rollout.settings.quiet_ok => reason::quiet_ok_needs_gateway(few_successes),
        false if seen.rollout.share < Share::percent(25) => reason::skip_small_steps(few_successes),
        _ => few_successes,
    }
}

/// Returns, for example, `v2: 846 of 850 requests succeeded; v1: 15382 of 15398`.
pub(crate) fn summary(analysis: &Analysis, rollout: &Rollout) -> Reason {
    let to = rollout.to.label();
    let from = rollout.from.label();
    let ledger = &analysis.ledger;
    let tally = |arms: &Arms| {
        let counts =
            [successes(&arms.canary), settled(&arms.canary), successes(&arms.stable), settled(&arms.stable)];
        (requests(&arms.canary) > 0.0).then(|| counts.map(|count| count as u64))
    };

    let traffic = verdict::all_paths(ledger);

    // An API that has no `/` would seem to have failed most checks.
    let has_pages = ledger.pages_with(PageState::Served).next().is_some();
    let is_shown =
        |it: &Account| !has_pages || successes(&it.reported.canary) + successes(&it.reported.stable) > 0.0;
    let mut checks = Arms::default();
    for account in ledger.checks.values().filter(|account| is_shown(account)) {
        checks.add(&account.window.canary, &account.window.stable);
    }

    let replayed =
        ledger.pages_with(PageState::Served).filter(|name| !ledger.checks.get(*name).is_some_and(is_shown));
    let mut served = Counts::ZERO;
    served.increase(Counter::Requests, replayed.count() as u64);
    served.increase(Counter::Accepted, served.get(Counter::Requests));
    checks.add(&served, &served);

    let traffic = tally(&traffic).map(|[good, total, stable_good, stable_total]| {
        reason::requests_succeeded(to, good, total, from, stable_good, stable_total)
    });
    match (traffic, tally(&checks)) {
        // An API often responds to `/` with 404.
        (Some(traffic), None | Some([0, _, 0, _])) => traffic,
        (Some(traffic), Some([good, total, stable_good, stable_total])) => {
            reason::requests_and_checks(traffic, to, good, total, from, stable_good, stable_total)
        }
        (None, Some([good, total, stable_good, stable_total])) => {
            reason::checks_succeeded(to, good, total, from, stable_good, stable_total)
        }
        (None, None) if rollout.step == 0 => reason::measuring_baseline(from),
        (None, None) => reason::no_request_yet(to),
    }
}
