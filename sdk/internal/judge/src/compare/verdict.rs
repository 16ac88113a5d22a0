//! Describes in words how the canary differs from the stable version.

use std::time::Duration;

use kenger_types::outcome::{Counter, Counts, Outcome, latency_bound_us};
use kenger_types::reason::{self, Reason};
use kenger_types::rollout_options::AllowedChange;
use kenger_types::step_report::OutcomeDetail;

use super::population::Population;
use super::relevance::relevant;
use crate::measure::account::{Account, Arms};
use crate::measure::ledger::Ledger;
use crate::measure::rate::Rate;
use crate::measure::signal::{Signal, requests};
use crate::{Arm, EXAMPLES_MAX, add_example};

/// Maximum length of a string from a gateway's report in a verdict, in characters.
const QUOTED_MAX: usize = 400;
/// Maximum number of paths that a reason lists.
const LISTED_MAX: usize = 5;
/// A verdict names a path if it has this fraction of the canary's additional bad requests.
const MAIN_PATH_FRACTION: f64 = 0.8;

/// A set of requests in which the versions are compared.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Clients(Population),
    Path(String),
    Check(String),
    /// The URLs with this pattern that a gateway has compared.
    Page(String),
}

impl Subject {
    /// Returns the name of a path or check.
    pub(crate) fn name(&self) -> Option<&String> {
        match self {
            Self::Clients(_) => None,
            Self::Path(name) | Self::Check(name) | Self::Page(name) => Some(name),
        }
    }

    pub(crate) fn is_path(&self) -> bool {
        matches!(self, Self::Path(_))
    }

    pub(crate) fn account<'a>(&self, ledger: &'a Ledger) -> Option<&'a Account> {
        if matches!(self, Self::Check(_)) { &ledger.checks } else { &ledger.paths }.get(self.name()?)
    }
}

/// Returns, for example, `GET /, POST /cart and 3 more`.
pub(crate) fn list(names: impl IntoIterator<Item = impl AsRef<str>>) -> Reason {
    // Placeholders tell an operator least.
    let mut names = Vec::from_iter(names);
    names.sort_by_key(|name| name.as_ref().starts_with("GET ") && name.as_ref().contains('{'));
    let mut names = names.into_iter();
    let first: Vec<_> = names.by_ref().take(LISTED_MAX).map(|name| name.as_ref().to_owned()).collect();
    let first = quote(&first.join(", "));
    match names.count() {
        0 => reason::verbatim(first),
        more => reason::more_paths(first, more as u64),
    }
}

/// Returns, for example, `POST /checkout: 12 of 12 returned 500; v1: 0 of 580 (v2 on 192.0.2.7:8080)`.
pub(crate) fn describe(
    ledger: &Ledger,
    subject: &Subject,
    signal: Signal,
    canary: &str,
    stable: &str,
) -> Reason {
    let named = match subject {
        Subject::Check(name) => ledger.checks.get(name).map(|account| (reason::check(quote(name)), account)),
        Subject::Page(name) => {
            let difference = ledger
                .pages
                .iter()
                .filter(|page| page.pattern == *name)
                .find_map(|page| page.difference.as_ref());
            return difference.map_or_else(|| reason::check(quote(name)), |it| reported(it.text(), Some(it)));
        }
        Subject::Path(name) => main_path(ledger, signal, Some(name)),
        Subject::Clients(_) => main_path(ledger, signal, None),
    };
    let (name, counts, details): (_, _, Vec<_>) = match named {
        Some((name, account)) => {
            (name, account.with_history().reported.clone(), account.details.iter().collect())
        }
        None => (
            reason::all_paths(),
            all_paths(ledger),
            ledger.paths.values().flat_map(|it| &it.details).collect(),
        ),
    };

    let signal = main_outcome(signal, &counts);
    let is_relevant =
        |detail: &&OutcomeDetail| matches!(signal, Signal::Ended(it) if it.contains(detail.outcome));
    let mut statuses = Vec::new();
    let mut nodes = Vec::new();
    let mut fault = None;
    for detail in details.into_iter().filter(is_relevant) {
        fault = fault.or(detail.fault.as_ref());
        detail.statuses.iter().for_each(|status| add_example(&mut statuses, *status));
        detail.nodes.iter().for_each(|node| add_example(&mut nodes, node.as_str()));
    }

    let sent_back =
        |counts: &Counts| Rate { bad: counts.get(Counter::SentBack) as f64, total: requests(counts) };
    let is_sent_back = signal == Signal::of(Outcome::Redirect)
        && sent_back(&counts.canary).fraction() > sent_back(&counts.stable).fraction().max(0.5);

    // The same latency bound for both versions, unlike in the test.
    let tally = |counts: &Counts| {
        let Rate { bad, total } =
            if is_sent_back { sent_back(counts) } else { signal.rate(counts, Arm::Canary) };
        (bad as u64, total.max(bad) as u64)
    };
    let (bad, total) = tally(&counts.canary);
    let (stable_bad, stable_total) = tally(&counts.stable);
    let outcome = match fault {
        Some(fault) => reported(fault.text(), Some(fault)),
        None if is_sent_back => reason::sent_back(),
        None => predicate(signal, &statuses),
    };

    let verdict = reason::comparison(name, bad, total, outcome, stable, stable_bad, stable_total);
    if nodes.is_empty() { verdict } else { reason::on_nodes(verdict, canary, quote(&nodes.join(", "))) }
}

/// Returns, for example, `GET /old: v2 returned 404, whereas v1 returned 200`, if their statuses differ. It has no changing numbers.
pub(crate) fn statuses(ledger: &Ledger, subject: &Subject, canary: &str, stable: &str) -> Option<Reason> {
    if matches!(subject, Subject::Page(_)) {
        return Some(describe(ledger, subject, Signal::SERVER_FAILURES, canary, stable));
    }

    let account = subject.account(ledger).filter(|it| it.statuses[0] != it.statuses[1])?;
    let [own, other] = account.statuses.each_ref().map(|statuses| {
        let statuses = Vec::from_iter(statuses.iter().copied().take(EXAMPLES_MAX));
        (!statuses.is_empty()).then(|| outcome(Outcome::Success, &statuses))
    });
    Some(reason::responses(list(subject.name()), canary, own?, stable, other?))
}

/// Returns a reason from a gateway's report. Its code counts only if its text needs no [quoting](quote).
pub(crate) fn reported(text: &str, coded: Option<&Reason>) -> Reason {
    reason::resolve(&quote(text), coded)
}

/// Bounds a string from a gateway's report, and keeps it on one line.
fn quote(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { ' ' } else { it }).take(QUOTED_MAX).collect()
}

/// Returns the number of the canary's bad requests that the stable version's rate does not explain.
pub(crate) fn excess(counts: &Arms, signal: Signal) -> f64 {
    let canary = signal.rate(&counts.canary, Arm::Canary);
    canary.bad - canary.total * signal.rate(&counts.stable, Arm::Canary).fraction()
}

/// Returns the requests of the step, and those of earlier steps if the stable version has none.
pub(crate) fn all_paths(ledger: &Ledger) -> Arms {
    let mut counts = ledger.total(|account| &account.reported);
    if requests(&counts.stable) == 0.0 {
        ledger.cohorts.values().for_each(|account| counts.stable.add(&account.baseline));
    }
    counts
}

/// Returns the path with this name, or else the one that explains the difference.
fn main_path<'a>(ledger: &'a Ledger, signal: Signal, name: Option<&String>) -> Option<(Reason, &'a Account)> {
    let needed = MAIN_PATH_FRACTION * excess(&all_paths(ledger), signal).max(1.0);
    let (name, account) = match name {
        Some(name) => ledger.paths.get_key_value(name)?,
        None => ledger.paths.iter().find(|(_, account)| {
            excess(&account.window, signal) >= needed && relevant(ledger, account, signal).is_some()
        })?,
    };
    Some((reason::verbatim(quote(name)), account))
}

/// Reduces several outcomes to the one that has grown most, or else to the most frequent one.
fn main_outcome(signal: Signal, counts: &Arms) -> Signal {
    let Signal::Ended(outcomes) = signal else { return signal };
    let weight =
        |it: &Outcome| (excess(counts, Signal::of(*it)) as u64, counts.canary.get(Counter::Ended(*it)));
    outcomes.iter().max_by_key(weight).map_or(signal, Signal::of)
}

pub(super) fn predicate(signal: Signal, statuses: &[u16]) -> Reason {
    let Signal::Ended(outcomes) = signal else {
        let bound = Duration::from_micros(signal.latency_bound().map_or(0, latency_bound_us));
        let precision = usize::from(bound.as_secs() > 0);
        return reason::slow(format!("{bound:.precision$?}"));
    };
    outcomes.iter().next().map_or_else(reason::failed, |first| outcome(first, statuses))
}

/// Returns, for example, `returned 500 or 502`.
pub(crate) fn outcome(outcome: Outcome, statuses: &[u16]) -> Reason {
    let statuses = |class: &str| match statuses.split_last() {
        None => reason::verbatim(class),
        Some((last, others)) => {
            others.iter().rfold(reason::verbatim(last), |later, status| reason::status_or(*status, later))
        }
    };
    match outcome {
        Outcome::Success => reason::returned(statuses("2xx")),
        Outcome::Redirect => reason::redirected(statuses("3xx")),
        Outcome::ClientError => reason::returned(statuses("4xx")),
        Outcome::ServerError => reason::returned(statuses("5xx")),
        Outcome::NoResponse => reason::no_response(),
        Outcome::Abandoned => reason::abandoned(),
        Outcome::BrokenBody => reason::broken_body(),
        Outcome::StalledBody => reason::stalled_body(),
        Outcome::Interrupted => reason::interrupted(),
        _ => reason::failed(),
    }
}

/// Adds the value of `--allow` that turns a signal off, if there is one.
pub(crate) fn with_allowance(verdict: Reason, signal: Signal) -> Reason {
    let change = match signal {
        _ if signal.is_slowness() => AllowedChange::Latency,
        _ if signal == Signal::of(Outcome::Redirect) => AllowedChange::Redirects,
        _ if signal == Signal::of(Outcome::ClientError) => AllowedChange::ClientErrors,
        _ => return verdict,
    };
    reason::allow_if_intended(verdict, change)
}
